//! The node's cache of objects from the masters: its pods, the Secrets, ConfigMaps and claims that they reference,
//! Services, EndpointSlices and Nodes.
//!
//! Services, EndpointSlices and other nodes' Nodes have only the fields listed in the master's
//! `nodes/shared/projection.rs`.

mod change;
mod endpoint_nodes;
mod freshness;
mod intersection;
mod losses;
mod mirror_pods;
mod network_policies;
mod policy_tracker;
mod references;
mod restrictions;
mod updates;

pub use change::{Change, Name};
use endpoint_nodes::SlicesByNode;
pub use freshness::Freshness;
pub use losses::{HostRejection, Losses};
use mirror_pods::MirrorPods;
pub use network_policies::NetworkPolicies;
use network_policies::PolicyChanges;
pub use policy_tracker::PolicyTracker;
pub use references::{api_references, claim_name, is_affected_by};
use restrictions::Records;
pub use restrictions::{RecordUpdate, Restrictions};

use ipnet::IpNet;
use k8s_openapi::api::certificates::v1beta1::ClusterTrustBundle;
use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolume, PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::node::v1::RuntimeClass;
use k8s_openapi::api::resource::v1::ResourceClaim;
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};
use raftsman_api::backend::Backend;
use raftsman_api::federation::ClusterNetwork;
use raftsman_api::volumes::{SCRUBBED_BY, recycle_epoch};
use raftsman_pki::{CaRecord, RenewalOrder, RevocationList};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio::sync::watch;

/// The label that ties an endpoint slice to its service.
const SERVICE_LABEL: &str = "kubernetes.io/service-name";

const CONFIG_MAPS: &str = "configmaps";
const SECRETS: &str = "secrets";

/// Decoded objects, by name.
#[derive(Debug, Default)]
pub struct ObjectCache {
    /// Which objects are known to be current.
    pub freshness: Freshness,
    pods: BTreeMap<Name, Arc<Pod>>,
    static_pods: MirrorPods,
    secrets: BTreeMap<Name, Arc<Secret>>,
    config_maps: BTreeMap<Name, Arc<ConfigMap>>,
    /// Secrets and ConfigMaps that exist, but could not be decoded, each with its resource.
    unreadable: BTreeSet<(&'static str, Name)>,
    losses: Losses,
    trust_bundles: BTreeMap<String, Arc<ClusterTrustBundle>>,
    runtime_classes: BTreeMap<String, Arc<RuntimeClass>>,
    services: BTreeMap<Name, Arc<Service>>,
    service_cidrs: BTreeMap<String, Vec<IpNet>>,
    slices: BTreeMap<Name, Arc<EndpointSlice>>,
    slices_by_service: BTreeMap<Name, BTreeSet<String>>,
    slices_by_node: SlicesByNode,
    nodes: BTreeMap<String, Arc<Node>>,
    claims: BTreeMap<Name, Arc<PersistentVolumeClaim>>,
    device_claims: BTreeMap<Name, Arc<ResourceClaim>>,
    volumes: BTreeMap<String, Arc<PersistentVolume>>,
    drivers: BTreeMap<String, Arc<CSIDriver>>,
    attachments: BTreeMap<String, Arc<VolumeAttachment>>,
    announcers: Announcers,
    unresponsive_nodes: UnresponsiveNodes,
    network_policies: NetworkPolicies,
    records: Records,
    /// The pod network backend.
    backend: Backend,
    /// The UIDs of the namespaces of this node's pods, by name.
    pub namespace_uids: watch::Sender<BTreeMap<String, String>>,
    cluster_networks: BTreeMap<String, Arc<ClusterNetwork>>,
    /// The additional addresses of hosts that are only masters, by member ID.
    pub master_addresses: BTreeMap<String, Vec<IpAddr>>,
    /// Hosts whose certificates are revoked.
    revocations: RevocationList,
    /// The hosts that are ordered to renew their certificates.
    pub renewal_orders: watch::Sender<BTreeMap<String, RenewalOrder>>,
    /// The last record of the cluster's CAs. Its deletion, as by a restore, changes nothing.
    pub ca_record: watch::Sender<CaRecord>,
}

/// The node that announces each load balancer address.
pub type Announcers = BTreeMap<IpAddr, String>;

/// The names of nodes whose hosts do not respond.
pub type UnresponsiveNodes = BTreeSet<String>;

/// Returns a node's `InternalIP` addresses.
pub fn internal_ips(node: &Node) -> impl Iterator<Item = IpAddr> {
    let all = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    all.filter(|entry| entry.type_ == "InternalIP").filter_map(|entry| entry.address.parse().ok())
}

/// Returns the address of a node's agent, if the node is ready.
pub fn ready_agent_address(node: &Node) -> Option<SocketAddr> {
    let status = node.status.as_ref()?;
    status.conditions.iter().flatten().find(|entry| entry.type_ == "Ready" && entry.status == "True")?;
    let port = status.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?.port;
    Some(SocketAddr::new(internal_ips(node).next()?, u16::try_from(port).ok()?))
}

/// Whether the pod is in a tenant's namespace, or is recorded as a tenant's pod.
pub fn is_tenant_pod(pod: &Pod, cache: &ObjectCache) -> bool {
    cache.network_policies().is_tenant(pod.metadata.namespace.as_deref().unwrap_or_default())
        || cache.is_recorded_as_tenant(pod)
}

/// Returns the Service of the EndpointSlice `name`.
fn service_of(name: &Name, slice: &EndpointSlice) -> Option<Name> {
    Some((name.0.clone(), slice.metadata.labels.as_ref()?.get(SERVICE_LABEL)?.clone()))
}

/// Returns the volume's `claimRef`.
fn bound_claim(volume: &PersistentVolume) -> Option<Name> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    Some((claim.namespace.clone()?, claim.name.clone()?))
}

