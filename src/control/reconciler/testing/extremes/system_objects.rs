//! Objects other than workloads: nodes, Services and their addresses, volumes, quotas, and objects that expire.

use super::{Rng, placement};
use crate::testing::Cluster;
use serde_json::{Value, json};

const TIMES: [&str; 3] = ["0001-01-01T00:00:00Z", "2026-01-02T03:04:05Z", "9999-12-30T00:00:00Z"];

/// A ServiceCIDR of any size, LoadBalancer Services, and manually managed Endpoints.
pub fn addresses(rng: &mut Rng, cluster: &mut Cluster) {
    let mut range = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR",
        "metadata": {"name": "more", "finalizers": ["networking.k8s.io/service-cidr-finalizer"]},
        "spec": {"cidrs": [rng.choose(&["0.0.0.0/0", "::/0", "10.97.0.0/32"])]},
    });
    if rng.next_u64().is_multiple_of(2) {
        range["metadata"]["deletionTimestamp"] = rng.choose(&TIMES).into();
    }
    cluster.put(range);

    for (name, family, ip) in [("four", "IPv4", "10.96.0.4"), ("six", "IPv6", "fd00:96::6")] {
        let port = rng.choose(&[1, 65_535]);
        cluster.put(json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "x"},
            "spec": {
                "type": "LoadBalancer", "clusterIP": ip, "clusterIPs": [ip], "ipFamilies": [family],
                "ports": [{"port": port, "protocol": "TCP", "targetPort": port}],
            },
        }));
        cluster.put(json!({
            "apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": name, "namespace": "x"},
            "subsets": [{"addresses": [{"ip": "10.0.0.9"}, {"ip": "fd00::9"}], "ports": [{"port": port}]}],
        }));
    }
}

/// An Event and a bootstrap token with extreme timestamps.
pub fn expiring(rng: &mut Rng, cluster: &mut Cluster) {
    cluster.put(json!({
        "apiVersion": "v1", "kind": "Event", "metadata": {"name": "e", "namespace": "x"},
        "involvedObject": {"kind": "Pod", "name": "p", "namespace": "x"},
        "count": i32::MAX, "lastTimestamp": rng.choose(&TIMES),
    }));
    // In base64: abcdef, 0123456789abcdef, and the first and the last of the times.
    let expiration = rng.choose(&["MDAwMS0wMS0wMVQwMDowMDowMFo=", "OTk5OS0xMi0zMFQwMDowMDowMFo="]);
    cluster.put(json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "bootstrap-token-abcdef", "namespace": "kube-system"},
        "type": "bootstrap.kubernetes.io/token",
        "data": {"token-id": "YWJjZGVm", "token-secret": "MDEyMzQ1Njc4OWFiY2RlZg==", "expiration": expiration},
    }));
}

pub fn nodes(rng: &mut Rng, cluster: &mut Cluster) {
    for name in ["n0", "n1", "n2"] {
        let taint = json!({"key": "k", "effect": rng.choose(&["NoExecute", "PreferNoSchedule"]), "timeAdded": "0001-01-01T00:00:00Z"});
        let taints = if rng.next_u64().is_multiple_of(4) { vec![taint] } else { Vec::new() };
        let mut labels =
            json!({placement::ZONE: rng.choose(&["a", "b"]), placement::SIZE: rng.choose(&placement::SIZES)});
        if name == "n1" && rng.next_u64().is_multiple_of(3) {
            labels[raftsman_api::simulation::LABEL] = "true".into();
        }

        let node = json!({
            "apiVersion": "v1", "kind": "Node",
            "metadata": {"name": name, "labels": labels, "annotations": {
                "raftsman.io/fencing": "freeze", "raftsman.io/fencing-deadline-seconds": rng.choose(&["0", "4294967295", "x"]),
            }},
            "spec": {"podCIDR": "", "taints": taints, "unschedulable": name == "n2" && rng.next_u64().is_multiple_of(4)},
            "status": {
                "allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110"},
                "conditions": [{"type": "Ready", "status": rng.choose(&["True", "True", "False", "Unknown"])}],
                "images": [{"names": ["i:latest"], "sizeBytes": 1}],
            },
        });

        cluster.put(rng.vary(
            node,
            &[
                ("/spec/podCIDR", |rng| rng.choose(&["0.0.0.0/0", "10.244.0.0/16", "10.244.1.0/24"]).into()),
                ("/status/allocatable/cpu", Rng::quantity),
                ("/status/allocatable/memory", Rng::quantity),
                ("/status/allocatable/pods", Rng::quantity),
                ("/status/images/0/sizeBytes", Rng::count),
            ],
        ));
    }
}

pub fn service(rng: &mut Rng, cluster: &mut Cluster) {
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": "x"},
        "spec": {
            "clusterIP": "10.96.0.9", "clusterIPs": ["10.96.0.9"], "selector": {"app": "web"},
            "ports": [{"name": "a", "port": 80, "protocol": "TCP", "targetPort": 80}],
        },
    });
    let port: fn(&mut Rng) -> Value = |rng| rng.choose(&[1, 65_535]).into();
    cluster.put(rng.vary(service, &[("/spec/ports/0/port", port), ("/spec/ports/0/targetPort", port)]));
}

pub fn volumes(rng: &mut Rng, cluster: &mut Cluster) {
    cluster.put(json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "slow"},
        "provisioner": "kubernetes.io/no-provisioner",
    }));

    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "c", "namespace": "x"},
        "spec": {
            "storageClassName": "slow", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}},
        },
    });
    cluster.put(rng.vary(claim, &[("/spec/resources/requests/storage", Rng::quantity)]));

    for name in ["v1", "v2"] {
        let volume = json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
            "spec": {
                "storageClassName": "slow", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
                "hostPath": {"path": "/x"},
            },
        });
        cluster.put(rng.vary(volume, &[("/spec/capacity/storage", Rng::quantity)]));
    }
}

pub fn quota(rng: &mut Rng, cluster: &mut Cluster) {
    let quota = json!({
        "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q", "namespace": "x"},
        "spec": {"hard": {"pods": "1", "requests.cpu": "1", "limits.memory": "1", "requests.storage": "1"}},
    });
    cluster.put(rng.vary(quota, &[("/spec/hard/pods", Rng::quantity), ("/spec/hard/requests.cpu", Rng::quantity)]));
}
