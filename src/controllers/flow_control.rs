//! API priority and fairness: the priority levels and flow schemas that every cluster has, and whether a schema's level is
//! there.

use crate::objects::{FLOW_SCHEMAS, PRIORITY_LEVELS};
use crate::{Action, Controller, Key, Now, Plan, WorkKey};
use raftsman_api::flow_control::{AUTO_UPDATE, CATCH_ALL, EXEMPT, FirstObject, first_objects};
use raftsman_api::time;
use raftsman_api::value::{At, copy, set};
use raftsman_state::{Change, Object, Resource, View};
use serde_json::{Value, json};

/// The condition of flow schemas whose priority level does not exist.
const DANGLING: &str = "Dangling";

/// So many are made in one plan.
const AT_ONCE: usize = 16;

/// Keeps them.
pub struct FlowControl {
    first: Vec<FirstObject>,
}

impl Default for FlowControl {
    fn default() -> Self {
        Self { first: first_objects() }
    }
}

/// One key for all of them: they are few, and speak of each other.
fn together() -> WorkKey {
    Key::new(&FLOW_SCHEMAS, "", "")
}

fn json(object: &Object) -> Value {
    serde_json::from_slice(&object.json).unwrap_or_default()
}

/// What the annotation says, if it says anything.
fn is_kept(object: &Value) -> Option<bool> {
    let annotations = object.map("metadata.annotations")?;
    // As Go reads a boolean.
    match annotations.get(AUTO_UPDATE)?.as_str()? {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// The object as it is to be; nothing if it is. What an administrator has changed stays, but for what Kubernetes fixes.
fn revised(first: &FirstObject, object: &Value) -> Option<Value> {
    let said = is_kept(object);
    // Without a word, an object that is as it was made is nobody's.
    let kept = first.fixed || said.unwrap_or_else(|| object.int("metadata.generation") == Some(1));
    let mut wanted = object.clone();
    if kept {
        wanted["spec"] = first.object["spec"].clone();
        if first.name == EXEMPT {
            copy(&mut wanted, object, "spec.exempt");
        }
    }
    if said != Some(kept) {
        if !wanted["metadata"]["annotations"].is_object() {
            set(&mut wanted, "metadata.annotations", json!({}));
        }
        wanted["metadata"]["annotations"][AUTO_UPDATE] = kept.to_string().into();
    }
    (wanted != *object).then_some(wanted)
}

/// The conditions of a schema with what is to be said of its level; nothing if they say it.
fn conditions(view: &View, schema: &Value, now: &Now) -> Option<Value> {
    let level = schema.text("spec.priorityLevelConfiguration.name");
    // Without these two there would be no order at all: masters go on as if they were there.
    let there = matches!(level, EXEMPT | CATCH_ALL) || view.get(&Key::new(&PRIORITY_LEVELS, "", level)).is_some();
    let names = format!("This FlowSchema references the PriorityLevelConfiguration object named {level:?}");
    let (status, reason, message) = if there {
        ("False", "Found", format!("{names} and it exists"))
    } else {
        ("True", "NotFound", format!("{names} but there is no such object"))
    };
    let condition = json!({
        "type": DANGLING, "status": status, "reason": reason, "message": message,
        "lastTransitionTime": time::seconds(now.time),
    });
    Some(crate::conditions::with(schema, [condition])).filter(|all| all != schema.at("status.conditions"))
}

impl Controller for FlowControl {
    fn name(&self) -> &'static str {
        "flow-control-controller"
    }

    fn wants(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        let resource = &change.key().resource;
        if *resource == *FLOW_SCHEMAS || *resource == *PRIORITY_LEVELS { vec![together()] } else { Vec::new() }
    }

    fn all(&self, _view: &View) -> Vec<WorkKey> {
        vec![together()]
    }

    fn plan(&self, view: &View, _key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        // In their order: no schema is to miss its level for a moment.
        let mut missing = Vec::new();
        for first in &self.first {
            let key = Key::new(&Resource::from(first.resource), "", first.name);
            match view.get(&key) {
                None => missing.push(Action::Create { key, object: first.object.clone() }),
                Some(found) if found.meta.deleting => {}
                Some(found) => {
                    if let Some(object) = revised(first, &json(found)) {
                        plan.push(Action::Update { key, revision: found.revision, object, part: None });
                    }
                }
            }
        }
        let complete = missing.is_empty();
        // What is made now has the rest planned.
        missing.truncate(AT_ONCE);
        plan.chain(missing);
        for resource in [&*FLOW_SCHEMAS, &*PRIORITY_LEVELS] {
            for found in view.list(resource, None) {
                let object = json(found);
                let known = |first: &FirstObject| first.resource == resource.as_str() && first.name == found.key.name();
                if is_kept(&object) == Some(true) && !self.first.iter().any(known) {
                    // An earlier release suggested it.
                    plan.push(Action::delete_seen(found));
                } else if complete && *resource == *FLOW_SCHEMAS {
                    let conditions = conditions(view, &object, now);
                    let patch = conditions.map(|all| json!({ "status": { "conditions": all } }));
                    plan.chains.extend(patch.map(|patch| vec![Action::patch_status(found, patch)]));
                }
            }
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;

    fn dangling(cluster: &Cluster, name: &str) -> String {
        let schema = cluster.json(&Key::new(&FLOW_SCHEMAS, "", name));
        let condition = raftsman_api::meta::condition(&schema, DANGLING).cloned().unwrap_or_default();
        format!("{} {}", condition.text("status"), condition.text("reason"))
    }

    #[test]
    fn a_new_cluster_gets_them_and_they_are_kept_unless_somebody_changed_them() {
        let controller = FlowControl::default();
        let mut cluster = Cluster::default();
        cluster.settle(&[&controller]);
        let level = |name: &str| Key::new(&PRIORITY_LEVELS, "", name);
        assert_eq!(cluster.view().list(&PRIORITY_LEVELS, None).count(), 8);
        assert_eq!(dangling(&cluster, "global-default"), "False Found");

        let mut change = |name: &str, kept: &str, shares: i32| {
            cluster.edit(&level(name), |object| {
                object["metadata"]["annotations"][AUTO_UPDATE] = kept.into();
                object["spec"]["limited"]["nominalConcurrencyShares"] = shares.into();
            });
        };
        change("system", "false", 31);
        change("node-high", "true", 31);
        change("catch-all", "false", 31);
        change("workload-low", "unclear", 31);
        cluster.remove(&level("global-default"));
        let mut own = cluster.json(&level("system"));
        own["metadata"] = json!({ "name": "of-old", "annotations": { AUTO_UPDATE: "true" } });
        cluster.put(own);
        cluster.settle(&[&controller]);
        let shares = |name: &str| {
            let object = cluster.json(&level(name));
            let kept = is_kept(&object).map(|kept| kept.to_string()).unwrap_or_default();
            (object.int("spec.limited.nominalConcurrencyShares").unwrap_or(0), kept)
        };
        assert_eq!(shares("system"), (31, "false".to_owned()));
        assert_eq!(shares("node-high"), (40, "true".to_owned()));
        assert_eq!(shares("catch-all"), (5, "true".to_owned()));
        assert_eq!(shares("workload-low"), (31, "false".to_owned()));
        assert_eq!(shares("global-default"), (20, "true".to_owned()));
        assert!(cluster.view().get(&level("of-old")).is_none());
    }

    #[test]
    fn a_schema_says_whether_its_level_is_there() {
        let controller = FlowControl::default();
        let mut cluster = Cluster::default();
        cluster.settle(&[&controller]);
        let of = |kind: &str, name: &str, spec: Value| {
            json!({
                "apiVersion": "flowcontrol.apiserver.k8s.io/v1", "kind": kind, "metadata": { "name": name }, "spec": spec,
            })
        };
        cluster.put(of("FlowSchema", "s", json!({ "priorityLevelConfiguration": { "name": "l" } })));
        cluster.settle(&[&controller]);
        assert_eq!(dangling(&cluster, "s"), "True NotFound");
        cluster.put(of("PriorityLevelConfiguration", "l", json!({ "type": "Limited" })));
        cluster.settle(&[&controller]);
        assert_eq!(dangling(&cluster, "s"), "False Found");
    }
}
