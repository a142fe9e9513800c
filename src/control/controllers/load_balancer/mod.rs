//! Load balancer IP allocation: gives each Service of type LoadBalancer one IP per family from the cluster's pools.
//!
//! The status write that names an IP also reserves it (`raftsman_api::load_balancer`). The leader chooses the
//! announcing node separately.

mod allocator;
mod error;
mod index;
mod node_addresses;
mod sharing;
#[cfg(test)]
mod tests;

use allocator::{Allocation, Allocator};
use index::{Indexes, ServiceIndex, Term};
use k8s_openapi::api::core::v1::Service;
use raftsman_api::load_balancer::{self, RESERVATIONS};
use raftsman_config::LoadBalancerConfig;
use raftsman_reconciler::objects::{self, ENDPOINT_SLICES, NAMESPACES, SERVICES};
use raftsman_reconciler::subject::Subject;
use raftsman_reconciler::{Action, Controller, Now, Plan, TypeMeta, WorkKey};
use raftsman_state::{Change, Object, Resource, View};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

pub struct LoadBalancerController {
    /// The address pools.
    config: LoadBalancerConfig,
    node_ports: RangeInclusive<u16>,
    /// For `affected_keys`, which runs on another thread than the planner.
    services: ServiceIndex,
    indexes: Indexes,
}

impl LoadBalancerController {
    pub fn new(config: LoadBalancerConfig, node_ports: RangeInclusive<u16>) -> Self {
        Self { config, node_ports, services: ServiceIndex::default(), indexes: Indexes::default() }
    }

    fn affected_by_service(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        let mut keys = BTreeSet::new();
        if !change.deleted && is_managed(&change.object) {
            keys.insert(key.clone());
        }

        // Its ports or sharing key may affect what the others can share.
        if change.previous.iter().chain([&change.object]).any(|object| has_sharing_key(object)) {
            keys.extend(self.services.keys(view, Term::SharesIn(key.namespace())));
        }
        for port in node_addresses::changed_ports(change) {
            keys.extend(self.services.keys(view, Term::HasPort(port)));
        }

        keys.into_iter().collect()
    }

    /// A Service that shared the IP now reserves it; otherwise a waiting Service may get it.
    fn affected_by_release(&self, address: &str, view: &View) -> Vec<WorkKey> {
        let mut keys = self.services.keys(view, Term::Waiting);
        if let Ok(ip) = address.parse() {
            keys.extend(self.services.keys(view, Term::SharesAddress(ip)));
        }

        keys
    }
}

/// What is asked of every Service. Built once per revision, so that only those of type LoadBalancer are decoded again.
#[derive(Default)]
struct ServiceSummary {
    is_managed: bool,
    has_sharing_key: bool,
    /// The ports at which it is served on the nodes' addresses.
    held_ports: Option<BTreeSet<String>>,
}

impl ServiceSummary {
    fn of(object: &Object) -> &Self {
        object.summary(|_| objects::decode::<Service>(object).map(|service| Self::new(&service)).unwrap_or_default())
    }

    fn new(service: &Service) -> Self {
        let is_managed = load_balancer::is_managed(service);

        Self {
            is_managed,
            has_sharing_key: sharing::key(service).is_some(),
            held_ports: (is_managed && node_addresses::serves(service)).then(|| node_addresses::ports(service)),
        }
    }
}

/// Whether this controller manages the Service's IPs.
fn is_managed(object: &Object) -> bool {
    !object.meta.deleting && ServiceSummary::of(object).is_managed
}

fn managed_service(object: &Object) -> Option<Arc<Service>> {
    is_managed(object).then(|| objects::decode(object)).flatten()
}

fn has_sharing_key(object: &Object) -> bool {
    ServiceSummary::of(object).has_sharing_key
}

fn status_ips(service: &Service) -> Vec<&str> {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let ingresses = balancer.into_iter().flat_map(|balancer| balancer.ingress.iter().flatten());
    ingresses.map(|entry| entry.ip.as_deref().unwrap_or_default()).collect()
}

