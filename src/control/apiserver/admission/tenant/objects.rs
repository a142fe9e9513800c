//! What a tenant's objects may not contain. An object from before the label keeps what it has, but gains nothing.

use super::acts_for_cluster;
use crate::admission::AdmissionContext;
use crate::shares::count_values;
use raftsman_api::faults::DISK_ANNOTATION;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_resources::pod_security::extract_pod;
use raftsman_resources::quota::foreign_affinity_terms;
use raftsman_state::Resource;
use serde_json::Value;
use std::collections::BTreeSet;

/// Each port becomes rules on every node.
const MAX_SERVICE_PORTS: usize = 32;
/// Each range becomes a rule for each port on every node.
const MAX_SOURCE_RANGES: usize = 64;
const SOURCE_RANGES_ANNOTATION: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// A decoded object takes memory by the number of its values, in masters, nodes and the gateway.
const MAX_VALUES: usize = 20_000;
/// Each selector and named port of a NetworkPolicy becomes an address set on masters and nodes.
const MAX_POLICY_SETS: usize = 64;
/// A set that reaches beyond the namespace may hold all pods, and counts as this many.
const WIDE_SET_COST: usize = 8;
/// The gateway trusts the addresses in this controller's slices.
const SLICE_CONTROLLER: &str = "endpointslice-controller.k8s.io";

#[derive(Debug, thiserror::Error)]
pub(super) enum Violation {
    #[error("spec.externalIPs: a tenant may not claim {0:?}; use a Service of type LoadBalancer")]
    ExternalIp(String),
    #[error("spec.ports: a tenant's Service may have at most {MAX_SERVICE_PORTS} ports")]
    ServicePorts,
    #[error("spec.loadBalancerSourceRanges: a tenant's Service may have at most {MAX_SOURCE_RANGES} source ranges")]
    SourceRanges,
    #[error("a tenant may not use gitRepo volumes, which the node fetches; clone in an init container")]
    GitRepo,
    #[error("a tenant may not use nfs volumes, which the node mounts; ask an administrator for a PersistentVolume")]
    Nfs,
    #[error("a tenant may not use fault disks, which the node mounts; remove the annotation {DISK_ANNOTATION}")]
    FaultDisk,
    #[error("a tenant may not write the EndpointSlices of {SLICE_CONTROLLER}; change the Service's selector instead")]
    ManagedSlice,
    #[error("priorityClassName: a tenant may not use the system's priority classes, which preempt all other pods")]
    SystemPriority,
    #[error("affinity: a tenant may not select pods of other namespaces; remove namespaces and namespaceSelector")]
    ForeignAffinity,
    #[error("a tenant's endpoints may name only its own pods, and {0:?} is none; ask an administrator to add it")]
    ForeignEndpoint(String),
    #[error("a tenant's object may have at most {MAX_VALUES} fields and list items; split it")]
    TooManyValues,
    #[error(
        "a tenant's NetworkPolicy may have {MAX_POLICY_SETS} selectors, counted again for each named egress port; one that reaches other namespaces counts as {WIDE_SET_COST}"
    )]
    PolicySets,
}

pub(super) fn check(review: &AdmissionContext<'_>) -> Result<(), Violation> {
    let info = review.target.info();
    let new = &*review.object;
    let old = review.old.unwrap_or(&Value::Null);

    let values = count_authored_values(new);
    if values > MAX_VALUES && values > count_authored_values(old) {
        return Err(Violation::TooManyValues);
    }

    match (info.group, info.plural) {
        ("networking.k8s.io", "networkpolicies") if policy_sets(new) > MAX_POLICY_SETS.max(policy_sets(old)) => {
            Err(Violation::PolicySets)
        }
        ("", "services") => check_service(new, old),
        ("", "endpoints") | ("discovery.k8s.io", "endpointslices") => check_endpoints(review, old),
        (group, plural) => match extract_pod(group, plural, new) {
            Some(pod) => {
                check_pod(&review.target.namespace, pod, extract_pod(group, plural, old).unwrap_or(&Value::Null))
            }
            None => Ok(()),
        },
    }
}

fn count_authored_values(object: &Value) -> usize {
    count_values(object) - count_values(object.at("metadata.managedFields"))
}

