//! `ValidatingWebhookConfiguration` and `MutatingWebhookConfiguration`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/admissionregistration/validatingwebhookconfiguration/strategy.go`
//! - strategy: `pkg/registry/admissionregistration/mutatingwebhookconfiguration/strategy.go`
//! - defaults: `pkg/apis/admissionregistration/v1/defaults.go`
//! - validation: `pkg/apis/admissionregistration/validation/validation.go`

use super::{FAILURE_POLICIES, MATCH_POLICIES, REINVOCATION_POLICIES, info, reserved_name_warnings, rules};
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::check::{service_reference, supported};
use crate::kinds::columns::{self, AGE, NAME, integer};
use crate::kinds::template::label_selector;
use k8s_openapi::api::admissionregistration::v1 as admission;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, list_mut, set_default};
use raftsman_cel::Environment;
use serde_json::{Value, json};
use std::collections::HashSet;

pub struct ValidatingWebhookConfiguration;

pub struct MutatingWebhookConfiguration;

const COLUMNS: &[Column] =
    &[NAME, integer("Webhooks", "Webhooks indicates the number of webhooks registered in this configuration"), AGE];
/// Supported `AdmissionReview` versions, as listed in messages.
const REVIEW_VERSIONS: &str = "v1, v1beta1";

fn default(object: &mut Value) {
    for hook in list_mut(object, "webhooks") {
        set_default(hook, "failurePolicy", "Fail");
        set_default(hook, "matchPolicy", "Equivalent");
        set_default(hook, "namespaceSelector", json!({}));
        set_default(hook, "objectSelector", json!({}));
        set_default(hook, "timeoutSeconds", 10);
        if hook.has("clientConfig.service") {
            set_default(hook, "clientConfig.service.port", 443);
        }
        rules::default_rules(hook, "rules");
    }
}

fn cells(object: &Value, now: &str) -> Vec<Value> {
    vec![columns::name(object), object.list("webhooks").len().into(), columns::age(object, now)]
}

impl Kind for ValidatingWebhookConfiguration {
    type Object = admission::ValidatingWebhookConfiguration;

    const INFO: KindInfo = info(
        "ValidatingWebhookConfiguration",
        "validatingwebhookconfigurations",
        "validatingwebhookconfiguration",
        &[],
    );
    const COLUMNS: &'static [Column] = COLUMNS;
    const UNCONDITIONAL_UPDATE: bool = false;

    fn default(object: &mut Value) {
        default(object);
    }

    fn increments_generation(object: &Value, old: &Value) -> bool {
        object.at("webhooks") != old.at("webhooks")
    }

    fn validate(object: &Self::Object) -> Vec<Cause> {
        validate_webhooks(object.webhooks.iter().flatten())
    }

    fn warnings(object: &Value) -> Vec<String> {
        reserved_name_warnings(object)
    }

    fn update_warnings(object: &Value, _: &Value, _: Option<Subresource>) -> Vec<String> {
        reserved_name_warnings(object)
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        cells(object, now)
    }
}

impl Kind for MutatingWebhookConfiguration {
    type Object = admission::MutatingWebhookConfiguration;

    const INFO: KindInfo =
        info("MutatingWebhookConfiguration", "mutatingwebhookconfigurations", "mutatingwebhookconfiguration", &[]);
    const COLUMNS: &'static [Column] = COLUMNS;
    const UNCONDITIONAL_UPDATE: bool = false;

    fn default(object: &mut Value) {
        default(object);
        for hook in list_mut(object, "webhooks") {
            set_default(hook, "reinvocationPolicy", "Never");
        }
    }

    fn increments_generation(object: &Value, old: &Value) -> bool {
        object.at("webhooks") != old.at("webhooks")
    }

    fn validate(object: &Self::Object) -> Vec<Cause> {
        let common: Vec<_> = object.webhooks.iter().flatten().map(common_fields).collect();
        let mut causes = validate_webhooks(common.iter());

        for (index, hook) in object.webhooks.iter().flatten().enumerate() {
            let at = format!("webhooks[{index}].reinvocationPolicy");
            causes.extend(supported(&at, &hook.reinvocation_policy, REINVOCATION_POLICIES));
        }
        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        reserved_name_warnings(object)
    }

