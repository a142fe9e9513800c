//! Ranks pods for eviction.
//!
//! Mirrors Kubernetes' `pkg/kubelet/eviction/helpers.go`.

use super::thresholds::Shortage;
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::pod::{Resources, requests};
use raftsman_apimachinery::quantity::Quantity;
use raftsman_node_host::pressure::Signal;
use std::cmp::Reverse;
use std::sync::Arc;

/// A pod that may be evicted.
#[derive(Debug, Clone)]
pub struct Candidate {
    pub pod: Arc<Pod>,
    /// Usage of the starved resource; `None` if unknown.
    pub used: Option<u64>,
    /// Usage by container.
    pub containers: Vec<(String, u64)>,
}

fn pod_request(pod: &Pod, resource: &str) -> u64 {
    let json = pod.spec.as_ref().map(serde_json::to_value).and_then(Result::ok).unwrap_or_default();
    let all: Resources = requests(&json);
    all.get(resource).and_then(|amount| u64::try_from(amount.value()).ok()).unwrap_or(0)
}

/// The kubelet's order: pods that exceed their requests, then lowest priority, then highest usage above requests.
pub fn select_victim(candidates: Vec<Candidate>, signal: Signal) -> Option<Candidate> {
    candidates.into_iter().min_by_key(|candidate| {
        let requested = pod_request(&candidate.pod, signal.resource());
        let used = candidate.used.unwrap_or(u64::MAX);
        let priority = candidate.pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0);
        (used <= requested && signal != Signal::Pids, priority, Reverse(used.saturating_sub(requested)))
    })
}

fn to_quantity(signal: Signal, amount: u64) -> Quantity {
    let amount = i64::try_from(amount).unwrap_or(i64::MAX);
    if signal.is_bytes() { Quantity::from_bytes(amount) } else { Quantity::from_units(amount) }
}

/// The kubelet's eviction message for this pod.
pub fn eviction_message(candidate: &Candidate, shortage: &Shortage) -> String {
    let signal = shortage.signal;
    let resource = shortage.signal.resource();
    let threshold = to_quantity(signal, shortage.threshold);
    let available = to_quantity(signal, shortage.available);
    let mut text =
        format!("The node was low on resource: {resource}. Threshold quantity: {threshold}, available: {available}. ");

    let spec = candidate.pod.spec.as_ref();
    let containers = spec.into_iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
    for container in containers {
        let Some((name, used)) = candidate.containers.iter().find(|(name, _)| *name == container.name) else {
            continue;
        };

        let requests = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
        let requested = requests.and_then(|all| all.get(resource)?.0.parse::<Quantity>().ok()).unwrap_or_default();
        let used = to_quantity(signal, *used);
        if used > requested {
            let suffix = format!("has larger consumption of {resource}. ");
            text.push_str(&format!("Container {name} was using {used}, request is {requested}, {suffix}"));
        }
    }

    text
}
