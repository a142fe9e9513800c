//! API Priority and Fairness configuration: maintains the bootstrap PriorityLevelConfigurations and FlowSchemas, and
//! the `Dangling` condition of FlowSchemas.
//!
//! Mirrors Kubernetes' `pkg/registry/flowcontrol/ensurer/strategy.go` and
//! `staging/src/k8s.io/apiserver/pkg/util/flowcontrol/apf_controller.go`.

use raftsman_api::flow_control::{AUTO_UPDATE_ANNOTATION, BootstrapObject, CATCH_ALL, EXEMPT, bootstrap_objects};
use raftsman_apimachinery::time;
use raftsman_apimachinery::value::{At, copy, set};
use raftsman_reconciler::objects::{FLOW_SCHEMAS, PRIORITY_LEVELS};
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::Key;
use raftsman_state::{Change, Object, Resource, View};
use serde_json::{Value, json};

/// The condition of flow schemas whose priority level does not exist.
const DANGLING: &str = "Dangling";

/// Limits the objects created in one plan.
const MAX_CREATES_PER_PLAN: usize = 16;

pub struct FlowControl {
    bootstrap: Vec<BootstrapObject>,
}

impl Default for FlowControl {
    fn default() -> Self {
        Self { bootstrap: bootstrap_objects() }
    }
}

/// One work key for all objects: they are few and refer to each other.
fn singleton_key() -> WorkKey {
    Key::new(&FLOW_SCHEMAS, "", "")
}

fn json(object: &Object) -> Value {
    serde_json::from_slice(&object.json()).unwrap_or_default()
}

