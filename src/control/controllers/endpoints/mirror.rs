//! EndpointSlice mirroring controller: mirrors the manually managed Endpoints of Services without a selector, because
//! nodes read only EndpointSlices.
//!
//! Mirrors Kubernetes' `pkg/controller/endpointslicemirroring/endpointslicemirroring_controller.go` and
//! `reconciler.go`.

use super::managed_slices::{self, GroupKey, MANAGED_BY, Port, SERVICE_NAME};
use super::member::family;
use k8s_openapi::api::core::v1::{self, EndpointAddress, EndpointSubset, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointSlice};
use raftsman_reconciler::index::LabelIndex;
use raftsman_reconciler::objects::{self, ENDPOINT_SLICES, ENDPOINTS, SERVICES};
use raftsman_reconciler::{Controller, Now, Plan, TypeMeta, WorkKey};
use raftsman_state::Key;
use raftsman_state::{Change, Object, View};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

pub(super) const CONTROLLER: &str = "endpointslicemirroring-controller.k8s.io";
const SKIP_MIRROR_LABEL: &str = "endpointslice.kubernetes.io/skip-mirror";
/// Marks an Endpoints object that is used as a leader election lock.
const LEADER_ANNOTATION: &str = "control-plane.alpha.kubernetes.io/leader";
const NOT_COPIED: [&str; 2] =
    ["endpoints.kubernetes.io/last-change-trigger-time", "kubectl.kubernetes.io/last-applied-configuration"];
/// Upstream's `MaxEndpointsPerSubset`.
const MAX_ENDPOINTS_PER_SUBSET: usize = 1000;

pub struct EndpointSliceMirroring {
    slices: LabelIndex,
}

impl Default for EndpointSliceMirroring {
    fn default() -> Self {
        Self { slices: LabelIndex::new(&ENDPOINT_SLICES) }
    }
}

impl Controller for EndpointSliceMirroring {
    fn name(&self) -> &'static str {
        "endpointslicemirroring-controller"
    }

    fn affected_keys(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *SERVICES || key.resource == *ENDPOINTS {
            return vec![Key::new(&ENDPOINTS, key.namespace(), key.name())];
        }
        if key.resource != *ENDPOINT_SLICES {
            return Vec::new();
        }
        change.previous.iter().chain([&change.object]).filter_map(|slice| source_of(slice)).collect()
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let mut keys = objects::keys(view, &ENDPOINTS);
        keys.extend(view.list(&ENDPOINT_SLICES, None).filter_map(|slice| source_of(slice)));
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        let mut existing = managed_slices::by_group(managed_slices::list(view, &self.slices, key, CONTROLLER));
        if let Some((object, endpoints)) = source(view, key) {
            let (groups, skipped) = groups(endpoints.subsets.as_deref().unwrap_or_default());
            if skipped > 0 {
                let message = format!(
                    "A max of {MAX_ENDPOINTS_PER_SUBSET} addresses can be mirrored to EndpointSlices per Endpoints subset. {skipped} addresses were skipped"
                );
                plan.push(objects::warning_event(&object, TypeMeta::ENDPOINTS, "TooManyAddressesToMirror", message));
            }

            for (salt, (group, addresses)) in groups.into_iter().enumerate() {
                let current = existing.get_mut(&group).and_then(Vec::pop);
                let desired = slice(&endpoints, group, addresses);
                let change = match current {
                    Some(slice) => managed_slices::update(&slice, &desired),
                    None => managed_slices::create(view, now, TypeMeta::ENDPOINTS, &object, desired, salt as u64),
                };
                change.into_iter().for_each(|change| plan.push(change));
            }
        }

        existing.values().flatten().for_each(|(slice, _)| plan.push(managed_slices::delete(slice)));
        plan
    }
}

/// The Endpoints that a slice mirrors.
fn source_of(slice: &Object) -> Option<WorkKey> {
    managed_slices::source_of(slice, CONTROLLER, &ENDPOINTS)
}

/// The Endpoints at a key, if they are to be mirrored.
fn source(view: &View, key: &WorkKey) -> Option<(Arc<Object>, Arc<v1::Endpoints>)> {
    let (object, endpoints) = objects::get::<v1::Endpoints>(view, key)?;
    let (_, service) = objects::get::<Service>(view, &Key::new(&SERVICES, key.namespace(), key.name()))?;
    let has_selector = service.spec.as_ref()?.selector.as_ref().is_some_and(|selector| !selector.is_empty());
    let is_lock = endpoints.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(LEADER_ANNOTATION));
    let skip = object.meta.label(SKIP_MIRROR_LABEL) == Some("true");
    (!has_selector && !is_lock && !skip && !object.meta.deleting).then_some((object, endpoints))
}