fn policy_sets(policy: &Value) -> usize {
    let cost = |peer: &Value| {
        if peer["podSelector"].is_object() && peer["namespaceSelector"].is_null() { 1 } else { WIDE_SET_COST }
    };
    let selectors = |peers: &[Value]| peers.iter().filter(|peer| !peer.has("ipBlock")).map(cost).sum::<usize>();

    let ingress = policy.list("spec.ingress").iter().map(|rule| selectors(rule.list("from")));
    let egress = policy.list("spec.egress").iter().map(|rule| {
        let peers = rule.list("to");
        let named_ports = rule.list("ports").iter().filter(|port| port["port"].is_string()).count();
        let per_port = if peers.is_empty() { WIDE_SET_COST } else { peers.iter().map(cost).sum() };

        selectors(peers) + named_ports * per_port
    });

    ingress.chain(egress).sum()
}

fn check_service(new: &Value, old: &Value) -> Result<(), Violation> {
    if let Some(ip) = new.list("spec.externalIPs").iter().find(|ip| !old.list("spec.externalIPs").contains(ip)) {
        return Err(Violation::ExternalIp(ip.as_str().unwrap_or_default().to_owned()));
    }
    if new.list("spec.ports").len() > MAX_SERVICE_PORTS.max(old.list("spec.ports").len()) {
        return Err(Violation::ServicePorts);
    }

    let source_ranges = |service: &Value| {
        let annotated = meta::annotation(service, SOURCE_RANGES_ANNOTATION).map_or(0, |text| text.split(',').count());
        annotated.max(service.list("spec.loadBalancerSourceRanges").len())
    };
    if source_ranges(new) > MAX_SOURCE_RANGES.max(source_ranges(old)) {
        return Err(Violation::SourceRanges);
    }
    Ok(())
}

fn check_pod(namespace: &str, new: &Value, old: &Value) -> Result<(), Violation> {
    for (source, violation) in [("gitRepo", Violation::GitRepo), ("nfs", Violation::Nfs)] {
        let has_volume = |pod: &Value| pod.list("spec.volumes").iter().any(|volume| volume.has(source));
        if has_volume(new) && !has_volume(old) {
            return Err(violation);
        }
    }

    let disk_size = meta::annotation(new, DISK_ANNOTATION);
    if disk_size.is_some() && disk_size != meta::annotation(old, DISK_ANNOTATION) {
        return Err(Violation::FaultDisk);
    }

    // The scheduler also applies a pod's terms to the pods that they select.
    let foreign_terms = || foreign_affinity_terms(new.at("spec"), namespace);
    if foreign_terms().next().is_some() && !foreign_terms().eq(foreign_affinity_terms(old.at("spec"), namespace)) {
        return Err(Violation::ForeignAffinity);
    }

    let has_system_priority = |pod: &Value| pod.text("spec.priorityClassName").starts_with("system-");
    if has_system_priority(new) && !has_system_priority(old) {
        return Err(Violation::SystemPriority);
    }
    Ok(())
}

fn check_endpoints(review: &AdmissionContext<'_>, old: &Value) -> Result<(), Violation> {
    if acts_for_cluster(review) {
        return Ok(());
    }
    if meta::label(review.object, "endpointslice.kubernetes.io/managed-by") == Some(SLICE_CONTROLLER) {
        return Err(Violation::ManagedSlice);
    }

    let mut foreign = &addresses(review.object) - &addresses(old);
    for stored in review.context.view.list(&Resource::from("pods"), Some(&review.target.namespace)) {
        if foreign.is_empty() {
            break;
        }

        let pod: Value = serde_json::from_slice(&stored.json()).unwrap_or_default();
        let has_ended = matches!(pod.text("status.phase"), "Succeeded" | "Failed");
        if !has_ended && !pod.flag("spec.hostNetwork") {
            foreign.retain(|address| pod.list("status.podIPs").iter().all(|own| own.text("ip") != *address));
        }
    }

    foreign.first().map_or(Ok(()), |address| Err(Violation::ForeignEndpoint((*address).to_owned())))
}

/// The addresses of an Endpoints object or an EndpointSlice.
fn addresses(object: &Value) -> BTreeSet<&str> {
    let subsets = object.list("subsets").iter();
    let of_subsets = subsets.flat_map(|subset| subset.list("addresses").iter().chain(subset.list("notReadyAddresses")));
    let of_slice = object.list("endpoints").iter().flat_map(|endpoint| endpoint.list("addresses"));

    of_subsets.map(|address| address.text("ip")).chain(of_slice.filter_map(Value::as_str)).collect()
}