/// Returns the node that is assigned to recycle a released volume.
pub fn recycler_node(volume: &PersistentVolume) -> Option<&String> {
    let spec = volume.spec.as_ref()?;
    let released = volume.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Released");
    // The policy may have been changed since, to keep the data.
    let is_recyclable = spec.persistent_volume_reclaim_policy.as_deref() == Some("Recycle") && spec.claim_ref.is_some();
    volume.metadata.annotations.as_ref()?.get(SCRUBBED_BY).filter(|_| released && is_recyclable)
}

impl ObjectCache {
    /// Returns an API pod or static pod of this node. A static pod takes precedence: no API user may stop it.
    pub fn pod(&self, name: &Name) -> Option<&Arc<Pod>> {
        self.static_pods.pod(name).or_else(|| self.pods.get(name))
    }

    /// The API pod that cannot run because a static pod has its name.
    pub fn displaced_pod(&self, name: &Name) -> Option<&Arc<Pod>> {
        self.pods.get(name).filter(|_| self.is_static(name))
    }

    pub fn pods(&self) -> impl Iterator<Item = (&Name, &Arc<Pod>)> {
        self.pods.iter().filter(|(name, _)| !self.is_static(name)).chain(self.static_pods.pods())
    }

    /// Replaces the static pods and returns those that changed.
    pub fn set_static_pods(&mut self, pods: Vec<Pod>) -> Vec<Change> {
        let changed = self.static_pods.set(pods);
        changed.iter().for_each(|name| self.network_policies.touch_pod(name));
        self.records.stale_pods.extend(changed.iter().cloned());
        changed.into_iter().map(Change::Pod).collect()
    }

    pub fn is_static(&self, name: &Name) -> bool {
        self.static_pods.pod(name).is_some()
    }

    /// Whether this static pod's mirror is in a terminal phase that does not apply to the pod.
    pub fn has_terminated_mirror(&self, name: &Name) -> bool {
        self.static_pods.has_terminated_mirror(name)
    }

