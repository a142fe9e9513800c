//! EndpointSlice controller: at most 100 endpoints per slice, rewriting as few slices per change as possible.
//!
//! Mirrors Kubernetes' `pkg/controller/endpointslice/endpointslice_controller.go` and
//! `staging/src/k8s.io/endpointslice/reconciler.go`.

use super::batching::{self, Published};
use super::managed_slices::{self, GroupKey, MANAGED_BY, Port, SERVICE_NAME, Slice};
use super::member::{Member, family};
use super::{
    ServiceIndex, ZONE, affected_services, is_headless, members, publishes_not_ready, selected_labels, topology, zone,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::{
    Endpoint, EndpointConditions, EndpointHints, EndpointPort, EndpointSlice, ForNode, ForZone,
};
use raftsman_reconciler::index::LabelIndex;
use raftsman_reconciler::objects::{self, ENDPOINT_SLICES, NODES, POD_NODE, SERVICES};
use raftsman_reconciler::{Action, Controller, Now, Plan, PodSummary, TypeMeta, WorkKey};
use raftsman_state::Key;
use raftsman_state::{Change, Object, Resource, View};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

pub(super) const CONTROLLER: &str = "endpointslice-controller.k8s.io";
const HEADLESS: &str = "service.kubernetes.io/headless";
/// Nodes measure their network programming latency from it.
const TRIGGER_TIME: &str = "endpoints.kubernetes.io/last-change-trigger-time";
const MAX_ENDPOINTS_PER_SLICE: usize = 100;

pub struct EndpointSliceController {
    pub(super) index: Arc<ServiceIndex>,
    pub(super) slices: LabelIndex,
    pub(super) auto_services: topology::AutoServices,
    pub(super) shares: topology::SharesCache,
}

impl Controller for EndpointSliceController {
    fn name(&self) -> &'static str {
        "endpointslice-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        [&*SERVICES, &*ENDPOINT_SLICES, &*NODES, &*objects::PODS].contains(&resource)
    }

    fn may_block(&self) -> bool {
        true
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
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
                keys = self.index.services.selecting(view, view.by_index(POD_NODE, key.name()));
            }
            if topology::affects_shares(change) {
                keys.extend(self.auto_services.keys(view));
            }
            return keys;
        }

        affected_services(change, view, &self.index)
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let mut keys = objects::keys(view, &SERVICES);
        keys.extend(view.list(&ENDPOINT_SLICES, None).filter_map(|slice| service_of(slice)));
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        let existing = managed_slices::list(view, &self.slices, key, CONTROLLER);

        let stored_service = objects::get::<Service>(view, key);
        let Some((object, service)) = stored_service.filter(|(object, _)| !object.meta.deleting) else {
            if view.get(key).is_none_or(|object| object.meta.deleting) {
                existing.iter().for_each(|(slice, _)| plan.push(managed_slices::delete(slice)));
            }
            return plan;
        };
        let Some(selector) = selected_labels(&service) else {
            return plan;
        };

        let pods = self.index.pods(view, key, selector);
        let members: Vec<Member<'_>> =
            members(&pods).filter(|member| publishes_not_ready(&service) || !node_is_deleted(view, member)).collect();
        if let Some(delay) = batching::delay(&service, &pods, members.iter().copied(), published(&existing), now) {
            plan.requeue(delay);
            return plan;
        }

        let labels = labels(&service);
        let mut groups = groups(view, &service, &members);
        let hint_reports = match topology::is_auto(&service) {
            true => topology::add_hints(view, &self.shares, &mut groups, &existing),
            false => Vec::new(),
        };
        let triggered = trigger_time(view, &service, &groups, &existing);

        let mut unused = managed_slices::by_group(existing);
        let mut salt = 0;
        for (group, endpoints) in groups {
            let existing = unused.remove(&group).unwrap_or_default();
            let (family, ports) = group;
            let ports: Vec<EndpointPort> = ports.into_iter().map(EndpointPort::from).collect();
            reconcile(&mut plan, existing, endpoints, &labels, triggered, |rest| {
                salt += 1;
                let mut slice = EndpointSlice { address_type: family.clone(), ..EndpointSlice::default() };
                slice.metadata.labels = Some(labels.clone());
                slice.endpoints = Some(rest);
                slice.ports = Some(ports.clone());
                set_trigger_time(&mut slice, triggered);
                managed_slices::create(view, now, TypeMeta::SERVICE, &object, slice, salt)
            });
        }

        unused.values().flatten().for_each(|(slice, _)| plan.push(managed_slices::delete(slice)));

        // Record Events only together with the change that they explain.
        if !plan.chains.is_empty() {
            hint_reports.iter().for_each(|report| plan.push(report.event(&object)));
        }

        plan
    }
}

