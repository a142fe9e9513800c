//! The controller of replicated volumes: places their copies, orders attachments and revocations, and heals them.
//!
//! [`facts`] reads the view, and [`planner`] turns that into the volume's next [`Record`]. The binder creates and removes the
//! PersistentVolumes, with [`provision`] and [`reclaim`].

mod claim_status;
mod facts;
mod placement;
mod planner;
pub(super) mod provision;
pub(super) mod reclaim;
#[cfg(test)]
mod tests;

use super::claim_of;
use crate::NodeSummary;
use crate::fencing::bound_volume;
use crate::machines::Machines;
use facts::Facts;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use raftsman_api::replicated::{
    CLASS, COPIES, CopyReport, DRIVER, FIRST_LEVEL, HealthState, Operation, RECORD_ANNOTATION, RECOVERY_ANNOTATION,
    REPORTS_ANNOTATION, Record, RecoveryRequest, claim_names, group_name, storage_bytes,
};
use raftsman_api::volumes::{DeleteOrder, POD_CLAIM_INDEX, VOLUME_CLAIM_INDEX, VOLUME_NODE_INDEX, is_bound_to};
use raftsman_apimachinery::quantity::Quantity;
use raftsman_config::FencingMode;
use raftsman_reconciler::index::TermIndex;
use raftsman_reconciler::objects::{self, CLAIMS, NODES, PODS, STORAGE_CLASSES, VOLUMES};
use raftsman_reconciler::{Action, Controller, Now, Plan, TypeMeta, WorkKey, pods};
use raftsman_state::{Change, Key, Object, Resource, View, level};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// While the node of an attachment is not ready. No object changes when its machine comes to count as lost.
const LOST_HOLDER_RECHECK_INTERVAL: Duration = Duration::from_millis(500);
/// While a volume waits for a spare node, for room, or for a delay to pass.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
const SCRUB_RECHECK_INTERVAL: Duration = Duration::from_secs(3600);

pub struct ReplicatedVolumeController {
    machines: Machines,
    fencing_mode: FencingMode,
    /// Whether the cluster has built-in storage classes.
    creates_class: bool,
    /// Nodes, by [`orphaned_volumes`].
    orphans: TermIndex,
}

type Claim = (Arc<Object>, Arc<PersistentVolumeClaim>);

fn class_key() -> Key {
    Key::new(&STORAGE_CLASSES, "", CLASS)
}

fn is_replicated(volume: &Object) -> bool {
    volume.key.resource == *VOLUMES
        && objects::decode::<PersistentVolume>(volume).is_some_and(|typed| group_name(&typed).is_some())
}

/// The names of the volumes whose copies a node lists as orphans.
fn orphaned_volumes(node: &Object) -> Vec<String> {
    NodeSummary::of(node).replicated_storage.iter().flat_map(|storage| storage.orphans.keys()).cloned().collect()
}

/// Whether no replicated volume of the pod is attached to its node, or may yet be. Its lease has then ended for good.
pub(crate) fn has_left_volumes(pod: &Pod, view: &View) -> bool {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let volumes = claim_names(pod).filter_map(|claim| bound_volume(namespace, &claim, view));

    volumes.filter(|volume| group_name(volume).is_some()).all(|volume| {
        let record = Record::of(&volume);
        let is_known = record.cluster_epoch == view.epoch() && record.group.is_some();

        is_known && record.attachment.is_none_or(|order| Some(order.node.as_str()) != pods::node_name(pod))
    })
}

impl Controller for ReplicatedVolumeController {
    fn name(&self) -> &'static str {
        "replicated-volume-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        [&*VOLUMES, &*CLAIMS, &*PODS, &*NODES, &*STORAGE_CLASSES].contains(&resource)
            || resource.as_str() == level::CLUSTER
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();

