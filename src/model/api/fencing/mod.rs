//! Fencing: a pod with an identity never runs twice, and never stays stuck on a dead node.
//!
//! A *fenced* pod runs only while its node's fencing *lease* is valid, and is frozen otherwise. The leader *releases*
//! the pod's identity (force-deletes the pod) only once it knows that the lease has expired. What follows is the full
//! safety argument. `docs/architecture.md` has its core, and `docs/fencing.md` describes what operators see.
//!
//! `D` is the deadline. `G = 1.02 D + 3 s` is the leader's wait before a release ([`FencingPolicy::release_delay`]).
//!
//! # Assumptions
//!
//! - Clock rates differ by less than 2%.
//! - Freezing a pod takes less than 3 s.
//! - Each node name has one agent.
//! - The store has one history. Restores and recoveries need the extra steps in the last section.
//!
//! # Rules
//!
//! 1. A node holds a lease, measured on its own `CLOCK_BOOTTIME`; it is not a Lease object. When the lease expires,
//!    each fenced pod's supervisor freezes the pod, even if the agent is not running.
//!
//! 2. A renewal request sent at time `s` extends the lease to `s + D` in two cases. Either the leader recorded the
//!    request, and a majority of masters *then* confirmed its leadership. Or a quorum of the node's [`WitnessSet`]
//!    recorded the request (*vouched*), and their responses arrived while the lease was still valid.
//!
//! 3. After the lease has expired, only a leader's response starts a new one. This begins a new *epoch*. In each epoch,
//!    a pod runs only after a leader's *grant*: a write to that pod, which fails if the pod has been deleted.
//!
//! 4. The leader releases a pod if there is a time `T` for which two conditions hold. First, it has not heard from the
//!    node since `T - G`; a new leader counts from its own start. Second, in every witness set that the Node lists, a
//!    confirming quorum, asked at `T`, has not vouched between `T - G` and `T`. The deletion is conditional on the
//!    leader's term, and on the revision that the pod had *before* the leader read its records.
//!
//! 5. A node uses only a witness set that its Node lists. It switches sets only while its lease depends on a leader's
//!    response alone. It saves the new set and then reports it. The leader drops the older set only after that report.
//!
//! Each heartbeat is a renewal request. The node reads `s` before it queues the heartbeat, and the acknowledgement
//! names that heartbeat. A master that relays it passes on only the leader's response to the batch that contained it.
//!
//! The node sends separate requests, on a thread and connection of their own, only while heartbeats are late. At an
//! interval of one second, they begin when the last acknowledged heartbeat is 1.2 s old, and end when acknowledgements
//! have been on time for 5 s. At a longer interval, the node sends one when its last renewal is one and a half
//! intervals old. It first tries another master than that of its stream. The proof does not depend on how often
//! requests are sent.
//!
//! While no leader responds, a node asks its witnesses for a vouch twice a second. A witness refuses while it can reach
//! a leader itself, that is, until its own last renewal is older than the heartbeat interval plus one second. A vouch
//! is valid for the duration that the last leader granted. Of `n` witnesses, a vouching quorum is half, rounded up, and
//! a confirming quorum is more than half. A node without witnesses therefore needs no vouch, and its pods are never
//! released.
//!
//! # Which pods the rules cover
//!
//! The leader relies on the mode that a Node declares ([`ANNOTATION`]), so an agent fences at least what its Node
//! declares: it starts fencing before declaring it, and stops only after the Node shows the change. A pod that has
//! received a grant is fenced for its lifetime. Admission webhooks and policies do not see the grant.
//!
//! A pod whose data might not follow it ([`storage_wait`]) is neither frozen nor released. A pod with an
//! [`unrevocable_volume`] is not released. Level 5 widens the first class, and a node learns of that level after the
//! leaders ([`Rules`]), so it always freezes at least the pods that a leader releases.
//!
//! The grace period of a fenced pod counts as at least one second, so that its replacement waits. A forced deletion
//! still removes the pod at once. Deleting the Node, or tainting it as out of service, skips rule 4.
//!
//! # Proof
//!
//! Suppose that the leader releases a pod.
//!
//! **The pod is frozen by `T`.** By rule 4, no leader acknowledged a request sent after `T - G`. The current leader
//! would have recorded it, and any earlier leader was confirmed before the current one started.
//!
//! No quorum of witnesses granted such a request before `T` either. By rule 5, the leader asked the set that the node
//! was using, and every confirming quorum shares a member with every vouching quorum. A restarted witness never reports
//! a silence longer than its own uptime, so it cannot confirm for `G`.
//!
//! The lease therefore expired by `T - G + D`, and the pod was frozen by `T`.
//!
//! **The pod stays frozen.** By rule 2, vouches after `T` cannot extend an expired lease. Witnesses therefore need no
//! commitment about the future, and keep nothing on disk.
//!
//! By rule 3, the pod can run again only in a new epoch, after a write to it. That epoch begins after the leader read
//! its records. The write either precedes the deletion and makes it fail, or follows the deletion and fails itself.
//!
//! **Membership changes do not matter.** Nodes may join or be deleted, but a partitioned node's listed sets stay
//! unchanged until it reports again.
//!
//! `simulation.rs` and `history.rs` in `src/node/agent/fencing/tests` run these rules under clock drift, one-way partitions,
//! delayed messages, restarts, leader changes and changing witness sets. They also check that injected bugs are
//! detected. The simulation also varies the heartbeat interval, and stalls the node's stream.
//!
//! # Volumes
//!
//! This part shows that a node writes nothing to a fenced volume after the leader has detached it. It also assumes that
//! the supervisor or its guard process runs when the lease expires, and that the storage completes the node's
//! outstanding writes within 3 s. The flush may take the first of these seconds.
//!
//! Otherwise, the driver's detach must revoke the node's access: once `ControllerUnpublishVolume` has returned, the
//! storage rejects every write from that node. This covers unreachable or slow storage, a paused virtual machine, a
//! driver call that is still running when the lease expires, and a late shutdown, which itself writes metadata.
//!
//! 6. When an epoch ends, the supervisor and its guard each freeze the pod, flush the file system until 1 s after the
//!    expiry, and shut it down (`FS_IOC_SHUTDOWN`, without a log flush). They then flush the block device, because ext4
//!    would still write back committed metadata. After that, not even an unmount writes to the device. A supervisor
//!    that is stopped does the same. If the file system is still live when the agent ends the pod, and is mounted for
//!    nothing else, the agent shuts it down before the unmount.
//!
//! 7. A node lists a volume as fenced in its [`VolumeFencingReport`] only after a supervisor has accepted it. It
//!    unregisters the volume from that supervisor only after the Node shows a report that does not depend on it. Each
//!    report has a serial number for this purpose.
//!
//! 8. A node that has fenced a volume calls the driver to stage, publish or expand it in only two cases. Either the
//!    volume is fenced in the current epoch, and the lease is valid. Or no mount of it is shut down, and the Node shows
//!    the node's current report; a fenced pod then also needs a grant in the current epoch (rule 3), which a thaw does
//!    not replace. The record that triggers this rule is on disk, so it survives an agent restart and a reboot.
//!
//! 9. The leader detaches a volume early if the Node lists it as fenced, no pod on that node needs it, and the two
//!    conditions of rule 4 hold. It attaches the volume to that node again only after the node no longer lists it as
//!    fenced or withdrawn.
//!
//! Suppose that the leader detaches a volume early. By rule 7, a supervisor held the volume for as long as the Node
//! listed it. As shown above, the lease expired by `T - G + D`, so by rule 6 the writes ended by `T`. The shutdown
//! cannot be undone, so a later write needs a new mount. By rule 8, that needs a pod that the leader still has on this
//! node, which then waits for a new attachment.
//!
//! Rule 9 depends on no record of the release, so a leader change or a forced pod deletion does not affect it. After a
//! restore, the leader ignores a node's list until that node has sent a heartbeat. The node's report follows within
//! moments; the steps below close that gap.
//!
//! # Replicated volumes
//!
//! A pod with a [replicated](crate::replicated) volume runs on a *volume lease*. If it has no other claim, rules 1 to 5
//! do not apply to it ([`LeaseSource`]). Here `D` is [`crate::replicated::LEASE_DURATION`]. `raftsman_blocks` shows that
//! a group accepts no write of a revoked attachment, and *releases* an attachment only when its holder has detached, or
//! `G` after the start of the last renewal that a quorum granted. It accepts the next attachment only after that.
//!
//! 10. The node's volume process renews all attachments every second, without the agent. A pod's lease is `s + D`, where
//!     `s` is the start of the oldest of its volumes' last granted renewals. The supervisor and its guard enforce it as
//!     in rule 1. The supervisor thaws the pod when the lease is valid again.
//!
//! 11. A pod first uses an attachment only if the controller's order lists it, and then uses no other until the node
//!     reboots. When one of its attachments ends, its lease ends for good, and its supervisor kills it.
//!
//! 12. A node detaches only when none of its pods uses the attachment, and the order lists none. The controller adds no
//!     pod to an empty order, and no terminating pod to any.
//!
//! 13. The leader releases a terminating pod only when each of its groups has reported that it has no attachment on the
//!     pod's node, and none is ordered there.
//!
//! **A released pod is frozen for good.** Each attachment that it used was released. By rule 12 that was a revocation,
//! or else the pod had stopped. So its lease expired `G - D` before, and no quorum renews it. By rules 11 and 12, the pod
//! gets no other attachment.
//!
//! **Pods on two nodes never run on one volume**, whatever the masters' records say, because by rule 10 a pod runs only
//! while its attachment is not released. So this holds after a restore, a forced deletion, the deletion of a Node and
//! `raftsman thaw`. Only a forced recovery of the volume breaks it, if the copies that it gives up still run.
//!
//! # Restores and recoveries
//!
//! A restore, a forced recovery and a rollback of the masters' disks discard writes. This breaks the argument in three
//! ways:
//!
//! - There is no single majority (rule 4). Former masters that are still running keep renewing leases, and the new
//!   leader does not know.
//! - The current witness sets are lost (rule 5). A node runs on vouches from a set that the new leader does not ask.
//! - A pod's replacement is lost. The API shows the pod on its former node again, which starts it, while the
//!   replacement keeps running as an orphan.
//!
//! None of this concerns volume leases. The steps in `docs/fencing.md` let every other lease of the old history expire
//! before the new history begins.
//!
//! The operator stops all former masters, stops every agent, deletes its `node/fencing.json`, which holds the witness
//! set and any thaw, and waits for `G`. All fenced pods are then frozen, and those with a fenced volume will be
//! replaced.
//!
//! Now no lease is valid and no node has a witness set, so rule 2 extends nothing. By rule 3, a pod runs again only
//! after a write to it in the new history. That write fails if the new history lacks the pod or has it on another node.
//! From there, the argument applies unchanged.