/// Whether a Node was created, deleted or moved to another zone.
fn changes_endpoints(node: &Change) -> bool {
    node.deleted || node.previous.as_ref().is_none_or(|before| before.meta.label(ZONE) != node.object.meta.label(ZONE))
}

/// A pod on a deleted Node has no route, but keeps its Ready condition until the pod garbage collector removes it.
fn node_is_deleted(view: &View, member: &Member<'_>) -> bool {
    member.node.is_some_and(|node| view.get(&Key::new(&NODES, "", node)).is_none())
}

fn published(slices: &[Slice]) -> impl Iterator<Item = Published<'_>> {
    let endpoints = slices.iter().flat_map(|(_, slice)| slice.endpoints.iter().flatten());
    endpoints.filter_map(|endpoint| {
        let address = endpoint.addresses.first()?;
        let conditions = endpoint.conditions.as_ref()?;
        let is_ready = conditions.ready == Some(true);
        (is_ready || conditions.serving == Some(true)).then_some(Published { address, is_ready })
    })
}

/// When the first of the pods that `existing` does not yet list as serving became ready, or when the Service was
/// created if that is later. `None` if there is no such pod.
fn trigger_time(
    view: &View,
    service: &Service,
    desired: &BTreeMap<GroupKey, Vec<Endpoint>>,
    existing: &[Slice],
) -> Option<Timestamp> {
    fn is_serving(endpoint: &Endpoint) -> bool {
        endpoint.conditions.as_ref().is_some_and(|conditions| conditions.serving == Some(true))
    }

    let listed = existing.iter().flat_map(|(_, slice)| slice.endpoints.iter().flatten());
    let serving: HashSet<_> = listed.filter(|endpoint| is_serving(endpoint)).map(identity).collect();
    let added =
        desired.values().flatten().filter(|endpoint| is_serving(endpoint) && !serving.contains(&identity(endpoint)));
    let ready_times = added.filter_map(|endpoint| {
        let pod = endpoint.target_ref.as_ref()?;
        let key = Key::new(&objects::PODS, pod.namespace.as_deref()?, pod.name.as_deref()?);
        PodSummary::of(view.get(&key)?).ready_since
    });

    let first = ready_times.min()?;
    Some(service.metadata.creation_timestamp.as_ref().map_or(first, |created| first.max(created.0)))
}

/// `None` removes the time of an earlier change.
fn set_trigger_time(slice: &mut EndpointSlice, time: Option<Timestamp>) {
    let mut annotations = slice.metadata.annotations.take().unwrap_or_default();
    annotations.remove(TRIGGER_TIME);
    annotations.extend(time.map(|time| (TRIGGER_TIME.to_owned(), time.to_string())));
    slice.metadata.annotations = (!annotations.is_empty()).then_some(annotations);
}

fn service_of(slice: &Object) -> Option<WorkKey> {
    managed_slices::source_of(slice, CONTROLLER, &SERVICES)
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

/// A Service's endpoints by group. An IP family without pods gets one empty group.
fn groups(view: &View, service: &Service, members: &[Member<'_>]) -> BTreeMap<GroupKey, Vec<Endpoint>> {
    let Some(spec) = &service.spec else {
        return BTreeMap::new();
    };

    let families = match &spec.ip_families {
        Some(families) if !families.is_empty() => families.clone(),
        _ => vec![family(spec.cluster_ip.as_deref().unwrap_or("")).to_owned()],
    };

    let mut groups: BTreeMap<GroupKey, Vec<Endpoint>> = BTreeMap::new();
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

        for address_type in &families {
            if let Some(ip) = member.ip(address_type) {
                // A pod's status may spell an IPv6 address in any form, but a slice only in the canonical one.
                let address = ip.parse::<std::net::Ipv6Addr>().map_or_else(|_| ip.to_owned(), |ip| ip.to_string());
                let endpoint = endpoint(view, service, member, vec![address]);
                groups.entry((address_type.clone(), ports.clone())).or_default().push(endpoint);
                served.insert(address_type);
            }
        }
    }

    for family in families.iter().filter(|family| !served.contains(family.as_str())) {
        groups.insert((family.clone(), Vec::new()), Vec::new());
    }

    groups
}

fn endpoint(view: &View, service: &Service, member: &Member<'_>, addresses: Vec<String>) -> Endpoint {
    let ready = publishes_not_ready(service) || member.serving && !member.terminating;
    let zone = member.node.and_then(|node| zone(view, node));

    Endpoint {
        addresses,
        hints: ready.then(|| hints(service, member.node, zone.as_deref())).flatten(),
        conditions: Some(EndpointConditions {
            ready: Some(ready),
            serving: Some(member.serving),
            terminating: Some(member.terminating),
        }),
        hostname: member.hostname(service),
        node_name: member.node.map(str::to_owned),
        zone,
        target_ref: Some(member.reference()),
        ..Endpoint::default()
    }
}

/// An endpoint's hints for `trafficDistribution`. The topology annotation takes precedence.
fn hints(service: &Service, node: Option<&str>, zone: Option<&str>) -> Option<EndpointHints> {
    if topology::is_auto(service) {
        return None;
    }
    let distribution = service.spec.as_ref()?.traffic_distribution.as_deref()?;
    let nodes = match distribution {
        "PreferClose" | "PreferSameZone" => None,
        "PreferSameNode" => node.map(|name| vec![ForNode { name: name.to_owned() }]),
        _ => return None,
    };
    let zones = zone.map(|name| vec![ForZone { name: name.to_owned() }]);
    (nodes.is_some() || zones.is_some()).then_some(EndpointHints { for_nodes: nodes, for_zones: zones })
}

/// What identifies an endpoint across updates.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct Identity<'a> {
    pod_uid: Option<&'a str>,
    address: Option<&'a str>,
}

