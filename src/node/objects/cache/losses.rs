//! What the node's disk has lost of the cached objects. Until a master sends them again, their absence allows nothing.

use super::references::mounted_objects;
use super::{Change, Name, ObjectCache, SECRETS, is_tenant_pod};
use k8s_openapi::api::core::v1::Pod;
use raftsman_config::Role;
use raftsman_pki::{HostIdentity, Rejection};

/// The lists that may be incomplete.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Losses {
    pub revocations: bool,
    pub nodes: bool,
    /// Secrets and ConfigMaps.
    pub references: bool,
}

/// Why the node rejects another host's certificate.
#[derive(Debug, thiserror::Error)]
pub enum HostRejection {
    #[error(transparent)]
    Rejected(#[from] Rejection),
    #[error("this node accepts no host until a master has sent it the list of revoked certificates")]
    RevocationsUnknown,
}

impl ObjectCache {
    pub fn losses(&self) -> Losses {
        self.losses
    }

    /// Returns the changes for the network, and for the pods that waited for an object which turns out not to exist.
    pub fn set_losses(&mut self, losses: Losses) -> Vec<Change> {
        let before = std::mem::replace(&mut self.losses, losses);

        let mut changes = if before.references && !losses.references { self.absent_references() } else { Vec::new() };
        if before.nodes != losses.nodes {
            changes.extend(self.touch_tenants());
        }

        changes
    }

    fn absent_references(&self) -> Vec<Change> {
        let mut changes = Vec::new();

        for ((namespace, _), pod) in self.pods() {
            for (resource, name) in pod.spec.iter().flat_map(mounted_objects) {
                let name = (namespace.clone(), name.to_owned());
                if !self.has_reference(resource, &name) {
                    changes.push(if resource == SECRETS { Change::Secret(name) } else { Change::ConfigMap(name) });
                }
            }
        }

        changes
    }

    fn has_reference(&self, resource: &str, name: &Name) -> bool {
        if resource == SECRETS { self.secrets.contains_key(name) } else { self.config_maps.contains_key(name) }
    }

    fn touch_tenants(&mut self) -> Option<Change> {
        let tenants = self.pods().filter(|(_, pod)| is_tenant_pod(pod, self));
        let names: Vec<Name> = tenants.map(|(name, _)| name.clone()).collect();
        names.iter().for_each(|name| self.network_policies.touch_pod(name));

        (!names.is_empty()).then_some(Change::Policies)
    }

    /// Checks that a host's certificate currently grants the role.
    ///
    /// # Errors
    ///
    /// It does not, or it may have been revoked.
    pub fn check_host(&self, host: &HostIdentity, role: Role) -> Result<(), HostRejection> {
        if self.losses.revocations {
            return Err(HostRejection::RevocationsUnknown);
        }

        Ok(self.revocations.check(host, role)?)
    }

    /// The time of issue up to which [`Self::check_host`] rejects a node's certificates.
    pub fn node_revoked_until(&self, node: &str) -> Option<i64> {
        if self.losses.revocations { Some(i64::MAX) } else { self.revocations.node_revoked_until(node) }
    }

    /// Describes a Secret or ConfigMap of the pod that the node cannot read, or may have lost. The pod must wait for it even
    /// if it is optional, or its volume would be emptied and its containers would start without it.
    pub fn unreadable_reference(&self, pod: &Pod) -> Option<String> {
        if self.unreadable.is_empty() && !self.losses.references {
            return None;
        }

        let namespace = pod.metadata.namespace.clone().unwrap_or_default();
        let (resource, name) = mounted_objects(pod.spec.as_ref()?).find(|(resource, name)| {
            let name = (namespace.clone(), (*name).to_owned());

            (self.losses.references && !self.has_reference(resource, &name))
                || self.unreadable.contains(&(*resource, name))
        })?;

        let singular = if resource == SECRETS { "secret" } else { "configmap" };
        Some(format!("{singular} {name:?}"))
    }
}
