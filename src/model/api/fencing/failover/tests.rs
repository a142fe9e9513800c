use super::*;
use crate::fencing::{CONDITION, FencingPolicy, KUBERNETES};
use crate::volumes::HOSTNAME;
use k8s_openapi::api::core::v1::PersistentVolume;
use raftsman_config::FencingMode;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const REPLICA_SET: (&str, &str) = ("apps/v1", "ReplicaSet");
const STATEFUL_SET: (&str, &str) = ("apps/v1", "StatefulSet");

/// A cluster that fences and has room, in which every claim is bound to a volume with this spec, unless it is null.
struct Lookup {
    volume: Value,
    rules: Rules,
}

impl StorageLookup for Lookup {
    fn bound_volume(&self, _claim: &str) -> Option<Arc<PersistentVolume>> {
        let volume = json!({"spec": self.volume.as_object()?});
        Some(Arc::new(serde_json::from_value(volume).unwrap()))
    }

    fn driver_attaches(&self, _driver: &str) -> bool {
        true
    }
}

impl FailoverLookup for Lookup {
    fn release_wait(&self, pod: &Pod) -> Option<WaitReason> {
        let policy = FencingPolicy { freeze: true, deadline: Duration::from_secs(30) };
        release_wait(pod, policy, FencingMode::Auto, self.rules, self)
    }

    fn controller_names_node(&self, _owner: &OwnerReference) -> bool {
        false
    }

    fn is_scheduled_here(&self, _owner: &OwnerReference, spec: &PodSpec) -> bool {
        spec.scheduler_name.is_none()
    }

    fn has_other_node(&self, _spec: &PodSpec) -> bool {
        true
    }
}

/// A running, fenced pod.
fn pod((api_version, kind): (&str, &str), sources: &[Value]) -> Pod {
    let mut volumes = sources.to_vec();
    volumes.iter_mut().for_each(|volume| volume["name"] = json!("v"));

    let owner = json!({"apiVersion": api_version, "kind": kind, "name": "app", "uid": "u", "controller": true});
    let status = json!({"startTime": "2026-01-01T00:00:00Z", "conditions": [{"type": CONDITION, "status": "True"}]});
    let spec = json!({"containers": [], "volumes": volumes});

    serde_json::from_value(json!({"metadata": {"ownerReferences": [owner]}, "spec": spec, "status": status})).unwrap()
}

fn annotated(mut pod: Pod, name: &str, value: &str) -> Pod {
    pod.metadata.annotations.get_or_insert_default().insert(name.to_owned(), value.to_owned());
    pod
}

fn claim() -> Value {
    json!({"persistentVolumeClaim": {"claimName": "data"}})
}

fn disk() -> Value {
    json!({"csi": {"driver": "disks.example.com", "volumeHandle": "h"}})
}

fn with_affinity(mut volume: Value, key: &str, values: &[&str]) -> Value {
    let term = json!({"matchExpressions": [{"key": key, "operator": "In", "values": values}]});
    volume["nodeAffinity"] = json!({"required": {"nodeSelectorTerms": [term]}});
    volume
}

/// The outcomes under the current rules and at level 4.
fn outcomes(pod: &Pod, volume: &Value) -> [&'static str; 2] {
    [Rules::Current, Rules::Level4].map(|rules| {
        match Failover::for_pod(pod, rules, &Lookup { volume: volume.clone(), rules }) {
            Failover::Evict => "Evict",
            Failover::Replace => "Replace",
            Failover::Wait(reason) => reason.name(),
        }
    })
}

#[test]
fn a_claim_fails_over_only_if_its_volume_is_known_to_follow() {
    for (volume, expected) in [
        (disk(), ["Evict", "Evict"]),
        (with_affinity(disk(), "topology.ebs.csi.aws.com/zone", &["a"]), ["Evict", "Evict"]),
        (with_affinity(disk(), HOSTNAME, &["n1", "n2"]), ["Evict", "Evict"]),
        (with_affinity(disk(), HOSTNAME, &["n1"]), ["LocalVolume", "LocalVolume"]),
        (with_affinity(disk(), "topology.topolvm.io/node", &["n1"]), ["UnknownVolume", "Evict"]),
        (json!({"hostPath": {"path": "/data"}}), ["HostPath", "Evict"]),
        (with_affinity(json!({"local": {"path": "/data"}}), "example.com/zone", &["a"]), ["HostPath", "Evict"]),
        (json!({"fc": {}}), ["UnknownVolume", "Evict"]),
        (json!({"nfs": {"server": "files.example", "path": "/"}}), ["UnrevocableVolume", "UnrevocableVolume"]),
        (Value::Null, ["UnboundClaim", "Evict"]),
    ] {
        assert_eq!(outcomes(&pod(STATEFUL_SET, &[claim()]), &volume), expected, "{volume}");
    }
}