    fn update_warnings(object: &Value, _: &Value, _: Option<Subresource>) -> Vec<String> {
        reserved_name_warnings(object)
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        cells(object, now)
    }
}

/// Extracts the fields that mutating and validating webhooks share.
fn common_fields(hook: &admission::MutatingWebhook) -> admission::ValidatingWebhook {
    let hook = hook.clone();
    admission::ValidatingWebhook {
        admission_review_versions: hook.admission_review_versions,
        client_config: hook.client_config,
        failure_policy: hook.failure_policy,
        match_conditions: hook.match_conditions,
        match_policy: hook.match_policy,
        name: hook.name,
        namespace_selector: hook.namespace_selector,
        object_selector: hook.object_selector,
        rules: hook.rules,
        side_effects: hook.side_effects,
        timeout_seconds: hook.timeout_seconds,
    }
}

fn validate_webhooks<'a>(hooks: impl Iterator<Item = &'a admission::ValidatingWebhook>) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut names = HashSet::new();
    for (index, hook) in hooks.enumerate() {
        let at = format!("webhooks[{index}]");
        causes.extend(validate_webhook(hook, &at));
        causes.extend(validate_review_versions(
            &hook.admission_review_versions,
            &format!("{at}.admissionReviewVersions"),
        ));

        if !hook.name.is_empty() && !names.insert(&hook.name) {
            causes.push(Cause::duplicate(format!("{at}.name"), hook.name.as_str()));
        }
    }

    causes
}

fn validate_webhook(hook: &admission::ValidatingWebhook, path: &str) -> Vec<Cause> {
    let at = |field: &str| format!("{path}.{field}");
    let mut causes = validate_fully_qualified_name(&hook.name, &at("name"));
    for (index, rule) in hook.rules.iter().flatten().enumerate() {
        causes.extend(rules::validate_rule(rule, &format!("{path}.rules[{index}]")));
    }

    causes.extend(supported(&at("failurePolicy"), &hook.failure_policy, FAILURE_POLICIES));
    causes.extend(supported(&at("matchPolicy"), &hook.match_policy, MATCH_POLICIES));
    match hook.side_effects.as_str() {
        "" => causes.push(Cause::required(at("sideEffects"), "must specify one of None, NoneOnDryRun")),
        "None" | "NoneOnDryRun" => {}
        other => causes.push(Cause::not_supported(at("sideEffects"), other, &["None", "NoneOnDryRun"])),
    }

    if let Some(seconds) = hook.timeout_seconds.filter(|seconds| !(1..=30).contains(seconds)) {
        let detail = "the timeout value must be between 1 and 30 seconds";
        causes.push(Cause::invalid(at("timeoutSeconds"), seconds, detail));
    }

    for (field, selector) in
        [("namespaceSelector", &hook.namespace_selector), ("objectSelector", &hook.object_selector)]
    {
        causes.extend(selector.iter().flat_map(|selector| label_selector(selector, &at(field))));
    }

    causes.extend(validate_client_config(&hook.client_config, &at("clientConfig")));

    let environment = Environment::for_admission().with_authorizer();
    causes.extend(rules::validate_match_conditions(
        hook.match_conditions.as_deref(),
        &at("matchConditions"),
        &environment,
    ));

    causes
}

/// Validates a required DNS name of at least three segments.
fn validate_fully_qualified_name(name: &str, path: &str) -> Vec<Cause> {
    if name.is_empty() {
        return vec![Cause::required(path, "")];
    }

    let errors = format::dns_subdomain(name);
    if !errors.is_empty() {
        return vec![Cause::invalid(path, name, errors.join(","))];
    }

    if name.split('.').count() < 3 {
        let detail = "should be a domain with at least three segments separated by dots";
        return vec![Cause::invalid(path, name, detail)];
    }

    Vec::new()
}

