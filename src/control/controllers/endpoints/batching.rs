//! Batches the additions to a Service's endpoints while its pods are starting. Every write reaches every node.

use super::member::Member;
use super::{is_headless, publishes_not_ready};
use k8s_openapi::api::core::v1::Service;
use raftsman_reconciler::{Now, PodSummary};
use raftsman_state::Object;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// An address that may receive traffic.
pub(super) struct Published<'a> {
    pub address: &'a str,
    /// If not, its pod is terminating but still serving.
    pub is_ready: bool,
}

/// How long to defer the next write; `None` means now.
///
/// A write is never deferred if it withdraws a published address, if none is ready, or if no pod is still starting.
/// Nor is a headless Service's: its pods resolve each other's names as they start.
pub(super) fn delay<'a, 'b>(
    service: &Service,
    pods: &[&Arc<Object>],
    members: impl Iterator<Item = Member<'a>>,
    published: impl Iterator<Item = Published<'b>>,
    now: &Now,
) -> Option<Duration> {
    // A deferral counts as a success, which would reset the backoff of a rejected write.
    let delay = now.status_delay(now.failure.is_some() || is_headless(service));
    let ignores_readiness = publishes_not_ready(service);
    let is_starting =
        |pod: &PodSummary| pod.is_active() && if ignores_readiness { pod.network.is_none() } else { !pod.ready };
    if delay.is_zero() || !pods.iter().any(|pod| is_starting(PodSummary::of(pod))) {
        return None;
    }

    let mut desired: HashMap<&str, bool> = HashMap::new();
    for member in members.filter(|member| ignores_readiness || member.serving) {
        desired.extend(member.network.ips().map(|ip| (ip, ignores_readiness || !member.terminating)));
    }

    let mut any_ready = false;
    for Published { address, is_ready } in published {
        if desired.get(address) != Some(&is_ready) {
            return None;
        }
        any_ready |= is_ready;
    }

    any_ready.then_some(delay)
}