mod failover;
mod frozen;
mod volumes;
mod witnesses;

pub use failover::{
    Failover, FailoverLookup, LeaseSource, PROTECTED_CONDITION, REPLACED_CONDITION, RETURNED_REASON, RULES_ANNOTATION,
    Rules, StorageLookup, WaitReason, chooses_freeze, fences_while_running, is_tied_to_node, may_be_remote,
    release_wait, scratch_volume, storage_wait, unrevocable_volume, workload_wait,
};
pub use frozen::{FrozenReport, thaw_request_path};
pub use volumes::{FENCED_VOLUMES_ANNOTATION, VOLUME_FENCING_ANNOTATION, VolumeFencingReport, fences_volumes};
pub use witnesses::{
    WITNESSES_ANNOTATION, WITNESSES_IN_USE_ANNOTATION, Witness, WitnessSet, confirms_silence, next_witness_sets,
    witness_sets, witnesses_in_use,
};

use k8s_openapi::api::core::v1::Pod;
use raftsman_config::{FencingMode, Timing};
use std::time::Duration;

/// [`FREEZE`] or [`KUBERNETES`]. On a pod: its fencing mode. On a Node: the agent's default for pods without the
/// annotation.
pub const ANNOTATION: &str = "raftsman.io/fencing";
/// On a Node: the agent's maximum lease duration, in seconds.
pub const DEADLINE_ANNOTATION: &str = "raftsman.io/fencing-deadline-seconds";
/// The pod is frozen at the deadline and released afterwards.
pub const FREEZE: &str = "freeze";
/// The pod is never frozen or released.
pub const KUBERNETES: &str = "kubernetes";
/// The pod condition that a leader's grant sets: the pod is fenced by its node.
pub const CONDITION: &str = "raftsman.io/Fenced";

