//! What the masters told this node: its pods, the Secrets, ConfigMaps and claims they name, services, endpoint slices, nodes.

mod asked;
mod change;
mod freshness;
mod isolation;
mod names;
mod statics;

pub use asked::Asked;
pub use change::{Change, Name};
pub use freshness::Freshness;
pub use isolation::{Isolations, Unsettled};
pub use names::{api_objects, claim_of, names};
use statics::Statics;

use crate::plan::gather;
use k8s_openapi::api::certificates::v1beta1::ClusterTrustBundle;
use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolume, PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::node::v1::RuntimeClass;
use k8s_openapi::api::resource::v1::ResourceClaim;
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};
use raftsman_api::backend::{Backend, SETTINGS};
use raftsman_api::certificates::TRUST_BUNDLES;
use raftsman_api::devices::CLAIMS as DEVICE_CLAIMS;
use raftsman_api::isolation::{ADDRESSES, POLICIES};
use raftsman_api::load_balancer::{RESERVATIONS, Reservation, SILENT};
use raftsman_api::volumes::{SCRUBBED_BY, recycle_epoch};
use raftsman_pki::{MEMBER_RECORDS, REVOCATIONS, RevocationList};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// The label that ties an endpoint slice to its service.
pub const SERVICE_LABEL: &str = "kubernetes.io/service-name";

const CLASSES: &str = "node.k8s.io/runtimeclasses";
const DRIVERS: &str = "storage.k8s.io/csidrivers";
const ATTACHMENTS: &str = "storage.k8s.io/volumeattachments";

/// The objects, decoded once.
#[derive(Debug, Default)]
pub struct World {
    /// Which of the objects are current.
    pub freshness: Freshness,
    pods: BTreeMap<Name, Arc<Pod>>,
    statics: Statics,
    secrets: BTreeMap<Name, Arc<Secret>>,
    config_maps: BTreeMap<Name, Arc<ConfigMap>>,
    trust_bundles: BTreeMap<String, Arc<ClusterTrustBundle>>,
    classes: BTreeMap<String, Arc<RuntimeClass>>,
    services: BTreeMap<Name, Arc<Service>>,
    slices: BTreeMap<Name, Arc<EndpointSlice>>,
    slices_of: BTreeMap<Name, BTreeSet<String>>,
    nodes: BTreeMap<String, Arc<Node>>,
    claims: BTreeMap<Name, Arc<PersistentVolumeClaim>>,
    device_claims: BTreeMap<Name, Arc<ResourceClaim>>,
    volumes: BTreeMap<String, Arc<PersistentVolume>>,
    drivers: BTreeMap<String, Arc<CSIDriver>>,
    attachments: BTreeMap<String, Arc<VolumeAttachment>>,
    /// Addresses of load balancers, each with the node that carries it.
    carriers: Carriers,
    /// Nodes whose machines do not answer.
    silent: Silent,
    isolations: Isolations,
    /// How nodes reach each other's pods.
    backend: Backend,
    /// Hosts whose certificates no longer count.
    pub revocations: RevocationList,
}

/// Nodes by the addresses of load balancers that they carry.
pub type Carriers = BTreeMap<IpAddr, String>;

/// Names of nodes whose machines do not answer.
pub type Silent = BTreeSet<String>;

/// A node's own addresses.
pub fn internal_ips(node: &Node) -> impl Iterator<Item = IpAddr> {
    let all = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    all.filter(|one| one.type_ == "InternalIP").filter_map(|one| one.address.parse().ok())
}

/// Where the agent of a node listens, if it is ready.
pub fn ready_agent(node: &Node) -> Option<SocketAddr> {
    let status = node.status.as_ref()?;
    status.conditions.iter().flatten().find(|one| one.type_ == "Ready" && one.status == "True")?;
    let port = status.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?.port;
    Some(SocketAddr::new(internal_ips(node).next()?, u16::try_from(port).ok()?))
}

