//! Fencing: a pod with an identity never runs twice, and none stays stuck on a dead node.
//!
//! A *fenced* pod runs only while its node's *promise* (a lease) holds, and is frozen when it does not. The leader gives the
//! pod's identity away (deletes the pod for good) only once it knows that the promise has ended. With `D` the deadline:
//!
//! 1. The node sends a renewal at `s` on its CLOCK_BOOTTIME. The leader records it, *then* has a majority of masters confirm
//!    its leadership, then responds. The promise holds until `s + D`.
//! 2. While no leader responds, vouches from a quorum of the node's [`WitnessSet`] extend the promise in the same way, but only
//!    while it still holds. An unbroken promise is an *epoch*; only a leader's response begins another.
//! 3. In each epoch a pod needs a leader's *word* before it runs: a write to the pod.
//! 4. The leader gives a pod away when it has not heard the node for [`FencingRule::give_away_after`], and a quorum of every
//!    witness set that the Node lists has not vouched for as long. The deletion compares the revision that the pod had
//!    *before* the leader looked at its records, so a word given in between makes it fail.
//! 5. The leader goes by what a Node says of its agent ([`ANNOTATION`]), so an agent fences at least what its Node says: it
//!    begins before it says so, and ends after its Node has said so. A pod that was given a word is fenced for its life.
//! 6. A [`Mobility::Pinned`] pod is neither frozen nor given away.
//!
//! `docs/fencing.md` has the safety argument.

mod frozen;
mod mobility;
mod witnesses;

pub use frozen::{FrozenReport, thaw_request_path};
pub use mobility::Mobility;
pub use witnesses::{
    WITNESSES_ANNOTATION, WITNESSES_IN_USE_ANNOTATION, Witness, WitnessSet, confirms_silence, next_witness_sets,
    witness_sets, witnesses_in_use,
};

use crate::config::{FencingMode, Timing};
use k8s_openapi::api::core::v1::Pod;
use std::time::Duration;

/// A pod's own choice, [`FREEZE`] or [`KUBERNETES`]; and on a Node, what its agent does with pods that chose nothing.
pub const ANNOTATION: &str = "raftsman.io/fencing";
/// On a Node: the longest that its agent lets a promise hold, in seconds.
pub const DEADLINE_ANNOTATION: &str = "raftsman.io/fencing-deadline-seconds";
/// Frozen at the deadline, and given away after it.
pub const FREEZE: &str = "freeze";
/// Never frozen and never given away.
pub const KUBERNETES: &str = "kubernetes";
/// The condition that a leader's word puts on a pod: this pod is fenced by its node.
pub const CONDITION: &str = "raftsman.io/Fenced";

/// Clocks of two machines gain on each other by less than this many parts per thousand (NTP slews by 0.5, RFC 5905).
const CLOCK_RATE: u32 = 20;
/// From the deadline until the last process of a pod is frozen on a loaded machine, and what is still under way in the
/// kernel is done.
const FREEZE_WITHIN: Duration = Duration::from_secs(3);

/// Which pods are fenced, and how long a promise holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FencingRule {
    /// Pods with an identity are fenced unless they chose otherwise.
    pub freeze: bool,
    /// How long a promise holds, from the sending of the renewal.
    pub deadline: Duration,
}

impl FencingRule {
    /// Of the agents of a cluster with so many masters.
    pub fn of(timing: &Timing, masters: usize) -> Self {
        let freeze = match timing.fencing {
            FencingMode::Auto => masters > 1,
            FencingMode::Freeze => true,
            FencingMode::Kubernetes => false,
        };
        Self { freeze, deadline: Duration::from_secs(timing.fencing_deadline_seconds.into()) }
    }

    /// What the annotations of a Node say of its agent, whose deadline is never shorter than `least`. An agent that says
    /// nothing fences nothing.
    pub fn declared<'a>(least: Duration, annotation: impl Fn(&str) -> Option<&'a str>) -> Self {
        let seconds = annotation(DEADLINE_ANNOTATION).and_then(|seconds| seconds.parse::<u32>().ok());
        let declared = seconds.map_or(least, |seconds| Duration::from_secs(seconds.into()));
        Self { freeze: annotation(ANNOTATION) == Some(FREEZE), deadline: declared.max(least) }
    }

    /// The word for [`ANNOTATION`].
    pub fn word(self) -> &'static str {
        if self.freeze { FREEZE } else { KUBERNETES }
    }

    /// Whether this pod is fenced.
    pub fn fences(self, pod: &Pod) -> bool {
        let chosen = pod.metadata.annotations.as_ref().and_then(|all| all.get(ANNOTATION)).map(String::as_str);
        match chosen {
            Some(FREEZE) => true,
            Some(KUBERNETES) => false,
            _ => has_identity(pod) && (self.freeze || is_admitted(pod)),
        }
    }

    /// The leader's wait since the newest renewal that it noted: the deadline, the clocks' rates, and the freezing itself.
    pub fn give_away_after(self) -> Duration {
        self.deadline + self.deadline * CLOCK_RATE / 1000 + FREEZE_WITHIN
    }
}

