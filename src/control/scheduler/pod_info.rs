//! A pod's scheduling requirements: resource requests, host ports, affinity and volumes (upstream's `PodInfo`).
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/types.go`.

use crate::VolumeRequirements;
use crate::amounts::{Amounts, CPU, MEMORY, PODS, amount};
use crate::config::DEFAULT_SCHEDULER_NAME;
use crate::constraint::SpreadConstraint;
use crate::disk::{self, Disk};
use crate::term::PodTerms;
use k8s_openapi::api::core::v1::{Affinity, Container, Pod, PodSpec, ResourceRequirements, Toleration};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use raftsman_api::devices::{self, ClaimSource};
use raftsman_reconciler::pods;
use raftsman_state::Key;
use raftsman_state::{Meta, Object};
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

/// Requests assumed in scoring for a container that sets none: CPU in millicores, memory in bytes.
const DEFAULT_SCORING_REQUESTS: [(&str, i128); 2] = [(CPU, 100), (MEMORY, 200 * 1024 * 1024)];

/// The IP of a host port that is bound on all addresses.
const WILDCARD_IP: &str = "0.0.0.0";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPort {
    ip: String,
    protocol: String,
    number: i32,
}

impl HostPort {
    /// Whether the two cannot be bound on one node.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        self.number == other.number
            && self.protocol == other.protocol
            && (self.ip == other.ip || self.ip == WILDCARD_IP || other.ip == WILDCARD_IP)
    }
}

/// The parts of a pod that plugins read. A new field of the pod must also be added to `parser/fields.rs`.
#[derive(Debug, Clone)]
pub struct PodInfo {
    pub key: Key,
    /// UID, labels and owners.
    pub meta: Arc<Meta>,
    /// Shared by the pods of a template, like `placement`.
    pub requirements: Arc<Requirements>,
    /// `None` once the pod has a node.
    pub placement: Option<Arc<Placement>>,
    /// The pod is kept on a lost node, but its owner has replaced it.
    pub is_replaced: bool,
}

impl Deref for PodInfo {
    type Target = Requirements;

    fn deref(&self) -> &Requirements {
        &self.requirements
    }
}

/// A pod's resource requirements on its node, and its constraints on other pods.
#[derive(Debug, PartialEq, Eq)]
pub struct Requirements {
    /// Requests of the whole pod, including one unit of `pods`.
    pub requests: Amounts,
    /// Like `requests`, with defaults for containers that set none. Used for scoring.
    pub non_zero_requests: Amounts,
    pub ports: Vec<HostPort>,
    /// `spec.priority`.
    pub priority: i32,
    /// Inter-pod affinity and anti-affinity terms.
    pub terms: PodTerms,
    /// Names of the pod's PVCs.
    pub claims: Vec<Arc<str>>,
    /// Inline disks, mounted without a PVC.
    pub disks: Vec<Disk>,
}

/// Requirements that matter only while choosing a node.
#[derive(Debug, Clone, Default)]
pub struct Placement {
    /// `spec.schedulerName`, which selects the profile.
    pub scheduler: Arc<str>,
    /// `spec.nodeSelector`.
    pub node_selector: BTreeMap<String, String>,
    /// `spec.affinity.nodeAffinity`, and nothing else of `spec.affinity`.
    pub affinity: Option<Affinity>,
    /// `spec.tolerations`.
    pub tolerations: Vec<Toleration>,
    /// `spec.topologySpreadConstraints`.
    pub spread: Vec<SpreadConstraint>,
    /// Image names, each with a tag.
    pub images: Vec<String>,
    /// `spec.preemptionPolicy: Never`.
    pub never_preempts: bool,
    /// Constraints from the pod's PVCs; filled in just before scheduling.
    pub volumes: VolumeRequirements,
    /// The pod's ResourceClaims.
    pub devices: Vec<ClaimSource>,
}

impl PodInfo {
    pub fn new(object: &Object, requirements: Arc<Requirements>, placement: Option<Arc<Placement>>) -> Self {
        Self { key: object.key.clone(), meta: object.meta.clone(), requirements, placement, is_replaced: false }
    }

    pub fn for_pending(object: &Object, pod: &Pod) -> Self {
        let placement = pod.spec.as_ref().map(|spec| Arc::new(Placement::new(object, pod, spec)));
        Self::new(object, Arc::new(Requirements::new(object, pod)), placement)
    }

    pub fn for_bound(object: &Object, pod: &Pod) -> Self {
        Self::new(object, Arc::new(Requirements::new(object, pod)), None)
    }

    /// A copy that shares the metadata of a newer revision, so that the older one can be freed.
    pub fn with_metadata_of(&self, object: &Object) -> Self {
        Self { is_replaced: self.is_replaced, ..Self::new(object, self.requirements.clone(), self.placement.clone()) }
    }

    /// The pod's ResourceClaims; empty once it has a node.
    pub fn device_claims(&self) -> &[ClaimSource] {
        self.placement.as_ref().map_or(&[], |placement| &placement.devices)
    }

    pub fn label(&self, key: &str) -> Option<&str> {
        self.meta.label(key)
    }

    /// Whether `newer` is the same pod, with no change that affects scheduling.
    pub fn is_unchanged(&self, newer: &Self) -> bool {
        let same_placement = match (&self.placement, &newer.placement) {
            (Some(old), Some(new)) => Arc::ptr_eq(old, new) || old.eq_ignoring_volumes(new),
            (old, new) => old.is_none() && new.is_none(),
        };
        same_placement
            && self.meta.uid == newer.meta.uid
            && self.meta.deleting == newer.meta.deleting
            && self.is_replaced == newer.is_replaced
            && self.meta.labels == newer.meta.labels
            && self.requirements == newer.requirements
    }
}

impl Requirements {
    fn new(object: &Object, pod: &Pod) -> Self {
        let default = PodSpec::default();
        let spec = pod.spec.as_ref().unwrap_or(&default);
        let containers = spec.containers.iter().chain(sidecars(spec));
        let resizing = resizing(pod);

        Self {
            requests: requests(spec, &resizing, &[]),
            non_zero_requests: requests(spec, &resizing, &DEFAULT_SCORING_REQUESTS),
            ports: containers.flat_map(|container| ports(spec, container)).collect(),
            priority: spec.priority.unwrap_or(0),
            terms: PodTerms::new(object, spec.affinity.as_ref()),
            claims: claims(object.key.name(), spec),
            disks: disk::inline_disks(spec),
        }
    }
}

/// Effective requests by container name, or by [`POD_LEVEL`].
type Resizing = BTreeMap<String, Amounts>;
type ResourceList = BTreeMap<String, Quantity>;

/// No container has this name.
const POD_LEVEL: &str = "";

fn requests_of(resources: Option<&ResourceRequirements>) -> Option<&ResourceList> {
    resources?.requests.as_ref()
}

/// The containers, sidecars and pod-level resources that an in-place resize leaves with other requests than their spec's.
/// Each counts with the largest of what it requests, was allocated and has; a request that the node rejected as infeasible
/// does not count.
fn resizing(pod: &Pod) -> Resizing {
    let (Some(spec), Some(status)) = (&pod.spec, &pod.status) else { return Resizing::new() };

    let infeasible =
        pods::condition(pod, "PodResizePending").is_some_and(|pending| pending.reason.as_deref() == Some("Infeasible"));
    let largest =
        |requested: Option<&ResourceList>, actual: &ResourceRequirements, allocated: Option<&ResourceList>| {
            let actual = actual.requests.as_ref();
            if actual == requested && allocated.is_none_or(|allocated| Some(allocated) == requested) {
                return None;
            }

            let mut amounts = Amounts::from_list(requested.filter(|_| !infeasible));
            amounts.max_assign(&Amounts::from_list(actual));
            amounts.max_assign(&Amounts::from_list(allocated));
            Some(amounts)
        };

    let statuses = || [&status.container_statuses, &status.init_container_statuses].into_iter().flatten().flatten();
    let effective = |container: &Container| {
        let status = statuses().find(|status| status.name == container.name)?;
        let requested = requests_of(container.resources.as_ref());
        let amounts = largest(requested, status.resources.as_ref()?, status.allocated_resources.as_ref())?;
        Some((container.name.clone(), amounts))
    };

    let pod_level = requests_of(spec.resources.as_ref()).and_then(|requested| {
        let amounts = largest(Some(requested), status.resources.as_ref()?, status.allocated_resources.as_ref())?;
        Some((POD_LEVEL.to_owned(), amounts))
    });

    spec.containers.iter().chain(sidecars(spec)).filter_map(effective).chain(pod_level).collect()
}

impl Placement {
    fn new(object: &Object, pod: &Pod, spec: &PodSpec) -> Self {
        let node_affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.clone());
        let spread = spec.topology_spread_constraints.iter().flatten();
        let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let images = containers.filter_map(|container| container.image.as_deref());
        let volumes = spec.volumes.iter().flatten().filter_map(|volume| volume.image.as_ref()?.reference.as_deref());
        let scheduler_name = spec.scheduler_name.as_deref().filter(|name| !name.is_empty());

        Self {
            scheduler: scheduler_name.unwrap_or(DEFAULT_SCHEDULER_NAME).into(),
            node_selector: spec.node_selector.clone().unwrap_or_default(),
            affinity: node_affinity.map(|node| Affinity { node_affinity: Some(node), ..Affinity::default() }),
            tolerations: spec.tolerations.clone().unwrap_or_default(),
            spread: spread.map(|constraint| SpreadConstraint::new(constraint, &object.key, &object.meta)).collect(),
            images: images.chain(volumes).map(with_tag).collect(),
            never_preempts: spec.preemption_policy.as_deref() == Some("Never"),
            volumes: VolumeRequirements::default(),
            devices: devices::pod_claims(pod).map(|(_, source)| source).collect(),
        }
    }

    fn eq_ignoring_volumes(&self, other: &Self) -> bool {
        let Self {
            scheduler,
            node_selector,
            affinity,
            tolerations,
            spread,
            images,
            never_preempts,
            devices,
            volumes: _,
        } = self;
        *scheduler == other.scheduler
            && *node_selector == other.node_selector
            && *affinity == other.affinity
            && *tolerations == other.tolerations
            && *spread == other.spread
            && *images == other.images
            && *never_preempts == other.never_preempts
            && *devices == other.devices
    }
}

/// Appends `:latest` to an untagged image, to match the names that nodes report.
fn with_tag(image: &str) -> String {
    let tagged = image.rsplit('/').next().is_some_and(|name| name.contains(':'));
    if tagged { image.to_owned() } else { format!("{image}:latest") }
}

/// Names of the pod's PVCs, including those generated for ephemeral volumes.
fn claims(pod: &str, spec: &PodSpec) -> Vec<Arc<str>> {
    let volumes = spec.volumes.iter().flatten();
    volumes
        .filter_map(|volume| match (&volume.persistent_volume_claim, &volume.ephemeral) {
            (Some(source), _) => Some(source.claim_name.as_str().into()),
            (None, Some(_)) => Some(format!("{pod}-{}", volume.name).into()),
            (None, None) => None,
        })
        .collect()
}

fn sidecars(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    let all = spec.init_containers.iter().flatten();
    all.filter(|container| container.restart_policy.as_deref() == Some("Always"))
}

fn container_requests(container: &Container, resizing: &Resizing, defaults: &[(&str, i128)]) -> Amounts {
    let requests = requests_of(container.resources.as_ref());
    let mut amounts = resizing.get(&container.name).cloned().unwrap_or_else(|| Amounts::from_list(requests));
    for (name, amount) in defaults {
        if amounts.get(name) == 0 {
            amounts.set(name, *amount);
        }
    }
    amounts
}

/// The larger of the sum of the running containers and the peak during initialization, plus overhead (KEP-753).
fn requests(spec: &PodSpec, resizing: &Resizing, defaults: &[(&str, i128)]) -> Amounts {
    let mut total = Amounts::default();
    for container in &spec.containers {
        total.add(&container_requests(container, resizing, defaults));
    }

    let mut running = Amounts::default();
    let mut init_peak = Amounts::default();
    for container in spec.init_containers.iter().flatten() {
        let amounts = container_requests(container, resizing, defaults);
        let mut step = running.clone();
        step.add(&amounts);
        if container.restart_policy.as_deref() == Some("Always") {
            total.add(&amounts);
            running.add(&amounts);
        }
        init_peak.max_assign(&step);
    }
    total.max_assign(&init_peak);

    // Pod-level requests override those of the containers (KEP-2837).
    for (name, quantity) in requests_of(spec.resources.as_ref()).into_iter().flatten() {
        total.set(name, resizing.get(POD_LEVEL).map_or_else(|| amount(name, quantity), |held| held.get(name)));
    }

    total.add(&Amounts::from_list(spec.overhead.as_ref()));
    total.set(PODS, 1);
    total
}

fn ports<'a>(spec: &PodSpec, container: &'a Container) -> impl Iterator<Item = HostPort> + 'a {
    let host = spec.host_network == Some(true);
    container.ports.iter().flatten().filter_map(move |port| {
        let number = port.host_port.filter(|number| *number != 0).or(host.then_some(port.container_port))?;
        let ip = port.host_ip.clone().filter(|ip| !ip.is_empty()).unwrap_or_else(|| WILDCARD_IP.to_owned());
        let protocol = port.protocol.clone().unwrap_or_else(|| "TCP".to_owned());

        Some(HostPort { ip, protocol, number })
    })
}
