//! Limits the parts of a tenant's objects that the masters copy many times. The copies are made in memory, before any
//! quota applies, and a new leader would make them again.

use crate::admission::AdmissionContext;
use raftsman_apimachinery::value::{At, size_within};
use raftsman_resources::pod_security::extract_pod;
use raftsman_resources::quota::affinity_terms;
use serde_json::Value;

const MAX_COPIES: usize = 16;
const MAX_COPIED_BYTES: usize = 32 << 10;
/// The scheduler caches thousands of pod counts, each with a copy of its pod's terms.
const MAX_TERM_BYTES: usize = 4 << 10;

#[derive(Debug, thiserror::Error)]
#[error("a tenant's object may have at most {max} {unit}, not {actual}; use fewer or smaller ones")]
pub(super) struct Excess {
    unit: &'static str,
    max: usize,
    actual: usize,
}

struct Limit {
    unit: &'static str,
    max: usize,
    measure: fn(&Value) -> usize,
}

const POD_LIMITS: [Limit; 3] = [
    Limit {
        unit: "pod affinity terms and spread constraints",
        max: MAX_COPIES,
        measure: |pod| scheduling_terms(pod).count(),
    },
    Limit {
        unit: "bytes of pod affinity terms and spread constraints",
        max: MAX_TERM_BYTES,
        measure: |pod| scheduling_terms(pod).map(json_len).sum(),
    },
    Limit { unit: "resourceClaims", max: MAX_COPIES, measure: |pod| pod.list("spec.resourceClaims").len() },
];

impl Limit {
    fn bytes(unit: &'static str, measure: fn(&Value) -> usize) -> Self {
        Self { unit, max: MAX_COPIED_BYTES, measure }
    }

    fn check(&self, new: &Value, old: &Value) -> Result<(), Excess> {
        let actual = (self.measure)(new);
        if actual > self.max && actual > (self.measure)(old) {
            return Err(Excess { unit: self.unit, max: self.max, actual });
        }
        Ok(())
    }
}

pub(super) fn check(review: &AdmissionContext<'_>) -> Result<(), Excess> {
    let group = review.target.info().group;
    let plural = review.target.info().plural;
    let new = &*review.object;
    let old = review.old.unwrap_or(&Value::Null);

    if let Some(pod) = extract_pod(group, plural, new) {
        let old_pod = extract_pod(group, plural, old).unwrap_or(&Value::Null);
        POD_LIMITS.iter().try_for_each(|limit| limit.check(pod, old_pod))?;
    }

    let limit = match (group, plural) {
        // Named target ports can give each pod an EndpointSlice of its own, with these labels.
        ("", "services") => Limit::bytes("bytes of labels", |service| json_len(service.at("metadata.labels"))),
        ("apps", "statefulsets") => Limit::bytes("bytes of volumeClaimTemplates, each with the selector", claim_bytes),
        ("networking.k8s.io", "networkpolicies") => {
            Limit::bytes("bytes of egress peers, counted for each named port", named_port_bytes)
        }
        ("resource.k8s.io", "resourceclaimtemplates") => {
            Limit::bytes("bytes of fields in spec", |template| json_len(template.at("spec")))
        }
        _ => return Ok(()),
    };
    limit.check(new, old)
}

fn scheduling_terms(pod: &Value) -> impl Iterator<Item = &Value> {
    affinity_terms(pod.at("spec")).chain(pod.list("spec.topologySpreadConstraints"))
}

fn claim_bytes(set: &Value) -> usize {
    let label_bytes = json_len(set.at("spec.selector.matchLabels"));
    set.list("spec.volumeClaimTemplates").iter().map(|template| json_len(template) + label_bytes).sum()
}

fn named_port_bytes(policy: &Value) -> usize {
    let rule_bytes = |rule: &Value| {
        let named_ports = rule.list("ports").iter().filter(|port| port["port"].is_string()).count();
        named_ports * json_len(rule.at("to"))
    };

    policy.list("spec.egress").iter().map(rule_bytes).sum()
}

fn json_len(value: &Value) -> usize {
    size_within(value, usize::MAX).unwrap_or(usize::MAX)
}
