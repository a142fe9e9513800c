//! Batches the additions to a Service's endpoints while its pods are starting. Every write reaches every node.

use super::member::Member;
use super::publishes_not_ready;
use k8s_openapi::api::core::v1::Service;
use raftsman_controller::{Now, PodSummary};
use raftsman_state::Object;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

/// How long to defer the next write; `None` means now. `published` are the addresses that are listed as ready.
///
/// A write is never deferred if it withdraws one of them, if there are none, or if no pod is still starting.
pub(super) fn delay<'a, 'b>(
    service: &Service,
    pods: &[&Arc<Object>],
    members: impl Iterator<Item = Member<'a>>,
    published: impl Iterator<Item = &'b str>,
    now: &Now,
) -> Option<Duration> {
    // A deferral counts as a success, which would reset the backoff of a rejected write.
    let delay = now.status_delay(now.failure.is_some());
    let is_starting = |pod: &PodSummary| pod.is_active() && !pod.ready;
    if delay.is_zero() || !pods.iter().any(|pod| is_starting(PodSummary::of(pod))) {
        return None;
    }
    let ready = members.filter(|member| publishes_not_ready(service) || (member.serving && !member.terminating));
    let ready: HashSet<&str> = ready.flat_map(|member| member.network.ips()).collect();
    let mut published = published.peekable();
    (published.peek().is_some() && published.all(|address| ready.contains(address))).then_some(delay)
}
