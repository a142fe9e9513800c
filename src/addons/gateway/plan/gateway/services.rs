//! Plans the Services of Gateways that have their own address.
//!
//! Each is a copy of the shared Service, in its namespace, and is named after the Gateway's UID. A Gateway's author thus
//! chooses neither name nor selector, and cannot set the annotation that shares another Service's address. The target
//! ports record which of the pods' ports belong to the Gateway, so all replicas agree on them.

use crate::plan::cache::{NamespacedName, ObjectCache, Settings};
use crate::plan::gateway::address::MODE_ANNOTATION;
use crate::plan::gateway::infrastructure::{CopiedMetadata, configures_load_balancer};
use crate::plan::gateway_api::Gateway;
use crate::plan::status::{self, Address, Problem};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use raftsman_api::load_balancer::{ADDRESSES_ANNOTATION, POOL_ANNOTATION};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::IpAddr;
use std::ops::Range;

/// On a Gateway's Service: `NAMESPACE/NAME/UID` of the Gateway.
const GATEWAY_ANNOTATION: &str = "raftsman.io/gateway";
const SOURCE_RANGES_ANNOTATION: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
const NAME_PREFIX: &str = "gateway-";
/// The pods' ports for Gateways with their own address. They are below the ephemeral range.
const LOCAL_PORTS: Range<u16> = 20_000..30_000;
/// Limits the sockets and node ports that the Gateways of one namespace can take from everyone else.
pub const MAX_PORTS_PER_NAMESPACE: usize = 256;
/// Fields that are copied from the shared Service, so that its restrictions apply to every Gateway.
const INHERITED_FIELDS: [&str; 8] = [
    "type",
    "selector",
    "externalTrafficPolicy",
    "loadBalancerClass",
    "loadBalancerSourceRanges",
    "allocateLoadBalancerNodePorts",
    "ipFamilyPolicy",
    "ipFamilies",
];

#[derive(Debug, Clone, PartialEq)]
pub struct ServiceChange {
    pub name: NamespacedName,
    pub action: ServiceAction,
}

#[derive(Debug, Clone, PartialEq)]
pub enum ServiceAction {
    Create(Value),
    /// A JSON merge patch.
    Patch(Value),
    Delete {
        uid: Option<String>,
        /// Name and UID of a Gateway that is not in the cache. The cache may be behind, so the API server must confirm
        /// that it is gone.
        unless_exists: Option<(NamespacedName, String)>,
    },
}

/// A client-facing port. TCP and UDP ports with the same number have different local ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Port {
    pub number: u16,
    pub is_udp: bool,
}

/// A Gateway's requirements for its Service.
#[derive(Debug)]
pub(super) struct ServiceRequest<'a> {
    pub ports: BTreeSet<Port>,
    /// Empty for any address.
    pub addresses: &'a [IpAddr],
    /// The default is the pool of the shared Service.
    pub pool: Option<&'a String>,
    /// The GatewayClass asks for the Service, and not only the Gateway's author.
    pub is_approved: bool,
    pub metadata: &'a CopiedMetadata,
}

/// The current state of a Gateway's Service.
#[derive(Debug)]
pub(super) struct OwnService {
    pub name: NamespacedName,
    pub exists: bool,
    pub addresses: Vec<Address>,
    /// The pods' port for each client-facing port that the Service already has.
    pub local_ports: BTreeMap<Port, u16>,
}

#[derive(Debug)]
struct Existing<'a> {
    name: &'a NamespacedName,
    service: &'a Service,
    gateway: NamespacedName,
    local_ports: BTreeMap<Port, u16>,
}

#[derive(Debug)]
pub(super) struct ServicePlanner<'a> {
    cache: &'a ObjectCache,
    shared: Option<&'a Service>,
    /// Keyed by the Gateway's UID.
    existing: BTreeMap<&'a str, Existing<'a>>,
    used_ports: BTreeSet<u16>,
    /// The number of ports granted to the Gateways of each namespace.
    granted: BTreeMap<String, usize>,
    changes: Vec<ServiceChange>,
}

fn annotation<'a>(service: &'a Service, key: &str) -> Option<&'a String> {
    service.metadata.annotations.as_ref()?.get(key)
}

/// The name and UID of the Service's Gateway, if the proxy created the Service. A copy under another name has none.
fn gateway_of<'a>(name: &NamespacedName, service: &'a Service) -> Option<(NamespacedName, &'a str)> {
    let (namespace, rest) = annotation(service, GATEWAY_ANNOTATION)?.split_once('/')?;
    let (gateway, uid) = rest.split_once('/')?;
    (name.name.strip_prefix(NAME_PREFIX) == Some(uid)).then(|| (NamespacedName::new(namespace, gateway), uid))
}