/// Groups endpoints by slice and address, and counts those skipped for exceeding the limit.
fn groups(subsets: &[EndpointSubset]) -> (BTreeMap<GroupKey, BTreeMap<IpAddr, Endpoint>>, usize) {
    let mut groups: BTreeMap<GroupKey, BTreeMap<IpAddr, Endpoint>> = BTreeMap::new();
    let mut skipped = 0;
    for subset in subsets {
        let ports: Vec<Port> = subset.ports.iter().flatten().map(port).collect();
        let ready = subset.addresses.iter().flatten().map(|address| (address, true));
        let not_ready = subset.not_ready_addresses.iter().flatten().map(|address| (address, false));

        let mut families: BTreeMap<&str, Vec<(IpAddr, &EndpointAddress, bool)>> = BTreeMap::new();
        for (address, ready) in ready.chain(not_ready) {
            if let Ok(ip) = address.ip.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
                families.entry(family(&ip.to_string())).or_default().push((ip, address, ready));
            }
        }

        for (family, addresses) in families {
            let endpoints = groups.entry((family.to_owned(), ports.clone())).or_default();
            for (ip, address, ready) in addresses {
                if endpoints.len() >= MAX_ENDPOINTS_PER_SUBSET && !endpoints.contains_key(&ip) {
                    skipped += 1;
                    continue;
                }
                endpoints.entry(ip).or_insert_with(|| endpoint(ip, address, ready));
            }
        }
    }

    (groups, skipped)
}

fn port(port: &v1::EndpointPort) -> Port {
    Port {
        name: Some(port.name.clone().unwrap_or_default()),
        number: Some(port.port),
        protocol: Some(port.protocol.clone().unwrap_or_else(|| "TCP".to_owned())),
        app_protocol: port.app_protocol.clone().filter(|name| !name.is_empty()),
    }
}

fn endpoint(ip: IpAddr, address: &EndpointAddress, ready: bool) -> Endpoint {
    Endpoint {
        addresses: vec![ip.to_string()],
        conditions: Some(EndpointConditions { ready: Some(ready), ..EndpointConditions::default() }),
        hostname: address.hostname.clone().filter(|name| !name.is_empty()),
        node_name: address.node_name.clone().filter(|name| !name.is_empty()),
        target_ref: address.target_ref.clone(),
        ..Endpoint::default()
    }
}

