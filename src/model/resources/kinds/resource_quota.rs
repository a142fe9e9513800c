//! `v1 ResourceQuota`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/core/resourcequota/strategy.go`
//! - defaults: `pkg/apis/core/v1/defaults.go`
//! - validation: `pkg/apis/core/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, NAME, text};
use crate::kinds::resource_list;
use k8s_openapi::api::core::v1 as core;
use raftsman_apimachinery::cause::immutable;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set, set_default};
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub struct ResourceQuota;

/// Scopes that select pods on their own, without values.
const EXISTS_ONLY_SCOPES: &[&str] =
    &["BestEffort", "CrossNamespacePodAffinity", "NotBestEffort", "NotTerminating", "Terminating"];
const CONFLICTING_SCOPES: &[[&str; 2]] = &[["BestEffort", "NotBestEffort"], ["NotTerminating", "Terminating"]];
const POD_RESOURCES: &[&str] =
    &["cpu", "limits.cpu", "limits.memory", "memory", "pods", "requests.cpu", "requests.memory"];
const CLAIM_RESOURCES: &[&str] = &["persistentvolumeclaims", "requests.storage"];

impl Kind for ResourceQuota {
    type Object = core::ResourceQuota;

    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "ResourceQuota",
        plural: "resourcequotas",
        singular: "resourcequota",
        short_names: &["quota"],
        categories: &[],
        namespaced: true,
        subresources: &[Subresource::Status],
        counts_generations: false,
    };

    const RETURNS_DELETED: bool = true;

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("Request", "Request represents a minimum amount of cpu/memory that a container may consume."),
        text(
            "Limit",
            "Limits control the maximum amount of cpu/memory that a container may use independent of contention on the node.",
        ),
        AGE,
    ];

    fn default(object: &mut Value) {
        set_default(object, "spec", json!({}));
        set_default(object, "status", json!({}));
        for path in ["spec.hard", "status.hard", "status.used"] {
            resource_list::round_up_to_millis(object, path);
        }
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({}));
    }

    fn validate(object: &core::ResourceQuota) -> Vec<Cause> {
        let spec = object.spec.clone().unwrap_or_default();
        let status = object.status.clone().unwrap_or_default();
        let mut causes = resource_list::validate_quota(&spec.hard, "spec.hard");
        causes.extend(validate_scopes(&spec));
        causes.extend(validate_scope_selector(&spec));
        causes.extend(resource_list::validate_quota(&status.hard, "status.hard"));
        causes.extend(resource_list::validate_quota(&status.used, "status.used"));
        causes
    }

    fn validate_update(new: &core::ResourceQuota, old: &core::ResourceQuota, _: Option<Subresource>) -> Vec<Cause> {
        let scopes = |quota: &core::ResourceQuota| -> BTreeSet<String> {
            quota.spec.iter().flat_map(|spec| spec.scopes.iter().flatten()).cloned().collect()
        };
        immutable("spec.scopes", &scopes(new), &scopes(old))
    }

    fn warnings(object: &Value) -> Vec<String> {
        let hard = object.at("spec.hard");
        let get = |name: String| {
            let amount = hard.get(&name)?.as_str()?.parse::<Quantity>().ok()?;
            Some((name, amount))
        };

        let mut warnings = Vec::new();
        for resource in ["cpu", "memory", "storage", "ephemeral-storage"] {
            let bare = || get(resource.to_owned()).filter(|_| matches!(resource, "cpu" | "memory"));
            let request = get(format!("requests.{resource}")).or_else(bare);
            if let (Some((name, request)), Some((limit_name, limit))) = (request, get(format!("limits.{resource}")))
                && request > limit
            {
                warnings.push(format!("ResourceQuota {name} ({request}) should be less than {limit_name} ({limit})"));
            }
        }

        warnings
    }

    fn update_warnings(_: &Value, _: &Value, _: Option<Subresource>) -> Vec<String> {
        Vec::new()
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let mut requests = Vec::new();
        let mut limits = Vec::new();
        let hard: BTreeSet<&String> = object.map("status.hard").into_iter().flat_map(serde_json::Map::keys).collect();
        for resource in hard {
            let get = |path: &str| object.at(path).get(resource).and_then(Value::as_str).unwrap_or("0").to_owned();
            let usage = format!("{resource}: {}/{}", get("status.used"), get("status.hard"));
            let column = if resource.starts_with("limits.") { &mut limits } else { &mut requests };
            column.push(usage);
        }
        vec![columns::name(object), requests.join(", ").into(), limits.join(", ").into(), columns::age(object, now)]
    }
}

