//! Pods with extreme scheduling constraints, and their volumes and devices.

use super::Rng;
use super::workloads::template;
use crate::testing::Cluster;
use serde_json::{Value, json};

pub const ZONE: &str = "topology.kubernetes.io/zone";
/// A node label that is compared numerically.
pub const SIZE: &str = "size";
pub const SIZES: [&str; 3] = ["0", "9223372036854775807", "99999999999999999999"];

const DRIVER: &str = "disks.example.com";

/// Pods with topology spread, affinity and anti-affinity: two bound and two pending.
pub fn constrained_pods(rng: &mut Rng, cluster: &mut Cluster) {
    let selector = json!({"matchLabels": {"app": "choosy"}});
    let term = json!({"weight": 1, "podAffinityTerm": {"topologyKey": ZONE, "labelSelector": selector}});
    let spread =
        |when: &str| json!({"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": when, "labelSelector": selector});
    let weight: fn(&mut Rng) -> Value = |rng| rng.choose(&[1, 100]).into();

    for (name, node) in [("a", Some("n0")), ("b", Some("n1")), ("c", None), ("d", None)] {
        let mut pod = template("choosy", "i");
        pod["apiVersion"] = "v1".into();
        pod["kind"] = "Pod".into();
        pod["metadata"]["name"] = format!("choosy-{name}").into();
        pod["metadata"]["namespace"] = "x".into();
        pod["metadata"]["annotations"] =
            json!({raftsman_api::simulation::RUN_DURATION_ANNOTATION: rng.choose(&["0s", "2562047h", "9000000000h"])});

        let larger = json!({"key": SIZE, "operator": rng.choose(&["Gt", "Lt"]), "values": [rng.choose(&SIZES[..2])]});
        let spec = &mut pod["spec"];
        spec["priority"] = 0.into();
        spec["overhead"] = json!({"cpu": "1", "memory": "1"});
        spec["initContainers"] =
            json!([{"name": "s", "image": "i", "restartPolicy": "Always", "resources": {"requests": {"cpu": "1"}}}]);
        spec["topologySpreadConstraints"] = json!([spread("DoNotSchedule"), spread("ScheduleAnyway")]);
        spec["topologySpreadConstraints"][0]["minDomains"] = 1.into();
        spec["affinity"] = json!({
            "nodeAffinity": {PREFERRED: [{"weight": 1, "preference": {"matchExpressions": [larger]}}]},
            "podAffinity": {PREFERRED: [term]}, "podAntiAffinity": {PREFERRED: [term]},
        });

        let mut pod = rng.vary(
            pod,
            &[
                ("/spec/priority", Rng::count),
                ("/spec/overhead/cpu", Rng::quantity),
                ("/spec/overhead/memory", Rng::quantity),
                ("/spec/initContainers/0/resources/requests/cpu", Rng::quantity),
                ("/spec/topologySpreadConstraints/0/maxSkew", Rng::count),
                ("/spec/topologySpreadConstraints/0/minDomains", Rng::count),
                ("/spec/topologySpreadConstraints/1/maxSkew", Rng::count),
                (&format!("/spec/affinity/nodeAffinity/{PREFERRED}/0/weight"), weight),
                (&format!("/spec/affinity/podAffinity/{PREFERRED}/0/weight"), weight),
                (&format!("/spec/affinity/podAntiAffinity/{PREFERRED}/0/weight"), weight),
            ],
        );

        if let Some(node) = node {
            pod["spec"]["nodeName"] = node.into();
        }
        cluster.put(pod);
    }
}

const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

