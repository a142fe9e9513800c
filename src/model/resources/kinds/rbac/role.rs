//! `Role` and `ClusterRole`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/rbac/role/strategy.go`
//! - strategy: `pkg/registry/rbac/clusterrole/strategy.go`
//! - validation: `pkg/apis/rbac/validation/validation.go`

use super::{Scope, info};
use crate::kind::{Column, Kind, KindInfo};
use crate::kinds::columns::{self, CREATED, NAME};
use crate::kinds::template::label_selector;
use k8s_openapi::api::rbac::v1 as rbac;
use raftsman_apimachinery::status::Cause;
use serde_json::Value;

/// Permissions within a namespace.
pub struct Role;

/// Permissions that can be granted cluster-wide or in any namespace.
pub struct ClusterRole;

const COLUMNS: &[Column] = &[NAME, CREATED];

fn cells(object: &Value) -> Vec<Value> {
    vec![columns::name(object), columns::created(object)]
}

impl Kind for Role {
    type Object = rbac::Role;

    const INFO: KindInfo = info("Role", "roles", "role", Scope::Namespace);
    const CREATES_ON_UPDATE: bool = true;
    const COLUMNS: &'static [Column] = COLUMNS;

    fn validate(object: &rbac::Role) -> Vec<Cause> {
        validate_rules(object.rules.as_deref(), Scope::Namespace)
    }

    fn cells(object: &Value, _: &str) -> Vec<Value> {
        cells(object)
    }
}

impl Kind for ClusterRole {
    type Object = rbac::ClusterRole;

    const INFO: KindInfo = info("ClusterRole", "clusterroles", "clusterrole", Scope::Cluster);
    const CREATES_ON_UPDATE: bool = true;
    const COLUMNS: &'static [Column] = COLUMNS;

    fn validate(object: &rbac::ClusterRole) -> Vec<Cause> {
        let mut causes = validate_rules(object.rules.as_deref(), Scope::Cluster);
        if let Some(aggregation) = &object.aggregation_rule
            && aggregation.cluster_role_selectors.as_ref().is_none_or(Vec::is_empty)
        {
            let detail = "at least one clusterRoleSelector required if aggregationRule is non-nil";
            causes.push(Cause::required("aggregationRule.clusterRoleSelectors", detail));
        }

        let selectors = object.aggregation_rule.iter().flat_map(|rule| rule.cluster_role_selectors.iter().flatten());
        for (at, selector) in selectors.enumerate() {
            let path = format!("aggregationRule.clusterRoleSelectors[{at}]");
            let selector_causes = label_selector(selector, &path);
            if !selector_causes.is_empty() {
                causes.extend(selector_causes);
                causes.push(Cause::invalid(path, Value::Null, "invalid label selector."));
            }
        }

        causes
    }

    fn cells(object: &Value, _: &str) -> Vec<Value> {
        cells(object)
    }
}

fn validate_rules(rules: Option<&[rbac::PolicyRule]>, scope: Scope) -> Vec<Cause> {
    let each = rules.unwrap_or_default().iter().enumerate();
    each.flat_map(|(at, rule)| validate_rule(rule, &format!("rules[{at}]"), scope)).collect()
}

fn validate_rule(rule: &rbac::PolicyRule, path: &str, scope: Scope) -> Vec<Cause> {
    let empty = |list: &Option<Vec<String>>| list.as_ref().is_none_or(Vec::is_empty);
    let mut causes = Vec::new();
    if rule.verbs.is_empty() {
        causes.push(Cause::required(format!("{path}.verbs"), "verbs must contain at least one value"));
    }

    if !empty(&rule.non_resource_urls) {
        let urls = rule.non_resource_urls.clone().unwrap_or_default();
        let field = format!("{path}.nonResourceURLs");
        if scope == Scope::Namespace {
            causes.push(Cause::invalid(field, urls, "namespaced rules cannot apply to non-resource URLs"));
        } else if !empty(&rule.api_groups) || !empty(&rule.resources) || !empty(&rule.resource_names) {
            let detail = "rules cannot apply to both regular resources and non-resource URLs";
            causes.push(Cause::invalid(field, urls, detail));
        }
        return causes;
    }

    if empty(&rule.api_groups) {
        let detail = "resource rules must supply at least one api group";
        causes.push(Cause::required(format!("{path}.apiGroups"), detail));
    }
    if empty(&rule.resources) {
        let detail = "resource rules must supply at least one resource";
        causes.push(Cause::required(format!("{path}.resources"), detail));
    }

    causes
}
