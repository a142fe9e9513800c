//! Applies the masters' puts and deletes to the cache, and reports what they changed.

use super::{CONFIG_MAPS, Change, Name, ObjectCache, SECRETS, bound_claim, service_of};
use crate::pod::normalize_pod;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use k8s_openapi::api::storage::v1::VolumeAttachment;
use raftsman_api::backend::SETTINGS_RESOURCE;
use raftsman_api::certificates::TRUST_BUNDLES;
use raftsman_api::devices::CLAIMS as DEVICE_CLAIMS;
use raftsman_api::federation::{CLUSTER_NETWORKS, ClusterNetwork};
use raftsman_api::isolation::{ADDRESSES, AddressSetChunk, CompiledPolicy, POLICIES, Policy, TENANT_POLICY};
use raftsman_api::load_balancer::{RESERVATIONS, Reservation, UNRESPONSIVE_NODES};
use raftsman_network::MASTER_ADDRESSES;
use raftsman_pki::{CA_RECORDS, MEMBER_RECORDS, RENEWAL_ORDERS, REVOCATIONS};
use std::sync::Arc;

const RUNTIME_CLASSES: &str = "node.k8s.io/runtimeclasses";
const SERVICE_CIDRS: &str = "networking.k8s.io/servicecidrs";
const CSI_DRIVERS: &str = "storage.k8s.io/csidrivers";
const VOLUME_ATTACHMENTS: &str = "storage.k8s.io/volumeattachments";

fn decode<T: serde::de::DeserializeOwned>(json: &[u8]) -> Result<Arc<T>, serde_json::Error> {
    serde_json::from_slice(json).map(Arc::new)
}

/// A policy that cannot be decoded may select any pod of its namespace, so it isolates them all and allows nothing.
fn decode_policy(name: &Name, json: &[u8]) -> Result<CompiledPolicy, serde_json::Error> {
    serde_json::from_slice(json).or_else(|error| {
        tracing::error!(namespace = name.0, name = name.1, %error, "cannot decode a NetworkPolicy; it denies everything");

        let default_ingress = (name.1 == TENANT_POLICY).then(Vec::new);
        let closed = Policy { ingress: Some(Vec::new()), egress: Some(Vec::new()), default_ingress, ..Policy::default() };
        CompiledPolicy::try_from(closed).map_err(|_| error)
    })
}

