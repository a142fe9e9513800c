//! What NetworkPolicies and tenancy impose on each pod, and the node's record of it.
//!
//! A pod without policies is open, so the policies in the cache show a pod's restrictions only while they are known to
//! be complete. They are not after a start, because a file may be lost; nor during a full sync, which may come from
//! restored masters; nor for an orphan, whose policies the restored masters may lack. In those cases a pod's
//! record applies. It also exists for an open pod, so a missing record means "unknown", never "open".

use super::intersection::{allows_everything, intersection};
use super::{Name, ObjectCache};
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::isolation::{AllowRule, Isolation, Protocol};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The restrictions of one pod. A direction is `None` if no policy isolates it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Restrictions {
    /// The pod's UID. A later pod of the same name has its own restrictions.
    uid: String,
    pub ingress: Option<Vec<AllowRule>>,
    pub egress: Option<Vec<AllowRule>>,
    /// Set for a tenant's pod: the pods that may connect to it if `ingress` is `None`.
    pub tenant_ingress: Option<Vec<AllowRule>>,
}

impl Restrictions {
    /// Allows nothing. It is that of a tenant, because any other pod reaches its own host whatever its policies say.
    fn closed(pod: &Pod) -> Self {
        Self { uid: uid(pod), ingress: Some(Vec::new()), egress: Some(Vec::new()), tenant_ingress: Some(Vec::new()) }
    }

    /// Allows only what both allow. Nothing is ever opened, because `other` may be older than this.
    fn tightened_by(self, other: Self) -> Self {
        let ingress = match (&self.ingress, &self.tenant_ingress, &other.ingress) {
            // A policy replaces a tenant's default rules, which must go on applying.
            (None, Some(default), Some(rules)) => (!allows_everything(rules)).then(|| intersection(default, rules)),
            _ => tightened(self.ingress, other.ingress),
        };

        Self {
            uid: self.uid,
            ingress,
            egress: tightened(self.egress, other.egress),
            tenant_ingress: self.tenant_ingress.or(other.tenant_ingress),
        }
    }
}

fn tightened(recorded: Option<Vec<AllowRule>>, current: Option<Vec<AllowRule>>) -> Option<Vec<AllowRule>> {
    match (recorded, current) {
        (Some(recorded), Some(current)) => Some(intersection(&recorded, &current)),
        (recorded, current) => recorded.or(current),
    }
}

/// The recorded restrictions of the node's pods.
#[derive(Debug, Default)]
pub(super) struct Records {
    by_pod: BTreeMap<Name, Restrictions>,
    /// The policies in the cache may be incomplete.
    is_in_force: bool,
    /// Pods that changed since they were recorded.
    pub(super) stale_pods: BTreeSet<Name>,
    /// Namespaces whose policies changed since their pods were recorded.
    pub(super) stale_namespaces: BTreeSet<String>,
}

impl Records {
    fn get(&self, name: &Name, pod: &Pod) -> Option<&Restrictions> {
        self.by_pod.get(name).filter(|record| record.uid == pod.metadata.uid.as_deref().unwrap_or_default())
    }
}

/// A record to store or, if `None`, to delete.
pub type RecordUpdate = (Name, Option<Restrictions>);

impl ObjectCache {
    /// The pod's restrictions. If they are unknown, they allow nothing.
    pub fn restrictions(&self, pod: &Pod) -> Restrictions {
        self.restrictions_of(&pod_name(pod), pod)
    }

    pub(super) fn restrictions_of(&self, name: &Name, pod: &Pod) -> Restrictions {
        let mut restrictions = self.known_restrictions(name, pod);

        // A tenant is kept off the hosts by their addresses, so it would reach a host that the cache lacks.
        if self.losses.nodes && restrictions.tenant_ingress.is_some() {
            restrictions.egress = Some(Vec::new());
        }

        restrictions
    }

    fn known_restrictions(&self, name: &Name, pod: &Pod) -> Restrictions {
        if !self.follows_record(name) {
            return self.restrictions_by_policies(name, pod);
        }

        match self.records.get(name, pod) {
            Some(record) => record.clone(),
            // A static pod must run on a node that has never reached a master.
            None if self.is_static(name) => self.restrictions_by_policies(name, pod),
            None => Restrictions::closed(pod),
        }
    }

