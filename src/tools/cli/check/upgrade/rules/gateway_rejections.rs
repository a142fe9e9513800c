//! The gateway responds with an error to the requests of a match, path or TLS policy that it rejects. Release 0.2.0 sends
//! them to another rule, or as plain text.
//!
//! The running gateway's reports show what exceeds its limits, but only the first error of each rule or policy. So the rule
//! also judges the objects themselves.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::{Snapshot, Source};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_gateway::plan::Warning;
use raftsman_gateway::plan::rejections::{has_ambiguous_auth_url, ingress_warnings, match_error};
use serde_json::Value;

pub(super) const RULE: Rule =
    Rule { reads: &[ROUTES, &[TLS_POLICIES, SERVICES, INGRESSES, CLASSES, NAMESPACES]], judge };

const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";
const ROUTES: &[Source] = &[
    Source::new(GATEWAY_API, "HTTPRoute", "httproutes").custom(),
    Source::new(GATEWAY_API, "GRPCRoute", "grpcroutes").custom(),
];
const TLS_POLICIES: Source = Source::new(GATEWAY_API, "BackendTLSPolicy", "backendtlspolicies").custom();
const SERVICES: Source = Source::new("v1", "Service", "services");
const INGRESSES: Source = Source::new("networking.k8s.io/v1", "Ingress", "ingresses");
const CLASSES: Source = Source::new("networking.k8s.io/v1", "IngressClass", "ingressclasses");
const NAMESPACES: Source = Source::new("v1", "Namespace", "namespaces");
const CONTROLLER: &str = "raftsman.io/gateway";

/// The beginnings of the errors that are not about a match. In 0.2.0 too, such a rule responds with an error.
const UNCHANGED_ERRORS: [&str; 7] = [
    "unknown field",
    "unsupported filter",
    "filter ",
    "only header filters",
    "unsupported or incomplete path modifier",
    "invalid header value",
    "invalid status code",
];

const CORRECT_MATCH: &str = "Correct or remove the match before you update the gateway.";
const CORRECT_SECTION: &str = "Correct the policy's `sectionName` before you update the gateway.";
const CORRECT_PATH: &str = "Correct the path or the annotation before you update the gateway.";
const CORRECT_URL: &str = "Write NAME.NAMESPACE.svc for a Service, or end a public name with a dot.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let mut entries = Vec::new();

    for route in ROUTES.iter().flat_map(|source| snapshot.list(*source)) {
        let messages = unsupported_values(route);
        let reported = messages.iter().find(|it| rejects_match(it)).map(|it| (*it).to_owned());

        if let Some(message) = reported.or_else(|| messages.first().and_then(|_| match_error(route))) {
            let text = format!("all requests that a rejected match may cover get an error: {message}");
            entries.push(Problem::finding(text, CORRECT_MATCH).of(route));
        }
    }

    for policy in snapshot.list(TLS_POLICIES) {
        if let Some(message) = missing_port(snapshot, policy) {
            let text = format!("ports without a policy get no requests: {message}");
            entries.push(Problem::finding(text, CORRECT_SECTION).of(policy));
        }
    }

    entries.extend(judge_ingresses(snapshot));

    entries
}

/// The messages of the gateway's conditions with the reason `UnsupportedValue`.
fn unsupported_values(route: &Value) -> Vec<&str> {
    let parents = route.list("status.parents").iter().filter(|parent| parent.text("controllerName") == CONTROLLER);
    let conditions = parents.flat_map(|parent| parent.list("conditions"));

    conditions.filter(|it| it.text("reason") == "UnsupportedValue").map(|it| it.text("message")).collect()
}

/// The message has a part `spec.rules[INDEX]: ERROR` for each invalid rule.
fn rejects_match(message: &str) -> bool {
    let parts = message.split("spec.rules[").filter_map(|part| part.split_once("]: "));

    parts.map(|(_, error)| error).any(|error| !UNCHANGED_ERRORS.iter().any(|start| error.starts_with(*start)))
}

/// A policy's status shows only its first problem, so this compares its targets with the Services.
fn missing_port(snapshot: &Snapshot, policy: &Value) -> Option<String> {
    let is_used = policy.list("status.ancestors").iter().any(|ancestor| ancestor.text("controllerName") == CONTROLLER);
    let mut targets =
        policy.list("spec.targetRefs").iter().filter(|target| is_used && target.text("kind") == "Service");

    targets.find_map(|target| {
        let section = target["sectionName"].as_str()?;
        let name = target.text("name");
        let mut services = snapshot.list(SERVICES).iter();
        let service = services.find(|it| meta::name(it) == name && meta::namespace(it) == meta::namespace(policy))?;

        let is_missing = service.list("spec.ports").iter().all(|port| port.text("name") != section);
        is_missing.then(|| format!("Service {name} has no port named {section:?}"))
    })
}

/// An Ingress has no conditions, and its Events expire, so the new gateway's planner judges it.
fn judge_ingresses(snapshot: &Snapshot) -> Vec<Entry> {
    let warnings = ingress_warnings(snapshot.list(INGRESSES), snapshot.list(CLASSES), snapshot.list(NAMESPACES));

    let entry = |warning: &Warning| {
        let text = format!("requests that a rejected path or rewrite-target may cover get 503: {}", warning.message);
        // The gateway may have more memory than by default.
        let is_certain = !warning.message.contains("MiB");
        let problem =
            if is_certain { Problem::finding(text, CORRECT_PATH) } else { Problem::unknown(text, CORRECT_PATH) };

        problem.about(format!("Ingress {}", warning.object))
    };

    let auth_entry = |warning: &Warning| {
        Problem::unknown("it is rejected unless its auth-url selects a Service today", CORRECT_URL)
            .about(format!("Ingress {}", warning.object))
    };

    let paths = warnings.iter().filter(|warning| rejects_path(warning)).map(entry);

    paths.chain(warnings.iter().filter(|warning| has_ambiguous_auth_url(warning)).map(auth_entry)).collect()
}

fn rejects_path(warning: &Warning) -> bool {
    match warning.reason {
        // With access control, such paths already get 403.
        "PathRegexRejected" => !warning.message.contains("get 403"),
        "AnnotationInvalid" => warning.message.contains("rewrite-target: "),
        _ => false,
    }
}
