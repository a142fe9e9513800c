//! When an identity may be given away: the one rule that stands between a lost node and two pods of one name.
//!
//! A pod of a StatefulSet is unique by its name, and its name is free when its object is gone. Its own node removes the
//! object when it has ended; a node that is not heard of says nothing, and its pods may well run on. This rule says when
//! somebody else may remove the object; what makes it safe is in [`raftsman_api::fencing`].

use crate::{Key, Now, objects};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use raftsman_api::fencing::{FencingRule, Mobility, is_admitted, witness_sets};
use raftsman_state::{Resource, View};
use std::time::Duration;

/// Taint by which an administrator says that a node is down and its pods have ended (KEP-2268).
pub const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// What a node has promised: to stop its fenced pods when nobody has acknowledged its renewals for so long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Promise {
    /// When the last acknowledged renewal was sent, at the latest; on the leadership's clock ([`Now::mono`]).
    pub renewed: Duration,
    /// The node's pods are stopped so long after that.
    pub deadline: Duration,
    /// What is added for clocks that run at different speeds and for the stopping itself.
    pub margin: Duration,
    /// Witnesses may have extended it: they have not confirmed its end.
    pub may_be_vouched: bool,
}

impl Promise {
    /// When the leader's wait ends.
    pub fn wait_ends(&self) -> Duration {
        self.renewed.saturating_add(self.deadline).saturating_add(self.margin)
    }

    /// The same promise, given what the witnesses of the pod's `node` have confirmed ([`crate::Heartbeats::silence_confirmed`]).
    /// A pod without a word cannot start, whoever vouches.
    #[must_use]
    pub fn witnessed(self, pod: &Pod, node: Option<&Node>, confirmed: Option<Duration>) -> Self {
        let has_witnesses = is_admitted(pod) && node.is_some_and(|node| !witness_sets(node).is_empty());
        Self { may_be_vouched: has_witnesses && confirmed.is_none_or(|at| at < self.wait_ends()), ..self }
    }
}

/// The verdict on one pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It has ended or will never run: its object may be removed.
    Now,
    /// It is known to have ended after this long, if nothing is heard of its node until then.
    After(Duration),
    /// The leader's wait ended this long ago, but the node's witnesses have not confirmed its silence.
    Unconfirmed(Duration),
    /// Nobody knows: it stays as it is until its node, or an administrator, says something.
    Never,
}

/// Whether the name of a pod that is being deleted may be given to another one. `node` is the pod's node as the cluster
/// has it, `None` if it was removed from it; `promise` is what that node has promised, if it fences at all.
pub fn may_give_away(pod: &Pod, node: Option<&Node>, now: &Now, promise: Option<&Promise>) -> Verdict {
    if crate::pods::node_name(pod).is_none() {
        return Verdict::Now;
    }
    if node.is_some_and(is_declared_off) {
        return Verdict::Now;
    }
    match (promise, node) {
        // A node that lives goes on giving signs: its own word comes first.
        (Some(promise), _) => {
            let over = promise.wait_ends();
            match over.saturating_sub(now.mono) {
                Duration::ZERO if promise.may_be_vouched => Verdict::Unconfirmed(now.mono.saturating_sub(over)),
                Duration::ZERO => Verdict::Now,
                left => Verdict::After(left),
            }
        }
        // Removing a node from the cluster says that it is no more.
        (None, None) => Verdict::Now,
        (None, Some(_)) => Verdict::Never,
    }
}

/// What a pod's node has promised of it, given what was heard of the node last; `None` if the pod is not fenced there. No
/// promise is believed to be shorter than `least`.
pub fn promise(pod: &Pod, node: Option<&Node>, last_seen: Option<Duration>, least: Duration) -> Option<Promise> {
    let rule = match node {
        Some(node) => declared_rule(node, least),
        // Nobody says any more what its agent does: to wait is never wrong.
        None => FencingRule { freeze: true, deadline: least },
    };
    // A node starts no fenced pod without a leader's word. One that runs without was not fenced when it was started.
    let unborn = pod.status.as_ref().is_none_or(|status| status.start_time.is_none());
    (rule.fences(pod) && (is_admitted(pod) || unborn)).then(|| Promise {
        // A new leader knows of no renewal before its own beginning.
        renewed: last_seen.unwrap_or(Duration::ZERO),
        deadline: rule.deadline,
        margin: rule.give_away_after().saturating_sub(rule.deadline),
        may_be_vouched: false,
    })
}

