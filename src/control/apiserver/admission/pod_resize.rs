//! The `PodResizeValidator` plugin: rejects a resize that the pod's node could not fit even if it ran nothing else.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/podresize/admission.go`.

use super::{AdmissionContext, AdmissionPlugin, Reads};
use crate::webhook_client::PlanError;
use crate::write::Effects;
use raftsman_api::pod::requests;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::{At, set};
use raftsman_resources::kind::Subresource;
use raftsman_state::{Key, Resource};
use serde_json::{Value, json};

pub(super) struct PodResize;

/// Describes the requests that grow beyond the node's allocatable resources. A pod that is too large may still shrink.
fn excess_requests(pod: &Value, old: &Value, node: &Value) -> Vec<String> {
    let new = requests(pod.at("spec"));
    let old = requests(old.at("spec"));
    let excess = |name: &str, number: fn(Quantity) -> i64| {
        let requested = *new.get(name)?;
        let allocatable: Quantity = node.at("status.allocatable").get(name)?.as_str()?.parse().ok()?;
        (requested > allocatable && old.get(name).is_none_or(|old| requested > *old))
            .then(|| format!("{name}, requested: {}, allocatable: {}", number(requested), number(allocatable)))
    };
    excess("cpu", Quantity::milli_value).into_iter().chain(excess("memory", Quantity::value)).collect()
}

impl AdmissionPlugin for PodResize {
    fn name(&self) -> &'static str {
        "PodResizeValidator"
    }

    fn reads(&self) -> Reads {
        Reads::Unrelated
    }

    fn validate(&self, review: &AdmissionContext<'_>, _effects: &mut Effects) -> Result<(), PlanError> {
        let target = review.target;
        let is_resize = target.subresource == Some(Subresource::Resize);
        let Some(old) = review.old.filter(|_| is_resize) else { return Ok(()) };

        let node_name = old.text("spec.nodeName");
        if node_name.is_empty() || old.at("spec") == review.object.at("spec") {
            return Ok(());
        }

        let Some(node) = review.context.view.get(&Key::new(&Resource::from("nodes"), "", node_name)) else {
            return Err(Status::forbidden("", "pods", &target.name, &format!("node {node_name:?} not found")).into());
        };
        if let Some(os) = node.meta.label("kubernetes.io/os").filter(|os| *os != "linux") {
            let message = format!("pod resize is only supported on linux nodes, node {node_name:?} is {os:?}");
            return Err(rejection(&target.name, "UnsupportedPlatform", &message));
        }

        let node: Value = serde_json::from_slice(&node.json()).unwrap_or_default();
        let excess = excess_requests(review.object, old, &node);
        if excess.is_empty() {
            return Ok(());
        }

        let message = format!("node didn't have enough allocatable resources: {}", excess.join("; "));
        Err(rejection(&target.name, "NodeCapacity", &message))
    }
}

/// A 403 whose `reason` tells an autoscaler to evict the pod instead.
fn rejection(pod_name: &str, reason: &str, message: &str) -> PlanError {
    let mut status = Status::forbidden("", "pods", pod_name, message);
    set(status.details.get_or_insert_with(|| json!({})), "causes", json!([{ "reason": reason }]));
    status.into()
}

#[cfg(test)]
mod tests {
    use crate::config::ApiConfig;
    use crate::write::{Api, Caller, Target, WriteOptions};
    use raftsman_apimachinery::value::set;
    use raftsman_resources::kind::Subresource;
    use raftsman_state::memory::MemoryStore;
    use serde_json::{Value, json};
    use std::sync::Arc;

    #[tokio::test]
    async fn pod_cannot_grow_beyond_its_node() {
        let api = Api::new(Arc::new(MemoryStore::default()), ApiConfig::default());
        let caller = Caller::system("system:test", "test");
        let options = WriteOptions::default();
        crate::bootstrap(&api, &caller).await.unwrap();

        let nodes = Target::named("", "v1", "nodes", "", "").unwrap();
        api.create(&caller, &nodes, json!({ "metadata": { "name": "n1" } }), &options).await.unwrap();

        let change = async |target: &Target, path: &str, value: Value| {
            let change = |object: &Value| {
                let mut new = object.clone();
                set(&mut new, path, value.clone());
                Some(new)
            };
            api.modify(&caller, target, change).await
        };

        let status = nodes.with_name("n1").with_subresource(Subresource::Status);
        change(&status, "status.allocatable", json!({ "cpu": "2" })).await.unwrap();
        let pods = Target::named("", "v1", "pods", "default", "").unwrap();
        let spec = json!({ "nodeName": "n1", "resources": { "requests": { "cpu": "4" } },
            "containers": [{ "name": "c", "image": "i" }] });
        api.create(&caller, &pods, json!({ "metadata": { "name": "p" }, "spec": spec }), &options).await.unwrap();

        let resize = pods.with_name("p").with_subresource(Subresource::Resize);
        for cpu in ["3", "1", "2"] {
            change(&resize, "spec.resources.requests.cpu", cpu.into()).await.unwrap();
        }

        let error = change(&resize, "spec.resources.requests.cpu", "2100m".into()).await.err().unwrap();
        assert!(error.message.ends_with("allocatable resources: cpu, requested: 2100, allocatable: 2000"), "{error}");
        assert_eq!((error.code, &error.details.unwrap()["causes"]), (403, &json!([{ "reason": "NodeCapacity" }])));
    }
}