/// A leader has given its word for it: its node runs it fenced.
pub fn is_admitted(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == CONDITION && condition.status == "True")
}

/// It has a StatefulSet's identity, or a volume that another pod may hold as well.
pub fn has_identity(pod: &Pod) -> bool {
    let owners = pod.metadata.owner_references.iter().flatten();
    let mut controllers = owners.filter(|owner| owner.controller == Some(true));
    let set = controllers.any(|owner| owner.kind == "StatefulSet" && owner.api_version.starts_with("apps/"));
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let mut claims = volumes.filter(|volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some());
    set || claims.next().is_some()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::{Value, json};

    fn pod(metadata: Value, volumes: Value) -> Pod {
        serde_json::from_value(json!({ "metadata": metadata, "spec": { "containers": [], "volumes": volumes } }))
            .unwrap()
    }

    #[test]
    fn identities_are_fenced_and_a_pod_may_choose() {
        let rule = |freeze| FencingRule { freeze, deadline: Duration::from_secs(30) };
        let owned = |kind: &str| json!({ "ownerReferences": [{ "apiVersion": "apps/v1", "kind": kind, "name": "x", "uid": "u", "controller": true }] });
        let claim = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": "c" } }]);
        let scratch = json!([{ "name": "v", "emptyDir": {} }]);
        let chosen = |word: &str| json!({ "annotations": { ANNOTATION: word } });
        for (metadata, volumes, with, without) in [
            (owned("StatefulSet"), json!([]), true, false),
            (owned("ReplicaSet"), json!([]), false, false),
            (json!({}), claim.clone(), true, false),
            (json!({}), scratch, false, false),
            (chosen(FREEZE), json!([]), true, true),
            (chosen(KUBERNETES), claim, false, false),
        ] {
            let pod = pod(metadata, volumes);
            assert_eq!((rule(true).fences(&pod), rule(false).fences(&pod)), (with, without), "{pod:?}");
        }
    }

    #[test]
    fn the_masters_that_there_are_decide_unless_the_mode_does() {
        for (mode, one, three) in [
            (FencingMode::Auto, false, true),
            (FencingMode::Freeze, true, true),
            (FencingMode::Kubernetes, false, false),
        ] {
            let timing = Timing { fencing: mode, fencing_deadline_seconds: 7, ..Timing::default() };
            let rule = |masters| FencingRule::of(&timing, masters);
            assert_eq!((rule(1).freeze, rule(3).freeze), (one, three), "{mode:?}");
            assert_eq!(rule(1).deadline, Duration::from_secs(7));
        }
    }

    #[test]
    fn a_word_holds_for_a_pods_life() {
        let rule = FencingRule { freeze: false, deadline: Duration::from_secs(30) };
        let claim = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": "c" } }]);
        let admitted = |metadata: Value, status: &str| {
            let mut pod = pod(metadata, claim.clone());
            let word = json!({ "conditions": [{ "type": CONDITION, "status": status }] });
            pod.status = serde_json::from_value(word).unwrap();
            pod
        };
        assert!(rule.fences(&admitted(json!({}), "True")));
        assert!(!rule.fences(&admitted(json!({}), "False")));
        let chosen = json!({ "annotations": { ANNOTATION: KUBERNETES } });
        assert!(!rule.fences(&admitted(chosen, "True")), "its own choice comes first");
    }

    #[test]
    fn the_leader_waits_longer_than_any_node() {
        for seconds in [5, 30, 3600] {
            let rule = FencingRule { freeze: true, deadline: Duration::from_secs(seconds) };
            assert!(rule.give_away_after() >= rule.deadline.mul_f64(1.02) + FREEZE_WITHIN);
        }
        let least = Duration::from_secs(30);
        for (said, seconds) in [(Some("60"), 60), (Some("10"), 30), (Some("soon"), 30), (None, 30)] {
            let rule = FencingRule::declared(least, |name| said.filter(|_| name == DEADLINE_ANNOTATION));
            assert_eq!(rule, FencingRule { freeze: false, deadline: Duration::from_secs(seconds) }, "{said:?}");
        }
        for (said, freeze) in [(Some(FREEZE), true), (Some(KUBERNETES), false), (None, false)] {
            let rule = FencingRule::declared(least, |name| said.filter(|_| name == ANNOTATION));
            assert_eq!(rule.freeze, freeze, "{said:?}");
        }
    }
}