#[test]
fn inline_volumes_are_kept_unless_they_hold_no_data() {
    let memory = || json!({"emptyDir": {"medium": "Memory"}});

    for (owner, volumes, expected) in [
        (REPLICA_SET, vec![json!({"configMap": {}}), json!({"projected": {}})], "Evict"),
        (REPLICA_SET, vec![json!({"csi": {"driver": "secrets", "readOnly": true}})], "Evict"),
        (REPLICA_SET, vec![memory()], "Replace"),
        (("v1", "ReplicationController"), vec![json!({"ephemeral": {}})], "Replace"),
        (REPLICA_SET, vec![memory(), claim()], "Evict"),
        (REPLICA_SET, vec![json!({"hostPath": {"path": "/data"}})], "HostPath"),
        (REPLICA_SET, vec![json!({"flexVolume": {"driver": "d"}})], "UnknownVolume"),
        (STATEFUL_SET, vec![], "Evict"),
        (STATEFUL_SET, vec![memory()], "ScratchVolume"),
        (STATEFUL_SET, vec![memory(), claim()], "Evict"),
        (STATEFUL_SET, vec![claim(), json!({"hostPath": {"path": "/data"}})], "HostPath"),
    ] {
        assert_eq!(outcomes(&pod(owner, &volumes), &disk()), [expected, "Evict"], "{owner:?}, {volumes:?}");
    }
}

#[test]
fn owners_are_known_by_group_and_kind() {
    for (owner, expected) in [
        (("apps.kruise.io/v1beta1", "StatefulSet"), ["UnknownOwner", "Evict"]),
        (("example.com/v1", "ReplicaSet"), ["UnknownOwner", "Evict"]),
        (("batch/v1", "Job"), ["StartedJob", "StartedJob"]),
        (("apps/v1", "DaemonSet"), ["DaemonSet", "DaemonSet"]),
    ] {
        assert_eq!(outcomes(&pod(owner, &[]), &disk()), expected, "{owner:?}");
    }
}

#[test]
fn annotations_and_foreign_schedulers_change_the_outcome() {
    let on_host = || pod(STATEFUL_SET, &[json!({"hostPath": {"path": "/data"}})]);
    let mut foreign = pod(REPLICA_SET, &[]);
    foreign.spec.get_or_insert_default().scheduler_name = Some("batch".to_owned());

    for (pod, expected) in [
        (annotated(pod(REPLICA_SET, &[]), SAFE_TO_EVICT_ANNOTATION, "false"), "NotSafeToEvict"),
        (annotated(pod(REPLICA_SET, &[]), SAFE_TO_EVICT_ANNOTATION, "true"), "Evict"),
        (annotated(on_host(), ANNOTATION, FREEZE), "Evict"),
        (annotated(on_host(), ANNOTATION, KUBERNETES), "HostPath"),
        (annotated(pod(STATEFUL_SET, &[]), ANNOTATION, KUBERNETES), "FencingDisabled"),
        (foreign, "UnknownConstraint"),
    ] {
        assert_eq!(outcomes(&pod, &disk()), [expected, "Evict"], "{:?}", pod.metadata.annotations);
    }
}

#[test]
fn a_pod_that_declines_fencing_is_not_replaced_while_it_may_write() {
    let pod = annotated(pod(REPLICA_SET, &[claim()]), ANNOTATION, KUBERNETES);
    let nfs = json!({"nfs": {"server": "files.example", "path": "/"}});

    assert_eq!(outcomes(&pod, &nfs), ["UnrevocableVolume", "Evict"]);
}

#[test]
fn a_pod_is_tied_only_if_its_replacement_needs_the_same_host() {
    for (owner, volume, expected) in [
        (STATEFUL_SET, with_affinity(disk(), HOSTNAME, &["n1"]), true),
        (("apps/v1", "DaemonSet"), disk(), true),
        (STATEFUL_SET, with_affinity(disk(), HOSTNAME, &["n1", "n2"]), false),
        (STATEFUL_SET, json!({"hostPath": {"path": "/data"}}), false),
        (STATEFUL_SET, Value::Null, false),
    ] {
        let pod = annotated(pod(owner, &[claim()]), ANNOTATION, KUBERNETES);
        let lookup = Lookup { volume, rules: Rules::Current };

        assert_eq!(is_tied_to_node(&pod, |claim| lookup.bound_volume(claim)), expected, "{owner:?}, {}", lookup.volume);
    }
}