fn decode<T: serde::de::DeserializeOwned>(json: &[u8]) -> Result<Arc<T>, serde_json::Error> {
    serde_json::from_slice(json).map(Arc::new)
}

/// The claim that a volume is for.
fn bound_to(volume: &PersistentVolume) -> Option<Name> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    Some((claim.namespace.clone()?, claim.name.clone()?))
}

/// The node that removes what is on a released volume.
pub fn scrubber(volume: &PersistentVolume) -> Option<&String> {
    let spec = volume.spec.as_ref()?;
    let released = volume.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Released");
    // Whoever wants to keep the data may have said so since.
    let goes = spec.persistent_volume_reclaim_policy.as_deref() == Some("Recycle") && spec.claim_ref.is_some();
    volume.metadata.annotations.as_ref()?.get(SCRUBBED_BY).filter(|_| released && goes)
}

impl World {
    /// Takes an object as it now is. Gives what is touched; nothing for resources that no agent needs.
    ///
    /// # Errors
    /// The object is no such object.
    pub fn put(&mut self, resource: &str, name: &Name, json: &[u8]) -> Result<Vec<Change>, serde_json::Error> {
        let key = name.clone();
        Ok(match resource {
            "pods" => {
                self.isolations.touch_pod(name);
                let mut pod: Pod = serde_json::from_slice(json)?;
                gather(&mut pod);
                let pod = Arc::new(pod);
                if self.statics.mirrored(&key, &pod) {
                    self.pods.remove(&key);
                } else {
                    self.pods.insert(key.clone(), pod);
                }
                vec![Change::Pod(key)]
            }
            "secrets" => {
                self.secrets.insert(key.clone(), decode(json)?);
                vec![Change::Secret(key)]
            }
            "configmaps" => {
                self.config_maps.insert(key.clone(), decode(json)?);
                vec![Change::ConfigMap(key)]
            }
            TRUST_BUNDLES => {
                self.trust_bundles.insert(key.1, decode(json)?);
                vec![Change::Trust]
            }
            CLASSES => {
                self.classes.insert(key.1, decode(json)?);
                Vec::new()
            }
            "services" => {
                self.services.insert(key.clone(), decode(json)?);
                vec![Change::Service(key)]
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
                let claim = bound_to(&volume);
                self.volumes.insert(key.1.clone(), volume);
                claim.map(Change::Claim).into_iter().chain([Change::Volume(key.1)]).collect()
            }
            DRIVERS => {
                self.drivers.insert(key.1.clone(), decode(json)?);
                vec![Change::Driver(key.1)]
            }
            ATTACHMENTS => {
                let attachment: Arc<VolumeAttachment> = decode(json)?;
                let claim = self.claim_of_attachment(&attachment);
                self.attachments.insert(key.1, attachment);
                claim.map(Change::Claim).into_iter().collect()
            }
            "nodes" => {
                self.nodes.insert(key.1.clone(), decode(json)?);
                vec![Change::Node(key.1)]
            }
            REVOCATIONS | MEMBER_RECORDS => {
                self.revocations.put(resource, &key.1, json);
                Vec::new()
            }
            SILENT => self.silent.insert(key.1).then_some(Change::Silence).into_iter().collect(),
            RESERVATIONS => {
                let Ok(address) = key.1.parse() else { return Ok(Vec::new()) };
                let Reservation { node, .. } = serde_json::from_slice(json)?;
                let before = self.carriers.insert(address, node.clone());
                (before != Some(node)).then_some(Change::Address(address)).into_iter().collect()
            }
            "discovery.k8s.io/endpointslices" => {
                let slice: Arc<EndpointSlice> = decode(json)?;
                let mut changes = self.remove_slice(&key);
                let service = slice.metadata.labels.as_ref().and_then(|labels| labels.get(SERVICE_LABEL)).cloned();
                self.slices.insert(key.clone(), slice);
                if let Some(service) = service {
                    let service = (key.0.clone(), service);
                    self.slices_of.entry(service.clone()).or_default().insert(key.1);
                    changes.push(Change::Service(service));
                }
                changes.dedup();
                changes
            }
            POLICIES => {
                self.isolations.put_policy(name, serde_json::from_slice(json)?);
                vec![Change::Policies]
            }
            SETTINGS => {
                let before = std::mem::replace(&mut self.backend, serde_json::from_slice(json)?);
                (before != self.backend).then_some(Change::Backend).into_iter().collect()
            }
            ADDRESSES => {
                self.isolations.put_addresses(&name.1, serde_json::from_slice(json)?);
                vec![Change::Policies]
            }
            _ => Vec::new(),
        })
    }

