//! `networking.k8s.io/v1 ServiceCIDR`: ready once it is held, and gone only when no address needs it any more.

use crate::objects::{self, IP_ADDRESSES, SERVICE_CIDRS};
use crate::{Action, Controller, Now, Plan, WorkKey};
use ipnet::IpNet;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use raftsman_state::{Change, Object, View};
use serde_json::json;
use std::net::IpAddr;

/// Holds a range while addresses of it are in use.
const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";

/// The controller of the ranges of Services.
pub struct ServiceCidrs;

fn blocks(range: &ServiceCIDR) -> Vec<IpNet> {
    let texts = range.spec.iter().flat_map(|spec| spec.cidrs.iter().flatten());
    texts.filter_map(|text| text.parse().ok()).collect()
}

/// The ranges that stay.
fn others(view: &View, key: &WorkKey) -> Vec<IpNet> {
    let others = view.list(&SERVICE_CIDRS, None).filter(|object| object.key != *key && !object.meta.deleting);
    others.filter_map(|object| objects::decode::<ServiceCIDR>(object)).flat_map(|range| blocks(&range)).collect()
}

/// An address that no range would have without these.
fn orphan(view: &View, own: &[IpNet], others: &[IpNet]) -> Option<IpAddr> {
    let ip = |object: &Object| object.key.name().parse::<IpAddr>().ok();
    let has = |ranges: &[IpNet], ip: &IpAddr| ranges.iter().any(|range| range.contains(ip));
    let managed = |object: &&std::sync::Arc<Object>| {
        object.meta.label("ipaddress.kubernetes.io/managed-by") == Some("ipallocator.k8s.io")
    };
    let mut all = view.list(&IP_ADDRESSES, None).filter(managed).filter_map(|object| ip(object));
    all.find(|ip| has(own, ip) && !has(others, ip))
}

impl Controller for ServiceCidrs {
    fn name(&self) -> &'static str {
        "service-cidr-controller"
    }

    fn wants(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        let waiting = || {
            let waiting = view.list(&SERVICE_CIDRS, None).filter(|object| object.meta.deleting);
            waiting.map(|object| object.key.clone()).collect::<Vec<_>>()
        };
        if key.resource == *SERVICE_CIDRS {
            let mut keys = waiting();
            keys.push(key.clone());
            return keys;
        }
        if change.deleted && key.resource == *IP_ADDRESSES { waiting() } else { Vec::new() }
    }

    fn all(&self, view: &View) -> Vec<WorkKey> {
        objects::keys(view, &SERVICE_CIDRS)
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some((object, range)) = objects::get::<ServiceCIDR>(view, key) else {
            return plan;
        };
        let held = range.metadata.finalizers.clone().unwrap_or_default();
        let is_held = held.iter().any(|one| one == FINALIZER);
        let (status, reason, message) = if !object.meta.deleting {
            if !is_held {
                let all: Vec<&str> = held.iter().map(String::as_str).chain([FINALIZER]).collect();
                // Ready with the plan that follows: before it is held, it could go with addresses in use.
                plan.push(Action::patch(&object, json!({ "metadata": { "finalizers": all } })));
                return plan;
            }
            ("True", "Ready", "Kubernetes Service CIDR is ready".to_owned())
        } else {
            let Some(ip) = orphan(view, &blocks(&range), &others(view, key)) else {
                let left: Vec<&String> = held.iter().filter(|one| *one != FINALIZER).collect();
                if is_held {
                    plan.push(Action::patch(&object, json!({ "metadata": { "finalizers": left } })));
                }
                return plan;
            };
            let why = format!(
                "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR: {ip}"
            );
            ("False", "Terminating", why)
        };
        let mut conditions = range.status.as_ref().and_then(|status| status.conditions.clone());
        let same = |known: &Condition| (known.status.as_str(), known.reason.as_str()) == (status, reason);
        if !crate::conditions::get(&conditions, "Ready").is_some_and(same) {
            let ready = Condition {
                type_: "Ready".to_owned(),
                status: status.to_owned(),
                reason: reason.to_owned(),
                message,
                last_transition_time: Time(now.time),
                observed_generation: None,
            };
            crate::conditions::set(&mut conditions, ready);
            plan.push(Action::patch_status(&object, json!({ "status": { "conditions": conditions } })));
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;
    use raftsman_api::value::{At, set};

    fn address(ip: &str) -> serde_json::Value {
        let labels = json!({ "ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io" });
        json!({ "apiVersion": "networking.k8s.io/v1", "kind": "IPAddress", "metadata": { "name": ip, "labels": labels } })
    }

    #[test]
    fn a_range_is_ready_and_goes_when_nobody_needs_it() {
        let mut cluster = Cluster::default();
        let range = |name: &str, block: &str| json!({ "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": { "name": name }, "spec": { "cidrs": [block] } });
        let key = cluster.put(range("more", "10.97.0.0/24")).key.clone();
        cluster.step(&ServiceCidrs, &key);
        cluster.step(&ServiceCidrs, &key);
        let ready = |cluster: &Cluster| cluster.json(&key).list("status.conditions")[0].text("status").to_owned();
        assert_eq!(ready(&cluster), "True");
        let ip = cluster.put(address("10.97.0.7")).key.clone();
        cluster.edit(&key, |range| set(range, "metadata.deletionTimestamp", "2026-01-02T03:04:05Z"));
        cluster.step(&ServiceCidrs, &key);
        assert_eq!(ready(&cluster), "False");
        // Another range has the address, or nobody needs it.
        let wider = cluster.put(range("wider", "10.97.0.0/16")).key.clone();
        let now = cluster.now();
        assert!(ServiceCidrs.plan(&cluster.view(), &key, &now).to_string().contains(r#"{"finalizers":[]}"#));
        cluster.remove(&wider);
        assert!(ServiceCidrs.plan(&cluster.view(), &key, &now).is_empty());
        cluster.remove(&ip);
        assert!(ServiceCidrs.plan(&cluster.view(), &key, &now).to_string().contains(r#"{"finalizers":[]}"#));
    }
}