/// The client-facing and local port of each of the Service's ports that forwards to [`LOCAL_PORTS`].
fn forwarded_ports(service: &Service) -> BTreeMap<Port, u16> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    let pairs = ports.filter_map(|port| match port.target_port {
        Some(IntOrString::Int(target)) => {
            let is_udp = port.protocol.as_deref() == Some("UDP");
            Some((Port { number: u16::try_from(port.port).ok()?, is_udp }, u16::try_from(target).ok()?))
        }
        _ => None,
    });
    pairs.filter(|(_, local)| LOCAL_PORTS.contains(local)).collect()
}

/// An annotation that configures another load balancer than raftsman's. It can be neither copied, because it may name
/// the shared address, nor dropped, because it may keep the address private.
fn foreign_annotation(service: &Service) -> Option<&String> {
    let keys = service.metadata.annotations.iter().flat_map(BTreeMap::keys);
    keys.filter(|key| !key.starts_with("raftsman.io/") && *key != SOURCE_RANGES_ANNOTATION)
        .find(|key| configures_load_balancer(key))
}

impl<'a> ServicePlanner<'a> {
    pub fn new(cache: &'a ObjectCache, settings: &Settings) -> Self {
        let shared = settings.service.as_ref().and_then(|name| cache.services.get(name)).map(|service| &**service);
        let namespace = settings.service.as_ref().map(|name| &name.namespace);

        let mut existing = BTreeMap::new();
        let mut used_ports: BTreeSet<u16> = settings.listen_ports.iter().copied().collect();
        let mut claimed = used_ports.clone();
        let mut contested = BTreeSet::new();
        for (name, service) in namespace.into_iter().flat_map(|namespace| cache.services.in_namespace(namespace)) {
            let local_ports = forwarded_ports(service);
            used_ports.extend(local_ports.values());
            if let Some((gateway, uid)) = gateway_of(name, service) {
                contested.extend(local_ports.values().copied().filter(|local| !claimed.insert(*local)));
                existing.insert(uid, Existing { name, service, gateway, local_ports });
            }
        }

        // Plans based on a stale cache can assign a port twice. Whichever Gateway kept it would get the other's clients.
        for own_service in existing.values_mut() {
            own_service.local_ports.retain(|_, local| !contested.contains(local));
        }

        Self { cache, shared, existing, used_ports, granted: BTreeMap::new(), changes: Vec::new() }
    }

    pub fn shared_addresses(&self) -> Vec<Address> {
        self.shared.map(status::addresses).unwrap_or_default()
    }

    /// Counts a port of the Gateway against [`MAX_PORTS_PER_NAMESPACE`]. Returns `false` if that is reached.
    pub fn grant_port(&mut self, gateway: &Gateway) -> bool {
        let granted = self.granted.entry(gateway.metadata.namespace.clone().unwrap_or_default()).or_default();
        *granted += 1;
        *granted <= MAX_PORTS_PER_NAMESPACE
    }

    /// Plans the Gateway's Service, and returns its current state.
    pub fn ensure(&mut self, gateway: &Gateway, request: &ServiceRequest<'_>) -> Result<OwnService, Problem> {
        let not_assigned = |message: &str| ("AddressNotAssigned", message.to_owned());
        let has_selector = |service: &&Service| service.spec.as_ref().is_some_and(|spec| spec.selector.is_some());
        let (Some(shared), Some(uid)) = (self.shared.filter(has_selector), gateway.metadata.uid.as_deref()) else {
            return Err(not_assigned(
                "the proxy has no Service with a selector to copy for this Gateway; see --service",
            ));
        };

        let has_balancer = !status::load_balancer_addresses(shared).is_empty();
        let namespace = shared.metadata.namespace.as_deref().unwrap_or_default();
        let name = NamespacedName::new(namespace, &format!("{NAME_PREFIX}{uid}"));
        let (current, mut local_ports) = match self.existing.remove(uid) {
            Some(existing) => (Some(existing.service), existing.local_ports),
            None => (None, BTreeMap::new()),
        };

        if let Some(key) = foreign_annotation(shared).filter(|_| current.is_none() && !request.is_approved) {
            return Err(not_assigned(&format!(
                "the proxy's Service has the annotation {key}, which a Service for this Gateway would lack; an \
                 administrator can allow that with a GatewayClass annotated {MODE_ANNOTATION}: dedicated"
            )));
        }

        local_ports.retain(|port, _| request.ports.contains(port));
        // The cluster IP is a fallback only where the shared Service has no load balancer either.
        let read: fn(&Service) -> Vec<Address> =
            if has_balancer { status::load_balancer_addresses } else { status::addresses };
        let addresses = current.map(read).unwrap_or_default();
        let own = OwnService { name: name.clone(), exists: current.is_some(), addresses, local_ports };

        if !request.addresses.is_empty() && !has_balancer {
            // The request could take the address that the shared Service is about to get back.
            return match current {
                Some(_) => Ok(own),
                None => {
                    Err(("AddressNotUsable", "the proxy's own Service has no load balancer address yet".to_owned()))
                }
            };
        }

        let mut targets = BTreeMap::new();
        for port in &request.ports {
            let local = own.local_ports.get(port).copied().or_else(|| self.allocate(uid, *port));
            targets.insert(*port, local.ok_or_else(|| not_assigned("the proxy has no free local port"))?);
        }

        let mut desired = desired(shared, gateway, &targets, request);
        request.metadata.add_to_patch(&mut desired["metadata"], current);
        let action = match current {
            Some(service) if has_fields(&json!(service), &desired) => return Ok(own),
            Some(service) => {
                desired["metadata"]["resourceVersion"] = json!(service.metadata.resource_version);
                ServiceAction::Patch(desired)
            }
            None => {
                remove_nulls(&mut desired);
                desired["metadata"]["name"] = json!(name.name);
                ServiceAction::Create(desired)
            }
        };

        self.changes.push(ServiceChange { name, action });
        Ok(own)
    }

