//! The `PodTopologyLabels` plugin: copies the zone and region of a pod's node to the pod, where the downward API can read them.

use super::{AdmissionContext, AdmissionPlugin, Operation};
use crate::webhook_client::PlanError;
use raftsman_apimachinery::value::{At, ensure};
use raftsman_registry::kind::Subresource;
use raftsman_state::{Key, Resource};

pub(super) struct PodTopologyLabels;

const LABELS: [&str; 2] = ["topology.kubernetes.io/region", "topology.kubernetes.io/zone"];

impl AdmissionPlugin for PodTopologyLabels {
    fn name(&self) -> &'static str {
        "PodTopologyLabels"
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
    use raftsman_state::memory::MemoryStore;
    use serde_json::json;
    use std::sync::Arc;

    #[tokio::test]
    async fn a_pod_gets_the_zone_of_its_node() {
        let api = Api::new(Arc::new(MemoryStore::default()), ApiConfig::default());
        let caller = Caller::system("system:test", "test");
        let options = WriteOptions::default();
        crate::bootstrap(&api, &caller).await.unwrap();

        let [region, zone] = LABELS;
        let nodes = Target::named("", "v1", "nodes", "", "").unwrap();
        let node = json!({ "metadata": { "name": "n1", "labels": { zone: "z1" } } });
        api.create(&caller, &nodes, node, &options).await.unwrap();

        let pods = Target::named("", "v1", "pods", "default", "").unwrap();
        let pod = |name: &str, node_name: &str| {
            let spec = json!({ "nodeName": node_name, "containers": [{ "name": "c", "image": "i" }] });
            json!({ "metadata": { "name": name, "labels": { zone: "other" } }, "spec": spec })
        };
        let assigned = api.create(&caller, &pods, pod("a", "n1"), &options).await.unwrap();
        api.create(&caller, &pods, pod("b", ""), &options).await.unwrap();
        let bound = api.bind(&caller, "default", "b", &Binding::to("n1"), &options).await.unwrap();

        for pod in [assigned, bound] {
            assert_eq!((pod.meta.label(zone), pod.meta.label(region)), (Some("z1"), None));
        }
    }
}