    /// Returns the update that a static pod's mirror needs, if any: `Some(pod)` to create or replace it, `None` to
    /// delete it.
    pub fn pending_mirror_update(&self, name: &Name) -> Option<Option<Pod>> {
        if self.pods.contains_key(name) { None } else { self.static_pods.pending_mirror_update(name) }
    }

    /// Maps a runtime UID to the UID in the API. `None` if a static pod has no mirror yet.
    pub fn api_uid(&self, name: &Name, uid: &str) -> Option<String> {
        if self.is_static(name) { self.static_pods.mirror_uid(name, uid) } else { Some(uid.to_owned()) }
    }

    /// Maps a UID in the API to the runtime UID, which differs for mirror pods.
    pub fn runtime_uid(&self, uid: String) -> String {
        self.static_pods.static_pod_uid(&uid).cloned().unwrap_or(uid)
    }

    /// Returns the names of all mirror pods and static pods.
    pub fn mirror_names(&self) -> impl Iterator<Item = &Name> {
        self.static_pods.names()
    }

    pub fn network_policies(&self) -> &NetworkPolicies {
        &self.network_policies
    }

    /// Returns what may have changed for network policies since the last call.
    fn take_policy_changes(&mut self) -> PolicyChanges {
        self.network_policies.take_changes()
    }

    /// The pod network backend.
    pub fn backend(&self) -> &Backend {
        &self.backend
    }

    /// The pod networks of the federation's other clusters, by cluster name.
    pub fn cluster_networks(&self) -> impl Iterator<Item = (&String, &Arc<ClusterNetwork>)> {
        self.cluster_networks.iter()
    }

    pub fn runtime_class(&self, name: &str) -> Option<&Arc<RuntimeClass>> {
        self.runtime_classes.get(name)
    }

    pub fn secret(&self, namespace: &str, name: &str) -> Option<&Arc<Secret>> {
        self.secrets.get(&(namespace.to_owned(), name.to_owned()))
    }

    pub fn config_map(&self, namespace: &str, name: &str) -> Option<&Arc<ConfigMap>> {
        self.config_maps.get(&(namespace.to_owned(), name.to_owned()))
    }

    pub fn claim(&self, namespace: &str, name: &str) -> Option<&Arc<PersistentVolumeClaim>> {
        self.claims.get(&(namespace.to_owned(), name.to_owned()))
    }

    pub fn device_claim(&self, namespace: &str, name: &str) -> Option<&Arc<ResourceClaim>> {
        self.device_claims.get(&(namespace.to_owned(), name.to_owned()))
    }

    pub fn volume(&self, name: &str) -> Option<&Arc<PersistentVolume>> {
        self.volumes.get(name)
    }

    pub fn volumes(&self) -> impl Iterator<Item = &Arc<PersistentVolume>> {
        self.volumes.values()
    }

    /// Returns the volumes received on the current stream, excluding those only cached.
    pub fn current_volumes(&self) -> impl Iterator<Item = &Arc<PersistentVolume>> {
        self.freshness.volumes.iter().filter_map(|name| self.volumes.get(name))
    }

    /// Whether this volume's recycle order was received in a complete sync of the current stream and is from the
    /// masters' current epoch.
    pub fn has_current_recycle_order(&self, name: &str) -> bool {
        let epoch = self.volume(name).and_then(|volume| recycle_epoch(volume));
        epoch.is_some() && epoch == self.freshness.epoch && self.freshness.volumes.contains(name)
    }

    /// Whether a pod needs this object to set up its volumes or to start a container.
    pub fn is_needed_by(&self, pod: &Pod, resource: &str, name: &Name) -> bool {
        let change = match resource {
            "secrets" => Some(Change::Secret(name.clone())),
            "configmaps" => Some(Change::ConfigMap(name.clone())),
            "persistentvolumeclaims" => Some(Change::Claim(name.clone())),
            "persistentvolumes" => self.volume(&name.1).and_then(|volume| bound_claim(volume)).map(Change::Claim),
            _ => None,
        };
        change.is_some_and(|change| is_affected_by(pod, &change))
    }

