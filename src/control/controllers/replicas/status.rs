//! ReplicaSet and ReplicationController status.
//!
//! Mirrors Kubernetes' `pkg/controller/replicaset/replica_set_utils.go`.

use super::{Owner, owner::Replicated};
use crate::pod_counts::{PodCounts, saturating_i32};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_apimachinery::conditions::{self, Condition};
use raftsman_reconciler::pod_summary::SummarizedPod;
use raftsman_reconciler::{Now, patch};
use raftsman_state::Object;
use serde_json::Value;
use std::time::Duration;

pub(crate) struct Counts {
    pub replicas: i32,
    pub fully_labeled: i32,
    pub ready: i32,
    pub available: i32,
    pub terminating: i32,
    pub generation: Option<i64>,
    /// Reason and message of the condition `ReplicaFailure`.
    failure: Option<(&'static str, String)>,
    time: Time,
}

impl Counts {
    /// Zero is left out, as upstream does.
    pub fn non_zero(&self, count: i32) -> Option<i32> {
        (count != 0).then_some(count)
    }

    /// The conditions with `ReplicaFailure` set or removed.
    pub fn conditions<C: Condition + From<ReplicaFailure>>(&self, old: Option<Vec<C>>) -> Option<Vec<C>> {
        let mut all = old;
        match &self.failure {
            None => conditions::remove(&mut all, REPLICA_FAILURE),
            // The first message stays, as upstream. Each message names another generated pod, so updating it would
            // change the status and queue the owner again without its backoff.
            Some(_) if conditions::get(&all, REPLICA_FAILURE).is_some() => {}
            Some((reason, message)) => {
                conditions::set(
                    &mut all,
                    C::from(ReplicaFailure { reason, message: message.clone(), time: self.time.clone() }),
                );
            }
        }

        all
    }
}

const REPLICA_FAILURE: &str = "ReplicaFailure";

/// The content of a true `ReplicaFailure` condition.
pub(crate) struct ReplicaFailure {
    reason: &'static str,
    message: String,
    time: Time,
}

macro_rules! failure {
    ($($type:ty,)*) => {
        $(impl From<ReplicaFailure> for $type {
            fn from(failed: ReplicaFailure) -> Self {
                Self {
                    type_: REPLICA_FAILURE.to_owned(),
                    status: "True".to_owned(),
                    reason: Some(failed.reason.to_owned()),
                    message: Some(failed.message),
                    last_transition_time: Some(failed.time),
                }
            }
        })*
    };
}

failure! {
    k8s_openapi::api::apps::v1::ReplicaSetCondition,
    k8s_openapi::api::core::v1::ReplicationControllerCondition,
}

/// How long a status patch may be deferred while the counts are still converging.
pub(super) fn write_delay(patch: &Value, owner: &Owner, active: &[SummarizedPod<'_>], now: &Now) -> Duration {
    let ready = active.iter().filter(|(_, pod)| pod.ready).count();
    let converged = usize::try_from(owner.replicas).is_ok_and(|desired| ready == desired && active.len() == desired);
    let is_urgent = ["observedGeneration", "conditions"].iter().any(|field| patch["status"].get(field).is_some());
    now.status_delay(converged || is_urgent)
}

/// The status patch, if any, and the time until the next pod becomes available.
pub(super) fn patch<T: Replicated>(
    typed: &T,
    owner: &Owner,
    active: &[SummarizedPod<'_>],
    terminating: usize,
    now: &Now,
) -> (Option<Value>, Option<Duration>) {
    let labels = owner.template.as_ref().and_then(|template| template.metadata.as_ref()?.labels.as_ref());
    let labelled =
        |object: &Object| labels.into_iter().flatten().all(|(key, value)| object.meta.label(key) == Some(value));
    let pod_counts = PodCounts::from_pods(active.iter().map(|(_, pod)| *pod), owner.min_ready_seconds, now.time);
    let failure = now.failure.as_ref().and_then(|failure| match failure.verb {
        "create" => Some(("FailedCreate", failure.message.clone())),
        "delete" => Some(("FailedDelete", failure.message.clone())),
        _ => None,
    });

    let counts = Counts {
        replicas: saturating_i32(pod_counts.active),
        fully_labeled: active.iter().map(|(object, _)| i32::from(labelled(object))).sum(),
        ready: saturating_i32(pod_counts.ready),
        available: saturating_i32(pod_counts.available),
        terminating: i32::try_from(terminating).unwrap_or(i32::MAX),
        generation: owner.generation,
        failure,
        time: Time(now.time),
    };

    let new = T::new_status(typed.status().clone().unwrap_or_default(), &counts);
    (patch::status(typed.status(), &new), pod_counts.next_available)
}
