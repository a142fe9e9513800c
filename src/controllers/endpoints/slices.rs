//! `discovery.k8s.io/v1 EndpointSlice`: at most a hundred endpoints each, and as few of them rewritten as a change allows.

use super::kept::{self, Group, MANAGED_BY, Port, SERVICE_NAME, Slice};
use super::member::{Member, family};
use super::{ZONE, is_headless, publishes_not_ready, selected_labels, services_of, serving, topology, zone};
use crate::objects::{self, ENDPOINT_SLICES, NODES, POD_NODE, SERVICES};
use crate::selected::Selected;
use crate::{Action, Controller, Key, Now, Plan, WorkKey};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::{
    Endpoint, EndpointConditions, EndpointHints, EndpointPort, EndpointSlice, ForNode, ForZone,
};
use raftsman_state::{Change, Object, View};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

const CONTROLLER: &str = "endpointslice-controller.k8s.io";
const HEADLESS: &str = "service.kubernetes.io/headless";
/// Endpoints in one slice at most.
const MOST: usize = 100;

/// The controller of EndpointSlices.
pub struct EndpointSlices {
    pub(super) members: Arc<Selected>,
}

impl Controller for EndpointSlices {
    fn name(&self) -> &'static str {
        "endpointslice-controller"
    }

    fn wants(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *SERVICES {
            return vec![key.clone()];
        }
        if key.resource == *ENDPOINT_SLICES {
            let slices = change.previous.iter().chain([&change.object]);
            return slices.filter_map(|slice| service_of(slice)).collect();
        }
        if key.resource == *NODES {
            let mut keys = Vec::new();
            if changes_endpoints(change) {
                keys = self.members.by(view, view.by_index(POD_NODE, key.name()));
            }
            if !topology::matters(change) {
                return keys;
            }
            let auto = |service: &&Arc<Object>| {
                objects::decode::<Service>(service).is_some_and(|service| topology::is_auto(&service))
            };
            keys.extend(view.list(&SERVICES, None).filter(auto).map(|service| service.key.clone()));
            return keys;
        }
        services_of(change, view, &self.members)
    }

    fn all(&self, view: &View) -> Vec<WorkKey> {
        let mut keys = objects::keys(view, &SERVICES);
        keys.extend(view.list(&ENDPOINT_SLICES, None).filter_map(|slice| service_of(slice)));
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        let held = kept::held(view, key, CONTROLLER);
        let found = objects::get::<Service>(view, key);
        let Some((object, service)) = found.filter(|(object, _)| !object.meta.deleting) else {
            if view.get(key).is_none_or(|object| object.meta.deleting) {
                held.iter().for_each(|(slice, _)| plan.push(kept::delete(slice)));
            }
            return plan;
        };
        if selected_labels(&service).is_none() {
            return plan;
        }
        let pods = self.members.pods(view, key);
        let labels = labels(&service);
        let members = serving(&pods).filter(|member| publishes_not_ready(&service) || !node_is_deleted(view, member));
        let mut groups = groups(view, &service, members);
        let news = match topology::is_auto(&service) {
            true => topology::share_out(view, &mut groups, &held),
            false => Vec::new(),
        };
        let mut left = kept::by_group(held);
        let mut salt = 0;
        for (group, endpoints) in groups {
            let held = left.remove(&group).unwrap_or_default();
            let (family, ports) = group;
            let ports: Vec<EndpointPort> = ports.into_iter().map(EndpointPort::from).collect();
            reconcile(&mut plan, held, endpoints, &labels, |rest| {
                salt += 1;
                let mut slice = EndpointSlice { address_type: family.clone(), ..EndpointSlice::default() };
                slice.metadata.labels = Some(labels.clone());
                (slice.endpoints, slice.ports) = (Some(rest), Some(ports.clone()));
                kept::create(view, now, ("Service", &object), slice, salt)
            });
        }
        left.values().flatten().for_each(|(slice, _)| plan.push(kept::delete(slice)));
        // Said once, with the change that it explains.
        if !plan.chains.is_empty() {
            for (good, message) in news {
                let reason = if good { "TopologyAwareHintsEnabled" } else { "TopologyAwareHintsDisabled" };
                plan.push(objects::event(&object, ("v1", "Service"), good, reason, message));
            }
        }
        plan
    }
}