/// The rule that a Node declares for its agent, with a deadline of at least `least`.
pub fn declared_rule(node: &Node, least: Duration) -> FencingRule {
    let annotations = node.metadata.annotations.as_ref();
    FencingRule::declared(least, |name| annotations.and_then(|all| all.get(name)).map(String::as_str))
}

/// Whether the pod can move. Unless it is known to, its node may run it unfenced.
pub(crate) fn mobility(pod: &Pod, view: &View) -> Mobility {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let of_claim = |name: &str| {
        let claim = Key::new(&Resource::from("persistentvolumeclaims"), namespace, name);
        let (_, claim) = objects::get::<PersistentVolumeClaim>(view, &claim)?;
        let volume = Key::new(&Resource::from("persistentvolumes"), "", claim.spec.as_ref()?.volume_name.as_deref()?);
        objects::get::<PersistentVolume>(view, &volume).map(|(_, volume)| Mobility::of_volume(&volume))
    };
    Mobility::of_pod(pod, of_claim)
}

/// Whether the node is not ready and an administrator has asserted that its machine is off.
pub(crate) fn is_declared_off(node: &Node) -> bool {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
    !is_ready(node) && taints.iter().any(|taint| taint.key == OUT_OF_SERVICE)
}

pub(crate) fn is_ready(node: &Node) -> bool {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::{Value, json};

    fn node(ready: &str, taints: Value) -> Node {
        serde_json::from_value(json!({
            "metadata": {"name": "n1"}, "spec": {"taints": taints},
            "status": {"conditions": [{"type": "Ready", "status": ready}]},
        }))
        .unwrap()
    }

    #[test]
    fn a_name_is_given_away_only_when_its_pod_is_known_to_have_ended() {
        let secs = Duration::from_secs;
        let placed: Pod = serde_json::from_value(json!({"spec": {"containers": [], "nodeName": "n1"}})).unwrap();
        let unplaced: Pod = serde_json::from_value(json!({"spec": {"containers": []}})).unwrap();
        let out = json!([{"key": OUT_OF_SERVICE, "effect": "NoExecute"}]);
        let (alive, lost) = (node("True", json!([])), node("Unknown", json!([])));
        let (alive_out, lost_out) = (node("True", out.clone()), node("Unknown", out));
        let promise = Promise { renewed: secs(100), deadline: secs(30), margin: secs(5), may_be_vouched: false };
        let at =
            |mono| Now { time: "2026-01-02T03:04:05Z".parse().unwrap(), mono, seed: 0, failure: None, wrote: None };
        for (what, pod, node, mono, promise, expected) in [
            ("never placed", &unplaced, None, 0, None, Verdict::Now),
            ("its node was removed", &placed, None, 0, None, Verdict::Now),
            ("its node was removed and promised", &placed, None, 120, Some(&promise), Verdict::After(secs(15))),
            ("its node lives", &placed, Some(&alive), 101, Some(&promise), Verdict::After(secs(34))),
            ("its node lives and promised nothing", &placed, Some(&alive), 1000, None, Verdict::Never),
            ("a taint does not end a living node", &placed, Some(&alive_out), 1000, None, Verdict::Never),
            ("its node is lost", &placed, Some(&lost), 1000, None, Verdict::Never),
            ("an administrator vouches", &placed, Some(&lost_out), 0, None, Verdict::Now),
            ("before the deadline", &placed, Some(&lost), 130, Some(&promise), Verdict::After(secs(5))),
            ("at the deadline", &placed, Some(&lost), 135, Some(&promise), Verdict::Now),
        ] {
            assert_eq!(may_give_away(pod, node, &at(secs(mono)), promise), expected, "{what}");
        }
    }
}