/// The value of the auto-update annotation, if it is present and valid.
fn auto_update_annotation(object: &Value) -> Option<bool> {
    let annotations = object.map("metadata.annotations")?;
    // As Go's `strconv.ParseBool`.
    match annotations.get(AUTO_UPDATE_ANNOTATION)?.as_str()? {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// The desired object; `None` if it is up to date. An administrator's changes are kept, except in mandatory objects.
fn updated_object(bootstrap: &BootstrapObject, object: &Value) -> Option<Value> {
    let annotation = auto_update_annotation(object);
    // Without the annotation, an object that was never modified is updated automatically.
    let auto_update = bootstrap.mandatory || annotation.unwrap_or_else(|| object.int("metadata.generation") == Some(1));

    let mut wanted = object.clone();
    if auto_update {
        wanted["spec"] = bootstrap.object["spec"].clone();
        if bootstrap.name == EXEMPT {
            copy(&mut wanted, object, "spec.exempt");
        }
    }

    if annotation != Some(auto_update) {
        if !wanted["metadata"]["annotations"].is_object() {
            set(&mut wanted, "metadata.annotations", json!({}));
        }
        wanted["metadata"]["annotations"][AUTO_UPDATE_ANNOTATION] = auto_update.to_string().into();
    }

    (wanted != *object).then_some(wanted)
}

/// A FlowSchema's conditions with `Dangling` updated; `None` if nothing changes.
fn conditions(view: &View, schema: &Value, now: &Now) -> Option<Value> {
    let level = schema.text("spec.priorityLevelConfiguration.name");
    // These two levels are essential: masters behave as if they always existed.
    let exists = matches!(level, EXEMPT | CATCH_ALL) || view.get(&Key::new(&PRIORITY_LEVELS, "", level)).is_some();

    let prefix = format!("This FlowSchema references the PriorityLevelConfiguration object named {level:?}");
    let (status, reason, message) = if exists {
        ("False", "Found", format!("{prefix} and it exists"))
    } else {
        ("True", "NotFound", format!("{prefix} but there is no such object"))
    };
    let condition = json!({
        "type": DANGLING, "status": status, "reason": reason, "message": message,
        "lastTransitionTime": time::format_seconds(now.time),
    });

    Some(raftsman_apimachinery::conditions::with(schema, [condition]))
        .filter(|all| all != schema.at("status.conditions"))
}

impl Controller for FlowControl {
    fn name(&self) -> &'static str {
        "flow-control-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        [&*FLOW_SCHEMAS, &*PRIORITY_LEVELS].contains(&resource)
    }

    fn affected_keys(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        let resource = &change.key().resource;
        if *resource == *FLOW_SCHEMAS || *resource == *PRIORITY_LEVELS { vec![singleton_key()] } else { Vec::new() }
    }

    fn all_keys(&self, _view: &View) -> Vec<WorkKey> {
        vec![singleton_key()]
    }

    fn plan(&self, view: &View, _key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();

        // Create in order, so that no FlowSchema is dangling even briefly.
        let mut missing = Vec::new();
        for bootstrap in &self.bootstrap {
            let key = Key::new(&Resource::from(bootstrap.resource), "", bootstrap.name);
            match view.get(&key) {
                None => missing.push(Action::Create { key, object: bootstrap.object.clone() }),
                Some(existing) if existing.meta.deleting => {}
                Some(existing) => {
                    if let Some(object) = updated_object(bootstrap, &json(existing)) {
                        plan.push(Action::Update { key, revision: existing.revision, object, subresource: None });
                    }
                }
            }
        }

        let complete = missing.is_empty();
        // These creations trigger another plan for the rest.
        missing.truncate(MAX_CREATES_PER_PLAN);
        plan.chain(missing);

        for resource in [&*FLOW_SCHEMAS, &*PRIORITY_LEVELS] {
            for stored in view.list(resource, None) {
                let object = json(stored);
                let known = |bootstrap: &BootstrapObject| {
                    bootstrap.resource == resource.as_str() && bootstrap.name == stored.key.name()
                };
                if auto_update_annotation(&object) == Some(true) && !self.bootstrap.iter().any(known) {
                    // An earlier release suggested it.
                    plan.push(Action::delete_if_unchanged(stored));
                } else if complete && *resource == *FLOW_SCHEMAS {
                    let conditions = conditions(view, &object, now);
                    let patch = conditions.map(|all| json!({ "status": { "conditions": all } }));
                    plan.chains.extend(patch.map(|patch| vec![Action::patch_status(stored, patch)]));
                }
            }
        }

        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_reconciler::testing::Cluster;

    fn dangling(cluster: &Cluster, name: &str) -> String {
        let schema = cluster.json(&Key::new(&FLOW_SCHEMAS, "", name));
        let condition = raftsman_apimachinery::meta::condition(&schema, DANGLING).cloned().unwrap_or_default();
        format!("{} {}", condition.text("status"), condition.text("reason"))
    }

    #[test]
    fn bootstrap_objects_are_created_and_auto_updated_unless_customized() {
        let controller = FlowControl::default();
        let mut cluster = Cluster::default();
        cluster.settle(&[&controller]);
        let level = |name: &str| Key::new(&PRIORITY_LEVELS, "", name);
        assert_eq!(cluster.view().list(&PRIORITY_LEVELS, None).count(), 8);
        assert_eq!(dangling(&cluster, "global-default"), "False Found");

        let mut change = |name: &str, auto_update: &str, shares: i32| {
            cluster.edit(&level(name), |object| {
                object["metadata"]["annotations"][AUTO_UPDATE_ANNOTATION] = auto_update.into();
                object["spec"]["limited"]["nominalConcurrencyShares"] = shares.into();
            });
        };

        change("system", "false", 31);
        change("node-high", "true", 31);
        change("catch-all", "false", 31);
        change("workload-low", "unclear", 31);
        cluster.remove(&level("global-default"));
        let mut obsolete = cluster.json(&level("system"));
        obsolete["metadata"] = json!({ "name": "of-old", "annotations": { AUTO_UPDATE_ANNOTATION: "true" } });
        cluster.put(obsolete);
        cluster.settle(&[&controller]);

        let shares = |name: &str| {
            let object = cluster.json(&level(name));
            let auto_update =
                auto_update_annotation(&object).map(|auto_update| auto_update.to_string()).unwrap_or_default();
            (object.int("spec.limited.nominalConcurrencyShares").unwrap_or(0), auto_update)
        };

        assert_eq!(shares("system"), (31, "false".to_owned()));
        assert_eq!(shares("node-high"), (40, "true".to_owned()));
        assert_eq!(shares("catch-all"), (5, "true".to_owned()));
        assert_eq!(shares("workload-low"), (31, "false".to_owned()));
        assert_eq!(shares("global-default"), (20, "true".to_owned()));
        assert!(cluster.view().get(&level("of-old")).is_none());
    }

    #[test]
    fn dangling_condition_tracks_the_priority_level() {
        let controller = FlowControl::default();
        let mut cluster = Cluster::default();
        cluster.settle(&[&controller]);

        let object = |kind: &str, name: &str, spec: Value| {
            json!({
                "apiVersion": "flowcontrol.apiserver.k8s.io/v1", "kind": kind, "metadata": { "name": name }, "spec": spec,
            })
        };

        cluster.put(object("FlowSchema", "s", json!({ "priorityLevelConfiguration": { "name": "l" } })));
        cluster.settle(&[&controller]);
        assert_eq!(dangling(&cluster, "s"), "True NotFound");

        cluster.put(object("PriorityLevelConfiguration", "l", json!({ "type": "Limited" })));
        cluster.settle(&[&controller]);
        assert_eq!(dangling(&cluster, "s"), "False Found");
    }
}