/// Whether a Node was created, deleted or moved to another zone.
fn changes_endpoints(node: &Change) -> bool {
    node.deleted || node.previous.as_ref().is_none_or(|before| before.meta.label(ZONE) != node.object.meta.label(ZONE))
}

/// A pod on a deleted Node has no route, but keeps its Ready condition until the pod garbage collector removes it.
fn node_is_deleted(view: &View, member: &Member) -> bool {
    member.node.as_deref().is_some_and(|node| view.get(&Key::new(&NODES, "", node)).is_none())
}

fn service_of(slice: &Object) -> Option<WorkKey> {
    kept::source_of(slice, CONTROLLER, &SERVICES)
}

fn labels(service: &Service) -> BTreeMap<String, String> {
    let mut labels = service.metadata.labels.clone().unwrap_or_default();
    labels.remove(HEADLESS);
    labels.insert(SERVICE_NAME.to_owned(), service.metadata.name.clone().unwrap_or_default());
    labels.insert(MANAGED_BY.to_owned(), CONTROLLER.to_owned());
    if is_headless(service) {
        labels.insert(HEADLESS.to_owned(), String::new());
    }
    labels
}

/// A Service's endpoints by group; a family without pods has one group without any.
fn groups(view: &View, service: &Service, members: impl Iterator<Item = Member>) -> BTreeMap<Group, Vec<Endpoint>> {
    let Some(spec) = &service.spec else {
        return BTreeMap::new();
    };
    let families = match &spec.ip_families {
        Some(families) if !families.is_empty() => families.clone(),
        _ => vec![family(spec.cluster_ip.as_deref().unwrap_or("")).to_owned()],
    };
    let mut groups: BTreeMap<Group, Vec<Endpoint>> = BTreeMap::new();
    let mut served: BTreeSet<&str> = BTreeSet::new();
    for member in members {
        let ports = spec.ports.iter().flatten().filter_map(|port| {
            Some(Port {
                name: Some(port.name.clone().unwrap_or_default()),
                number: Some(member.port(port)?),
                protocol: Some(port.protocol.clone().unwrap_or_else(|| "TCP".to_owned())),
                app_protocol: port.app_protocol.clone(),
            })
        });
        let ports: Vec<Port> = ports.collect();
        for family_ in &families {
            if let Some(ip) = member.ips.iter().find(|ip| family(ip) == family_) {
                let endpoint = endpoint(view, service, &member, vec![ip.clone()]);
                groups.entry((family_.clone(), ports.clone())).or_default().push(endpoint);
                served.insert(family_);
            }
        }
    }
    for family in families.iter().filter(|family| !served.contains(family.as_str())) {
        groups.insert((family.clone(), Vec::new()), Vec::new());
    }
    groups
}

fn endpoint(view: &View, service: &Service, member: &Member, addresses: Vec<String>) -> Endpoint {
    let ready = publishes_not_ready(service) || member.serving && !member.terminating;
    let zone = member.node.as_deref().and_then(|node| zone(view, node));
    Endpoint {
        addresses,
        hints: ready.then(|| hints(service, member.node.as_deref(), zone.as_deref())).flatten(),
        conditions: Some(EndpointConditions {
            ready: Some(ready),
            serving: Some(member.serving),
            terminating: Some(member.terminating),
        }),
        hostname: member.hostname(service),
        node_name: member.node.clone(),
        zone,
        target_ref: Some(member.reference.clone()),
        ..Endpoint::default()
    }
}