fn validate_review_versions(versions: &[String], path: &str) -> Vec<Cause> {
    if versions.is_empty() {
        return vec![Cause::required(path, &format!("must specify one of {REVIEW_VERSIONS}"))];
    }

    let mut causes = Vec::new();
    let mut seen = HashSet::new();
    for (index, version) in versions.iter().enumerate() {
        let at = format!("{path}[{index}]");
        if !seen.insert(version.as_str()) {
            causes.push(Cause::invalid(at, version.as_str(), "duplicate version"));
            continue;
        }
        causes.extend(invalid_each(&at, version, format::dns_1035_label(version)));
    }

    if !seen.contains("v1") && !seen.contains("v1beta1") {
        let detail = format!("must include at least one of {REVIEW_VERSIONS}");
        causes.push(Cause::invalid(path, json!(versions), detail));
    }

    causes
}

/// Validates the URL or Service reference of a webhook.
pub fn validate_client_config(client: &admission::WebhookClientConfig, path: &str) -> Vec<Cause> {
    match (&client.url, &client.service) {
        (Some(url), None) => self::validate_url(url, &format!("{path}.url")),
        (None, Some(service)) => {
            let at = format!("{path}.service");

            // Upstream swaps the two, and so reports a missing namespace on `name`.
            let mut causes = service_reference(&at, &service.name, &service.namespace, service.port);
            for cause in causes.iter_mut().filter(|cause| cause.reason == "FieldValueRequired") {
                cause.message.push_str(": a Service reference needs both name and namespace");
            }

            causes.extend(validate_url_path(service.path.as_deref().unwrap_or(""), &format!("{at}.path")));
            causes
        }
        _ => vec![Cause::required(path, "exactly one of url or service is required")],
    }
}

fn validate_url(text: &str, path: &str) -> Vec<Cause> {
    const FORMAT_HINT: &str = "; desired format: https://host[/path]";
    let scheme = format!("'https' is the only allowed URL scheme{FORMAT_HINT}");
    let host = format!("host must be specified{FORMAT_HINT}");
    let url = match url::Url::parse(text) {
        Ok(url) => url,
        Err(url::ParseError::RelativeUrlWithoutBase) => {
            return vec![Cause::invalid(path, "", scheme), Cause::invalid(path, "", host)];
        }
        Err(url::ParseError::EmptyHost) => return vec![Cause::invalid(path, "", host)],
        Err(error) => return vec![Cause::required(path, &format!("url must be a valid URL: {error}{FORMAT_HINT}"))],
    };
    let mut causes = Vec::new();
    if url.scheme() != "https" {
        causes.push(Cause::invalid(path, url.scheme(), scheme));
    }

    // Unlike Go's parser, this one finds a host in `https:a`, `https:///a` and ` https://a`.
    let authority = text.get(url.scheme().len()..).and_then(|rest| rest.strip_prefix("://"));
    if url.host_str().is_none_or(str::is_empty) || authority.is_none_or(|authority| authority.starts_with('/')) {
        causes.push(Cause::invalid(path, "", host));
    }
    if !url.username().is_empty() || url.password().is_some() {
        causes.push(Cause::invalid(path, url.username(), "user information is not permitted in the URL"));
    }
    for (part, detail) in [
        (url.fragment(), "fragments are not permitted in the URL"),
        (url.query(), "query parameters are not permitted in the URL"),
    ] {
        if let Some(part) = part.filter(|part| !part.is_empty()) {
            causes.push(Cause::invalid(path, part, detail));
        }
    }
    causes
}

fn validate_url_path(text: &str, path: &str) -> Vec<Cause> {
    if matches!(text, "" | "/") {
        return Vec::new();
    }

    let mut causes = Vec::new();
    let rest = text.strip_prefix('/').unwrap_or_else(|| {
        causes.push(Cause::invalid(path, text, "must start with a '/'"));
        text.get(1..).unwrap_or("")
    });

    for (index, segment) in rest.strip_suffix('/').unwrap_or(rest).split('/').enumerate() {
        if segment.is_empty() {
            causes.push(Cause::invalid(path, text, format!("segment[{index}] may not be empty")));
            continue;
        }
        let errors = format::dns_subdomain(segment).into_iter();
        causes.extend(errors.map(|detail| Cause::invalid(path, text, format!("segment[{index}]: {detail}"))));
    }

    causes
}
