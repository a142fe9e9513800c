//! Bootstrap objects that every cluster has (the Service `kubernetes`, the system namespaces, …): recreated when
//! deleted.

use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::Key;
use raftsman_state::{Change, View};
use serde_json::Value;

/// Creates the missing objects and leaves existing ones unchanged.
pub struct BootstrapObjects {
    /// The key and initial content of each object.
    pub objects: Vec<(Key, Value)>,
}

impl Controller for BootstrapObjects {
    fn name(&self) -> &'static str {
        "first-objects-controller"
    }

    fn affected_keys(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        let is_managed = change.deleted && self.objects.iter().any(|(key, _)| key == change.key());
        if is_managed { vec![change.key().clone()] } else { Vec::new() }
    }

    fn all_keys(&self, _view: &View) -> Vec<WorkKey> {
        self.objects.iter().map(|(key, _)| key.clone()).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, _now: &Now) -> Plan {
        let mut plan = Plan::none();
        let missing = self.objects.iter().find(|(candidate, _)| candidate == key && view.get(candidate).is_none());
        if let Some((key, object)) = missing {
            plan.push(Action::Create { key: key.clone(), object: object.clone() });
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_reconciler::objects::SERVICES;
    use raftsman_reconciler::testing::Cluster;
    use serde_json::json;

    #[test]
    fn recreates_deleted_objects_and_keeps_modified_ones() {
        let service = |port: i32| {
            json!({
                "apiVersion": "v1", "kind": "Service", "metadata": {"name": "kubernetes", "namespace": "default"},
                "spec": {"ports": [{"port": port}]},
            })
        };
        let key = Key::new(&SERVICES, "default", "kubernetes");
        let controller = BootstrapObjects { objects: vec![(key.clone(), service(443))] };

        let mut cluster = Cluster::default();
        cluster.put(service(8443));
        cluster.settle(&[&controller]);
        assert_eq!(cluster.json(&key)["spec"], service(8443)["spec"]);

        let before = cluster.state.revision();
        cluster.remove(&key);
        let view = cluster.view();
        let wanted: Vec<WorkKey> = view
            .changes_after(&SERVICES, before)
            .into_iter()
            .flatten()
            .flat_map(|change| controller.affected_keys(change, &view))
            .collect();
        assert_eq!(wanted, std::slice::from_ref(&key));

        cluster.step(&controller, &key);
        assert_eq!(cluster.json(&key)["spec"], service(443)["spec"]);
    }
}