/// Upper bound on the relative clock drift of two machines, in parts per thousand (NTP slews by 0.5, RFC 5905).
const MAX_CLOCK_DRIFT_PER_MILLE: u32 = 20;
/// Time from the deadline until a pod's last process is frozen on a loaded machine and in-flight kernel operations have
/// finished.
const FREEZE_GRACE_PERIOD: Duration = Duration::from_secs(3);

/// Which pods are fenced, and how long a lease lasts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FencingPolicy {
    /// Whether pods with an identity are fenced unless they opt out.
    pub freeze: bool,
    /// Lease duration, measured from when the renewal was sent.
    pub deadline: Duration,
}

impl FencingPolicy {
    /// The policy of agents in a cluster with this many masters.
    pub fn from_timing(timing: &Timing, masters: usize) -> Self {
        let freeze = match timing.fencing {
            FencingMode::Auto => masters > 1,
            FencingMode::Freeze => true,
            FencingMode::Kubernetes => false,
        };
        Self { freeze, deadline: Duration::from_secs(timing.fencing_deadline_seconds.into()) }
    }

    /// The policy that a Node's annotations declare, with a deadline of at least `min_deadline`. An agent that declares
    /// nothing fences nothing.
    pub fn from_annotations<'a>(min_deadline: Duration, annotation: impl Fn(&str) -> Option<&'a str>) -> Self {
        let seconds = annotation(DEADLINE_ANNOTATION).and_then(|seconds| seconds.parse::<u32>().ok());
        let declared = seconds.map_or(min_deadline, |seconds| Duration::from_secs(seconds.into()));
        Self { freeze: annotation(ANNOTATION) == Some(FREEZE), deadline: declared.max(min_deadline) }
    }

    /// The value for [`ANNOTATION`].
    pub fn annotation_value(self) -> &'static str {
        if self.freeze { FREEZE } else { KUBERNETES }
    }

    /// Whether this pod is fenced.
    pub fn fences(self, pod: &Pod) -> bool {
        let chosen = pod.metadata.annotations.as_ref().and_then(|all| all.get(ANNOTATION)).map(String::as_str);
        match chosen {
            Some(FREEZE) => true,
            Some(KUBERNETES) => false,
            _ => has_identity(pod) && (self.freeze || has_grant(pod)),
        }
    }

    /// How long the leader waits after the last recorded renewal: the deadline, plus clock drift, plus the time to
    /// freeze.
    pub fn release_delay(self) -> Duration {
        self.deadline + self.deadline * MAX_CLOCK_DRIFT_PER_MILLE / 1000 + FREEZE_GRACE_PERIOD
    }
}

