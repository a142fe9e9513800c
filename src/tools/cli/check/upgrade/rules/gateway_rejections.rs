//! The gateway responds with an error to the requests of a match, path or TLS policy that it rejects. Release 0.2.0 sends
//! them to another rule, or as plain text.
//!
//! The rule reads the running gateway's own reports, because limits on expressions depend on its other routes.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::{Snapshot, Source};
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::collections::BTreeSet;

pub(super) const RULE: Rule = Rule { reads: &[ROUTES, &[TLS_POLICIES, EVENTS]], judge };

const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";
const ROUTES: &[Source] = &[
    Source::new(GATEWAY_API, "HTTPRoute", "httproutes").custom(),
    Source::new(GATEWAY_API, "GRPCRoute", "grpcroutes").custom(),
];
const TLS_POLICIES: Source = Source::new(GATEWAY_API, "BackendTLSPolicy", "backendtlspolicies").custom();
const EVENTS: Source = Source::new("v1", "Event", "events");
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
const CORRECT_PATH: &str =
    "Correct what `kubectl describe ingress` shows before you update the gateway. An Event outlasts its cause.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let mut entries = Vec::new();

    for route in ROUTES.iter().flat_map(|source| snapshot.list(*source)) {
        if let Some(message) =
            messages(route, "status.parents", "UnsupportedValue").into_iter().find(|it| rejects_match(it))
        {
            let text = format!("all requests that a rejected match may cover get an error: {message}");
            entries.push(Problem::finding(text, CORRECT_MATCH).of(route));
        }
    }

    for policy in snapshot.list(TLS_POLICIES) {
        if let Some(message) = messages(policy, "status.ancestors", "TargetNotFound").first() {
            let text = format!("ports without a policy get no requests: {message}");
            entries.push(Problem::finding(text, CORRECT_SECTION).of(policy));
        }
    }

    entries.extend(judge_ingresses(snapshot));

    entries
}

/// The messages of the gateway's conditions with this reason, from a status that has an entry for each parent.
fn messages<'a>(object: &'a Value, path: &str, reason: &str) -> Vec<&'a str> {
    let parents = object.list(path).iter().filter(|parent| parent.text("controllerName") == CONTROLLER);
    let conditions = parents.flat_map(|parent| parent.list("conditions"));

    conditions.filter(|it| it.text("reason") == reason).map(|it| it.text("message")).collect()
}

/// The message has a part `spec.rules[INDEX]: ERROR` for each invalid rule.
fn rejects_match(message: &str) -> bool {
    let parts = message.split("spec.rules[").filter_map(|part| part.split_once("]: "));

    parts.map(|(_, error)| error).any(|error| !UNCHANGED_ERRORS.iter().any(|start| error.starts_with(*start)))
}

/// An Ingress has no conditions, and its Events stay after it is corrected, so they must not stop an upgrade.
fn judge_ingresses(snapshot: &Snapshot) -> Vec<Entry> {
    let mut ingresses = BTreeSet::new();
    for event in snapshot.list(EVENTS).iter().filter(|event| reports_rejected_path(event)) {
        let ingress = event.at("involvedObject");
        ingresses.insert(format!("Ingress {}/{}", ingress.text("namespace"), ingress.text("name")));
    }

    let text = "requests that a rejected path or rewrite-target may cover get 503";
    ingresses.into_iter().map(|ingress| Problem::unknown(text, CORRECT_PATH).about(ingress)).collect()
}

fn reports_rejected_path(event: &Value) -> bool {
    let message = event.text("message");
    let is_rejected = match event.text("reason") {
        // With access control, such paths already get 403.
        "PathRegexRejected" => !message.contains("get 403"),
        "AnnotationInvalid" => message.contains("rewrite-target: "),
        _ => false,
    };

    is_rejected && event.text("involvedObject.kind") == "Ingress"
}
