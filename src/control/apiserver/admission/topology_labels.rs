//! The `PodTopologyLabels` plugin: copies the zone and region of a pod's node to the pod, where the downward API can read them.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/podtopologylabels/admission.go`.

use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::webhook_client::PlanError;
use raftsman_apimachinery::value::{At, ensure};
use raftsman_resources::kind::Subresource;
use raftsman_state::{Key, Resource};

pub(super) struct PodTopologyLabels;

const LABELS: [&str; 2] = ["topology.kubernetes.io/region", "topology.kubernetes.io/zone"];

impl AdmissionPlugin for PodTopologyLabels {
    fn name(&self) -> &'static str {
        "PodTopologyLabels"
    }

    fn reads(&self) -> Reads {
        Reads::Unrelated
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        if review.operation != Operation::Create || !review.target.is_core("pods") {
            return Ok(());
        }

        let node_name = match review.target.subresource {
            None => review.object.text("spec.nodeName"),
            Some(Subresource::Binding) => review.object.text("target.name"),
            Some(_) => return Ok(()),
        };
        let Some(node) = review.context.view.get(&Key::new(&Resource::from("nodes"), "", node_name)) else {
            return Ok(());
        };

        for key in LABELS {
            if let Some(value) = node.meta.label(key)
                && let Some(labels) = ensure(review.object, "metadata.labels")
            {
                labels.insert(key.to_owned(), value.into());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::LABELS;
    use crate::config::ApiConfig;
    use crate::write::{Api, Binding, Caller, Target, WriteOptions};
    use raftsman_state::Object;
    use raftsman_state::memory::MemoryStore;
    use serde_json::{Value, json};
    use std::sync::Arc;

    struct Fixture {
        api: Arc<Api>,
        caller: Caller,
    }

    impl Fixture {
        async fn with_node(labels: Value) -> Self {
            let api = Api::new(Arc::new(MemoryStore::default()), ApiConfig::default());
            let caller = Caller::system("system:test", "test");
            crate::bootstrap(&api, &caller).await.unwrap();

            let fixture = Self { api, caller };
            let nodes = Target::named("", "v1", "nodes", "", "").unwrap();
            fixture.create(&nodes, json!({ "metadata": { "name": "n1", "labels": labels } })).await;

            fixture
        }

        async fn create(&self, target: &Target, object: Value) -> Arc<Object> {
            self.api.create(&self.caller, target, object, &WriteOptions::default()).await.unwrap()
        }

        /// Returns a pod that was created on the node, and one that was bound to it.
        async fn place_pods(&self, metadata: Value) -> [Arc<Object>; 2] {
            let pods = Target::named("", "v1", "pods", "default", "").unwrap();
            let pod = |name: &str, node_name: &str| {
                let mut metadata = metadata.clone();
                metadata["name"] = name.into();
                json!({ "metadata": metadata, "spec": { "nodeName": node_name, "containers": containers() } })
            };

            let assigned = self.create(&pods, pod("a", "n1")).await;
            self.create(&pods, pod("b", "")).await;
            let bound = self.api.bind(&self.caller, "default", "b", &Binding::to("n1"), &WriteOptions::default()).await;

            [assigned, bound.unwrap()]
        }
    }

    fn containers() -> Value {
        json!([{ "name": "c", "image": "i" }])
    }

    #[tokio::test]
    async fn a_pod_gets_the_zone_of_its_node() {
        let [region, zone] = LABELS;
        let fixture = Fixture::with_node(json!({ zone: "z1" })).await;

        for pod in fixture.place_pods(json!({ "labels": { zone: "other" } })).await {
            assert_eq!((pod.meta.label(zone), pod.meta.label(region)), (Some("z1"), None));
        }
    }

    #[tokio::test]
    async fn a_label_that_the_controller_selects_on_is_overwritten_too() {
        let [region, zone] = LABELS;
        let fixture = Fixture::with_node(json!({ region: "r1", zone: "z1" })).await;

        let labels = json!({ region: "other", zone: "other" });
        let template = json!({ "metadata": { "labels": labels }, "spec": { "containers": containers() } });
        let spec = json!({ "selector": { "matchLabels": { zone: "other" } }, "template": template });
        let replica_sets = Target::named("apps", "v1", "replicasets", "default", "").unwrap();
        let replica_set = fixture.create(&replica_sets, json!({ "metadata": { "name": "set" }, "spec": spec })).await;

        let uid: &str = &replica_set.meta.uid;
        let owner =
            json!({ "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "set", "uid": uid, "controller": true });

        for pod in fixture.place_pods(json!({ "labels": labels, "ownerReferences": [owner] })).await {
            assert_eq!((pod.meta.label(zone), pod.meta.label(region)), (Some("z1"), Some("r1")));
        }
    }
}