    /// The object is gone.
    pub fn delete(&mut self, resource: &str, name: &Name) -> Vec<Change> {
        let key = || name.clone();
        match resource {
            "pods" => {
                self.isolations.touch_pod(name);
                let known = self.pods.remove(name).is_some() | self.statics.unmirrored(name);
                known.then(|| Change::Pod(key())).into_iter().collect()
            }
            "secrets" => self.secrets.remove(name).map(|_| Change::Secret(key())).into_iter().collect(),
            "configmaps" => self.config_maps.remove(name).map(|_| Change::ConfigMap(key())).into_iter().collect(),
            TRUST_BUNDLES => self.trust_bundles.remove(&name.1).map(|_| Change::Trust).into_iter().collect(),
            CLASSES => {
                self.classes.remove(&name.1);
                Vec::new()
            }
            "services" => self.services.remove(name).map(|_| Change::Service(key())).into_iter().collect(),
            "nodes" => self.nodes.remove(&name.1).map(|_| Change::Node(name.1.clone())).into_iter().collect(),
            "persistentvolumeclaims" => self.claims.remove(name).map(|_| Change::Claim(key())).into_iter().collect(),
            DEVICE_CLAIMS => self.device_claims.remove(name).map(|_| Change::Claim(key())).into_iter().collect(),
            "persistentvolumes" => {
                self.volumes.remove(&name.1).map(|_| Change::Volume(name.1.clone())).into_iter().collect()
            }
            DRIVERS => self.drivers.remove(&name.1).map(|_| Change::Driver(name.1.clone())).into_iter().collect(),
            ATTACHMENTS => {
                let gone = self.attachments.remove(&name.1);
                let claim = gone.and_then(|attachment| self.claim_of_attachment(&attachment));
                claim.map(Change::Claim).into_iter().collect()
            }
            "discovery.k8s.io/endpointslices" => self.remove_slice(name),
            REVOCATIONS | MEMBER_RECORDS => {
                self.revocations.delete(resource, &name.1);
                Vec::new()
            }
            SILENT => self.silent.remove(&name.1).then_some(Change::Silence).into_iter().collect(),
            RESERVATIONS => {
                let address = name.1.parse().ok().filter(|address| self.carriers.remove(address).is_some());
                address.map(Change::Address).into_iter().collect()
            }
            SETTINGS => {
                let before = std::mem::take(&mut self.backend);
                (before != self.backend).then_some(Change::Backend).into_iter().collect()
            }
            POLICIES => self.isolations.delete_policy(name).then_some(Change::Policies).into_iter().collect(),
            ADDRESSES => self.isolations.delete_addresses(&name.1).then_some(Change::Policies).into_iter().collect(),
            _ => Vec::new(),
        }
    }

    fn remove_slice(&mut self, name: &Name) -> Vec<Change> {
        let Some(old) = self.slices.remove(name) else {
            return Vec::new();
        };
        let service = old.metadata.labels.as_ref().and_then(|labels| labels.get(SERVICE_LABEL)).cloned();
        let Some(service) = service.map(|service| (name.0.clone(), service)) else {
            return Vec::new();
        };
        if let Some(slices) = self.slices_of.get_mut(&service) {
            slices.remove(&name.1);
            if slices.is_empty() {
                self.slices_of.remove(&service);
            }
        }
        vec![Change::Service(service)]
    }