    /// The search starts at a hash, so that a port is unlikely to be reused while nodes still forward to it.
    fn allocate(&mut self, uid: &str, port: Port) -> Option<u16> {
        let mut hasher = DefaultHasher::new();
        (uid, port).hash(&mut hasher);
        let offset = hasher.finish() % u64::from(LOCAL_PORTS.end - LOCAL_PORTS.start);
        let start = LOCAL_PORTS.start + u16::try_from(offset).ok()?;
        (start..LOCAL_PORTS.end).chain(LOCAL_PORTS.start..start).find(|local| self.used_ports.insert(*local))
    }

    /// Deletes the Service of a Gateway that no longer needs one.
    pub fn release(&mut self, gateway: &Gateway) {
        if let Some(existing) = gateway.metadata.uid.as_deref().and_then(|uid| self.existing.remove(uid)) {
            self.changes.push(existing.delete(None));
        }
    }

    /// Returns all changes, including the deletion of Services whose Gateway is gone.
    pub fn finish(mut self) -> Vec<ServiceChange> {
        for (uid, existing) in &self.existing {
            let gateway = self.cache.gateways.get(&existing.gateway);
            if gateway.is_none_or(|gateway| gateway.metadata.uid.as_deref() != Some(*uid)) {
                self.changes.push(existing.delete(Some((existing.gateway.clone(), (*uid).to_owned()))));
            }
        }
        self.changes
    }
}

impl Existing<'_> {
    fn delete(&self, unless_exists: Option<(NamespacedName, String)>) -> ServiceChange {
        let action = ServiceAction::Delete { uid: self.service.metadata.uid.clone(), unless_exists };
        ServiceChange { name: self.name.clone(), action }
    }
}

/// The fields that the proxy manages, with null for those that must be absent.
fn desired(shared: &Service, gateway: &Gateway, targets: &BTreeMap<Port, u16>, request: &ServiceRequest<'_>) -> Value {
    let template = json!(shared.spec);
    let mut spec: serde_json::Map<String, Value> =
        INHERITED_FIELDS.into_iter().map(|field| (field.to_owned(), template[field].clone())).collect();

    let ports = targets.iter().map(|(Port { number, is_udp }, local)| match *is_udp {
        true => json!({ "name": format!("udp-{number}"), "port": number, "protocol": "UDP", "targetPort": local }),
        false => json!({ "name": format!("tcp-{number}"), "port": number, "targetPort": local }),
    });
    spec.insert("ports".to_owned(), ports.collect());

    let addresses: Vec<String> = request.addresses.iter().map(IpAddr::to_string).collect();
    let addresses = (!addresses.is_empty()).then(|| addresses.join(","));
    let pool = request.pool.or(annotation(shared, POOL_ANNOTATION));
    let uid = gateway.metadata.uid.as_deref().unwrap_or_default();

    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "annotations": {
                (GATEWAY_ANNOTATION): format!("{}/{uid}", NamespacedName::from_metadata(&gateway.metadata)),
                (ADDRESSES_ANNOTATION): addresses,
                (POOL_ANNOTATION): pool,
                (SOURCE_RANGES_ANNOTATION): annotation(shared, SOURCE_RANGES_ANNOTATION),
            },
        },
        "spec": spec,
    })
}

/// Whether `current` has the values of `desired`. It may have more fields, such as node ports.
fn has_fields(current: &Value, desired: &Value) -> bool {
    match (current, desired) {
        (_, Value::Object(fields)) => fields.iter().all(|(field, value)| has_fields(&current[field], value)),
        (Value::Array(items), Value::Array(wanted)) => {
            items.len() == wanted.len() && items.iter().zip(wanted).all(|(item, wanted)| has_fields(item, wanted))
        }
        _ => current == desired,
    }
}

fn remove_nulls(value: &mut Value) {
    if let Value::Object(fields) = value {
        fields.retain(|_, value| !value.is_null());
        fields.values_mut().for_each(remove_nulls);
    }
}