/// A CSI driver with limits and capacity, and pods with a bound, an unbound and an ephemeral claim.
pub fn csi_volumes(rng: &mut Rng, cluster: &mut Cluster) {
    let storage = "storage.k8s.io/v1";
    cluster.put(json!({
        "apiVersion": storage, "kind": "CSIDriver", "metadata": {"name": DRIVER},
        "spec": {"storageCapacity": true, "attachRequired": true},
    }));
    cluster.put(json!({
        "apiVersion": storage, "kind": "StorageClass", "metadata": {"name": "driven"}, "provisioner": DRIVER,
        "volumeBindingMode": "WaitForFirstConsumer",
    }));

    for node in ["n0", "n1"] {
        let driver = json!({"name": DRIVER, "nodeID": node, "allocatable": {"count": 1}});
        let node = json!({"apiVersion": storage, "kind": "CSINode", "metadata": {"name": node}, "spec": {"drivers": [driver]}});
        cluster.put(rng.vary(node, &[("/spec/drivers/0/allocatable/count", Rng::count)]));
    }

    let capacity = json!({
        "apiVersion": storage, "kind": "CSIStorageCapacity", "metadata": {"name": "capacity", "namespace": "x"},
        "storageClassName": "driven", "nodeTopology": {}, "capacity": "1Gi", "maximumVolumeSize": "1Gi",
    });
    cluster.put(rng.vary(capacity, &[("/capacity", Rng::quantity), ("/maximumVolumeSize", Rng::quantity)]));

    let claim_spec = json!({
        "storageClassName": "driven", "accessModes": ["ReadWriteOncePod"], "resources": {"requests": {"storage": "1Gi"}},
    });
    let mut claim = |name: &str| {
        let metadata = json!({"name": name, "namespace": "x"});
        let claim =
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": claim_spec});
        rng.vary(claim, &[("/spec/resources/requests/storage", Rng::quantity)])
    };

    let mut bound = claim("bound");
    let waiting = claim("waiting");
    bound["metadata"]["annotations"] = json!({"pv.kubernetes.io/bind-completed": "yes"});
    bound["spec"]["volumeName"] = "driven".into();
    bound["status"] = json!({"phase": "Bound"});
    let bound = cluster.put(bound);
    cluster.put(waiting);

    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "driven", "labels": {ZONE: "a"}},
        "spec": {
            "storageClassName": "driven", "accessModes": ["ReadWriteOncePod"], "capacity": {"storage": "1Gi"},
            "csi": {"driver": DRIVER, "volumeHandle": "h"},
            "claimRef": {"namespace": "x", "name": "bound", "uid": &*bound.meta.uid},
        },
        "status": {"phase": "Bound"},
    });
    cluster.put(rng.vary(volume, &[("/spec/capacity/storage", Rng::quantity)]));

    let volumes = [
        ("bound", json!({"name": "v", "persistentVolumeClaim": {"claimName": "bound"}})),
        ("waiting", json!({"name": "v", "persistentVolumeClaim": {"claimName": "waiting"}})),
        ("own", json!({"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": claim_spec}}})),
    ];
    for (name, volume) in volumes {
        let mut spec = template("stores", "i")["spec"].take();
        spec["volumes"] = json!([volume]);
        cluster.put(
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "x"}, "spec": spec}),
        );
    }
}

/// A pool of devices, a claim for any number of them, and its pod.
pub fn devices(rng: &mut Rng, cluster: &mut Cluster) {
    let object = |kind: &str, metadata: Value, spec: Value| json!({"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": metadata, "spec": spec});
    cluster.put(object("DeviceClass", json!({"name": "any"}), json!({})));

    let device = json!({"name": "d", "attributes": {"numa": {"int": 0}}, "capacity": {"memory": {"value": "1"}}});
    let pool = json!({"name": "p", "generation": 1, "resourceSliceCount": 1});
    let slice = json!({"driver": "devices.example.com", "nodeName": "n0", "pool": pool, "devices": [device]});
    cluster.put(rng.vary(
        object("ResourceSlice", json!({"name": "p"}), slice),
        &[
            ("/spec/pool/generation", Rng::count),
            ("/spec/pool/resourceSliceCount", Rng::count),
            ("/spec/devices/0/attributes/numa/int", Rng::count),
            ("/spec/devices/0/capacity/memory/value", Rng::quantity),
        ],
    ));

    let request =
        json!({"name": "r", "exactly": {"deviceClassName": "any", "allocationMode": "ExactCount", "count": 1}});
    let claim =
        object("ResourceClaim", json!({"name": "d", "namespace": "x"}), json!({"devices": {"requests": [request]}}));
    cluster.put(rng.vary(claim, &[("/spec/devices/requests/0/exactly/count", Rng::count)]));

    let mut spec = template("computes", "i")["spec"].take();
    spec["resourceClaims"] = json!([{"name": "d", "resourceClaimName": "d"}]);
    cluster.put(
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "computes", "namespace": "x"}, "spec": spec}),
    );
}