/// Whether a leader has issued a grant for the pod, so that its node runs it fenced.
pub fn has_grant(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == CONDITION && condition.status == "True")
}

/// Whether the pod has a StatefulSet identity, or a volume that another pod could also hold.
pub fn has_identity(pod: &Pod) -> bool {
    let owners = pod.metadata.owner_references.iter().flatten();
    let mut controllers = owners.filter(|owner| owner.controller == Some(true));
    let in_stateful_set =
        controllers.any(|owner| owner.kind == "StatefulSet" && owner.api_version.starts_with("apps/"));
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let mut claims = volumes.filter(|volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some());
    in_stateful_set || claims.next().is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(metadata: Value, volumes: Value) -> Pod {
        serde_json::from_value(json!({ "metadata": metadata, "spec": { "containers": [], "volumes": volumes } }))
            .unwrap()
    }

    #[test]
    fn fences_pods_with_identity_unless_annotated() {
        let policy = |freeze| FencingPolicy { freeze, deadline: Duration::from_secs(30) };
        let owned = |kind: &str| json!({ "ownerReferences": [{ "apiVersion": "apps/v1", "kind": kind, "name": "x", "uid": "u", "controller": true }] });
        let claim = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": "c" } }]);
        let scratch = json!([{ "name": "v", "emptyDir": {} }]);
        let chosen = |mode: &str| json!({ "annotations": { ANNOTATION: mode } });

        for (metadata, volumes, with, without) in [
            (owned("StatefulSet"), json!([]), true, false),
            (owned("ReplicaSet"), json!([]), false, false),
            (json!({}), claim.clone(), true, false),
            (json!({}), scratch, false, false),
            (chosen(FREEZE), json!([]), true, true),
            (chosen(KUBERNETES), claim, false, false),
        ] {
            let pod = pod(metadata, volumes);
            assert_eq!((policy(true).fences(&pod), policy(false).fences(&pod)), (with, without), "{pod:?}");
        }
    }

    #[test]
    fn auto_mode_depends_on_master_count() {
        for (mode, one, three) in [
            (FencingMode::Auto, false, true),
            (FencingMode::Freeze, true, true),
            (FencingMode::Kubernetes, false, false),
        ] {
            let timing = Timing { fencing: mode, fencing_deadline_seconds: 7, ..Timing::default() };
            let policy = |masters| FencingPolicy::from_timing(&timing, masters);
            assert_eq!((policy(1).freeze, policy(3).freeze), (one, three), "{mode:?}");
            assert_eq!(policy(1).deadline, Duration::from_secs(7));
        }
    }

    #[test]
    fn granted_pod_stays_fenced() {
        let policy = FencingPolicy { freeze: false, deadline: Duration::from_secs(30) };
        let claim = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": "c" } }]);
        let granted = |metadata: Value, status: &str| {
            let mut pod = pod(metadata, claim.clone());
            let grant = json!({ "conditions": [{ "type": CONDITION, "status": status }] });
            pod.status = serde_json::from_value(grant).unwrap();
            pod
        };

        assert!(policy.fences(&granted(json!({}), "True")));
        assert!(!policy.fences(&granted(json!({}), "False")));
        let chosen = json!({ "annotations": { ANNOTATION: KUBERNETES } });
        assert!(!policy.fences(&granted(chosen, "True")), "the pod's annotation takes precedence");
    }

    #[test]
    fn the_leader_waits_longer_than_any_node() {
        for seconds in [5, 30, 3600] {
            let policy = FencingPolicy { freeze: true, deadline: Duration::from_secs(seconds) };
            assert!(policy.release_delay() >= policy.deadline.mul_f64(1.02) + FREEZE_GRACE_PERIOD);
        }

        let min_deadline = Duration::from_secs(30);
        for (value, seconds) in [(Some("60"), 60), (Some("10"), 30), (Some("soon"), 30), (None, 30)] {
            let policy =
                FencingPolicy::from_annotations(min_deadline, |name| value.filter(|_| name == DEADLINE_ANNOTATION));
            assert_eq!(policy, FencingPolicy { freeze: false, deadline: Duration::from_secs(seconds) }, "{value:?}");
        }

        for (value, freeze) in [(Some(FREEZE), true), (Some(KUBERNETES), false), (None, false)] {
            let policy = FencingPolicy::from_annotations(min_deadline, |name| value.filter(|_| name == ANNOTATION));
            assert_eq!(policy.freeze, freeze, "{value:?}");
        }
    }
}
