//! Endpoints controller: maintains one `v1 Endpoints` per Service, with the same name.
//!
//! Mirrors Kubernetes' `pkg/controller/endpoint/endpoints_controller.go`.

use super::batching::{self, Published};
use super::capacity::{OVER_CAPACITY_ANNOTATION, TRUNCATED, truncate};
use super::member::{Member, family};
use super::{ServiceIndex, affected_services, is_headless, members, publishes_not_ready, selected_labels};
use k8s_openapi::api::core::v1::{self, EndpointAddress, EndpointPort, EndpointSubset, Service};
use raftsman_reconciler::objects::{self, ENDPOINTS, SERVICES};
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey, patch};
use raftsman_state::{Change, Resource, View};
use raftsman_state::{Key, Object};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Label on the objects that this controller manages.
const MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
const CONTROLLER: &str = "endpoint-controller";
const HEADLESS: &str = "service.kubernetes.io/headless";

pub struct EndpointsController {
    pub(super) index: Arc<ServiceIndex>,
}

impl Controller for EndpointsController {
    fn name(&self) -> &'static str {
        CONTROLLER
    }

    fn watches(&self, resource: &Resource) -> bool {
        [&*SERVICES, &*ENDPOINTS, &*objects::PODS].contains(&resource)
    }

    fn may_block(&self) -> bool {
        true
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *SERVICES {
            return vec![key.clone()];
        }
        if key.resource == *ENDPOINTS {
            return vec![Key::new(&SERVICES, key.namespace(), key.name())];
        }
        affected_services(change, view, &self.index)
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let mut keys = objects::keys(view, &SERVICES);
        let endpoints = view
            .list(&ENDPOINTS, None)
            .map(|endpoints| Key::new(&SERVICES, endpoints.key.namespace(), endpoints.key.name()));
        keys.extend(endpoints);
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        let endpoints_key = Key::new(&ENDPOINTS, key.namespace(), key.name());
        let Some((_, service)) = objects::get::<Service>(view, key) else {
            // When the Service is gone, delete its Endpoints only if this controller manages them.
            if view.get(key).is_none()
                && let Some(object) = view.get(&endpoints_key)
                && object.meta.label(MANAGED_BY) == Some(CONTROLLER)
            {
                let uid = object.meta.uid.clone();
                plan.push(Action::Delete { key: endpoints_key, uid, revision: None, grace: None, propagation: None });
            }
            return plan;
        };
        let Some(selector) = selected_labels(&service).filter(|_| service.metadata.deletion_timestamp.is_none()) else {
            return plan;
        };

        let pods = self.index.pods(view, key, selector);
        let existing = objects::get::<v1::Endpoints>(view, &endpoints_key);
        let published = existing
            .iter()
            .flat_map(|(_, endpoints)| endpoints.subsets.iter().flatten())
            .flat_map(|subset| subset.addresses.iter().flatten())
            .map(|address| Published { address: &address.ip, is_ready: true });
        if let Some(delay) = batching::delay(&service, &pods, members(&pods), published, now) {
            plan.requeue(delay);
            return plan;
        }

        let desired = desired_endpoints(&service, members(&pods));
        let write = match existing {
            Some((object, current)) => update(&object, &current, &desired),
            // It exists, but cannot be decoded.
            None if view.get(&endpoints_key).is_some() => None,
            None => create(endpoints_key, desired),
        };
        plan.chain(write.into_iter().collect());

        plan
    }
}

/// A Service's Endpoints, without a name.
fn desired_endpoints<'a>(service: &Service, members: impl Iterator<Item = Member<'a>>) -> v1::Endpoints {
    let mut labels = service.metadata.labels.clone().unwrap_or_default();
    labels.remove(HEADLESS);
    if is_headless(service) {
        labels.insert(HEADLESS.to_owned(), String::new());
    }
    labels.insert(MANAGED_BY.to_owned(), CONTROLLER.to_owned());

    let mut subsets = subsets(service, members);
    let is_truncated = truncate(&mut subsets);

    let mut endpoints = v1::Endpoints::default();
    endpoints.metadata.labels = Some(labels);
    endpoints.metadata.annotations =
        is_truncated.then(|| BTreeMap::from([(OVER_CAPACITY_ANNOTATION.to_owned(), TRUNCATED.to_owned())]));
    endpoints.subsets = (!subsets.is_empty()).then_some(subsets);

    endpoints
}

