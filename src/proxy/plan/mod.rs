//! The pure part: from the cluster's objects to a routing table, and to what is said of them in their status.

mod annotations;
pub mod backends;
mod filters;
pub(crate) mod gateway;
pub mod gateway_api;
mod grants;
pub mod hosts;
mod http_route;
mod ingress;
pub mod matching;
pub mod normalize;
pub mod paths;
mod regex_budget;
pub mod route;
mod shared_hosts;
pub mod status;
pub mod table;
pub mod world;

use crate::plan::gateway_api::GatewayClass;
use crate::plan::status::{Address, Condition, StatusChange, conditions};
use crate::plan::table::{Draft, Table};
use crate::plan::world::{Name, Settings, World};
use k8s_openapi::api::networking::v1::Ingress;
use serde_json::{Value, json};

/// What follows from a [`World`].
#[derive(Debug, Default)]
pub struct Plan {
    /// Where requests go.
    pub table: Table,
    /// What is not yet said of objects.
    pub statuses: Vec<StatusChange>,
    /// Problems of Ingresses, whose status has no conditions.
    pub warnings: Vec<Warning>,
}

/// A Warning Event about an Ingress.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Warning {
    /// The Ingress it is about.
    pub ingress: Name,
    /// By which `kubectl describe` finds the Event.
    pub uid: Option<String>,
    /// The Event's reason, in CamelCase.
    pub reason: &'static str,
    /// What is wrong, and what to do.
    pub message: String,
}

impl Plan {
    /// Of the objects as they are now.
    pub fn of(world: &World, settings: &Settings, now: jiff::Timestamp) -> Self {
        let mut draft = Draft::default();
        let mut warnings = ingress::plan(world, settings, &mut draft);
        let service = settings.service.as_ref().and_then(|service| world.services.get(service));
        let addresses = service.map(|service| status::addresses(service)).unwrap_or_default();
        let mut gateways = gateway::find(world, settings, &addresses);
        for (index, found) in gateways.iter().enumerate() {
            found.plan(index, &mut draft);
        }
        let mut statuses = http_route::plan(world, settings, &mut gateways, &mut draft, now);
        statuses.extend(gateways.iter().map(|found| found.status(&addresses, now)));
        let classes = world.gateway_classes.values();
        let classes = classes.filter(|class| class.spec.controller_name == settings.gateway_controller);
        statuses.extend(classes.map(|class| class_status(class, now)));
        statuses.retain(|change| is_news(world, change));
        let ingresses = ingress::served(world, settings);
        warnings.extend(shared_hosts::warnings(&ingresses, &draft));
        if !addresses.is_empty() {
            statuses.extend(ingresses.into_iter().filter_map(|(name, found)| ingress_status(name, found, &addresses)));
        }
        Self { table: draft.finish(), statuses, warnings }
    }
}

/// Something of it is not said yet.
fn is_news(world: &World, change: &StatusChange) -> bool {
    let old = match change.plural {
        "httproutes" => world.routes.get(&change.name).map(|found| &found.status),
        "gateways" => world.gateways.get(&change.name).map(|found| &found.status),
        _ => world.gateway_classes.get(&change.name).map(|found| &found.status),
    };
    let old = old.unwrap_or(&Value::Null);
    change.status.as_object().into_iter().flatten().any(|(field, value)| old[field] != *value)
}

fn class_status(class: &GatewayClass, now: jiff::Timestamp) -> StatusChange {
    let ignored: Vec<String> = class.spec.parameters_ref.iter().map(|_| "spec.parametersRef".to_owned()).collect();
    let accepted = [Condition::yes("Accepted", "Accepted").ignoring(&ignored)];
    StatusChange {
        api: gateway::API,
        plural: "gatewayclasses",
        name: Name::of(&class.metadata),
        resource_version: class.metadata.resource_version.clone(),
        status: json!({
            "conditions": conditions(&class.status["conditions"], &accepted, class.metadata.generation, now),
        }),
    }
}

fn ingress_status(name: &Name, ingress: &Ingress, addresses: &[Address]) -> Option<StatusChange> {
    let said = ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let said: Vec<Address> = said
        .into_iter()
        .flatten()
        .filter_map(|point| point.ip.clone().map(Address::Ip).or_else(|| point.hostname.clone().map(Address::Hostname)))
        .collect();
    let point = |address: &Address| match address {
        Address::Ip(ip) => json!({ "ip": ip }),
        Address::Hostname(name) => json!({ "hostname": name }),
    };
    let points: Vec<Value> = addresses.iter().map(point).collect();
    (said != addresses).then(|| StatusChange {
        api: "/apis/networking.k8s.io/v1",
        plural: "ingresses",
        name: name.clone(),
        resource_version: ingress.metadata.resource_version.clone(),
        status: json!({ "loadBalancer": { "ingress": points } }),
    })
}

#[cfg(test)]
mod gateway_tests;
#[cfg(test)]
mod ingress_tests;
#[cfg(test)]
pub(crate) mod testing;
