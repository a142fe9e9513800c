//! ServiceCIDR controller: marks a ServiceCIDR ready once it has the finalizer, and lets it be deleted only when no
//! IPAddress depends on it.
//!
//! Mirrors Kubernetes' `pkg/controller/servicecidrs/servicecidrs_controller.go`.

use ipnet::IpNet;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use raftsman_reconciler::objects::{self, IP_ADDRESSES, SERVICE_CIDRS};
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::{Change, Object, Resource, View};
use serde_json::json;
use std::net::IpAddr;

/// Blocks deletion while addresses of the range are in use.
const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";

pub struct ServiceCidrController;

fn cidrs(range: &ServiceCIDR) -> Vec<IpNet> {
    let texts = range.spec.iter().flat_map(|spec| spec.cidrs.iter().flatten());
    texts.filter_map(|text| text.parse().ok()).collect()
}

/// The CIDRs of all other ServiceCIDRs that are not terminating.
fn other_cidrs(view: &View, key: &WorkKey) -> Vec<IpNet> {
    let others = view.list(&SERVICE_CIDRS, None).filter(|object| object.key != *key && !object.meta.deleting);
    others.filter_map(|object| objects::decode::<ServiceCIDR>(object)).flat_map(|range| cidrs(&range)).collect()
}

/// An allocated IP that is in `own` but not in `others`.
fn find_orphaned_ip(view: &View, own: &[IpNet], others: &[IpNet]) -> Option<IpAddr> {
    let ip = |object: &Object| object.key.name().parse::<IpAddr>().ok();
    let contains = |ranges: &[IpNet], ip: &IpAddr| ranges.iter().any(|range| range.contains(ip));
    let managed = |object: &&std::sync::Arc<Object>| {
        object.meta.label("ipaddress.kubernetes.io/managed-by") == Some("ipallocator.k8s.io")
    };
    let mut all = view.list(&IP_ADDRESSES, None).filter(managed).filter_map(|object| ip(object));
    all.find(|ip| contains(own, ip) && !contains(others, ip))
}

impl Controller for ServiceCidrController {
    fn name(&self) -> &'static str {
        "service-cidr-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        [&*SERVICE_CIDRS, &*IP_ADDRESSES].contains(&resource)
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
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

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        objects::keys(view, &SERVICE_CIDRS)
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some((object, range)) = objects::get::<ServiceCIDR>(view, key) else {
            return plan;
        };

        let finalizers = range.metadata.finalizers.clone().unwrap_or_default();
        let has_finalizer = finalizers.iter().any(|finalizer| finalizer == FINALIZER);
        let (status, reason, message) = if !object.meta.deleting {
            if !has_finalizer {
                let all: Vec<&str> = finalizers.iter().map(String::as_str).chain([FINALIZER]).collect();
                // The next plan sets Ready: without the finalizer, the range could be deleted with addresses in use.
                plan.push(Action::patch(&object, json!({ "metadata": { "finalizers": all } })));
                return plan;
            }
            ("True", "Ready", "Kubernetes Service CIDR is ready".to_owned())
        } else {
            let Some(ip) = find_orphaned_ip(view, &cidrs(&range), &other_cidrs(view, key)) else {
                let remaining: Vec<&String> = finalizers.iter().filter(|finalizer| *finalizer != FINALIZER).collect();
                if has_finalizer {
                    plan.push(Action::patch(&object, json!({ "metadata": { "finalizers": remaining } })));
                }
                return plan;
            };

            let detail = format!(
                "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR: {ip}"
            );
            ("False", "Terminating", detail)
        };

        let mut conditions = range.status.as_ref().and_then(|status| status.conditions.clone());
        let same = |condition: &Condition| (condition.status.as_str(), condition.reason.as_str()) == (status, reason);
        if !raftsman_apimachinery::conditions::get(&conditions, "Ready").is_some_and(same) {
            let ready = Condition {
                type_: "Ready".to_owned(),
                status: status.to_owned(),
                reason: reason.to_owned(),
                message,
                last_transition_time: Time(now.time),
                observed_generation: None,
            };
            raftsman_apimachinery::conditions::set(&mut conditions, ready);
            plan.push(Action::patch_status(&object, json!({ "status": { "conditions": conditions } })));
        }

        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_apimachinery::value::{At, set};
    use raftsman_reconciler::testing::Cluster;

    fn address(ip: &str) -> serde_json::Value {
        let labels = json!({ "ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io" });
        json!({ "apiVersion": "networking.k8s.io/v1", "kind": "IPAddress", "metadata": { "name": ip, "labels": labels } })
    }

    #[test]
    fn service_cidr_becomes_ready_and_is_released_when_unused() {
        let mut cluster = Cluster::default();
        let range = |name: &str, cidr: &str| json!({ "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": { "name": name }, "spec": { "cidrs": [cidr] } });
        let key = cluster.put(range("more", "10.97.0.0/24")).key.clone();

        cluster.step(&ServiceCidrController, &key);
        cluster.step(&ServiceCidrController, &key);
        let ready = |cluster: &Cluster| cluster.json(&key).list("status.conditions")[0].text("status").to_owned();
        assert_eq!(ready(&cluster), "True");

        let ip = cluster.put(address("10.97.0.7")).key.clone();
        cluster.edit(&key, |range| set(range, "metadata.deletionTimestamp", "2026-01-02T03:04:05Z"));
        cluster.step(&ServiceCidrController, &key);
        assert_eq!(ready(&cluster), "False");

        // The finalizer is removed if another range covers the IP, or once the IP is freed.
        let wider = cluster.put(range("wider", "10.97.0.0/16")).key.clone();
        let now = cluster.now();
        assert!(ServiceCidrController.plan(&cluster.view(), &key, &now).to_string().contains(r#"{"finalizers":[]}"#));

        cluster.remove(&wider);
        assert!(ServiceCidrController.plan(&cluster.view(), &key, &now).is_empty());

        cluster.remove(&ip);
        assert!(ServiceCidrController.plan(&cluster.view(), &key, &now).to_string().contains(r#"{"finalizers":[]}"#));
    }
}
