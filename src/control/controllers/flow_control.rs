//! API Priority and Fairness configuration: maintains the bootstrap PriorityLevelConfigurations and FlowSchemas, and
//! the `Dangling` condition of FlowSchemas.
//!
//! Mirrors Kubernetes' `pkg/registry/flowcontrol/ensurer/strategy.go` and
//! `staging/src/k8s.io/apiserver/pkg/util/flowcontrol/apf_controller.go`.

use raftsman_api::flow_control::{AUTO_UPDATE_ANNOTATION, BootstrapObject, CATCH_ALL, EXEMPT, bootstrap_objects};
use raftsman_apimachinery::time;
use raftsman_apimachinery::value::{At, copy, set};
use raftsman_reconciler::index::TermIndex;
use raftsman_reconciler::objects::{self, FLOW_SCHEMAS, PRIORITY_LEVELS};
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::Key;
use raftsman_state::{Change, Object, Resource, View};
use serde_json::{Value, json};

/// The condition of flow schemas whose priority level does not exist.
const DANGLING: &str = "Dangling";

/// Limits the objects created in one plan.
const MAX_CREATES_PER_PLAN: usize = 16;

pub struct FlowControl {
    bootstrap: Vec<(Key, BootstrapObject)>,
    /// FlowSchemas by the name of their priority level.
    schemas: TermIndex,
}

impl Default for FlowControl {
    fn default() -> Self {
        let with_key = |object: BootstrapObject| (Key::new(&Resource::from(object.resource), "", object.name), object);

        Self {
            bootstrap: bootstrap_objects().into_iter().map(with_key).collect(),
            schemas: TermIndex::new(&FLOW_SCHEMAS, |schema| vec![level_of(&json(schema)).to_owned()]),
        }
    }
}

impl FlowControl {
    fn bootstrap_object(&self, key: &Key) -> Option<&BootstrapObject> {
        self.bootstrap.iter().find(|(own, _)| own == key).map(|(_, object)| object)
    }

    fn missing(&self, view: &View) -> impl Iterator<Item = &(Key, BootstrapObject)> {
        self.bootstrap.iter().filter(move |(key, _)| view.get(key).is_none())
    }

    /// Creates in order, so that no FlowSchema is dangling even briefly. The creations trigger another plan for the rest.
    fn create_missing(&self, view: &View) -> Plan {
        let missing = self.missing(view).take(MAX_CREATES_PER_PLAN);
        let creations =
            missing.map(|(key, bootstrap)| Action::Create { key: key.clone(), object: bootstrap.object.clone() });

        let mut plan = Plan::none();
        plan.chain(creations.collect());
        plan
    }
}

/// The work key that creates the missing bootstrap objects.
fn creation_key() -> WorkKey {
    Key::new(&FLOW_SCHEMAS, "", "")
}

