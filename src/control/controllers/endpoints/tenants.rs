//! Removes the addresses of pods that are gone from a tenant's Endpoints and EndpointSlices.
//!
//! Admission lets a tenant name only its own pods, but an address outlives its pod and may pass to a pod of another
//! tenant. Kubernetes leaves endpoints alone once no selector maintains them: those written by hand, and those of a Service
//! that lost its selector or was deleted with `--cascade=orphan`. Correcting the objects serves nodes, DNS and gateways
//! alike, none of which knows the pods of other nodes.
//!
//! Addresses outside the pod network stay, because only an administrator can have added them.

use super::managed_slices::{self, MANAGED_BY};
use super::member::Member;
use super::{mirror, selected_labels, slices};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use raftsman_api::tenant;
use raftsman_apimachinery::value::At;
use raftsman_reconciler::objects::{self, ENDPOINT_SLICES, ENDPOINTS, NAMESPACES, PODS, SERVICES};
use raftsman_reconciler::{Action, Controller, Now, Plan, TypeMeta, WorkKey};
use raftsman_state::{Change, Key, Object, Resource, View};
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashSet};
use std::net::IpAddr;

/// Its work keys are namespaces, whose size the tenant's quota bounds.
pub struct TenantEndpoints {
    pub pod_cidrs: Vec<IpNet>,
}

impl Controller for TenantEndpoints {
    fn name(&self) -> &'static str {
        "tenant-endpoints-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        [&*NAMESPACES, &*SERVICES, &*ENDPOINTS, &*ENDPOINT_SLICES, &*PODS].contains(&resource)
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        let name = if key.resource == *NAMESPACES { key.name() } else { key.namespace() };
        let namespace = Key::new(&NAMESPACES, "", name);

        let is_affected = view.get(&namespace).is_some_and(|namespace| is_tenant(namespace))
            && (key.resource != *PODS || releases_address(change));
        if is_affected { vec![namespace] } else { Vec::new() }
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let tenants = view.list(&NAMESPACES, None).filter(|namespace| is_tenant(namespace));
        tenants.map(|namespace| namespace.key.clone()).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, _now: &Now) -> Plan {
        let mut plan = Plan::none();
        if !view.get(key).is_some_and(|namespace| is_tenant(namespace)) {
            return plan;
        }

        let namespace = Some(key.name());
        let all = view.list(&ENDPOINTS, namespace).chain(view.list(&ENDPOINT_SLICES, namespace));
        let unmaintained: Vec<_> = all.filter(|object| !is_maintained(view, object)).collect();
        if unmaintained.is_empty() {
            return plan;
        }

        let pods = view.list(&PODS, namespace).filter_map(|pod| Member::from_pod(pod));
        let own: HashSet<IpAddr> = pods.flat_map(|pod| pod.network.ips()).filter_map(parse_address).collect();
        let is_stale =
            |address: &IpAddr| !own.contains(address) && self.pod_cidrs.iter().any(|cidr| cidr.contains(address));

        for object in unmaintained {
            plan.chain(remove_addresses(object, is_stale));
        }

        plan
    }
}

fn is_tenant(namespace: &Object) -> bool {
    tenant::is_tenant(namespace.meta.label(tenant::LABEL))
}

/// Whether a pod had addresses that it may no longer have.
fn releases_address(change: &Change) -> bool {
    let new = Member::from_pod(&change.object);
    let old = change.previous.as_deref().and_then(Member::from_pod);

    change.deleted || old.is_some_and(|old| new.is_none_or(|new| !old.network.ips().eq(new.network.ips())))
}

