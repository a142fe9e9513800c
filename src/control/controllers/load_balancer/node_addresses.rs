//! Serves LoadBalancer Services on the nodes' own addresses, in a cluster without a pool.
//!
//! The Service's status lists the addresses, and nodes forward only the Service's ports on them. A condition repeats the
//! list, which tells this controller's status from another's.

use super::index::{Indexes, Term};
use super::{ServiceSummary, is_managed, managed_service, status_ips};
use crate::NodeSummary;
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use raftsman_api::backend::{BACKEND, Backend, SETTINGS_RESOURCE};
use raftsman_api::load_balancer::{ADDRESSES_ANNOTATION, EXCLUDED_LABEL, POOL_ANNOTATION, UNRESPONSIVE_NODES};
use raftsman_api::tenant;
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::time::format_seconds;
use raftsman_reconciler::objects::{self, ENDPOINT_SLICES, NAMESPACES, NODES, SERVICES};
use raftsman_reconciler::subject::Subject;
use raftsman_reconciler::{Action, Now, Plan, TypeMeta};
use raftsman_state::{Change, Key, Object, Resource, View};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

const CONDITION: &str = "ServedOnNodes";
const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";
const SOURCE_RANGES_ANNOTATION: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// Cloud controllers add this before they create a load balancer.
const CLOUD_FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";
/// Every node has rules for every listed address.
const MAX_NODES: usize = 16;

#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("a tenant's Service is not served on the nodes' addresses; use an Ingress")]
    Tenant,
    #[error("source ranges, SCTP and requested addresses need network.loadBalancer.pools")]
    NeedsPool,
    #[error("another Service uses port {0} on the nodes; choose another port")]
    PortTaken(String),
    #[error("port {0} is in the range of NodePorts; choose another, or make it the port's nodePort too")]
    NodePort(i32),
    #[error("no ready node has the Service's ports free; see the Nodes' annotation raftsman.io/host-ports")]
    NoNode,
}

pub(super) fn is_enabled(view: &View) -> bool {
    let stored = view.get(&Key::new(&Resource::from(SETTINGS_RESOURCE), "", BACKEND));
    stored
        .and_then(|stored| serde_json::from_slice::<Backend>(&stored.json()).ok())
        .is_some_and(|settings| settings.node_load_balancer)
}

pub(super) fn watches(resource: &Resource) -> bool {
    [&*NODES, &*NAMESPACES, &*ENDPOINT_SLICES].contains(&resource)
        || [SETTINGS_RESOURCE, UNRESPONSIVE_NODES].contains(&resource.as_str())
}

/// Whether a change of a Node or of the settings can alter the addresses of every LoadBalancer Service.
pub(super) fn affects_all(change: &Change, view: &View) -> bool {
    let resource = &change.key().resource;
    let previous = change.previous.as_ref().filter(|_| !change.deleted);

    let is_relevant = if *resource == *NODES {
        previous.is_none_or(|previous| offer(previous) != offer(&change.object))
    } else {
        resource.as_str() == UNRESPONSIVE_NODES
    };

    resource.as_str() == SETTINGS_RESOURCE || (is_relevant && is_enabled(view))
}

/// The LoadBalancer Services of a namespace that becomes a tenant's, or ceases to be one.
pub(super) fn affected_by_namespace(change: &Change, view: &View) -> Vec<Key> {
    let previous = change.previous.as_ref().filter(|_| !change.deleted);
    let is_relevant =
        previous.is_some_and(|previous| previous.meta.label(tenant::LABEL) != change.object.meta.label(tenant::LABEL));
    if !is_relevant || !is_enabled(view) {
        return Vec::new();
    }

    let services = view.list(&SERVICES, Some(change.key().name()));
    services.filter(|object| is_managed(object)).map(|object| object.key.clone()).collect()
}

/// The ports that a Service has taken or given up on the nodes' addresses.
pub(super) fn changed_ports(change: &Change) -> Vec<&String> {
    let before = change.previous.as_deref().and_then(held_ports);
    let after = held_ports(&change.object).filter(|_| !change.deleted);

    if before == after { Vec::new() } else { before.into_iter().chain(after).flatten().collect() }
}

