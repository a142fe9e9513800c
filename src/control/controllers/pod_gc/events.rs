//! The Events that tell why a pod on a lost node was released, or why it stays.

use raftsman_reconciler::{Action, TypeMeta, objects};
use raftsman_state::Object;
use std::time::Duration;

pub(super) fn released(pod: &Object, node: &str, silence: Duration) -> Action {
    let seconds = silence.as_secs();
    let message = format!(
        "Node {node} sent no heartbeat for {seconds} s: it has frozen this pod or will not start it, so the pod can be replaced"
    );

    objects::normal_event(pod, TypeMeta::POD, "GivenAway", message)
}

pub(super) fn unseen_since_restore(pod: &Object, node: &str) -> Action {
    let message = format!(
        "Node {node} has sent no heartbeat since the cluster was restored and may still be running this pod; delete the Node if the machine is gone"
    );

    objects::warning_event(pod, TypeMeta::POD, "NodeNotReady", message)
}

pub(super) fn fencing_unconfirmed(pod: &Object, node: &str) -> Action {
    let message = format!(
        "Node {node} is unresponsive, but too few of its witnesses confirm that it has stopped this pod. If the machine is off, run `kubectl delete node {node}`"
    );

    objects::warning_event(pod, TypeMeta::POD, "FencingUnconfirmed", message)
}

pub(super) fn unrevocable_volume(pod: &Object, node: &str, volume: &str) -> Action {
    let message = format!(
        "Fencing cannot revoke the writes that node {node} may have queued for volume {volume:?}. If the machine is off, run `kubectl delete node {node}`"
    );

    objects::warning_event(pod, TypeMeta::POD, "UnrevocableVolume", message)
}