/// Whether another controller keeps the object current. A second writer would only conflict with it.
fn is_maintained(view: &View, object: &Object) -> bool {
    if object.key.resource == *ENDPOINTS {
        return selects_pods(view, &Key::new(&SERVICES, object.key.namespace(), object.key.name()));
    }

    // As in `managed_slices::list`, a controller finds only the slices that its source owns.
    let owned_by = |controller: &str, resource: &Resource| {
        let source = managed_slices::source_of(object, controller, resource)?;
        let mut owned = view.by_owner(&view.get(&source)?.meta.uid);
        (!object.meta.deleting && owned.any(|slice| slice.key == object.key)).then_some(source)
    };

    match object.meta.label(MANAGED_BY) {
        Some(slices::CONTROLLER) => {
            owned_by(slices::CONTROLLER, &SERVICES).is_some_and(|service| selects_pods(view, &service))
        }
        Some(mirror::CONTROLLER) => owned_by(mirror::CONTROLLER, &ENDPOINTS).is_some(),
        _ => false,
    }
}

/// Kept with each Service, because every plan asks it of all Services of the namespace.
struct HasSelector(bool);

fn selects_pods(view: &View, service: &Key) -> bool {
    let Some(object) = view.get(service).filter(|object| !object.meta.deleting) else { return false };
    let has_selector = || objects::decode::<Service>(object).is_some_and(|service| selected_labels(&service).is_some());

    object.summary(|_| HasSelector(has_selector())).0
}

fn parse_address(text: &str) -> Option<IpAddr> {
    text.parse::<IpAddr>().ok().map(|address| address.to_canonical())
}

