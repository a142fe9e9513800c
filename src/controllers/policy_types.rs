//! `status.typeChecking` of a ValidatingAdmissionPolicy: what its expressions get wrong about the kinds that it names.

use crate::definitions::definition_of;
use crate::objects::{ADMISSION_POLICIES, keys};
use crate::{Action, Controller, Now, Plan, WorkKey};
use raftsman_api::cel::{Environment, Type};
use raftsman_api::custom::{DEFINES, kinds_of};
use raftsman_api::kind::{Schema, Strategy};
use raftsman_api::registry;
use raftsman_api::value::At;
use raftsman_state::{Change, Object, Resource, View};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Resources of one policy that are checked, as upstream.
const CHECKED_MOST: usize = 10;

/// Checks each generation of a policy once. What it finds is a warning: the policy holds all the same.
pub struct PolicyTypes;

impl Controller for PolicyTypes {
    fn name(&self) -> &'static str {
        "validatingadmissionpolicy-status-controller"
    }

    fn wants(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        Vec::from_iter(Some(change.key()).filter(|key| key.resource == *ADMISSION_POLICIES).cloned())
    }

    fn all(&self, view: &View) -> Vec<WorkKey> {
        keys(view, &ADMISSION_POLICIES)
    }

    fn plan(&self, view: &View, key: &WorkKey, _now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some(object) = view.get(key) else { return plan };
        let policy: Value = serde_json::from_slice(&object.json).unwrap_or_default();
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
    let (kinds, params) = (matched(view, policy), parameters(view, policy.at("spec.paramKind")));
    let params = policy.has("spec.paramKind").then(|| params.as_deref().map_or(Type::Dyn, type_of));
    let environments = kinds.iter().map(|kind| {
        let mut environment = Environment::for_admission_of(type_of(&**kind), params.clone(), true);
        for variable in policy.list("spec.variables") {
            let name = variable.text("name");
            // One that does not fit this kind may be anything to those that use it.
            let _ = environment
                .define(name, variable.text("expression"))
                .or_else(|_| environment.define(name, "dyn(null)"));
        }
        (kind.info(), environment)
    });
    let environments: Vec<_> = environments.collect();
    let mut warnings = Vec::new();
    for (at, validation) in policy.list("spec.validations").iter().enumerate() {
        for field in ["expression", "messageExpression"].into_iter().filter(|field| !validation.text(field).is_empty())
        {
            let wrong = environments.iter().filter_map(|(info, environment)| {
                let why = environment.compile(validation.text(field)).err()?;
                let why = why.strip_prefix("compilation failed: ").unwrap_or(&why);
                Some(format!("{}/{}, Kind={}: {why}\n", info.group, info.version, info.kind))
            });
            let warning = wrong.collect::<Vec<_>>().join("\n");
            if !warning.is_empty() {
                warnings.push(json!({ "fieldRef": format!("spec.validations[{at}].{field}"), "warning": warning }));
            }
        }
    }
    warnings
}

fn type_of(kind: &dyn Strategy) -> Type<'_> {
    match kind.schema() {
        Schema::BuiltIn(shape) => Type::of(shape),
        Schema::Custom(schema) => Type::of(schema),
    }
}

/// The kinds that a policy names one by one: a wildcard or a subresource finds none.
fn matched(view: &View, policy: &Value) -> Vec<Arc<dyn Strategy>> {
    let named = policy.list("spec.matchConstraints.resourceRules").iter().flat_map(|rule| {
        let words = move |field: &'static str| rule.list(field).iter().filter_map(Value::as_str);
        let versions =
            words("apiGroups").flat_map(move |group| words("apiVersions").map(move |version| (group, version)));
        versions.flat_map(move |(group, version)| words("resources").map(move |plural| (group, version, plural)))
    });
    let named: BTreeSet<_> = named.take(CHECKED_MOST).collect();
    let kind = |(group, version, plural)| {
        let custom = || defined(view.get(&definition_of(&Resource::new(group, plural)))?, version);
        registry::by_resource(group, version, plural).cloned().or_else(custom)
    };
    named.into_iter().filter_map(kind).collect()
}

fn parameters(view: &View, named: &Value) -> Option<Arc<dyn Strategy>> {
    let (version, kind) = (named.text("apiVersion"), named.text("kind"));
    let (group, version) = version.split_once('/').unwrap_or(("", version));
    let custom = || view.by_index(DEFINES, &format!("{group}/{kind}")).find_map(|found| defined(found, version));
    registry::by_kind(group, version, kind).cloned().or_else(custom)
}

fn defined(definition: &Arc<Object>, version: &str) -> Option<Arc<dyn Strategy>> {
    let json = serde_json::from_slice(&definition.json).ok()?;
    kinds_of(&json, definition.revision).into_iter().find(|kind| kind.info().version == version)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Key;
    use crate::testing::Cluster;

    #[test]
    fn a_policy_is_told_what_does_not_fit_its_kinds_until_it_is_mended() {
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
        cluster.settle(&[&PolicyTypes]);
        let key = Key::new(&ADMISSION_POLICIES, "", "p");
        let policy = cluster.json(&key);
        let told = policy.list("status.typeChecking.expressionWarnings").iter();
        let told: Vec<_> =
            told.map(|one| (one.text("fieldRef"), one.text("warning").lines().next().unwrap_or(""))).collect();
        let overload = "apps/v1, Kind=Deployment: ERROR: <input>:1:17: found no matching overload for '_>_' applied to '(int, string)'";
        let field = "apps/v1, Kind=Deployment: ERROR: <input>:1:7: undefined field 'dada'";
        assert_eq!(
            told,
            [("spec.validations[1].expression", overload), ("spec.validations[1].messageExpression", field)]
        );
        cluster.edit(&key, |policy| {
            policy["metadata"]["generation"] = 2.into();
            policy["spec"]["validations"][1] = json!({ "expression": "variables.count > 1" });
        });
        cluster.settle(&[&PolicyTypes]);
        assert_eq!(cluster.json(&key)["status"], json!({ "observedGeneration": 2, "typeChecking": {} }));
    }
}