/// The desired slice, without a name.
fn slice(source: &v1::Endpoints, (family, ports): GroupKey, endpoints: BTreeMap<IpAddr, Endpoint>) -> EndpointSlice {
    let mut slice = EndpointSlice { address_type: family, ..EndpointSlice::default() };
    let mut labels = source.metadata.labels.clone().unwrap_or_default();
    labels.insert(SERVICE_NAME.to_owned(), source.metadata.name.clone().unwrap_or_default());
    labels.insert(MANAGED_BY.to_owned(), CONTROLLER.to_owned());
    slice.metadata.labels = Some(labels);
    let mut annotations = source.metadata.annotations.clone().unwrap_or_default();
    annotations.retain(|name, _| !NOT_COPIED.contains(&name.as_str()));
    slice.metadata.annotations = (!annotations.is_empty()).then_some(annotations);
    slice.ports = (!ports.is_empty()).then(|| ports.into_iter().map(Into::into).collect());
    slice.endpoints = Some(endpoints.into_values().collect());
    slice
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoints::controllers;
    use raftsman_apimachinery::value::At;
    use raftsman_reconciler::testing::Cluster;
    use serde_json::{Value, json};

    fn service(selector: Value) -> Value {
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": "db", "namespace": "x"},
            "spec": {"clusterIP": "10.96.0.9", "selector": selector, "ports": [{"port": 5432, "protocol": "TCP"}]},
        })
    }

    fn endpoints(addresses: &[&str]) -> Value {
        let addresses: Vec<Value> = addresses.iter().map(|ip| json!({"ip": ip})).collect();
        json!({
            "apiVersion": "v1", "kind": "Endpoints",
            "metadata": {
                "name": "db", "namespace": "x", "labels": {"team": "a"},
                "annotations": {"kubectl.kubernetes.io/last-applied-configuration": "{}", "a": "b"},
            },
            "subsets": [{
                "addresses": addresses, "notReadyAddresses": [{"ip": "192.0.2.99"}, {"ip": "2001:db8::1"}],
                "ports": [{"name": "sql", "port": 5432, "protocol": "TCP"}],
            }],
        })
    }

    fn settle(cluster: &mut Cluster) -> Vec<Value> {
        let (endpoints, slices) = controllers();
        cluster.settle(&[&EndpointSliceMirroring::default(), &slices, &endpoints]);
        let mut slices: Vec<Value> =
            cluster.view().list(&ENDPOINT_SLICES, None).map(|slice| cluster.json(&slice.key)).collect();
        slices.sort_by_key(|slice| slice.text("addressType").to_owned());
        slices
    }

    fn readiness(slice: &Value) -> Vec<(&str, bool)> {
        let endpoints = slice.list("endpoints").iter();
        endpoints
            .map(|endpoint| (endpoint["addresses"][0].as_str().unwrap(), endpoint.flag("conditions.ready")))
            .collect()
    }

    #[test]
    fn manual_endpoints_are_mirrored_until_the_service_is_deleted() {
        let mut cluster = Cluster::default();
        cluster.put(endpoints(&["192.0.2.2", "192.0.2.1"]));
        assert!(settle(&mut cluster).is_empty(), "no service yet");

        cluster.put(service(Value::Null));
        let slices = settle(&mut cluster);
        assert_eq!(slices.len(), 2);
        assert_eq!(readiness(&slices[0]), [("192.0.2.1", true), ("192.0.2.2", true), ("192.0.2.99", false)]);
        assert_eq!(readiness(&slices[1]), [("2001:db8::1", false)]);
        assert_eq!(slices[0]["ports"], json!([{"name": "sql", "port": 5432, "protocol": "TCP"}]));
        assert_eq!(
            slices[0]["metadata"]["labels"],
            json!({"team": "a", "kubernetes.io/service-name": "db", MANAGED_BY: CONTROLLER})
        );
        assert_eq!(slices[0]["metadata"]["annotations"], json!({"a": "b"}));
        assert_eq!(slices[0].list("metadata.ownerReferences")[0]["kind"], "Endpoints");

        let name = slices[0]["metadata"]["name"].clone();
        cluster.put(endpoints(&["192.0.2.3"]));
        let slices = settle(&mut cluster);
        assert_eq!(readiness(&slices[0]), [("192.0.2.3", true), ("192.0.2.99", false)]);
        assert_eq!(slices[0]["metadata"]["name"], name, "the slice is changed, not replaced");

        cluster.remove(&Key::new(&SERVICES, "x", "db"));
        assert!(settle(&mut cluster).is_empty());
    }

    #[test]
    fn selected_lock_and_skip_mirror_endpoints_are_not_mirrored() {
        for (selector, change) in [
            (json!({"app": "db"}), json!({})),
            (Value::Null, json!({"labels": {SKIP_MIRROR_LABEL: "true"}})),
            (Value::Null, json!({"annotations": {LEADER_ANNOTATION: "{}"}})),
        ] {
            let mut cluster = Cluster::default();
            cluster.put(service(selector.clone()));
            let mut source = endpoints(&["192.0.2.1"]);
            for (name, value) in change.as_object().unwrap() {
                source["metadata"][name] = value.clone();
            }
            cluster.put(source);

            let mirrored =
                settle(&mut cluster).into_iter().filter(|slice| slice["metadata"]["labels"][MANAGED_BY] == CONTROLLER);
            assert_eq!(mirrored.count(), 0, "{selector} {change}");
        }
    }

    #[test]
    fn excess_addresses_are_skipped_with_an_event() {
        let mut cluster = Cluster::default();
        cluster.put(service(Value::Null));
        let ips: Vec<String> = (0..1003).map(|n| format!("10.9.{}.{}", n / 250, n % 250 + 1)).collect();
        let source = cluster.put(endpoints(&ips.iter().map(String::as_str).collect::<Vec<_>>())).key.clone();
        let plan = cluster.step(&EndpointSliceMirroring::default(), &source).to_string();
        assert!(plan.contains("TooManyAddressesToMirror") && plan.contains("4 addresses were skipped"), "{plan}");
        assert_eq!(settle(&mut cluster)[0].list("endpoints").len(), MAX_ENDPOINTS_PER_SUBSET);
    }
}