/// The clients that an endpoint is meant for, if the Service wants them to be near (`trafficDistribution`). The annotation goes
/// over it.
fn hints(service: &Service, node: Option<&str>, zone: Option<&str>) -> Option<EndpointHints> {
    if topology::is_auto(service) {
        return None;
    }
    let wanted = service.spec.as_ref()?.traffic_distribution.as_deref()?;
    let nodes = match wanted {
        "PreferClose" | "PreferSameZone" => None,
        "PreferSameNode" => node.map(|name| vec![ForNode { name: name.to_owned() }]),
        _ => return None,
    };
    let zones = zone.map(|name| vec![ForZone { name: name.to_owned() }]);
    (nodes.is_some() || zones.is_some()).then_some(EndpointHints { for_nodes: nodes, for_zones: zones })
}

/// What makes an endpoint the same one: its pod and its address.
pub(super) fn identity(endpoint: &Endpoint) -> (Option<&str>, Option<&str>) {
    let uid = endpoint.target_ref.as_ref().and_then(|reference| reference.uid.as_deref());
    (uid, endpoint.addresses.first().map(String::as_str))
}

/// A slice with the endpoints that it is to hold.
struct Held {
    slice: Slice,
    endpoints: Vec<Endpoint>,
    changed: bool,
}

/// Brings the slices of one group up to date: endpoints stay where they are, new ones fill slices that change anyway,
/// then those with room, then new slices.
fn reconcile(
    plan: &mut Plan,
    held: Vec<Slice>,
    wanted: Vec<Endpoint>,
    labels: &BTreeMap<String, String>,
    mut create: impl FnMut(Vec<Endpoint>) -> Option<Action>,
) {
    // Where each wanted endpoint is held now: slice, and place in it.
    let places: HashMap<_, _> = held
        .iter()
        .enumerate()
        .flat_map(|(at, (_, slice))| {
            let endpoints = slice.endpoints.iter().flatten().enumerate();
            endpoints.map(move |(place, endpoint)| (identity(endpoint), (at, place)))
        })
        .collect();
    let mut kept: Vec<BTreeMap<usize, Endpoint>> = vec![BTreeMap::new(); held.len()];
    let mut new = Vec::new();
    for endpoint in wanted {
        match places.get(&identity(&endpoint)) {
            Some((at, place)) => drop(kept[*at].insert(*place, endpoint)),
            None => new.push(endpoint),
        }
    }
    drop(places);
    let mut wanted = new;
    let mut slices: Vec<Held> = Vec::new();
    for (slice, kept) in held.into_iter().zip(kept) {
        let endpoints: Vec<Endpoint> = kept.into_values().collect();
        let changed = endpoints != slice.1.endpoints.as_deref().unwrap_or_default();
        slices.push(Held { slice, endpoints, changed });
    }
    for changing in [true, false] {
        for held in slices.iter_mut().filter(|held| held.changed == changing) {
            let room = MOST.saturating_sub(held.endpoints.len()).min(wanted.len());
            held.endpoints.extend(wanted.drain(..room));
            held.changed |= room > 0;
        }
    }
    // An empty slice says that there is nobody; one is enough.
    let mut empty_kept = slices.iter().any(|held| !held.endpoints.is_empty()) || !wanted.is_empty();
    let none = slices.is_empty() && wanted.is_empty();
    for Held { slice, endpoints, .. } in slices {
        if endpoints.is_empty() && std::mem::replace(&mut empty_kept, true) {
            plan.push(kept::delete(&slice.0));
            continue;
        }
        let mut wanted = (*slice.1).clone();
        (wanted.metadata.labels, wanted.endpoints) = (Some(labels.clone()), Some(endpoints));
        kept::update(&slice, &wanted).into_iter().for_each(|change| plan.push(change));
    }
    if none {
        create(Vec::new()).into_iter().for_each(|action| plan.push(action));
    }
    while !wanted.is_empty() {
        let rest = wanted.split_off(wanted.len().min(MOST));
        let full = std::mem::replace(&mut wanted, rest);
        create(full).into_iter().for_each(|action| plan.push(action));
    }
}
