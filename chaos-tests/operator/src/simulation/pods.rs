//! The workloads as API objects, and what a leader would look up about them.

use crate::hosts::{SIMULATED_WORKLOADS, Workload};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use raftsman_api::fencing::{
    ANNOTATION, CONDITION, FailoverLookup, FencingPolicy, Rules, StorageLookup, WaitReason, release_wait,
};
use raftsman_config::FencingMode;
use serde_json::json;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, LazyLock};

/// Only the difference between a host and its clone matters.
pub const HOST_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
pub const CLONE_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2));

static PODS: LazyLock<[[Pod; 2]; 5]> =
    LazyLock::new(|| SIMULATED_WORKLOADS.map(|workload| ["False", "True"].map(|grant| build(workload, grant))));

static VOLUME: LazyLock<Arc<PersistentVolume>> = LazyLock::new(|| {
    let term = json!({ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": ["first"] }] });
    let volume = json!({ "metadata": {}, "spec": { "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } } } });
    Arc::new(serde_json::from_value(volume).unwrap_or_default())
});

pub fn object(workload: Workload, has_grant: bool) -> &'static Pod {
    &PODS[workload as usize][usize::from(has_grant)]
}

fn build(workload: Workload, grant_status: &str) -> Pod {
    let kind = if workload == Workload::Pinned { "ReplicaSet" } else { "StatefulSet" };
    let owner = json!({ "apiVersion": "apps/v1", "kind": kind, "name": "app", "uid": "1", "controller": true });
    let grant = json!({ "type": CONDITION, "status": grant_status });
    let status = json!({ "hostIP": HOST_ADDRESS, "startTime": "2020-01-01T00:00:00Z", "conditions": [grant] });
    let mut pod = json!({ "metadata": { "ownerReferences": [owner] }, "spec": { "containers": [] }, "status": status });

    // On real hosts, pods record their runs in a shared directory. This stands for it: it outlives the pod, but unlike a
    // `hostPath` it does not keep the pod from failing over.
    let ticks = json!({ "server": "nfs.invalid", "path": "/ticks", "readOnly": true });
    pod["spec"]["volumes"] = json!([{ "name": "ticks", "nfs": ticks }]);

    match workload {
        Workload::Pinned => pod["spec"]["nodeSelector"] = json!({ "kubernetes.io/hostname": "first" }),
        Workload::Local => {
            pod["spec"]["volumes"] = json!([{ "name": "data", "persistentVolumeClaim": { "claimName": "data" } }])
        }
        Workload::Unfenced => pod["metadata"]["annotations"][ANNOTATION] = json!("kubernetes"),
        Workload::Nfs => {
            pod["spec"]["volumes"] = json!([{ "name": "data", "nfs": { "server": "nfs.invalid", "path": "/" } }]);
        }
        Workload::Fenced => {}
    }
    serde_json::from_value(pod).unwrap_or_default()
}

pub fn bound_volume(_claim: &str) -> Option<Arc<PersistentVolume>> {
    Some(Arc::clone(&VOLUME))
}

pub struct Lookup {
    pub policy: FencingPolicy,
    pub has_ready_node: bool,
}

impl StorageLookup for Lookup {
    fn bound_volume(&self, claim: &str) -> Option<Arc<PersistentVolume>> {
        bound_volume(claim)
    }

    fn driver_attaches(&self, _driver: &str) -> bool {
        false
    }
}

impl FailoverLookup for Lookup {
    fn release_wait(&self, pod: &Pod) -> Option<WaitReason> {
        release_wait(pod, self.policy, FencingMode::Auto, Rules::Current, self)
    }

    fn controller_names_node(&self, _owner: &OwnerReference) -> bool {
        false
    }

    fn is_scheduled_here(&self, _owner: &OwnerReference, _spec: &PodSpec) -> bool {
        true
    }

    fn has_other_node(&self, spec: &PodSpec) -> bool {
        self.has_ready_node && spec.node_selector.is_none()
    }
}