/// The patch that removes an object's stale addresses, and the Event that tells its author. Empty if it has none.
fn remove_addresses(object: &Object, is_stale: impl Fn(&IpAddr) -> bool) -> Vec<Action> {
    let Ok(stored) = serde_json::from_slice::<Value>(&object.json()) else { return Vec::new() };

    let mut removed = BTreeSet::new();
    let mut retain = |entry: &mut Value, field: &str| {
        let Some(Value::Array(addresses)) = entry.get_mut(field) else { return false };
        addresses.retain(|address| {
            // An EndpointSlice lists strings, and an Endpoints object has them in `ip`.
            let stale = parse_address(address.as_str().unwrap_or(address.text("ip"))).filter(&is_stale);
            removed.extend(stale);
            stale.is_none()
        });
        !addresses.is_empty()
    };

    let (type_meta, list, fields) = if object.key.resource == *ENDPOINTS {
        (TypeMeta::ENDPOINTS, "subsets", &["addresses", "notReadyAddresses"][..])
    } else {
        (TypeMeta::ENDPOINT_SLICE, "endpoints", &["addresses"][..])
    };

    // An entry without any address is invalid.
    let mut entries = stored.list(list).to_vec();
    entries.retain_mut(|entry| fields.iter().filter(|field| retain(entry, field)).count() > 0);

    let Some(first) = removed.first() else { return Vec::new() };
    let others = if removed.len() > 1 { format!(" and {} more", removed.len() - 1) } else { String::new() };
    let message = format!(
        "Removed {first}{others}: a tenant's endpoints may name only its own pods. Give the Service a selector to follow them"
    );

    vec![
        Action::patch(object, json!({ list: entries })),
        objects::warning_event(object, type_meta, "StaleAddressRemoved", message),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoints::{EndpointSliceMirroring, controllers};
    use raftsman_apimachinery::value::set;
    use raftsman_reconciler::testing::Cluster;

    const POD_IP: &str = "10.244.0.5";

    fn controller() -> TenantEndpoints {
        TenantEndpoints { pod_cidrs: vec!["10.244.0.0/16".parse().unwrap()] }
    }

    fn settle(cluster: &mut Cluster) {
        let (endpoints, slices) = controllers();
        cluster.settle(&[&endpoints, &slices, &EndpointSliceMirroring::default(), &controller()]);
    }

    /// The namespace `x`, with the Service and the pod `web`.
    fn serving(is_tenant: bool) -> Cluster {
        let mut cluster = Cluster::default();
        let labels = json!({ tenant::LABEL: is_tenant.to_string() });
        cluster.put(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "x", "labels": labels } }));
        cluster.put(json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": "n1" } }));
        cluster.put(json!({
            "apiVersion": "v1", "kind": "Service", "metadata": { "name": "web", "namespace": "x" },
            "spec": { "clusterIP": "10.96.0.7", "selector": { "app": "web" }, "ports": [{ "port": 80, "protocol": "TCP" }] },
        }));
        cluster.put(json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "web", "namespace": "x", "labels": { "app": "web" } },
            "spec": { "nodeName": "n1", "containers": [{ "name": "c" }] },
            "status": {
                "phase": "Running", "podIP": POD_IP, "podIPs": [{ "ip": POD_IP }],
                "conditions": [{ "type": "Ready", "status": "True" }],
            },
        }));

        settle(&mut cluster);
        cluster
    }

    fn is_listed(cluster: &Cluster, address: &str) -> bool {
        let view = cluster.view();
        let mut all = view.list(&ENDPOINTS, None).chain(view.list(&ENDPOINT_SLICES, None));
        all.any(|object| cluster.json(&object.key).to_string().contains(address))
    }

    fn edit_service(cluster: &mut Cluster, path: &str, value: Value) {
        cluster.edit(&Key::new(&SERVICES, "x", "web"), |service| set(service, path, value));
    }

    fn edit_slice(cluster: &mut Cluster, path: &str, value: Value) {
        let name = cluster.names(&ENDPOINT_SLICES).remove(0);
        cluster.edit(&Key::new(&ENDPOINT_SLICES, "x", &name), |slice| set(slice, path, value));
    }

    fn hold_in_deletion(cluster: &mut Cluster, edit: fn(&mut Cluster, &str, Value)) {
        edit(cluster, "metadata.finalizers", json!(["example.com/hold"]));
        edit(cluster, "metadata.deletionTimestamp", "2026-01-01T00:00:00Z".into());
    }

    #[test]
    fn an_address_goes_with_its_pod_however_its_endpoints_were_detached() {
        let detachments: [fn(&mut Cluster); 5] = [
            |cluster| edit_service(cluster, "spec.selector", Value::Null),
            |cluster| edit_service(cluster, "spec.type", "ExternalName".into()),
            |cluster| hold_in_deletion(cluster, edit_service),
            |cluster| edit_slice(cluster, "metadata.ownerReferences", Value::Null),
            |cluster| hold_in_deletion(cluster, edit_slice),
        ];

        for (case, detach) in detachments.into_iter().enumerate() {
            for is_tenant in [true, false] {
                let mut cluster = serving(is_tenant);
                detach(&mut cluster);
                settle(&mut cluster);
                assert!(is_listed(&cluster, POD_IP), "case {case}: the pod still runs");

                cluster.remove(&Key::new(&PODS, "x", "web"));
                settle(&mut cluster);
                assert_eq!(is_listed(&cluster, POD_IP), !is_tenant, "case {case}: only a tenant's endpoints change");
            }
        }
    }

    #[test]
    fn an_address_outside_the_pod_network_stays() {
        let mut cluster = serving(true);
        cluster.put(json!({
            "apiVersion": "v1", "kind": "Endpoints", "metadata": { "name": "db", "namespace": "x" },
            "subsets": [
                { "addresses": [{ "ip": "192.0.2.1" }], "notReadyAddresses": [{ "ip": "10.244.9.1" }] },
                { "addresses": [{ "ip": "10.244.9.2" }] },
            ],
        }));

        settle(&mut cluster);

        assert_eq!(cluster.json(&Key::new(&ENDPOINTS, "x", "db")).list("subsets").len(), 1);
        assert!(is_listed(&cluster, "192.0.2.1") && !is_listed(&cluster, "10.244.9."));
    }

    #[test]
    fn endpoints_of_a_selector_are_left_to_their_controllers() {
        let mut cluster = serving(true);
        cluster.remove(&Key::new(&PODS, "x", "web"));

        assert!(cluster.step(&controller(), &Key::new(&NAMESPACES, "", "x")).chains.is_empty());
    }
}