        let volumes: Vec<&Arc<Object>> = if key.resource == *PODS {
            let claims = change.object.meta.index.iter().filter(|(index, _)| **index == *POD_CLAIM_INDEX);
            claims.flat_map(|(_, claim)| view.by_index(VOLUME_CLAIM_INDEX, claim)).collect()
        } else if key.resource == *CLAIMS {
            view.by_index(VOLUME_CLAIM_INDEX, &super::full_name(key)).collect()
        } else if key.resource == *VOLUMES {
            view.get(key).into_iter().collect()
        } else if key.resource == *NODES {
            let orphans = orphaned_volumes(&change.object).into_iter();
            let orphans = orphans.filter_map(|name| view.get(&Key::new(&VOLUMES, "", &name)));
            view.by_index(VOLUME_NODE_INDEX, key.name()).chain(orphans).collect()
        } else {
            return vec![class_key()];
        };

        volumes.into_iter().filter(|volume| is_replicated(volume)).map(|volume| volume.key.clone()).collect()
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let volumes = view.list(&VOLUMES, None).filter(|volume| is_replicated(volume));

        volumes.map(|volume| volume.key.clone()).chain([class_key()]).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        if level::cluster_level(view) < FIRST_LEVEL {
            return plan;
        }

        if *key == class_key() {
            if self.creates_class && view.get(key).is_none() {
                plan.push(Action::Create { key: key.clone(), object: built_in_class() });
            }
        } else if let Some((object, volume)) = objects::get::<PersistentVolume>(view, key)
            && group_name(&volume).is_some()
        {
            self.plan_volume(&mut plan, view, &object, &volume, now);
        }

        plan
    }
}

fn built_in_class() -> Value {
    json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": { "name": CLASS },
        "provisioner": DRIVER, "reclaimPolicy": "Delete", "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": true,
    })
}

impl ReplicatedVolumeController {
    pub fn new(machines: Machines, fencing_mode: FencingMode, creates_class: bool) -> Self {
        Self { machines, fencing_mode, creates_class, orphans: TermIndex::new(&NODES, orphaned_volumes) }
    }

    fn plan_volume(&self, plan: &mut Plan, view: &View, object: &Object, volume: &PersistentVolume, now: &Now) {
        // A new record in place of a malformed one would lose the lineage and the placement.
        let previous = match Record::parse(volume) {
            Ok(previous) => previous,
            Err(error) => {
                let message = error.to_string();
                plan.push(objects::warning_event(object, TypeMeta::PERSISTENT_VOLUME, "MalformedRecord", message));
                plan.requeue(RECHECK_INTERVAL);
                return;
            }
        };

        // Its nodes are deleting the copies, which is nothing to heal.
        if DeleteOrder::from_volume(volume).is_some() {
            return;
        }

        let claim: Option<Claim> = claim_of(volume).and_then(|key| objects::get(view, &key));
        let claim = claim.filter(|(claim, _)| is_bound_to(volume, &claim.meta.uid));

        let facts = Facts::gather(self, view, volume, &previous, claim.as_ref(), now);
        let mut record = planner::plan(&previous, &facts);

        // The backoff after a refused write of the claim would delay a failover.
        let is_holder_lost = record.attachment.as_ref().is_some_and(|order| !facts.is_ready(&order.node));
        let writable_claim = claim.as_ref().filter(|_| !is_holder_lost);
        let mut status = writable_claim.and_then(|claim| claim_status::update(claim, volume, &record, &facts, now));

        // An expansion is ordered only once the claim has been charged for it. Failovers and rebuilds come before it.
        if claim.as_ref().is_some_and(|(_, claim)| claim_status::uncharged_size(claim, &record).is_some()) {
            plan.chain(status.take().into_iter().collect());
            record.task = None;
        }

        match patch(volume, &previous, &record, &facts) {
            Some(patch) => {
                let events = events(object, claim.as_ref(), &previous, &record);
                plan.chain([Action::patch(object, patch)].into_iter().chain(events).collect());
            }
            None => plan.chain(status.into_iter().collect()),
        }

        let is_at_rest = record.health.state == HealthState::Healthy && record.health.message.is_empty();
        plan.requeue(match (is_holder_lost, is_at_rest) {
            (true, _) => LOST_HOLDER_RECHECK_INTERVAL,
            (false, false) => RECHECK_INTERVAL,
            (false, true) => SCRUB_RECHECK_INTERVAL,
        });
    }
}

