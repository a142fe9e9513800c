//! Keeps a pod from its persistent data while another pod of its name runs on the node.
//!
//! The API has one pod per name, but a restore or a forced deletion replaces a pod that is still running. The check asks
//! the runtime, because after an agent restart only the runtime knows the replaced pod.

use crate::{NotReady, VolumeError};
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::lineage::volume::waits_for_predecessor;
use raftsman_node_objects::pod::is_static;
use raftsman_runtime::interface::{ContainerPhase, PodStatus as ObservedPod, Pods};

/// Checks that no other pod of this name can write to the pod's volumes. The main loop orders static pods itself.
///
/// # Errors
///
/// Such a pod has not stopped yet, or the runtime cannot rule one out.
pub async fn check_no_predecessor(runtime: &dyn Pods, pod: &Pod) -> Result<(), VolumeError> {
    if is_static(pod) || !waits_for_predecessor(pod) {
        return Ok(());
    }

    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();

    let observed = match runtime.pods_named(namespace, name).await {
        Ok(observed) => observed,
        Err(error) => {
            // An adopted pod already uses its volumes. Waiting would only stop its restarts and token updates.
            if runtime.pod(uid).await.is_ok_and(|own| has_live_container(&own)) {
                return Ok(());
            }

            return Err(NotReady::PredecessorUnknown {
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                source: error,
            }
            .into());
        }
    };

    let Some(predecessor) = observed.iter().find(|other| other.spec.uid != uid && can_write(other)) else {
        return Ok(());
    };

    let spec = &predecessor.spec;
    Err(NotReady::Predecessor { namespace: spec.namespace.clone(), name: spec.name.clone(), uid: spec.uid.clone() }
        .into())
}

fn has_live_container(pod: &ObservedPod) -> bool {
    pod.containers.iter().any(|container| container.pid.is_some())
}

/// A sandbox without running containers counts too, because one may be starting.
fn can_write(pod: &ObservedPod) -> bool {
    pod.ready || pod.containers.iter().any(|container| !matches!(container.phase, ContainerPhase::Exited { .. }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FakePods;
    use raftsman_runtime::interface::{ContainerSpec, PodSpec};
    use serde_json::json;

    #[tokio::test]
    async fn unreadable_pod_blocks_only_pods_that_are_not_running() {
        let manifest = json!({
            "metadata": {"namespace": "default", "name": "db-0", "uid": "u"},
            "spec": {"containers": [], "volumes": [{"name": "d", "hostPath": {"path": "/data"}}]},
        });
        let pod: Pod = serde_json::from_value(manifest).unwrap();
        let runtime = FakePods::new();
        *runtime.fail_name_lookups.lock() = true;
        assert!(check_no_predecessor(&runtime, &pod).await.is_err());

        runtime.create_pod(&PodSpec { uid: "u".to_owned(), ..PodSpec::default() }).await.unwrap();
        assert!(check_no_predecessor(&runtime, &pod).await.is_err());

        runtime.start_container("u", &ContainerSpec::default()).await.unwrap();
        check_no_predecessor(&runtime, &pod).await.unwrap();
    }
}