    /// A pod of this node, given by the masters or its own. A static pod takes precedence: no API user may stop it.
    pub fn pod(&self, name: &Name) -> Option<&Arc<Pod>> {
        self.statics.pod(name).or_else(|| self.pods.get(name))
    }

    /// The API pod that cannot run because a static pod has its name.
    pub fn displaced_pod(&self, name: &Name) -> Option<&Arc<Pod>> {
        self.pods.get(name).filter(|_| self.is_static(name))
    }

    /// All pods of this node.
    pub fn pods(&self) -> impl Iterator<Item = (&Name, &Arc<Pod>)> {
        self.pods.iter().filter(|(name, _)| !self.is_static(name)).chain(self.statics.pods())
    }

    /// These are the node's own pods now. Gives those that changed.
    pub fn set_statics(&mut self, pods: Vec<Pod>) -> Vec<Change> {
        let changed = self.statics.set(pods);
        changed.iter().for_each(|name| self.isolations.touch_pod(name));
        changed.into_iter().map(Change::Pod).collect()
    }

    /// The pod of this name is the node's own.
    pub fn is_static(&self, name: &Name) -> bool {
        self.statics.pod(name).is_some()
    }

    /// Whether the mirror of this static pod has a final phase that does not bind the pod.
    pub fn has_ended_mirror(&self, name: &Name) -> bool {
        self.statics.has_ended_mirror(name)
    }

    /// What the API should be told to show of the node's own pod of this name, if it does not show that: the pod, or nothing.
    pub fn mirror_due(&self, name: &Name) -> Option<Option<Pod>> {
        if self.pods.contains_key(name) { None } else { self.statics.mirror_due(name) }
    }

    /// Under which uid the masters know the pod with this uid; `None`: they do not know it yet.
    pub fn known_as(&self, name: &Name, uid: &str) -> Option<String> {
        if self.is_static(name) { self.statics.mirror_of(name, uid) } else { Some(uid.to_owned()) }
    }

    /// Under which uid the pod runs here that the masters know by this one.
    pub fn runs_as(&self, uid: String) -> String {
        self.statics.behind(&uid).cloned().unwrap_or(uid)
    }

    /// Names of mirrors, and of pods that should have one.
    pub fn mirrored(&self) -> impl Iterator<Item = &Name> {
        self.statics.names()
    }

    /// What network policies ask of the node's pods.
    pub fn isolations(&self) -> &Isolations {
        &self.isolations
    }

    /// What may have changed of that since the last call.
    pub fn take_unsettled(&mut self) -> Unsettled {
        self.isolations.take()
    }

    /// How nodes reach each other's pods.
    pub fn backend(&self) -> &Backend {
        &self.backend
    }

    /// A RuntimeClass.
    pub fn runtime_class(&self, name: &str) -> Option<&Arc<RuntimeClass>> {
        self.classes.get(name)
    }

    /// A Secret.
    pub fn secret(&self, namespace: &str, name: &str) -> Option<&Arc<Secret>> {
        self.secrets.get(&(namespace.to_owned(), name.to_owned()))
    }

    /// A ConfigMap.
    pub fn config_map(&self, namespace: &str, name: &str) -> Option<&Arc<ConfigMap>> {
        self.config_maps.get(&(namespace.to_owned(), name.to_owned()))
    }

    /// A claim.
    pub fn claim(&self, namespace: &str, name: &str) -> Option<&Arc<PersistentVolumeClaim>> {
        self.claims.get(&(namespace.to_owned(), name.to_owned()))
    }

    /// A claim of devices.
    pub fn device_claim(&self, namespace: &str, name: &str) -> Option<&Arc<ResourceClaim>> {
        self.device_claims.get(&(namespace.to_owned(), name.to_owned()))
    }