/// Whether `resource` may be limited under `scope`. Unknown scopes are reported separately.
fn scope_supports(scope: &str, resource: &str) -> bool {
    match scope {
        "BestEffort" => resource == "pods",
        "VolumeAttributesClass" => CLAIM_RESOURCES.contains(&resource),
        "PriorityClass" => POD_RESOURCES.contains(&resource),
        scope if EXISTS_ONLY_SCOPES.contains(&scope) => POD_RESOURCES.contains(&resource),
        _ => true,
    }
}

fn is_known_scope(scope: &str) -> bool {
    EXISTS_ONLY_SCOPES.contains(&scope) || matches!(scope, "PriorityClass" | "VolumeAttributesClass")
}

/// Counts the quota's resources that `scope` does not support.
fn count_unsupported(spec: &core::ResourceQuotaSpec, scope: &str) -> usize {
    let names = spec.hard.iter().flatten().map(|(name, _)| name.as_str());
    names.filter(|name| resource_list::is_quota_name(name) && !scope_supports(scope, name)).count()
}

fn count_conflicts(scopes: &[&str]) -> usize {
    CONFLICTING_SCOPES.iter().filter(|pair| pair.iter().all(|scope| scopes.contains(scope))).count()
}

fn validate_scopes(spec: &core::ResourceQuotaSpec) -> Vec<Cause> {
    let path = "spec.scopes";
    let scopes: Vec<&str> = spec.scopes.iter().flatten().map(String::as_str).collect();
    let invalid = |detail: &str| Cause::invalid(path, json!(scopes), detail);

    let mut causes = Vec::new();
    for scope in &scopes {
        if !is_known_scope(scope) {
            causes.push(invalid("unsupported scope"));
        }
        causes.extend((0..count_unsupported(spec, scope)).map(|_| invalid("unsupported scope applied to resource")));
    }

    causes.extend((0..count_conflicts(&scopes)).map(|_| invalid("conflicting scopes")));
    causes
}

fn validate_scope_selector(spec: &core::ResourceQuotaSpec) -> Vec<Cause> {
    let path = "spec.scopeSelector.matchExpressions";
    let expressions = spec.scope_selector.iter().flat_map(|selector| selector.match_expressions.iter().flatten());

    let mut causes = Vec::new();
    let mut scopes = Vec::new();
    for expression in expressions {
        let scope = expression.scope_name.as_str();
        let operator = expression.operator.as_str();
        if !is_known_scope(scope) {
            causes.push(Cause::invalid(format!("{path}.scopeName"), scope, "unsupported scope"));
        }

        let unsupported = count_unsupported(spec, scope);
        let invalid = |_| Cause::invalid(path, json!(spec.scope_selector), "unsupported scope applied to resource");
        causes.extend((0..unsupported).map(invalid));

        if EXISTS_ONLY_SCOPES.contains(&scope) && operator != "Exists" {
            let detail = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity";
            causes.push(Cause::invalid(format!("{path}.operator"), operator, detail));
        }

        let values = expression.values.as_deref().unwrap_or_default();
        match operator {
            "In" | "NotIn" if values.is_empty() => {
                let detail = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
                causes.push(Cause::required(format!("{path}.values"), detail));
            }
            "Exists" | "DoesNotExist" if !values.is_empty() => {
                let detail = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector";
                causes.push(Cause::invalid(format!("{path}.values"), json!(values), detail));
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            other => causes.push(Cause::invalid(format!("{path}.operator"), other, "not a valid selector operator")),
        }

        scopes.push(scope);
    }

    causes
        .extend((0..count_conflicts(&scopes)).map(|_| Cause::invalid(path, json!(spec.scopes), "conflicting scopes")));
    causes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_when_limit_is_below_request() {
        let quota = json!({ "spec": { "hard": { "cpu": "2", "limits.cpu": "1", "requests.storage": "1Gi" } } });
        let warnings = ResourceQuota::warnings(&quota);
        assert_eq!(warnings, ["ResourceQuota cpu (2) should be less than limits.cpu (1)"]);
        assert_eq!(ResourceQuota::warnings(&json!({ "spec": {} })), [""; 0]);
        assert_eq!(ResourceQuota::update_warnings(&quota, &json!({ "spec": {} }), None), [""; 0]);
    }
}
