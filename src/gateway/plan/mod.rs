//! Pure planning: computes the routing table and status updates from the cluster's objects.

mod annotations;
pub mod backends;
pub mod cache;
mod filters;
pub mod gateway;
pub mod gateway_api;
mod grants;
pub mod hosts;
pub mod ingress;
pub mod matching;
pub mod normalize;
pub mod paths;
mod regex_budget;
pub mod route;
mod shared_hosts;
pub mod status;
pub mod table;

use crate::plan::cache::{NamespacedName, ObjectCache, Settings};
use crate::plan::gateway::services::ServiceChange;
use crate::plan::status::{Address, StatusChange};
use crate::plan::table::{Table, TableBuilder};
use k8s_openapi::api::networking::v1::Ingress;
use serde_json::{Value, json};

/// The desired state computed from a [`ObjectCache`].
#[derive(Debug, Default)]
pub struct Plan {
    pub table: Table,
    /// Status updates that have not been written yet.
    pub statuses: Vec<StatusChange>,
    /// Pending changes to the Services of Gateways with their own address.
    pub services: Vec<ServiceChange>,
    /// Problems of Ingresses, whose status has no conditions.
    pub warnings: Vec<Warning>,
}

/// A Warning Event about an Ingress.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Warning {
    pub ingress: NamespacedName,
    /// `kubectl describe` finds the Event by this UID.
    pub uid: Option<String>,
    /// The Event's reason, in CamelCase.
    pub reason: &'static str,
    /// The problem and its remedy.
    pub message: String,
}

impl Plan {
    pub fn new(cache: &ObjectCache, settings: &Settings, now: jiff::Timestamp) -> Self {
        let mut draft = TableBuilder::default();
        let mut warnings = ingress::plan(cache, settings, &mut draft);
        let service = settings.service.as_ref().and_then(|service| cache.services.get(service));
        let addresses = service.map(|service| status::addresses(service)).unwrap_or_default();
        let (mut statuses, services) = gateway::plan(cache, settings, &mut draft, now);
        let ingresses = ingress::served(cache, settings);
        warnings.extend(shared_hosts::warnings(&ingresses, &draft));
        if !addresses.is_empty() {
            statuses.extend(ingresses.into_iter().filter_map(|(name, found)| ingress_status(name, found, &addresses)));
        }
        Self { table: draft.finish(), statuses, services, warnings }
    }
}

fn ingress_status(name: &NamespacedName, ingress: &Ingress, addresses: &[Address]) -> Option<StatusChange> {
    let current = ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let current: Vec<Address> = current
        .into_iter()
        .flatten()
        .filter_map(|entry| entry.ip.clone().map(Address::Ip).or_else(|| entry.hostname.clone().map(Address::Hostname)))
        .collect();
    let entry = |address: &Address| match address {
        Address::Ip(ip) => json!({ "ip": ip }),
        Address::Hostname(name) => json!({ "hostname": name }),
    };
    let entries: Vec<Value> = addresses.iter().map(entry).collect();
    (current != addresses).then(|| StatusChange {
        api: "/apis/networking.k8s.io/v1",
        plural: "ingresses",
        name: name.clone(),
        uid: ingress.metadata.uid.clone(),
        resource_version: ingress.metadata.resource_version.clone(),
        status: json!({ "loadBalancer": { "ingress": entries } }),
    })
}

#[cfg(test)]
pub(crate) mod testing;

#[cfg(test)]
mod tests;
