//! The objects of a new cluster.

use crate::app::{ATTACHING_DRIVER, LOCAL_DRIVER, LOCAL_DRIVER_KEY};
use crate::hosts::{Host, Shape};
use crate::sequence::name;
use raftsman_api::fencing::{self, FencingPolicy};
use raftsman_api::volumes::{HOSTNAME, LOCAL_PATH};
use raftsman_config::Timing;
use serde_json::{Value, json};

pub fn fencing_policy(shape: Shape) -> FencingPolicy {
    FencingPolicy::from_timing(&Timing::default(), shape.masters().len())
}

pub fn cluster(shape: Shape) -> Vec<Value> {
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": { "name": "local-path" },
        "provisioner": LOCAL_PATH, "volumeBindingMode": "WaitForFirstConsumer",
    });
    let drivers = [(ATTACHING_DRIVER, true), (LOCAL_DRIVER, false)].map(|(name, attaches)| {
        json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", "metadata": { "name": name },
            "spec": { "attachRequired": attaches },
        })
    });

    shape.nodes().iter().map(|host| node(*host, shape)).chain([class]).chain(drivers).collect()
}

fn node(host: Host, shape: Shape) -> Value {
    let name = name(&host);
    let resources = json!({ "cpu": "4", "memory": "16Gi", "pods": "110" });

    json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {
            "name": name,
            "labels": { HOSTNAME: name, LOCAL_DRIVER_KEY: name },
            "annotations": { fencing::ANNOTATION: fencing_policy(shape).annotation_value() },
        },
        "spec": {},
        "status": { "allocatable": resources, "conditions": [{ "type": "Ready", "status": "True" }] },
    })
}
