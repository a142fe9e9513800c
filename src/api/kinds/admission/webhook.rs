//! `ValidatingWebhookConfiguration` and `MutatingWebhookConfiguration`.

use super::{FAILURE_POLICIES, MATCH_POLICIES, REINVOCATION_POLICIES, info, reserved, rules};
use crate::cause::invalid_each;
use crate::format;
use crate::kind::{Column, Kind, KindInfo};
use crate::kinds::check::{service, supported};
use crate::kinds::columns::{self, AGE, NAME, integer};
use crate::kinds::template::label_selector;
use crate::status::Cause;
use crate::value::{At, list_mut, set_default};
use k8s_openapi::api::admissionregistration::v1 as admission;
use serde_json::{Value, json};
use std::collections::HashSet;

/// Webhooks that may refuse a request.
pub struct ValidatingWebhookConfiguration;

/// Webhooks that may change what a request brings.
pub struct MutatingWebhookConfiguration;

const COLUMNS: &[Column] =
    &[NAME, integer("Webhooks", "Webhooks indicates the number of webhooks registered in this configuration"), AGE];
/// Versions of the question that webhooks are asked.
const REVIEWS: &str = "v1, v1beta1";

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

    fn moves_generation(object: &Value, old: &Value) -> bool {
        object.at("webhooks") != old.at("webhooks")
    }

    fn validate(object: &Self::Object) -> Vec<Cause> {
        let mut causes = reserved(&object.metadata);
        causes.extend(hooks(object.webhooks.iter().flatten()));
        causes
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

    fn moves_generation(object: &Value, old: &Value) -> bool {
        object.at("webhooks") != old.at("webhooks")
    }

    fn validate(object: &Self::Object) -> Vec<Cause> {
        let mut causes = reserved(&object.metadata);
        let common: Vec<_> = object.webhooks.iter().flatten().map(common).collect();
        causes.extend(hooks(common.iter()));
        for (index, hook) in object.webhooks.iter().flatten().enumerate() {
            let at = format!("webhooks[{index}].reinvocationPolicy");
            causes.extend(supported(&at, &hook.reinvocation_policy, REINVOCATION_POLICIES));
        }
        causes
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        cells(object, now)
    }
}

/// What a webhook has whatever it may do.
fn common(hook: &admission::MutatingWebhook) -> admission::ValidatingWebhook {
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

fn hooks<'a>(hooks: impl Iterator<Item = &'a admission::ValidatingWebhook>) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut names = HashSet::new();
    for (index, hook) in hooks.enumerate() {
        let at = format!("webhooks[{index}]");
        causes.extend(validate(hook, &at));
        causes.extend(reviews(&hook.admission_review_versions, &format!("{at}.admissionReviewVersions")));
        if !hook.name.is_empty() && !names.insert(&hook.name) {
            causes.push(Cause::duplicate(format!("{at}.name"), hook.name.as_str()));
        }
    }
    causes
}

fn validate(hook: &admission::ValidatingWebhook, path: &str) -> Vec<Cause> {
    let at = |field: &str| format!("{path}.{field}");
    let mut causes = full_name(&hook.name, &at("name"));
    for (index, rule) in hook.rules.iter().flatten().enumerate() {
        causes.extend(rules::rule(rule, &format!("{path}.rules[{index}]")));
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
    causes.extend(rules::conditions(hook.match_conditions.as_deref(), &at("matchConditions"), false));
    causes
}

/// A name with a domain of its own.
fn full_name(name: &str, path: &str) -> Vec<Cause> {
    if name.is_empty() {
        return vec![Cause::required(path, "")];
    }
    let wrong = format::dns_subdomain(name);
    if !wrong.is_empty() {
        return vec![Cause::invalid(path, name, wrong.join(","))];
    }
    if name.split('.').count() < 3 {
        let detail = "should be a domain with at least three segments separated by dots";
        return vec![Cause::invalid(path, name, detail)];
    }
    Vec::new()
}

fn reviews(versions: &[String], path: &str) -> Vec<Cause> {
    if versions.is_empty() {
        return vec![Cause::required(path, &format!("must specify one of {REVIEWS}"))];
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
        let detail = format!("must include at least one of {REVIEWS}");
        causes.push(Cause::invalid(path, json!(versions), detail));
    }
    causes
}

/// The URL or Service by which a webhook is reached.
pub fn validate_client_config(client: &admission::WebhookClientConfig, path: &str) -> Vec<Cause> {
    match (&client.url, &client.service) {
        (Some(url), None) => self::url(url, &format!("{path}.url")),
        (None, Some(found)) => {
            let at = format!("{path}.service");
            let mut causes = service(&at, &found.namespace, &found.name, found.port);
            causes.extend(url_path(found.path.as_deref().unwrap_or(""), &format!("{at}.path")));
            causes
        }
        _ => vec![Cause::required(path, "exactly one of url or service is required")],
    }
}

fn url(text: &str, path: &str) -> Vec<Cause> {
    const FORM: &str = "; desired format: https://host[/path]";
    let scheme = format!("'https' is the only allowed URL scheme{FORM}");
    let host = format!("host must be specified{FORM}");
    let url = match url::Url::parse(text) {
        Ok(url) => url,
        Err(url::ParseError::RelativeUrlWithoutBase) => {
            return vec![Cause::invalid(path, "", scheme), Cause::invalid(path, "", host)];
        }
        Err(url::ParseError::EmptyHost) => return vec![Cause::invalid(path, "", host)],
        Err(error) => return vec![Cause::required(path, &format!("url must be a valid URL: {error}{FORM}"))],
    };
    let mut causes = Vec::new();
    if url.scheme() != "https" {
        causes.push(Cause::invalid(path, url.scheme(), scheme));
    }
    if url.host_str().is_none_or(str::is_empty) {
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

fn url_path(text: &str, path: &str) -> Vec<Cause> {
    if matches!(text, "" | "/") {
        return Vec::new();
    }
    let mut causes = Vec::new();
    let rest = text.strip_prefix('/').unwrap_or_else(|| {
        causes.push(Cause::invalid(path, text, "must start with a '/'"));
        text.get(1..).unwrap_or("")
    });
    for (index, step) in rest.strip_suffix('/').unwrap_or(rest).split('/').enumerate() {
        if step.is_empty() {
            causes.push(Cause::invalid(path, text, format!("segment[{index}] may not be empty")));
            continue;
        }
        let wrong = format::dns_subdomain(step).into_iter();
        causes.extend(wrong.map(|why| Cause::invalid(path, text, format!("segment[{index}]: {why}"))));
    }
    causes
}