/// The LoadBalancer Service of a changed EndpointSlice.
pub(super) fn slice_owner(change: &Change, view: &View) -> Option<Key> {
    let key = Key::new(&SERVICES, change.key().namespace(), change.object.meta.label(SERVICE_NAME_LABEL)?);
    managed_service(view.get(&key)?)?;

    is_enabled(view).then_some(key)
}

fn conditions(service: &Service) -> impl Iterator<Item = &Condition> {
    service.status.iter().flat_map(|status| status.conditions.iter().flatten())
}

/// Whether this controller wrote the addresses in the Service's status.
pub(super) fn serves(service: &Service) -> bool {
    conditions(service)
        .any(|condition| condition.type_ == CONDITION && condition.message == status_ips(service).join(", "))
}

pub(super) fn ports(service: &Service) -> BTreeSet<String> {
    let name = |port: &ServicePort| format!("{}/{}", port.protocol.as_deref().unwrap_or("TCP"), port.port);
    service.spec.iter().flat_map(|spec| spec.ports.iter().flatten()).map(name).collect()
}

fn held_ports(object: &Object) -> Option<&BTreeSet<String>> {
    ServiceSummary::of(object).held_ports.as_ref()
}

#[derive(PartialEq)]
struct Offer<'a> {
    addresses: &'a [IpAddr],
    used_ports: &'a str,
}

/// `None` for a node that serves no Service.
fn offer(node: &Object) -> Option<Offer<'_>> {
    let summary = NodeSummary::of(node);
    let is_excluded =
        node.meta.deleting || node.meta.label(EXCLUDED_LABEL).is_some() || summary.private_network.is_some();

    let offer = Offer { addresses: &summary.internal_ips, used_ports: summary.host_ports.as_deref()? };
    (summary.is_ready && !is_excluded).then_some(offer)
}

/// Updates the Service's addresses, or withdraws them if the setting is off.
pub(super) fn plan(
    view: &View,
    indexes: &Indexes,
    object: &Arc<Object>,
    service: &Service,
    node_ports: &RangeInclusive<u16>,
    now: &Now,
) -> Plan {
    let mut plan = Plan::none();
    let current = status_ips(service);
    if !current.is_empty() && !serves(service) {
        return plan;
    }

    let is_claimed = service.metadata.finalizers.iter().flatten().any(|name| name == CLOUD_FINALIZER);
    let spec = service.spec.as_ref().filter(|_| is_enabled(view) && !is_claimed);
    let chosen = match spec.map(|spec| choose(view, indexes, &object.key, service, spec, node_ports)) {
        Some(Ok(addresses)) => Some(addresses),
        Some(Err(refusal)) => {
            let subject = Subject { object: object.clone(), type_meta: TypeMeta::SERVICE };
            plan.push(
                subject.warning_event("SyncLoadBalancerFailed", format!("Error syncing load balancer: {refusal}")),
            );
            None
        }
        None => None,
    };

    if chosen.as_ref().map_or(!serves(service), |addresses| serves(service) && *addresses == current) {
        return plan;
    }

    let mut conditions: Vec<Value> =
        conditions(service).filter(|other| other.type_ != CONDITION).map(|other| json!(other)).collect();
    conditions.extend(chosen.as_ref().map(|addresses| {
        json!({
            "type": CONDITION, "status": "True", "reason": "NoAddressPool",
            "message": addresses.join(", "), "lastTransitionTime": format_seconds(now.time),
        })
    }));

    let ingress: Vec<Value> = chosen.iter().flatten().map(|ip| json!({ "ip": ip, "ipMode": "VIP" })).collect();
    let status = json!({ "status": { "loadBalancer": { "ingress": ingress }, "conditions": conditions } });
    plan.chain(vec![Action::patch_status(object, status)]);

    plan
}

