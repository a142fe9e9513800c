//! Defaulting and validation of the rules and conditions that match admission requests.
//!
//! Mirrors Kubernetes' `pkg/apis/admissionregistration/validation/validation.go`.

use super::MATCH_POLICIES;
use crate::kinds::check::{one_of, supported};
use crate::kinds::expressions;
use crate::kinds::template::label_selector;
use k8s_openapi::api::admissionregistration::v1::{
    MatchCondition, MatchResources, NamedRuleWithOperations, RuleWithOperations,
};
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, list_mut, set_default};
use raftsman_cel::Environment;
use serde_json::{Value, json};
use std::collections::HashSet;

const OPERATIONS: &[&str] = &["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
const SCOPES: &[&str] = &["*", "Cluster", "Namespaced"];
const MAX_MATCH_CONDITIONS: usize = 64;

/// Applies defaults to the rules at `path`.
pub fn default_rules(object: &mut Value, path: &str) {
    for rule in list_mut(object, path) {
        set_default(rule, "scope", "*");
    }
}

/// Applies defaults to `matchConstraints` or `matchResources`.
pub fn default_resources(object: &mut Value, path: &str) {
    if !object.has(path) {
        return;
    }
    set_default(object, &format!("{path}.matchPolicy"), "Equivalent");
    for field in ["namespaceSelector", "objectSelector"] {
        set_default(object, &format!("{path}.{field}"), json!({}));
    }
    for field in ["resourceRules", "excludeResourceRules"] {
        default_rules(object, &format!("{path}.{field}"));
    }
}

/// Validates `matchConstraints` or `matchResources`.
pub fn validate_match_resources(resources: &MatchResources, path: &str) -> Vec<Cause> {
    let mut causes = one_of(&format!("{path}.matchPolicy"), &resources.match_policy, MATCH_POLICIES);

    for (field, selector) in
        [("namespaceSelector", &resources.namespace_selector), ("objectSelector", &resources.object_selector)]
    {
        let at = format!("{path}.{field}");
        match selector {
            None => causes.push(Cause::required(at, "")),
            Some(selector) => causes.extend(label_selector(selector, &at)),
        }
    }

    for (field, rules) in
        [("resourceRules", &resources.resource_rules), ("excludeResourceRules", &resources.exclude_resource_rules)]
    {
        for (index, named) in rules.iter().flatten().enumerate() {
            causes.extend(validate_named_rule(named, &format!("{path}.{field}[{index}]")));
        }
    }

    causes
}

/// Rejects the `DELETE` operation: a policy cannot mutate an object that is being deleted.
pub fn forbid_delete(resources: &MatchResources, path: &str) -> Vec<Cause> {
    let rules = resources.resource_rules.iter().flatten();
    let operations = rules.flat_map(|rule| rule.operations.iter().flatten());
    let supported_values: Vec<&str> = OPERATIONS.iter().copied().filter(|operation| *operation != "DELETE").collect();
    operations
        .filter(|operation| !supported_values.contains(&operation.as_str()))
        .map(|operation| Cause::not_supported(format!("{path}.resourceRules.operations"), operation, &supported_values))
        .collect()
}

fn validate_named_rule(named: &NamedRuleWithOperations, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut names = HashSet::new();
    for (index, name) in named.resource_names.iter().flatten().enumerate() {
        let at = format!("{path}.resourceNames[{index}]");
        causes.extend(invalid_each(&at, name, format::path_segment(name)));
        if !names.insert(name) {
            causes.push(Cause::duplicate(at, name.as_str()));
        }
    }

    let rule = RuleWithOperations {
        api_groups: named.api_groups.clone(),
        api_versions: named.api_versions.clone(),
        operations: named.operations.clone(),
        resources: named.resources.clone(),
        scope: named.scope.clone(),
    };
    causes.extend(self::validate_rule(&rule, path));

    causes
}

fn validate_wildcard(values: &[String], path: &str, others: &str) -> Vec<Cause> {
    if values.len() < 2 || !values.iter().any(|value| value == "*") {
        return Vec::new();
    }
    vec![Cause::invalid(path, json!(values), format!("if '*' is present, must not specify other {others}"))]
}

/// Validates a rule of a webhook or policy.
pub fn validate_rule(rule: &RuleWithOperations, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (field, values, others) in [
        ("operations", &rule.operations, "operations"),
        ("apiGroups", &rule.api_groups, "API groups"),
        ("apiVersions", &rule.api_versions, "API versions"),
    ] {
        let values = values.as_deref().unwrap_or_default();
        let at = format!("{path}.{field}");
        if values.is_empty() {
            causes.push(Cause::required(&at, ""));
        }

        causes.extend(validate_wildcard(values, &at, others));
        for (index, value) in values.iter().enumerate() {
            let at = format!("{at}[{index}]");
            match field {
                "operations" if !OPERATIONS.contains(&value.as_str()) => {
                    causes.push(Cause::not_supported(at, value, OPERATIONS));
                }
                "apiVersions" if value.is_empty() => causes.push(Cause::required(at, "")),
                _ => {}
            }
        }
    }

    causes.extend(validate_resources(rule.resources.as_deref().unwrap_or_default(), &format!("{path}.resources")));
    causes.extend(supported(&format!("{path}.scope"), &rule.scope, SCOPES));
    causes
}

/// Validates resources and subresources, which must not overlap with a wildcard entry.
fn validate_resources(resources: &[String], path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if resources.is_empty() {
        causes.push(Cause::required(path, ""));
    }

    let mut all_subresources = HashSet::new();
    let mut all_resources = HashSet::new();
    for (index, name) in resources.iter().enumerate() {
        let at = format!("{path}[{index}]");
        if name.is_empty() {
            causes.push(Cause::required(at, ""));
            continue;
        }

        let Some((resource, subresource)) = name.split_once('/') else {
            continue;
        };

        for (covered, wildcard) in [
            (all_subresources.contains(resource), format!("{resource}/*")),
            (all_resources.contains(subresource), format!("*/{subresource}")),
        ] {
            if covered {
                let detail = format!("if '{wildcard}' is present, must not specify {name}");
                causes.push(Cause::invalid(&at, name.as_str(), detail));
            }
        }

        if subresource == "*" {
            all_subresources.insert(resource);
        }
        if resource == "*" {
            all_resources.insert(subresource);
        }
    }

    let has = |text: &str| resources.iter().any(|name| name == text);
    if resources.len() > 1 && has("*/*") {
        causes.push(Cause::invalid(path, json!(resources), "if '*/*' is present, must not specify other resources"));
    }

    // Upstream checks only the last entry, and so accepts `*` after other resources.
    let last = resources.iter().rfind(|name| !name.is_empty() && !name.contains('/'));
    if has("*") && last.is_some_and(|name| name != "*") {
        let detail = "if '*' is present, must not specify other resources without subresources";
        causes.push(Cause::invalid(path, json!(resources), detail));
    }

    causes
}

/// Validates `matchConditions`. They are evaluated before a policy's variables, so `environment` must not define those.
pub fn validate_match_conditions(
    conditions: Option<&[MatchCondition]>,
    path: &str,
    environment: &Environment<'_>,
) -> Vec<Cause> {
    let conditions = conditions.unwrap_or_default();

    let mut causes = Vec::new();
    if conditions.len() > MAX_MATCH_CONDITIONS {
        causes.push(Cause::too_many(path, conditions.len(), MAX_MATCH_CONDITIONS));
    }

    let mut names = HashSet::new();
    for (index, condition) in conditions.iter().enumerate() {
        let at = format!("{path}[{index}]");
        let text = condition.expression.trim();
        let expression_path = format!("{at}.expression");
        if text.is_empty() {
            causes.push(Cause::required(expression_path, ""));
        } else {
            causes.extend(expressions::check(environment, text, &["bool"], &expression_path));
        }

        let name = condition.name.as_str();
        let at = format!("{at}.name");
        if name.is_empty() {
            causes.push(Cause::required(at, ""));
            continue;
        }

        causes.extend(invalid_each(&at, name, format::qualified_name(name)));
        if !names.insert(name) {
            causes.push(Cause::duplicate(at, name));
        }
    }

    causes
}