impl Controller for LoadBalancerController {
    fn name(&self) -> &'static str {
        "service-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        *resource == *SERVICES || resource.as_str() == RESERVATIONS || node_addresses::watches(resource)
    }

    fn may_block(&self) -> bool {
        true
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();

        if key.resource == *SERVICES {
            self.affected_by_service(change, view)
        } else if key.resource == *ENDPOINT_SLICES {
            Vec::from_iter(node_addresses::slice_owner(change, view))
        } else if key.resource == *NAMESPACES {
            node_addresses::affected_by_namespace(change, view)
        } else if change.deleted && key.resource.as_str() == RESERVATIONS {
            self.affected_by_release(key.name(), view)
        } else if node_addresses::affects_all(change, view) {
            self.services.keys(view, Term::Managed)
        } else {
            Vec::new()
        }
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        view.list(&SERVICES, None).filter(|object| is_managed(object)).map(|object| object.key.clone()).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some((object, service)) = view.get(key).and_then(|object| Some((object.clone(), managed_service(object)?)))
        else {
            return plan;
        };
        if node_addresses::is_enabled(view) || node_addresses::serves(&service) {
            return node_addresses::plan(view, &self.indexes, &object, &service, &self.node_ports, now);
        }

        let subject = Subject { object: object.clone(), type_meta: TypeMeta::SERVICE };
        let allocator = Allocator { view, indexes: &self.indexes, config: &self.config, key };
        let current_ips = status_ips(&service);
        let Allocation { assigned, errors } = allocator.allocate(&service, &current_ips);
        if !errors.is_empty() {
            let causes: Vec<String> = errors.iter().map(ToString::to_string).collect();
            let message = format!("Error syncing load balancer: failed to ensure load balancer: {}", causes.join("; "));
            plan.push(subject.warning_event("SyncLoadBalancerFailed", message));
        }

        let texts: Vec<String> = assigned.iter().map(IpAddr::to_string).collect();
        let status = |ingress: Value| json!({ "status": { "loadBalancer": { "ingress": ingress } } });
        let withdraw = Action::patch_status(&object, status(Value::Null));
        if assigned.is_empty() {
            if current_ips.iter().filter_map(|ip| ip.parse().ok()).any(|ip| allocator.is_foreign(ip)) {
                plan.chain(vec![withdraw]);
            }
            return plan;
        }

        // A Service on a shared IP lists only its own ports. When the holder is gone, dropping that list is the status
        // change that reserves the IP, so it is never withdrawn in between.
        let shared: Vec<bool> = assigned.iter().map(|ip| allocator.is_foreign(*ip)).collect();
        let ingresses = texts.iter().zip(&shared).map(|(ip, shared)| match shared {
            true => json!({ "ip": ip, "ipMode": "VIP", "ports": sharing::port_statuses(&service) }),
            false => json!({ "ip": ip, "ipMode": "VIP" }),
        });
        let ingresses: Vec<Value> = ingresses.collect();

        let current = service
            .status
            .iter()
            .flat_map(|status| &status.load_balancer)
            .flat_map(|balancer| balancer.ingress.iter().flatten());
        let same_ports = current.zip(&ingresses).all(|(current, desired)| json!(current.ports) == desired["ports"]);

        if texts != current_ips {
            let message = format!("Ensured load balancer: {}", texts.join(", "));
            let event = subject.normal_event("EnsuredLoadBalancer", message);
            plan.chain(vec![Action::patch_status(&object, status(ingresses.into())), event]);
        } else if !same_ports {
            plan.chain(vec![Action::patch_status(&object, status(ingresses.into()))]);
        } else if !assigned.iter().zip(shared).all(|(ip, shared)| shared || allocator.is_own(*ip)) {
            // The IP was set before it belonged to a pool, and only a status change reserves it.
            plan.chain(vec![withdraw]);
        }

        plan
    }
}