    /// Returns the CSIDriver object, if there is one.
    pub fn driver(&self, name: &str) -> Option<&Arc<CSIDriver>> {
        self.drivers.get(name)
    }

    /// Returns the VolumeAttachment of a volume to this node.
    pub fn attachment(&self, volume: &str) -> Option<&Arc<VolumeAttachment>> {
        let is_for_volume =
            |entry: &&Arc<VolumeAttachment>| entry.spec.source.persistent_volume_name.as_deref() == Some(volume);
        // Ignore attachments that are being deleted.
        self.attachments.values().filter(is_for_volume).find(|entry| entry.metadata.deletion_timestamp.is_none())
    }

    fn claim_of_attachment(&self, attachment: &VolumeAttachment) -> Option<Name> {
        bound_claim(self.volumes.get(attachment.spec.source.persistent_volume_name.as_deref()?)?)
    }

    pub fn services(&self) -> impl Iterator<Item = &Service> {
        self.services.values().map(Arc::as_ref)
    }

    /// A namespace's Services, ordered by name.
    pub fn services_in(&self, namespace: &str) -> impl Iterator<Item = &Service> {
        let from_first = self.services.range((namespace.to_owned(), String::new())..);
        from_first.take_while(move |(name, _)| name.0 == namespace).map(|(_, service)| service.as_ref())
    }

    pub fn service_names(&self) -> impl Iterator<Item = &Name> {
        self.services.keys()
    }

    pub fn service(&self, name: &Name) -> Option<&Arc<Service>> {
        self.services.get(name)
    }

    /// Returns the ranges of all ServiceCIDRs, each with its object's name.
    pub fn service_cidrs(&self) -> impl Iterator<Item = (&String, IpNet)> {
        self.service_cidrs.iter().flat_map(|(name, cidrs)| cidrs.iter().map(move |cidr| (name, *cidr)))
    }

    /// Returns the EndpointSlices of a Service.
    pub fn slices(&self, service: &Name) -> impl Iterator<Item = &Arc<EndpointSlice>> {
        let names = self.slices_by_service.get(service).into_iter().flatten();
        let namespace = service.0.clone();
        names.filter_map(move |name| self.slices.get(&(namespace.clone(), name.clone())))
    }

    /// Returns the Services that have an endpoint on a node, once for each such EndpointSlice.
    pub fn services_on(&self, node: &str) -> impl Iterator<Item = Name> {
        self.slices_by_node.on(node).filter_map(|name| service_of(name, self.slices.get(name)?))
    }

    pub fn trust_bundles(&self) -> impl Iterator<Item = (&String, &Arc<ClusterTrustBundle>)> {
        self.trust_bundles.iter()
    }

    /// Whether the node's host does not respond.
    pub fn is_unresponsive(&self, node: &str) -> bool {
        self.unresponsive_nodes.contains(node)
    }

    pub fn unresponsive_nodes(&self) -> &UnresponsiveNodes {
        &self.unresponsive_nodes
    }

    pub fn announcers(&self) -> &Announcers {
        &self.announcers
    }

    pub fn node(&self, name: &str) -> Option<&Arc<Node>> {
        self.nodes.get(name)
    }

    pub fn nodes(&self) -> impl Iterator<Item = (&String, &Arc<Node>)> {
        self.nodes.iter()
    }

    /// The next node name in order; after the last, the first.
    pub fn node_after(&self, name: &str) -> Option<&String> {
        let later = self.nodes.range(name.to_owned()..).map(|(other, _)| other).find(|other| *other != name);
        later.or_else(|| self.nodes.keys().next())
    }
}
