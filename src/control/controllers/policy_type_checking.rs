//! ValidatingAdmissionPolicy status controller: type-checks a policy's expressions against the kinds that it matches
//! and writes `status.typeChecking`.
//!
//! Mirrors Kubernetes' `pkg/controller/validatingadmissionpolicystatus/controller.go`.

use crate::crd::crd_key;
use raftsman_apimachinery::value::At;
use raftsman_cel::{Environment, Type};
use raftsman_reconciler::objects::{ADMISSION_POLICIES, keys};
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_resources::crd::{KIND_INDEX, served_kinds};
use raftsman_resources::kind::{Schema, Strategy};
use raftsman_resources::registry;
use raftsman_state::{Change, Object, Resource, View};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Most resources checked per policy, as upstream.
const MAX_CHECKED_RESOURCES: usize = 10;

/// Checks each generation of a policy once. Findings are only warnings: the policy still applies.
pub struct PolicyTypeChecker;

impl Controller for PolicyTypeChecker {
    fn name(&self) -> &'static str {
        "validatingadmissionpolicy-status-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        *resource == *ADMISSION_POLICIES
    }

    fn affected_keys(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        Vec::from_iter(Some(change.key()).filter(|key| key.resource == *ADMISSION_POLICIES).cloned())
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        keys(view, &ADMISSION_POLICIES)
    }

    fn plan(&self, view: &View, key: &WorkKey, _now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some(object) = view.get(key) else { return plan };
        let policy: Value = serde_json::from_slice(&object.json()).unwrap_or_default();
        let generation = policy.int("metadata.generation");
        if generation != policy.int("status.observedGeneration") {
            let checked = json!({ "expressionWarnings": Some(warnings(view, &policy)).filter(|all| !all.is_empty()) });
            let status = json!({ "observedGeneration": generation, "typeChecking": checked });
            plan.push(Action::patch_status(object, json!({ "status": status })));
        }
        plan
    }
}

fn warnings(view: &View, policy: &Value) -> Vec<Value> {
    let kinds = matched_kinds(view, policy);
    let params = param_kind(view, policy.at("spec.paramKind"));
    let params = policy.has("spec.paramKind").then(|| params.as_deref().map_or(Type::Dyn, type_of));

    let environments = kinds.iter().map(|kind| {
        let mut environment = Environment::for_typed_admission(type_of(&**kind), params.clone()).with_authorizer();
        for variable in policy.list("spec.variables") {
            let name = variable.text("name");
            // A variable that does not type-check for this kind is `dyn` in the expressions that use it.
            let _ = environment
                .define(name, variable.text("expression"))
                .or_else(|_| environment.define(name, "dyn(null)"));
        }
        (kind.info(), environment)
    });
    let environments: Vec<_> = environments.collect();

    let mut warnings = Vec::new();
    for (index, validation) in policy.list("spec.validations").iter().enumerate() {
        for field in ["expression", "messageExpression"].into_iter().filter(|field| !validation.text(field).is_empty())
        {
            let errors = environments.iter().filter_map(|(info, environment)| {
                let error = environment.issues(validation.text(field))?;
                Some(format!("{}/{}, Kind={}: {error}\n", info.group, info.version, info.kind))
            });
            let warning = errors.collect::<Vec<_>>().join("\n");
            if !warning.is_empty() {
                warnings.push(json!({ "fieldRef": format!("spec.validations[{index}].{field}"), "warning": warning }));
            }
        }
    }

    warnings
}

fn type_of(kind: &dyn Strategy) -> Type<'_> {
    match kind.schema() {
        Schema::BuiltIn(shape) => Type::from_schema(shape),
        Schema::Custom(schema) => Type::from_schema(schema),
    }
}

/// The kinds that a policy names explicitly. Wildcards and subresources match none.
fn matched_kinds(view: &View, policy: &Value) -> Vec<Arc<dyn Strategy>> {
    let named = policy.list("spec.matchConstraints.resourceRules").iter().flat_map(|rule| {
        let strings = move |field: &'static str| rule.list(field).iter().filter_map(Value::as_str);
        let versions =
            strings("apiGroups").flat_map(move |group| strings("apiVersions").map(move |version| (group, version)));
        versions.flat_map(move |(group, version)| strings("resources").map(move |plural| (group, version, plural)))
    });
    let named: BTreeSet<_> = named.take(MAX_CHECKED_RESOURCES).collect();

    let kind = |(group, version, plural)| {
        let custom = || custom_kind(view.get(&crd_key(&Resource::new(group, plural)))?, version);
        registry::by_resource(group, version, plural).cloned().or_else(custom)
    };
    named.into_iter().filter_map(kind).collect()
}

fn param_kind(view: &View, reference: &Value) -> Option<Arc<dyn Strategy>> {
    let version = reference.text("apiVersion");
    let kind = reference.text("kind");
    let (group, version) = version.split_once('/').unwrap_or(("", version));
    let custom = || view.by_index(KIND_INDEX, &format!("{group}/{kind}")).find_map(|crd| custom_kind(crd, version));
    registry::by_kind(group, version, kind).cloned().or_else(custom)
}

fn custom_kind(crd: &Arc<Object>, version: &str) -> Option<Arc<dyn Strategy>> {
    let json = serde_json::from_slice(&crd.json()).ok()?;
    served_kinds(&json, crd.revision).into_iter().find(|kind| kind.info().version == version)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_reconciler::testing::Cluster;
    use raftsman_state::Key;

    #[test]
    fn type_errors_are_reported_until_the_policy_is_fixed() {
        let mut cluster = Cluster::default();
        let rule = json!({ "apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments", "*"] });
        cluster.put(json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicy",
            "metadata": { "name": "p", "generation": 1 },
            "spec": {
                "matchConstraints": { "resourceRules": [rule] },
                "paramKind": { "apiVersion": "v1", "kind": "ConfigMap" },
                "variables": [{ "name": "count", "expression": "object.spec.replicas" }],
                "validations": [
                    { "expression": "object.metadata.labels.all(key, key in params.data)" },
                    { "expression": "variables.count > '1'", "messageExpression": "params.dada.words" },
                ],
            },
        }));

        cluster.settle(&[&PolicyTypeChecker]);
        let key = Key::new(&ADMISSION_POLICIES, "", "p");
        let policy = cluster.json(&key);
        let warnings = policy.list("status.typeChecking.expressionWarnings").iter();
        let warnings: Vec<_> = warnings
            .map(|warning| (warning.text("fieldRef"), warning.text("warning").lines().next().unwrap_or("")))
            .collect();
        let overload = "apps/v1, Kind=Deployment: ERROR: <input>:1:17: found no matching overload for '_>_' applied to '(int, string)'";
        let field = "apps/v1, Kind=Deployment: ERROR: <input>:1:7: undefined field 'dada'";
        assert_eq!(
            warnings,
            [("spec.validations[1].expression", overload), ("spec.validations[1].messageExpression", field)]
        );

        cluster.edit(&key, |policy| {
            policy["metadata"]["generation"] = 2.into();
            policy["spec"]["validations"][1] = json!({ "expression": "variables.count > 1" });
        });
        cluster.settle(&[&PolicyTypeChecker]);
        assert_eq!(cluster.json(&key)["status"], json!({ "observedGeneration": 2, "typeChecking": {} }));
    }
}