/// `None` if the volume is up to date.
fn patch(volume: &PersistentVolume, previous: &Record, record: &Record, facts: &Facts<'_>) -> Option<Value> {
    let mut patch = json!({});
    if record != previous {
        patch["metadata"]["annotations"][RECORD_ANNOTATION] = record.annotation().into();
    }

    let mut reports = CopyReport::all(volume);
    if reports.keys().any(|node| !record.nodes.contains_key(node)) {
        reports.retain(|node, _| record.nodes.contains_key(node));
        patch["metadata"]["annotations"][REPORTS_ANNOTATION] = json!(reports).to_string().into();
    }

    // A request is for one lineage, and one that came with a backup may have been withdrawn since.
    let is_restored = previous.cluster_epoch != record.cluster_epoch;
    // The node repeats an order that it has refused, and would carry it out unattended when it is next cut off.
    let has_quorum = record.nodes.values().filter(|placement| placement.is_healthy).count() > COPIES / 2;
    let is_void = |request: &RecoveryRequest| {
        is_restored || Some(request.lineage) != record.lineage || (has_quorum && request.accepted_plan.is_some())
    };
    if facts.recovery.as_ref().is_some_and(is_void) {
        patch["metadata"]["annotations"][RECOVERY_ANNOTATION] = Value::Null;
    }

    let capacity = storage_bytes(volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()));
    if let Some(size) = record.group.as_ref().map(|group| group.size).filter(|size| Some(*size) > capacity) {
        patch["spec"]["capacity"]["storage"] = quantity(size).into();
    }

    (patch != json!({})).then_some(patch)
}

fn quantity(bytes: u64) -> String {
    Quantity::from_bytes(i64::try_from(bytes).unwrap_or(i64::MAX)).to_string()
}

/// They go to the claim if there is one, because its owner may not read volumes.
fn events(volume: &Object, claim: Option<&Claim>, previous: &Record, record: &Record) -> Vec<Action> {
    let (object, type_meta) = match claim {
        Some((claim, _)) => (&**claim, TypeMeta::PERSISTENT_VOLUME_CLAIM),
        None => (volume, TypeMeta::PERSISTENT_VOLUME),
    };
    let normal = |reason, message| objects::normal_event(object, type_meta, reason, message);
    let warning = |reason, message| objects::warning_event(object, type_meta, reason, message);
    let mut events = Vec::new();

    let health = &record.health;
    let nodes =
        || record.group.iter().flat_map(|group| group.voters()).map(|voter| voter.node.as_str()).collect::<Vec<_>>();
    if health.message != previous.health.message && !health.message.is_empty() {
        let reason = match health.state {
            HealthState::Provisioning => super::PROVISIONING_FAILED,
            HealthState::Healthy => "VolumeWaiting",
            HealthState::Degraded => "VolumeDegraded",
            HealthState::Unavailable => "VolumeUnavailable",
        };
        events.push(warning(reason, health.message.clone()));
    } else if health.state == HealthState::Healthy && previous.health.state != HealthState::Healthy {
        let reason = if previous.is_new { "ProvisioningSucceeded" } else { "VolumeHealthy" };
        events
            .push(normal(reason, format!("Volume {} has healthy copies on {}", volume.key.name(), nodes().join(", "))));
    }

    let operation = |record: &Record| record.task.as_ref().map(|task| task.operation.clone());
    match operation(record).filter(|_| operation(record) != operation(previous) && !record.is_new) {
        Some(Operation::Add { node, .. }) => {
            events.push(normal("RebuildingCopy", format!("Building a copy on node {node}")))
        }
        Some(Operation::Revoke { .. }) => {
            let holder = record.attachment.as_ref().map_or("", |order| &order.node);
            events.push(normal("RevokingAttachment", format!("Taking the volume from node {holder}")));
        }
        _ => {}
    }

    if record.abandoned != previous.abandoned {
        events.push(warning(
            "VolumeRecovered",
            "The volume continues from one copy; later writes may be lost".to_owned(),
        ));
    }
    if let Some(finding) = record.scrub.finding.clone().filter(|_| record.scrub != previous.scrub) {
        events.push(warning("ScrubFailed", finding));
    }

    events
}