impl ObjectCache {
    /// Adds or replaces an object and returns the resulting changes. Resources that the agent does not need are
    /// ignored.
    ///
    /// # Errors
    ///
    /// The JSON cannot be decoded as that resource.
    pub fn put(&mut self, resource: &str, name: &Name, json: &[u8]) -> Result<Vec<Change>, serde_json::Error> {
        let key = name.clone();
        Ok(match resource {
            "pods" => {
                self.network_policies.touch_pod(name);
                self.records.stale_pods.insert(name.clone());
                let mut pod: Pod = serde_json::from_slice(json)?;
                normalize_pod(&mut pod);
                let pod = Arc::new(pod);

                if self.static_pods.put_api_pod(&key, &pod) {
                    self.pods.remove(&key);
                } else {
                    self.pods.insert(key.clone(), pod);
                }
                vec![Change::Pod(key)]
            }
            "namespaces" => {
                let namespace: serde_json::Value = serde_json::from_slice(json)?;
                if let Some(uid) = namespace["metadata"]["uid"].as_str() {
                    self.namespace_uids.send_modify(|uids| drop(uids.insert(key.1, uid.to_owned())));
                }
                Vec::new()
            }
            SECRETS => {
                let secret = self.decode_content(SECRETS, name, json)?;
                self.secrets.insert(key.clone(), secret);
                vec![Change::Secret(key)]
            }
            CONFIG_MAPS => {
                let config_map = self.decode_content(CONFIG_MAPS, name, json)?;
                self.config_maps.insert(key.clone(), config_map);
                vec![Change::ConfigMap(key)]
            }
            TRUST_BUNDLES => {
                self.trust_bundles.insert(key.1, decode(json)?);
                vec![Change::TrustBundle]
            }
            RUNTIME_CLASSES => {
                self.runtime_classes.insert(key.1, decode(json)?);
                Vec::new()
            }
            "services" => {
                self.services.insert(key.clone(), decode(json)?);
                vec![Change::Service(key)]
            }
            SERVICE_CIDRS => {
                let object: ServiceCIDR = serde_json::from_slice(json)?;
                let cidrs = object.spec.and_then(|spec| spec.cidrs).unwrap_or_default();
                self.service_cidrs.insert(key.1, cidrs.iter().filter_map(|cidr| cidr.parse().ok()).collect());
                vec![Change::ServiceCidrs]
            }
            "persistentvolumeclaims" => {
                self.claims.insert(key.clone(), decode(json)?);
                vec![Change::Claim(key)]
            }
            DEVICE_CLAIMS => {
                self.device_claims.insert(key.clone(), decode(json)?);
                vec![Change::Claim(key)]
            }
            "persistentvolumes" => {
                let volume: Arc<PersistentVolume> = decode(json)?;
                let claim = bound_claim(&volume);
                self.volumes.insert(key.1.clone(), volume);
                claim.map(Change::Claim).into_iter().chain([Change::Volume(key.1)]).collect()
            }
            CSI_DRIVERS => {
                self.drivers.insert(key.1.clone(), decode(json)?);
                vec![Change::Driver(key.1)]
            }
            VOLUME_ATTACHMENTS => {
                let attachment: Arc<VolumeAttachment> = decode(json)?;
                let claim = self.claim_of_attachment(&attachment);
                self.attachments.insert(key.1, attachment);
                claim.map(Change::Claim).into_iter().collect()
            }
            "nodes" => {
                self.nodes.insert(key.1.clone(), decode(json)?);
                vec![Change::Node(key.1)]
            }
            CA_RECORDS => {
                self.ca_record.send_replace(serde_json::from_slice(json)?);
                Vec::new()
            }
            RENEWAL_ORDERS => {
                let order = serde_json::from_slice(json)?;
                self.renewal_orders.send_modify(|orders| drop(orders.insert(key.1, order)));
                Vec::new()
            }
            REVOCATIONS | MEMBER_RECORDS => {
                self.revocations.put(resource, &key.1, json);
                Vec::new()
            }
            UNRESPONSIVE_NODES => self
                .unresponsive_nodes
                .insert(key.1.clone())
                .then_some(Change::Responsiveness(key.1))
                .into_iter()
                .collect(),
            RESERVATIONS => {
                let Ok(address) = key.1.parse() else { return Ok(Vec::new()) };
                let Reservation { node, .. } = serde_json::from_slice(json)?;
                let before = self.announcers.insert(address, node.clone());
                (before != Some(node)).then_some(Change::Address(address)).into_iter().collect()
            }
            "discovery.k8s.io/endpointslices" => {
                let slice: Arc<EndpointSlice> = decode(json)?;
                let mut changes = self.remove_slice(&key);

                let service = service_of(&key, &slice);
                self.slices_by_node.insert(&key, &slice);
                self.slices.insert(key.clone(), slice);
                if let Some(service) = service {
                    self.slices_by_service.entry(service.clone()).or_default().insert(key.1);
                    changes.push(Change::Service(service));
                }

                changes.dedup();
                changes
            }
            POLICIES => {
                self.network_policies.put_policy(name, decode_policy(name, json)?);
                self.records.stale_namespaces.insert(key.0);
                vec![Change::Policies]
            }
            SETTINGS_RESOURCE => {
                let before = std::mem::replace(&mut self.backend, serde_json::from_slice(json)?);
                (before != self.backend).then_some(Change::Backend).into_iter().collect()
            }
            MASTER_ADDRESSES => {
                self.master_addresses.insert(key.1, serde_json::from_slice(json)?);
                vec![Change::Backend]
            }
            CLUSTER_NETWORKS => {
                self.cluster_networks.insert(key.1, Arc::new(ClusterNetwork::from_object(json)?));
                vec![Change::Backend]
            }
            ADDRESSES => {
                // The previous version may allow an address that has since gone to another pod.
                let addresses = serde_json::from_slice(json).unwrap_or_else(|error| {
                    tracing::error!(name = name.1, %error, "cannot decode the peers of a NetworkPolicy; allowing none");
                    AddressSetChunk::default()
                });
                self.network_policies.put_addresses(&name.1, addresses);
                vec![Change::Policies]
            }
            _ => Vec::new(),
        })
    }