pub(super) fn identity(endpoint: &Endpoint) -> Identity<'_> {
    Identity {
        pod_uid: endpoint.target_ref.as_ref().and_then(|reference| reference.uid.as_deref()),
        address: endpoint.addresses.first().map(String::as_str),
    }
}

/// An existing slice and its desired endpoints.
struct SliceUpdate {
    slice: Slice,
    endpoints: Vec<Endpoint>,
    changed: bool,
}

/// Updates the slices of one group. Existing endpoints stay in place; new ones fill slices that change anyway, then
/// those with free capacity, then new slices.
fn reconcile(
    plan: &mut Plan,
    existing: Vec<Slice>,
    desired: Vec<Endpoint>,
    labels: &BTreeMap<String, String>,
    triggered: Option<Timestamp>,
    mut create: impl FnMut(Vec<Endpoint>) -> Option<Action>,
) {
    // The current slice and position of each endpoint.
    let positions: HashMap<_, _> = existing
        .iter()
        .enumerate()
        .flat_map(|(slice_index, (_, slice))| {
            let endpoints = slice.endpoints.iter().flatten().enumerate();
            endpoints.map(move |(position, endpoint)| (identity(endpoint), (slice_index, position)))
        })
        .collect();

    let mut kept: Vec<BTreeMap<usize, Endpoint>> = vec![BTreeMap::new(); existing.len()];
    let mut new = Vec::new();
    for endpoint in desired {
        match positions.get(&identity(&endpoint)) {
            Some((slice_index, position)) => {
                kept[*slice_index].insert(*position, endpoint);
            }
            None => new.push(endpoint),
        }
    }
    drop(positions);
    let mut desired = new;

    let mut slices: Vec<SliceUpdate> = Vec::new();
    for (slice, kept) in existing.into_iter().zip(kept) {
        let endpoints: Vec<Endpoint> = kept.into_values().collect();
        let changed = endpoints != slice.1.endpoints.as_deref().unwrap_or_default();
        slices.push(SliceUpdate { slice, endpoints, changed });
    }

    for changing in [true, false] {
        for existing in slices.iter_mut().filter(|existing| existing.changed == changing) {
            let added = MAX_ENDPOINTS_PER_SLICE.saturating_sub(existing.endpoints.len()).min(desired.len());
            existing.endpoints.extend(desired.drain(..added));
            existing.changed |= added > 0;
        }
    }

    // Keep one empty placeholder slice if there are no endpoints.
    let mut empty_kept = slices.iter().any(|existing| !existing.endpoints.is_empty()) || !desired.is_empty();
    let needs_placeholder = slices.is_empty() && desired.is_empty();
    for SliceUpdate { slice, endpoints, .. } in slices {
        if endpoints.is_empty() && std::mem::replace(&mut empty_kept, true) {
            plan.push(managed_slices::delete(&slice.0));
            continue;
        }

        // An empty list is stored as null.
        let stored_endpoints = slice.1.endpoints.as_deref().unwrap_or_default();
        if slice.1.metadata.labels.as_ref() == Some(labels) && endpoints == stored_endpoints {
            continue;
        }

        let mut desired = (*slice.1).clone();
        desired.metadata.labels = Some(labels.clone());
        desired.endpoints = Some(endpoints);
        set_trigger_time(&mut desired, triggered);
        managed_slices::update(&slice, &desired).into_iter().for_each(|change| plan.push(change));
    }

    if needs_placeholder {
        create(Vec::new()).into_iter().for_each(|action| plan.push(action));
    }
    let mut rest = desired.into_iter().peekable();
    while rest.peek().is_some() {
        let endpoints = rest.by_ref().take(MAX_ENDPOINTS_PER_SLICE).collect();
        create(endpoints).into_iter().for_each(|action| plan.push(action));
    }
}