fn choose(
    view: &View,
    indexes: &Indexes,
    key: &Key,
    service: &Service,
    spec: &ServiceSpec,
    node_ports: &RangeInclusive<u16>,
) -> Result<Vec<String>, Refusal> {
    let namespace = view.get(&Key::new(&NAMESPACES, "", key.namespace()));
    if namespace.is_none_or(|namespace| tenant::is_tenant(namespace.meta.label(tenant::LABEL))) {
        return Err(Refusal::Tenant);
    }
    if needs_pool(service, spec) {
        return Err(Refusal::NeedsPool);
    }
    if let Some(port) = foreign_node_port(spec, node_ports) {
        return Err(Refusal::NodePort(port));
    }

    let ports = ports(service);
    if let Some(port) = taken_port(view, indexes, key, service, &ports) {
        return Err(Refusal::PortTaken(port));
    }

    let mut nodes = view.list(&NODES, None).filter_map(|node| usable_offer(view, node, &ports)).peekable();
    nodes.peek().ok_or(Refusal::NoNode)?;

    let serving: Vec<Offer<'_>> = if spec.external_traffic_policy.as_deref() == Some("Local") {
        let local = endpoint_nodes(view, indexes, key).into_iter();
        let local = local.filter_map(|name| view.get(&Key::new(&NODES, "", &name)));
        local.filter_map(|node| usable_offer(view, node, &ports)).take(MAX_NODES).collect()
    } else {
        nodes.take(MAX_NODES).collect()
    };

    let has_family = |ip: &&IpAddr| spec.ip_families.iter().flatten().any(|family| (family == "IPv4") == ip.is_ipv4());
    Ok(serving.iter().flat_map(|offer| offer.addresses).filter(has_family).map(IpAddr::to_string).collect())
}

/// The offer of a node that responds and has the ports free.
fn usable_offer<'a>(view: &View, node: &'a Object, ports: &BTreeSet<String>) -> Option<Offer<'a>> {
    let offer = offer(node)?;
    let is_unresponsive = view.get(&Key::new(&Resource::from(UNRESPONSIVE_NODES), "", node.key.name())).is_some();

    (!is_unresponsive && !offer.used_ports.split(',').any(|port| ports.contains(port))).then_some(offer)
}

/// A port that another Service has, or may get at any time, as its NodePort.
fn foreign_node_port(spec: &ServiceSpec, node_ports: &RangeInclusive<u16>) -> Option<i32> {
    let unreserved = spec.ports.iter().flatten().filter(|port| port.node_port != Some(port.port));

    unreserved.map(|port| port.port).find(|port| u16::try_from(*port).is_ok_and(|port| node_ports.contains(&port)))
}

fn needs_pool(service: &Service, spec: &ServiceSpec) -> bool {
    let mut annotations = service.metadata.annotations.iter().flatten();

    annotations
        .any(|(name, _)| [ADDRESSES_ANNOTATION, POOL_ANNOTATION, SOURCE_RANGES_ANNOTATION].contains(&name.as_str()))
        || spec.load_balancer_ip.as_ref().is_some_and(|ip| !ip.is_empty())
        || spec.load_balancer_source_ranges.as_ref().is_some_and(|ranges| !ranges.is_empty())
        || spec.ports.iter().flatten().any(|port| port.protocol.as_deref() == Some("SCTP"))
}

/// A port stays with the Service that has it. Of two that have it, the older keeps it.
fn taken_port(
    view: &View,
    indexes: &Indexes,
    key: &Key,
    service: &Service,
    ports: &BTreeSet<String>,
) -> Option<String> {
    let rank = |service: &Service| {
        let metadata = &service.metadata;
        (!serves(service), metadata.creation_timestamp.as_ref().map(|time| time.0), metadata.uid.clone())
    };

    let is_taken = |port: &&String| {
        let others = indexes.services.find(view, Term::HoldsPort(port)).into_iter().filter(|other| other.key != *key);
        others.filter_map(|other| objects::decode::<Service>(other)).any(|holder| rank(&holder) < rank(service))
    };

    ports.iter().find(is_taken).cloned()
}

/// The nodes with an endpoint that serves, even if it is terminating.
fn endpoint_nodes(view: &View, indexes: &Indexes, service: &Key) -> BTreeSet<String> {
    let mut nodes = BTreeSet::new();

    let labels = BTreeMap::from([(SERVICE_NAME_LABEL.to_owned(), service.name().to_owned())]);
    for slice in indexes.slices.select(view, service.namespace(), &Selector::from_map(&labels)) {
        let Some(slice) = objects::decode::<EndpointSlice>(slice) else { continue };

        for endpoint in slice.endpoints.iter().flatten() {
            let is_serving = endpoint.conditions.as_ref().and_then(|state| state.serving.or(state.ready));
            nodes.extend(endpoint.node_name.clone().filter(|_| is_serving != Some(false)));
        }
    }

    nodes
}