    pub fn delete(&mut self, resource: &str, name: &Name) -> Vec<Change> {
        let key = || name.clone();
        match resource {
            "pods" => {
                self.network_policies.touch_pod(name);
                self.records.stale_pods.insert(name.clone());
                let existed = self.pods.remove(name).is_some() | self.static_pods.remove_api_pod(name);
                existed.then(|| Change::Pod(key())).into_iter().collect()
            }
            "namespaces" => {
                self.namespace_uids.send_modify(|uids| drop(uids.remove(&name.1)));
                Vec::new()
            }
            SECRETS => {
                let existed = self.secrets.remove(name).is_some() | self.unreadable.remove(&(SECRETS, key()));
                existed.then(|| Change::Secret(key())).into_iter().collect()
            }
            CONFIG_MAPS => {
                let existed = self.config_maps.remove(name).is_some() | self.unreadable.remove(&(CONFIG_MAPS, key()));
                existed.then(|| Change::ConfigMap(key())).into_iter().collect()
            }
            TRUST_BUNDLES => self.trust_bundles.remove(&name.1).map(|_| Change::TrustBundle).into_iter().collect(),
            RUNTIME_CLASSES => {
                self.runtime_classes.remove(&name.1);
                Vec::new()
            }
            "services" => self.services.remove(name).map(|_| Change::Service(key())).into_iter().collect(),
            SERVICE_CIDRS => self.service_cidrs.remove(&name.1).map(|_| Change::ServiceCidrs).into_iter().collect(),
            "nodes" => self.nodes.remove(&name.1).map(|_| Change::Node(name.1.clone())).into_iter().collect(),
            "persistentvolumeclaims" => self.claims.remove(name).map(|_| Change::Claim(key())).into_iter().collect(),
            DEVICE_CLAIMS => self.device_claims.remove(name).map(|_| Change::Claim(key())).into_iter().collect(),
            "persistentvolumes" => {
                self.volumes.remove(&name.1).map(|_| Change::Volume(name.1.clone())).into_iter().collect()
            }
            CSI_DRIVERS => self.drivers.remove(&name.1).map(|_| Change::Driver(name.1.clone())).into_iter().collect(),
            VOLUME_ATTACHMENTS => {
                let removed = self.attachments.remove(&name.1);
                let claim = removed.and_then(|attachment| self.claim_of_attachment(&attachment));
                claim.map(Change::Claim).into_iter().collect()
            }
            "discovery.k8s.io/endpointslices" => self.remove_slice(name),
            RENEWAL_ORDERS => {
                self.renewal_orders.send_modify(|orders| drop(orders.remove(&name.1)));
                Vec::new()
            }
            REVOCATIONS | MEMBER_RECORDS => {
                self.revocations.delete(resource, &name.1);
                Vec::new()
            }
            UNRESPONSIVE_NODES => self
                .unresponsive_nodes
                .remove(&name.1)
                .then(|| Change::Responsiveness(name.1.clone()))
                .into_iter()
                .collect(),
            RESERVATIONS => {
                let address = name.1.parse().ok().filter(|address| self.announcers.remove(address).is_some());
                address.map(Change::Address).into_iter().collect()
            }
            SETTINGS_RESOURCE => {
                let before = std::mem::take(&mut self.backend);
                (before != self.backend).then_some(Change::Backend).into_iter().collect()
            }
            MASTER_ADDRESSES => self.master_addresses.remove(&name.1).map(|_| Change::Backend).into_iter().collect(),
            CLUSTER_NETWORKS => self.cluster_networks.remove(&name.1).map(|_| Change::Backend).into_iter().collect(),
            POLICIES => {
                self.records.stale_namespaces.insert(name.0.clone());
                self.network_policies.delete_policy(name).then_some(Change::Policies).into_iter().collect()
            }
            ADDRESSES => {
                self.network_policies.delete_addresses(&name.1).then_some(Change::Policies).into_iter().collect()
            }
            _ => Vec::new(),
        }
    }

    /// Decodes a Secret or ConfigMap, and remembers whether that failed.
    fn decode_content<T: serde::de::DeserializeOwned>(
        &mut self,
        resource: &'static str,
        name: &Name,
        json: &[u8],
    ) -> Result<Arc<T>, serde_json::Error> {
        let decoded = decode(json);
        if decoded.is_ok() {
            self.unreadable.remove(&(resource, name.clone()));
        } else {
            self.unreadable.insert((resource, name.clone()));
        }

        decoded
    }

    fn remove_slice(&mut self, name: &Name) -> Vec<Change> {
        let Some(old) = self.slices.remove(name) else {
            return Vec::new();
        };
        self.slices_by_node.remove(name, &old);

        let Some(service) = service_of(name, &old) else {
            return Vec::new();
        };

        if let Some(slices) = self.slices_by_service.get_mut(&service) {
            slices.remove(&name.1);
            if slices.is_empty() {
                self.slices_by_service.remove(&service);
            }
        }

        vec![Change::Service(service)]
    }
}
