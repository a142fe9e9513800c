//! What the planner needs to know about one volume, read from the view.

use super::placement::Nodes;
use super::{Claim, ReplicatedVolumeController};
use crate::fencing;
use crate::volumes::{full_name, uses_claim};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use raftsman_api::replicated::{CopyReport, RESTORE_USER, Record, RecoveryRequest, Reports, size_for, storage_bytes};
use raftsman_api::volumes::POD_CLAIM_INDEX;
use raftsman_reconciler::objects::{self, NODES};
use raftsman_reconciler::{Now, pods};
use raftsman_state::{Key, View};
use std::time::Duration;

/// If only the agent is silent, the kernel has written out what a finished pod left in its cache by then.
const AGENT_SILENCE: Duration = Duration::from_secs(60);
/// After this long Kubernetes detaches a volume from a lost node, whatever its pods.
const FORCED_DETACH_DELAY: Duration = Duration::from_secs(6 * 60);

pub(super) struct Facts<'a> {
    pub name: String,
    pub cluster_epoch: u64,
    /// Seconds since 1970.
    pub now: i64,
    /// What the claim asks for, or the volume's capacity if that is more.
    pub size: u64,
    /// The largest size for which the claim has been charged. Copies may have taken the space for it.
    pub allocated: u64,
    pub nodes: &'a dyn Nodes,
    /// The nodes that list a copy of this name as an orphan.
    pub orphan_nodes: Vec<String>,
    /// Only those of this cluster epoch.
    pub reports: Reports,
    /// The oldest first.
    pub users: Vec<User>,
    /// Of the node that the previous record's attachment names.
    pub holder_silence: Silence,
    pub recovery: Option<RecoveryRequest>,
}

/// A pod of the claim that is scheduled, and has not finished.
#[derive(Debug, Clone)]
pub(super) struct User {
    pub uid: String,
    pub node: String,
    pub is_terminating: bool,
    /// It is terminating, and the rule for giving pods up early lets the leader release it.
    pub is_releasable: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Silence {
    /// The node may still detach by itself.
    Brief,
    Lost,
    LongLost,
}

impl<'a> Facts<'a> {
    pub fn gather(
        controller: &ReplicatedVolumeController,
        view: &'a View,
        volume: &PersistentVolume,
        record: &Record,
        claim: Option<&Claim>,
        now: &Now,
    ) -> Self {
        let capacity = storage_bytes(volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()));
        let requests = claim.and_then(|(_, claim)| claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref());
        let allocated = claim.and_then(|(_, claim)| claim.status.as_ref()?.allocated_resources.as_ref());

        let mut reports = CopyReport::all(volume);
        reports.retain(|node, report| report.cluster_epoch == view.epoch() && record.nodes.contains_key(node));

        let name = volume.metadata.name.clone().unwrap_or_default();
        let orphan_nodes = controller.orphans.find(view, &name);

        let users = if record.is_restoring {
            restore_user(record, view).into_iter().collect()
        } else {
            claim.map(|claim| users(controller, view, claim)).unwrap_or_default()
        };

        let holder = record.attachment.as_ref().map(|order| order.node.as_str());
        Self {
            name,
            cluster_epoch: view.epoch(),
            now: now.time.as_second(),
            size: size_for(storage_bytes(requests).max(capacity).unwrap_or(0)),
            allocated: storage_bytes(allocated).map_or(0, size_for),
            nodes: view,
            orphan_nodes: orphan_nodes.into_iter().map(|node| node.key.name().to_owned()).collect(),
            reports,
            users,
            holder_silence: holder.map_or(Silence::Brief, |node| silence(controller, view, node, now)),
            recovery: RecoveryRequest::of(volume),
        }
    }

    pub fn is_ready(&self, node: &str) -> bool {
        self.nodes.node(node).is_some_and(|node| node.is_ready)
    }
}

/// A restore stays on the node that has the volume for as long as that is ready.
fn restore_user(record: &Record, nodes: &dyn Nodes) -> Option<User> {
    let is_ready = |node: &&String| nodes.node(node).is_some_and(|node| node.is_ready);
    let holder = record.attachment.as_ref().map(|order| &order.node).filter(is_ready);
    let voters = record.group.iter().flat_map(|group| group.voters()).map(|voter| &voter.node);
    let node = holder.or_else(|| voters.filter(is_ready).max())?;

    Some(User { uid: RESTORE_USER.to_owned(), node: node.clone(), is_terminating: false, is_releasable: false })
}

fn users(controller: &ReplicatedVolumeController, view: &View, (object, claim): &Claim) -> Vec<User> {
    let listed = view.by_index(POD_CLAIM_INDEX, &full_name(&object.key)).filter_map(|pod| objects::decode::<Pod>(pod));
    let mut all: Vec<_> = listed.filter(|pod| !pods::is_terminal(pod) && uses_claim(pod, claim)).collect();
    all.sort_by_key(|pod| (pod.metadata.creation_timestamp.clone(), pod.metadata.uid.clone()));

    let describe = |pod: &Pod| {
        let node = pods::node_name(pod)?;
        let is_terminating = pod.metadata.deletion_timestamp.is_some();
        let is_releasable = is_terminating
            && objects::get::<Node>(view, &Key::new(&NODES, "", node))
                .is_some_and(|(_, node)| fencing::release_wait(pod, &node, controller.fencing_mode, view).is_none());

        Some(User { uid: pod.metadata.uid.clone()?, node: node.to_owned(), is_terminating, is_releasable })
    };
    all.iter().filter_map(|pod| describe(pod)).collect()
}

fn silence(controller: &ReplicatedVolumeController, view: &View, node: &str, now: &Now) -> Silence {
    let heartbeats = &controller.machines.heartbeats;
    let since = heartbeats.last_seen(node).unwrap_or_default().max(heartbeats.receiving_since(now.mono));
    let silent_for = now.mono.saturating_sub(since);

    if silent_for >= FORCED_DETACH_DELAY {
        Silence::LongLost
    } else if silent_for >= AGENT_SILENCE.max(controller.machines.grace_period())
        || controller.machines.lost_in(view, node, now).is_none()
    {
        Silence::Lost
    } else {
        Silence::Brief
    }
}
