//! Services of type LoadBalancer and their addresses: each is given one of the cluster's pools for each of its families.
//!
//! The status that names an address reserves it in the same write (`raftsman_api::load_balancer`). Who carries it is for the
//! leader to say, not for this controller.

mod choose;
mod sharing;
#[cfg(test)]
mod tests;

use crate::objects::{self, SERVICES};
use crate::subject::Subject;
use crate::{Action, Controller, Now, Plan, WorkKey};
use choose::{Chosen, Room};
use k8s_openapi::api::core::v1::Service;
use raftsman_api::config::LoadBalancerConfig;
use raftsman_api::load_balancer::{self, RESERVATIONS};
use raftsman_state::{Change, Object, Resource, View};
use serde_json::{Value, json};
use std::net::IpAddr;
use std::sync::Arc;

/// The controller of load balancers' addresses.
pub struct LoadBalancers {
    /// What there is to give.
    pub config: LoadBalancerConfig,
}

/// The Service, if it gets its addresses here.
fn ours(object: &Arc<Object>) -> Option<Arc<Service>> {
    objects::decode::<Service>(object).filter(|service| load_balancer::gives(service) && !object.meta.deleting)
}

/// Whether it is a Service with a sharing key.
fn shares(object: &Object) -> bool {
    objects::decode::<Service>(object).is_some_and(|service| sharing::key(&service).is_some())
}

/// The addresses that its status names.
fn named(service: &Service) -> Vec<&str> {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let points = balancer.into_iter().flat_map(|balancer| balancer.ingress.iter().flatten());
    points.map(|point| point.ip.as_deref().unwrap_or_default()).collect()
}

impl Controller for LoadBalancers {
    fn name(&self) -> &'static str {
        "service-controller"
    }

    fn wants(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *SERVICES {
            let mut keys =
                if !change.deleted && ours(&change.object).is_some() { vec![key.clone()] } else { Vec::new() };
            if change.previous.iter().chain([&change.object]).any(|object| shares(object)) {
                // Its ports or its key may decide what the others can share.
                let others = view.list(&SERVICES, Some(key.namespace())).filter(|object| shares(object));
                keys.extend(others.map(|object| object.key.clone()).filter(|other| other != key));
            }
            return keys;
        }
        if change.deleted && key.resource == Resource::from(RESERVATIONS) {
            // A Service that shared the address reserves it now; failing that, one that waits may have it.
            let waits = |object: &&Arc<Object>| {
                ours(object).is_some_and(|service| {
                    let named = named(&service);
                    named.is_empty() || (shares(object) && named.contains(&key.name()))
                })
            };
            return view.list(&SERVICES, None).filter(waits).map(|object| object.key.clone()).collect();
        }
        Vec::new()
    }

    fn all(&self, view: &View) -> Vec<WorkKey> {
        view.list(&SERVICES, None).filter(|object| ours(object).is_some()).map(|object| object.key.clone()).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, _: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some((object, service)) = view.get(key).and_then(|object| Some((object.clone(), ours(object)?))) else {
            return plan;
        };
        let subject = Subject { object: object.clone(), names: ("v1", "Service") };
        let room = Room { view, config: &self.config, key };
        let named = named(&service);
        let Chosen { given, missing } = room.choose(&service, &named);
        if let Some(why) = missing {
            let message = format!("Error syncing load balancer: failed to ensure load balancer: {why}");
            plan.push(subject.event(false, "SyncLoadBalancerFailed", message));
        }
        let texts: Vec<String> = given.iter().map(IpAddr::to_string).collect();
        let status = |ingress: Value| json!({ "status": { "loadBalancer": { "ingress": ingress } } });
        let withdraw = Action::patch_status(&object, status(Value::Null));
        if given.is_empty() {
            if named.iter().filter_map(|ip| ip.parse().ok()).any(|ip| room.is_foreign(ip)) {
                plan.chain(vec![withdraw]);
            }
            return plan;
        }
        // On a shared address only the Service's own ports are its. Dropping that list is also the change of status that reserves the
        // address when its holder has gone, so it is never withdrawn in between.
        let shared: Vec<bool> = given.iter().map(|ip| room.is_foreign(*ip)).collect();
        let points = texts.iter().zip(&shared).map(|(ip, shared)| match shared {
            true => json!({ "ip": ip, "ipMode": "VIP", "ports": sharing::port_statuses(&service) }),
            false => json!({ "ip": ip, "ipMode": "VIP" }),
        });
        let points: Vec<Value> = points.collect();
        let current =
            service.status.iter().flat_map(|status| &status.load_balancer).flat_map(|it| it.ingress.iter().flatten());
        let same_ports = current.zip(&points).all(|(current, wanted)| json!(current.ports) == wanted["ports"]);
        if texts != named {
            let message = format!("Ensured load balancer: {}", texts.join(", "));
            let told = subject.event(true, "EnsuredLoadBalancer", message);
            plan.chain(vec![Action::patch_status(&object, status(points.into())), told]);
        } else if !same_ports {
            plan.chain(vec![Action::patch_status(&object, status(points.into()))]);
        } else if !given.iter().zip(shared).all(|(ip, shared)| shared || room.is_own(*ip)) {
            // Named before this cluster had it to give: only a change of the status reserves it.
            plan.chain(vec![withdraw]);
        }
        plan
    }
}