    /// A volume.
    pub fn volume(&self, name: &str) -> Option<&Arc<PersistentVolume>> {
        self.volumes.get(name)
    }

    /// The volumes that the masters have now, without cached ones.
    pub fn current_volumes(&self) -> impl Iterator<Item = &Arc<PersistentVolume>> {
        self.freshness.volumes.iter().filter_map(|name| self.volumes.get(name))
    }

    /// Whether this volume's order to recycle comes from a complete sync of the present stream, and from the masters' epoch.
    pub fn has_current_recycle_order(&self, name: &str) -> bool {
        let epoch = self.volume(name).and_then(|volume| recycle_epoch(volume));
        epoch.is_some() && epoch == self.freshness.epoch && self.freshness.volumes.contains(name)
    }

    /// Whether a pod needs this object to prepare its volumes or to start a container.
    pub fn is_needed_by(&self, pod: &Pod, resource: &str, name: &Name) -> bool {
        let change = match resource {
            "secrets" => Some(Change::Secret(name.clone())),
            "configmaps" => Some(Change::ConfigMap(name.clone())),
            "persistentvolumeclaims" => Some(Change::Claim(name.clone())),
            "persistentvolumes" => self.volume(&name.1).and_then(|volume| bound_to(volume)).map(Change::Claim),
            _ => None,
        };
        change.is_some_and(|change| names(pod, &change))
    }

    /// What a driver of volumes needs of its cluster, if somebody has said so.
    pub fn driver(&self, name: &str) -> Option<&Arc<CSIDriver>> {
        self.drivers.get(name)
    }

    /// How a volume is attached to this node.
    pub fn attachment(&self, volume: &str) -> Option<&Arc<VolumeAttachment>> {
        let of = |one: &&Arc<VolumeAttachment>| one.spec.source.persistent_volume_name.as_deref() == Some(volume);
        // One that is being taken away will not do.
        self.attachments.values().filter(of).find(|one| one.metadata.deletion_timestamp.is_none())
    }

    fn claim_of_attachment(&self, attachment: &VolumeAttachment) -> Option<Name> {
        bound_to(self.volumes.get(attachment.spec.source.persistent_volume_name.as_deref()?)?)
    }

    /// All services.
    pub fn services(&self) -> impl Iterator<Item = &Service> {
        self.services.values().map(Arc::as_ref)
    }

    /// The names of all services.
    pub fn service_names(&self) -> impl Iterator<Item = &Name> {
        self.services.keys()
    }

    /// A service.
    pub fn service(&self, name: &Name) -> Option<&Arc<Service>> {
        self.services.get(name)
    }

    /// The slices of a service.
    pub fn slices(&self, service: &Name) -> impl Iterator<Item = &Arc<EndpointSlice>> {
        let names = self.slices_of.get(service).into_iter().flatten();
        let namespace = service.0.clone();
        names.filter_map(move |name| self.slices.get(&(namespace.clone(), name.clone())))
    }

    /// All ClusterTrustBundles.
    pub fn trust_bundles(&self) -> impl Iterator<Item = (&String, &Arc<ClusterTrustBundle>)> {
        self.trust_bundles.iter()
    }

    /// The node's machine does not answer.
    pub fn is_silent(&self, node: &str) -> bool {
        self.silent.contains(node)
    }

    /// All such nodes.
    pub fn silent(&self) -> &Silent {
        &self.silent
    }

    /// Addresses of load balancers, each with the node that carries it.
    pub fn carriers(&self) -> &Carriers {
        &self.carriers
    }

    /// A node.
    pub fn node(&self, name: &str) -> Option<&Arc<Node>> {
        self.nodes.get(name)
    }

    /// All nodes.
    pub fn nodes(&self) -> impl Iterator<Item = (&String, &Arc<Node>)> {
        self.nodes.iter()
    }
}