fn create(key: Key, mut endpoints: v1::Endpoints) -> Option<Action> {
    endpoints.metadata.name = Some(key.name().to_owned());
    endpoints.metadata.namespace = Some(key.namespace().to_owned());

    Some(Action::Create { key, object: serde_json::to_value(&endpoints).ok()? })
}

/// Patches the labels, the subsets and this controller's annotation, if they differ.
fn update(object: &Object, current: &v1::Endpoints, desired: &v1::Endpoints) -> Option<Action> {
    let mut body = json!({});

    if let Some(labels) = patch::between(&current.metadata.labels, &desired.metadata.labels) {
        body["metadata"]["labels"] = labels;
    }

    if over_capacity(current) != over_capacity(desired) {
        body["metadata"]["annotations"] = json!({ OVER_CAPACITY_ANNOTATION: over_capacity(desired) });
    }

    if current.subsets != desired.subsets
        && let Some(subsets) = patch::between(&current.subsets, &desired.subsets)
    {
        body["subsets"] = subsets;
    }

    (body != json!({})).then(|| Action::patch(object, body))
}

fn over_capacity(endpoints: &v1::Endpoints) -> Option<&String> {
    endpoints.metadata.annotations.as_ref()?.get(OVER_CAPACITY_ANNOTATION)
}

/// An `EndpointPort` that can be a map key.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SubsetPort {
    name: Option<String>,
    port: i32,
    protocol: Option<String>,
    app_protocol: Option<String>,
}

impl From<SubsetPort> for EndpointPort {
    fn from(SubsetPort { name, port, protocol, app_protocol }: SubsetPort) -> Self {
        Self { name, port, protocol, app_protocol }
    }
}

#[derive(Default)]
struct SubsetAddresses {
    ready: Vec<EndpointAddress>,
    not_ready: Vec<EndpointAddress>,
}

/// Addresses grouped by their ports.
fn subsets<'a>(service: &Service, members: impl Iterator<Item = Member<'a>>) -> Vec<EndpointSubset> {
    let Some(spec) = &service.spec else {
        return Vec::new();
    };

    let primary_family = match spec.ip_families.as_ref().and_then(|families| families.first()) {
        Some(first) => first.as_str(),
        None => family(spec.cluster_ip.as_deref().unwrap_or("")),
    };

    let mut groups: BTreeMap<Vec<SubsetPort>, SubsetAddresses> = BTreeMap::new();
    for member in members {
        if member.terminating && !publishes_not_ready(service) {
            continue;
        }
        let Some(ip) = member.ip(primary_family) else {
            continue;
        };

        let address = EndpointAddress {
            ip: ip.to_owned(),
            hostname: member.hostname(service),
            node_name: member.node.map(str::to_owned),
            target_ref: Some(member.reference()),
        };

        let ports: Vec<SubsetPort> = spec
            .ports
            .iter()
            .flatten()
            .filter_map(|port| {
                Some(SubsetPort {
                    port: member.port(port)?,
                    name: port.name.clone(),
                    protocol: port.protocol.clone(),
                    app_protocol: port.app_protocol.clone(),
                })
            })
            .collect();
        if ports.is_empty() && !(is_headless(service) && spec.ports.as_ref().is_none_or(Vec::is_empty)) {
            continue;
        }

        let SubsetAddresses { ready, not_ready } = groups.entry(ports).or_default();
        if member.serving || publishes_not_ready(service) { ready.push(address) } else { not_ready.push(address) }
    }

    let sorted = |mut addresses: Vec<EndpointAddress>| {
        addresses.sort_by(|a, b| a.ip.cmp(&b.ip));
        (!addresses.is_empty()).then_some(addresses)
    };
    let subset = |(ports, addresses): (Vec<SubsetPort>, SubsetAddresses)| EndpointSubset {
        addresses: sorted(addresses.ready),
        not_ready_addresses: sorted(addresses.not_ready),
        ports: (!ports.is_empty()).then(|| ports.into_iter().map(EndpointPort::from).collect()),
    };

    groups.into_iter().map(subset).collect()
}