    /// Whether the node knows the pod's restrictions. If not, the pod must not start.
    pub fn knows_restrictions(&self, pod: &Pod) -> bool {
        let name = pod_name(pod);
        !self.follows_record(&name) || self.is_static(&name) || self.records.get(&name, pod).is_some()
    }

    pub(super) fn is_recorded_as_tenant(&self, pod: &Pod) -> bool {
        self.records.get(&pod_name(pod), pod).is_some_and(|record| record.tenant_ingress.is_some())
    }

    /// Adds a record that an earlier agent stored.
    pub fn load_record(&mut self, name: Name, record: Restrictions) {
        self.records.stale_pods.insert(name.clone());
        self.records.by_pod.insert(name, record);
    }

    /// Makes the records apply to all pods, until the next [`Self::record_restrictions`].
    pub fn distrust_policies(&mut self) {
        self.records.is_in_force = true;
    }

    /// Updates the records, and returns those that changed. Call it only when the cache has all policies of the pods
    /// that the masters know, and [`Freshness::orphaned_pods`](super::Freshness::orphaned_pods) lists the others.
    pub fn record_restrictions(&mut self) -> Vec<RecordUpdate> {
        let was_in_force = std::mem::take(&mut self.records.is_in_force);
        let namespaces = std::mem::take(&mut self.records.stale_namespaces);
        let mut stale = std::mem::take(&mut self.records.stale_pods);
        if was_in_force || !namespaces.is_empty() {
            let names = self.pods().map(|(name, _)| name);
            stale.extend(names.filter(|name| was_in_force || namespaces.contains(&name.0)).cloned());
        }

        let mut updates = Vec::new();
        for name in stale {
            let record = self.next_record(&name);
            if record.as_ref() == self.records.by_pod.get(&name) {
                continue;
            }

            match &record {
                Some(record) => self.records.by_pod.insert(name.clone(), record.clone()),
                None => self.records.by_pod.remove(&name),
            };
            self.network_policies.touch_pod(&name);
            updates.push((name, record));
        }

        updates
    }

    fn next_record(&self, name: &Name) -> Option<Restrictions> {
        let pod = self.pod(name)?;
        let current = self.restrictions_by_policies(name, pod);
        if !self.freshness.orphaned_pods.contains(name) {
            return Some(current);
        }

        // No master can replace an orphan's lost record.
        Some(self.records.get(name, pod)?.clone().tightened_by(current))
    }

    fn follows_record(&self, name: &Name) -> bool {
        self.records.is_in_force || self.freshness.orphaned_pods.contains(name)
    }

    fn restrictions_by_policies(&self, (namespace, _): &Name, pod: &Pod) -> Restrictions {
        let policies = self.network_policies.policies(namespace);
        let Isolation { ingress, egress } =
            Isolation::from_policies(|key| label(pod, key), &named_ports(pod), policies);
        let tenant_ingress = self.network_policies.default_ingress(namespace).map(<[AllowRule]>::to_vec);

        Restrictions { uid: uid(pod), ingress, egress, tenant_ingress }
    }
}

fn uid(pod: &Pod) -> String {
    pod.metadata.uid.clone().unwrap_or_default()
}

fn pod_name(pod: &Pod) -> Name {
    (pod.metadata.namespace.clone().unwrap_or_default(), pod.metadata.name.clone().unwrap_or_default())
}

pub(super) fn label<'a>(pod: &'a Pod, key: &str) -> Option<&'a str> {
    pod.metadata.labels.as_ref()?.get(key).map(String::as_str)
}

/// Returns the named ports of the pod's containers.
fn named_ports(pod: &Pod) -> Vec<(String, Protocol, u16)> {
    let spec = pod.spec.iter();
    let containers = spec.flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let ports = containers.flat_map(|container| container.ports.iter().flatten());
    let named = ports.filter_map(|port| {
        let protocol = Protocol::from_name(port.protocol.as_deref())?;
        Some((port.name.clone()?, protocol, u16::try_from(port.container_port).ok()?))
    });
    named.collect()
}
