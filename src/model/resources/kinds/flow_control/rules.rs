//! Validation of FlowSchema rules: subjects, resource rules and non-resource rules.
//!
//! Mirrors Kubernetes' `pkg/apis/flowcontrol/validation/validation.go`.

use k8s_openapi::api::flowcontrol::v1::{
    NonResourcePolicyRule, PolicyRulesWithSubjects, ResourcePolicyRule, ServiceAccountSubject, Subject,
};
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use serde_json::json;

const VERBS: &[&str] = &["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];
const SUBJECT_KINDS: &[(&str, &str)] = &[("Group", "group"), ("ServiceAccount", "serviceAccount"), ("User", "user")];

pub fn validate(rule: &PolicyRulesWithSubjects, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if rule.subjects.is_empty() {
        causes.push(Cause::required(format!("{path}.subjects"), "subjects must contain at least one value"));
    }
    for (index, subject) in rule.subjects.iter().enumerate() {
        causes.extend(validate_subject(subject, &format!("{path}.subjects[{index}]")));
    }

    let resources = rule.resource_rules.as_deref().unwrap_or_default();
    let non_resources = rule.non_resource_rules.as_deref().unwrap_or_default();
    if resources.is_empty() && non_resources.is_empty() {
        let detail = "at least one of resourceRules and nonResourceRules has to be non-empty";
        causes.push(Cause::required(path, detail));
    }
    for (index, resource_rule) in resources.iter().enumerate() {
        causes.extend(validate_resource_rule(resource_rule, &format!("{path}.resourceRules[{index}]")));
    }
    for (index, non_resource_rule) in non_resources.iter().enumerate() {
        causes.extend(validate_non_resource_rule(non_resource_rule, &format!("{path}.nonResourceRules[{index}]")));
    }

    causes
}

fn validate_subject(subject: &Subject, path: &str) -> Vec<Cause> {
    let kind = subject.kind.as_str();
    if !SUBJECT_KINDS.iter().any(|(known, _)| *known == kind) {
        let known: Vec<&str> = SUBJECT_KINDS.iter().map(|(known, _)| *known).collect();
        return vec![Cause::not_supported(format!("{path}.kind"), kind, &known)];
    }

    let is_set = [subject.group.is_some(), subject.service_account.is_some(), subject.user.is_some()];
    let mut causes = Vec::new();
    for ((known, field), is_set) in SUBJECT_KINDS.iter().zip(is_set) {
        let at = format!("{path}.{field}");
        match (*known == kind, is_set) {
            (true, false) => {
                causes.push(Cause::required(at, &format!("{field} is required when subject kind is '{known}'")));
            }
            (false, true) => {
                causes.push(Cause::forbidden(at, format!("{field} is forbidden when subject kind is not '{known}'")));
            }
            _ => {}
        }
    }

    match (kind, &subject.group, &subject.user, &subject.service_account) {
        ("Group", Some(group), _, _) if group.name.is_empty() => {
            causes.push(Cause::required(format!("{path}.group.name"), ""));
        }
        ("User", _, Some(user), _) if user.name.is_empty() => {
            causes.push(Cause::required(format!("{path}.user.name"), ""));
        }
        ("ServiceAccount", _, _, Some(account)) => {
            causes.extend(validate_service_account(account, &format!("{path}.serviceAccount")));
        }
        _ => {}
    }

    causes
}

fn validate_service_account(account: &ServiceAccountSubject, path: &str) -> Vec<Cause> {
    let mut causes = match account.name.as_str() {
        "" => vec![Cause::required(format!("{path}.name"), "")],
        "*" => Vec::new(),
        name => invalid_each(&format!("{path}.name"), name, format::dns_subdomain(name)),
    };

    let namespace = account.namespace.as_str();
    let at = format!("{path}.namespace");
    if namespace.is_empty() {
        causes.push(Cause::required(at, "must specify namespace for service account"));
    } else {
        causes.extend(invalid_each(&at, namespace, format::dns_label(namespace)));
    }

    causes
}

fn has_wildcard(values: &[String]) -> bool {
    values.iter().any(|value| value == "*")
}

/// Checks that `*`, if present, is the only value.
fn validate_wildcard(values: &[String], path: &str, others: &str) -> Vec<Cause> {
    if values.len() < 2 || !has_wildcard(values) {
        return Vec::new();
    }
    vec![Cause::invalid(path, json!(values), format!("if '*' is present, must not specify other {others}"))]
}

fn validate_verbs(verbs: &[String], path: &str) -> Vec<Cause> {
    let at = format!("{path}.verbs");
    if verbs.is_empty() {
        return vec![Cause::required(at, "verbs must contain at least one value")];
    }
    if !has_wildcard(verbs) && verbs.iter().any(|verb| !VERBS.contains(&verb.as_str())) {
        return vec![Cause::unsupported(at, verbs, VERBS)];
    }
    validate_wildcard(verbs, &at, "verbs")
}

fn validate_resource_rule(rule: &ResourcePolicyRule, path: &str) -> Vec<Cause> {
    let mut causes = validate_verbs(&rule.verbs, path);

    for (field, values, singular, others) in [
        ("apiGroups", &rule.api_groups, "api group", "api groups"),
        ("resources", &rule.resources, "resource", "resources"),
    ] {
        let at = format!("{path}.{field}");
        if values.is_empty() {
            causes.push(Cause::required(&at, &format!("resource rules must supply at least one {singular}")));
        }
        causes.extend(validate_wildcard(values, &at, others));
    }

    let namespaces = rule.namespaces.as_deref().unwrap_or_default();
    let at = format!("{path}.namespaces");
    if namespaces.is_empty() && rule.cluster_scope != Some(true) {
        let detail = "resource rules that are not cluster scoped must supply at least one namespace";
        causes.push(Cause::required(&at, detail));
    }
    causes.extend(validate_wildcard(namespaces, &at, "namespaces"));

    for (index, name) in namespaces.iter().enumerate().filter(|_| !has_wildcard(namespaces)) {
        let errors = format::dns_label(name).into_iter();
        let errors = errors.map(|detail| format!("each member of this list must be '*' or a DNS-1123 label; {detail}"));
        causes.extend(invalid_each(&format!("{at}[{index}]"), name, errors.collect()));
    }

    causes
}

fn validate_non_resource_rule(rule: &NonResourcePolicyRule, path: &str) -> Vec<Cause> {
    let mut causes = validate_verbs(&rule.verbs, path);

    let urls = &rule.non_resource_urls;
    let at = format!("{path}.nonResourceURLs");
    if urls.is_empty() {
        causes.push(Cause::required(&at, "nonResourceURLs must contain at least one value"));
    }
    causes.extend(validate_wildcard(urls, &at, "non-resource URLs"));

    for (index, url) in urls.iter().enumerate().filter(|_| !has_wildcard(urls)) {
        if let Some(detail) = url_error(url) {
            causes.push(Cause::invalid(format!("{at}[{index}]"), url.as_str(), detail));
        }
    }

    causes
}

fn url_error(url: &str) -> Option<&'static str> {
    let inner = url.strip_suffix("/*").unwrap_or(url);
    match url {
        "" => Some("must not be empty"),
        "/" => None,
        _ if !url.starts_with('/') => Some("must start with slash"),
        _ if url.contains(' ') => Some("must not contain white-space"),
        _ if url.contains("//") => Some("must not contain double slash"),
        _ if inner.contains('*') => Some("wildcard can only do suffix matching"),
        _ => None,
    }
}
