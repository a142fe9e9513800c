//! From level 5, a pod leaves a lost node early only if its owner and all its volumes are known to allow that.
//!
//! The rule judges pods instead of templates, because only a pod names its claims, and with them its volumes.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem, describe};
use crate::check::upgrade::snapshot::{Snapshot, Source};
use crate::check::upgrade::workload::{PODS, WORKLOADS, has_ended};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use raftsman_api::fencing::{Rules, WaitReason, chooses_freeze, storage_wait, workload_wait};
use raftsman_api::nat::private_network;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

pub(super) const RULE: Rule = Rule { reads: &[WORKLOADS, &[VOLUMES]], judge };

const VOLUMES: Source = Source::new("v1", "PersistentVolume", "persistentvolumes");
const REMEDY: &str = "If its pods may start on another node without this one's data, annotate the template \
                      `raftsman.io/fencing: freeze`.";

/// By the claim's `NAMESPACE/NAME`.
type BoundVolumes = HashMap<String, Arc<PersistentVolume>>;

/// Waiting is what Kubernetes does, and most such pods should, so no entry stops the upgrade.
fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let volumes = bound_volumes(snapshot);
    let workloads = WORKLOADS.iter().flat_map(|source| snapshot.list(*source));
    let by_uid: HashMap<&str, &Value> = workloads.map(|object| (meta::uid(object), object)).collect();

    let mut waiting = BTreeSet::new();
    for pod in snapshot.list(PODS).iter().filter(|pod| !has_ended(pod)) {
        if let Some(reason) = new_wait(pod, &volumes) {
            waiting.insert((subject(pod, &by_uid), reason.name()));
        }
    }

    let mut entries = Vec::new();
    for (workload, reason) in waiting {
        let text = format!("its pods wait for a lost node as in Kubernetes, instead of failing over early ({reason})");
        entries.push(Problem::unknown(text, REMEDY).about(workload));
    }

    for node in snapshot.hosts.nodes.iter().filter(|node| is_behind_nat(node)) {
        let text = "it is behind NAT and cannot be probed, so its pods wait for it as in Kubernetes";
        entries.push(Problem::unknown(text, "Set `tolerationSeconds` to evict them sooner.").of(node));
    }

    entries
}

fn is_behind_nat(node: &Value) -> bool {
    let metadata = Deserialize::deserialize(node.at("metadata")).unwrap_or_default();

    private_network(&Node { metadata, ..Node::default() }).is_some()
}

fn bound_volumes(snapshot: &Snapshot) -> BoundVolumes {
    let mut volumes = BoundVolumes::new();

    for object in snapshot.list(VOLUMES).iter().filter(|object| object.text("status.phase") == "Bound") {
        if let Ok(volume) = PersistentVolume::deserialize(object) {
            let claim = object.at("spec.claimRef");
            volumes.insert(format!("{}/{}", claim.text("namespace"), claim.text("name")), Arc::new(volume));
        }
    }

    volumes
}

/// Why the pod waits from level 5, unless it already does at level 4.
fn new_wait(object: &Value, volumes: &BoundVolumes) -> Option<WaitReason> {
    let pod = Pod::deserialize(object).ok()?;
    let namespace = meta::namespace(object);

    let wait = |rules: Rules| {
        let storage = storage_wait(&pod, rules, |claim| volumes.get(&format!("{namespace}/{claim}")).cloned());

        storage.or_else(|| workload_wait(&pod, rules))
    };

    if chooses_freeze(&pod) || wait(Rules::Level4).is_some() { None } else { wait(Rules::Current) }
}

/// The object that has the pod's template: its controller, or that one's, as for a Deployment.
fn subject(pod: &Value, by_uid: &HashMap<&str, &Value>) -> String {
    let Some(owner) = meta::controller(pod) else { return describe(pod) };
    let parent = by_uid.get(owner.uid).and_then(|object| meta::controller(object));
    let topmost = parent.unwrap_or(owner);

    format!("{} {}/{}", topmost.kind, meta::namespace(pod), topmost.name)
}