fn level_of(schema: &Value) -> &str {
    schema.text("spec.priorityLevelConfiguration.name")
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
    let level = level_of(schema);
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

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if !self.watches(&key.resource) {
            return Vec::new();
        }

        let mut keys = vec![key.clone()];
        let is_created_or_deleted = change.previous.is_none() || change.deleted;
        if is_created_or_deleted && self.bootstrap_object(key).is_some() {
            // No condition is updated while a bootstrap object is missing.
            keys.push(creation_key());
            keys.extend(objects::keys(view, &FLOW_SCHEMAS));
        } else if is_created_or_deleted && key.resource == *PRIORITY_LEVELS {
            keys.extend(self.schemas.find(view, key.name()).into_iter().map(|schema| schema.key.clone()));
        }

        keys
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        [vec![creation_key()], objects::keys(view, &PRIORITY_LEVELS), objects::keys(view, &FLOW_SCHEMAS)].concat()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        if *key == creation_key() {
            return self.create_missing(view);
        }

        let mut plan = Plan::none();
        let Some(stored) = view.get(key) else { return plan };
        let object = json(stored);
        let bootstrap = self.bootstrap_object(key);

        if bootstrap.is_none() && auto_update_annotation(&object) == Some(true) {
            // An earlier release suggested it.
            plan.push(Action::delete_if_unchanged(stored));
            return plan;
        }

        let updated =
            bootstrap.filter(|_| !stored.meta.deleting).and_then(|bootstrap| updated_object(bootstrap, &object));
        if let Some(object) = updated {
            plan.push(Action::Update { key: key.clone(), revision: stored.revision, object, subresource: None });
        }

        if key.resource == *FLOW_SCHEMAS && self.missing(view).next().is_none() {
            let patch = conditions(view, &object, now).map(|all| json!({ "status": { "conditions": all } }));
            plan.chains.extend(patch.map(|patch| vec![Action::patch_status(stored, patch)]));
        }

        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{assert_settled, follow_changes};
    use proptest::prelude::*;
    use raftsman_reconciler::testing::Cluster;

    fn object(kind: &str, name: &str, spec: Value) -> Value {
        json!({ "apiVersion": "flowcontrol.apiserver.k8s.io/v1", "kind": kind, "metadata": { "name": name }, "spec": spec })
    }

    fn schema(name: &str, level: &str) -> Value {
        object("FlowSchema", name, json!({ "priorityLevelConfiguration": { "name": level } }))
    }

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

        cluster.put(schema("s", "l"));
        cluster.settle(&[&controller]);
        assert_eq!(dangling(&cluster, "s"), "True NotFound");

        cluster.put(object("PriorityLevelConfiguration", "l", json!({ "type": "Limited" })));
        cluster.settle(&[&controller]);
        assert_eq!(dangling(&cluster, "s"), "False Found");
    }

    #[test]
    fn a_schema_gets_its_condition_once_the_bootstrap_objects_exist() {
        let controller = FlowControl::default();
        let mut cluster = Cluster::default();
        let early = cluster.put(schema("early", "missing"));
        assert!(cluster.step(&controller, &early.key).is_empty());

        cluster.step(&controller, &creation_key());
        follow_changes(&mut cluster, &controller, early.revision);

        assert_eq!(dangling(&cluster, "early"), "True NotFound");
    }

    #[test]
    fn a_new_level_plans_only_the_schemas_that_name_it() {
        let controller = FlowControl::default();
        let mut cluster = Cluster::default();
        (0..20).for_each(|number| drop(cluster.put(schema(&format!("s{number}"), &format!("l{number}")))));
        cluster.settle(&[&controller]);

        let revision = cluster.view().revision();
        cluster.put(object("PriorityLevelConfiguration", "l7", json!({ "type": "Limited" })));

        assert_eq!(follow_changes(&mut cluster, &controller, revision), 3, "the level, and its schema twice");
        assert_eq!(dangling(&cluster, "s7"), "False Found");
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]
        #[test]
        fn following_changes_leaves_nothing_to_a_resync(steps in prop::collection::vec((0..4_usize, 0..3_usize, 0..3_usize, any::<bool>()), 1..20)) {
            let controller = FlowControl::default();
            let mut cluster = Cluster::default();
            cluster.settle(&[&controller]);
            let mut revision = cluster.view().revision();

            for (operation, name, level, is_followed) in steps {
                let [name, level] = [name, level].map(|number| ["a", "b", "global-default"][number]);
                match operation {
                    0 => cluster.remove(&Key::new(&FLOW_SCHEMAS, "", name)),
                    1 => cluster.remove(&Key::new(&PRIORITY_LEVELS, "", level)),
                    2 => {
                        cluster.put(schema(name, level));
                    }
                    _ => {
                        cluster.put(object("PriorityLevelConfiguration", level, json!({ "type": "Limited" })));
                    }
                }

                if is_followed {
                    follow_changes(&mut cluster, &controller, revision);
                    assert_settled::<FlowControl>(&mut cluster);
                    revision = cluster.view().revision();
                }
            }
        }
    }
}
