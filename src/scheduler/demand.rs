//! What a pod asks of a node, and of the pods around it.

use crate::VolumeDemand;
use crate::amounts::{Amounts, CPU, MEMORY, PODS, amount};
use crate::config::USUAL;
use crate::constraint::Constraint;
use crate::disk::{self, Disk};
use crate::term::PodTerms;
use k8s_openapi::api::core::v1::{Affinity, Container, Pod, PodSpec, Toleration};
use raftsman_api::devices::{self, Source};
use raftsman_controllers::{Key, pods};
use raftsman_state::{Meta, Object};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Requests that scores assume of a container without any: cpu in thousandths, memory in bytes.
const ASSUMED: [(&str, i128); 2] = [(CPU, 100), (MEMORY, 200 * 1024 * 1024)];

/// A port of the host: address (`0.0.0.0` for all), protocol, number.
pub type HostPort = (String, String, i32);

/// A pod as the rules see it.
#[derive(Debug, Clone)]
pub struct Demand {
    /// Its key.
    pub key: Key,
    /// Its uid, labels and owners.
    pub meta: Arc<Meta>,
    /// `metadata.generation`: another one means another spec.
    pub generation: i64,
    /// Requests of the whole pod, one `pods` included.
    pub requests: Amounts,
    /// See [`resizing`].
    resizing: Resizing,
    /// The same with an assumption for containers without requests, for scores.
    pub assumed: Amounts,
    /// Ports of the host.
    pub ports: Vec<HostPort>,
    /// `spec.priority`.
    pub priority: i32,
    /// Which pods it wants near, and which not.
    pub terms: PodTerms,
    /// Names of its claims.
    pub claims: Vec<Arc<str>>,
    /// Disks that it mounts without a claim.
    pub disks: Vec<Disk>,
    /// What only the choice of a node asks for; absent once it has one.
    pub choice: Option<Box<Choice>>,
}

/// What a pod asks for as long as it has no node.
#[derive(Debug, Clone, Default)]
pub struct Choice {
    /// `spec.schedulerName`: its profile.
    pub scheduler: Arc<str>,
    /// `spec.nodeSelector`.
    pub node_selector: BTreeMap<String, String>,
    /// `spec.affinity.nodeAffinity`, and nothing else of `spec.affinity`.
    pub affinity: Option<Affinity>,
    /// `spec.tolerations`.
    pub tolerations: Vec<Toleration>,
    /// `spec.topologySpreadConstraints`.
    pub spread: Vec<Constraint>,
    /// Its images, each with a tag.
    pub images: Vec<String>,
    /// `spec.preemptionPolicy: Never`.
    pub never_preempts: bool,
    /// What its claims ask of its place; filled in when it is to be placed.
    pub volumes: VolumeDemand,
    /// Its claims of devices.
    pub devices: Vec<Source>,
}

impl Demand {
    /// What a pod asks for that looks for a node.
    pub fn of(object: &Object, pod: &Pod) -> Self {
        let mut demand = Self::placed(object, pod);
        demand.choice = pod.spec.as_ref().map(|spec| Box::new(Choice::of(object, pod, spec)));
        demand
    }

    /// What a pod takes that has one.
    pub fn placed(object: &Object, pod: &Pod) -> Self {
        let spec = pod.spec.clone().unwrap_or_default();
        let containers = spec.containers.iter().chain(sidecars(&spec));
        let resizing = resizing(pod);
        let (requests, assumed) = (requests(&spec, &resizing, &[]), requests(&spec, &resizing, &ASSUMED));
        Self {
            key: object.key.clone(),
            meta: object.meta.clone(),
            generation: pod.metadata.generation.unwrap_or(0),
            requests,
            resizing,
            assumed,
            ports: containers.flat_map(|container| ports(&spec, container)).collect(),
            priority: spec.priority.unwrap_or(0),
            terms: PodTerms::of(object, spec.affinity.as_ref()),
            claims: claims(object.key.name(), &spec),
            disks: disk::all(&spec),
            choice: None,
        }
    }

    /// The same once it has a node.
    pub fn settled(&self) -> Self {
        Self {
            key: self.key.clone(),
            meta: self.meta.clone(),
            generation: self.generation,
            requests: self.requests.clone(),
            resizing: self.resizing.clone(),
            assumed: self.assumed.clone(),
            ports: self.ports.clone(),
            priority: self.priority,
            terms: self.terms.clone(),
            claims: self.claims.clone(),
            disks: self.disks.clone(),
            choice: None,
        }
    }

    /// Its claims of devices, as long as it has no node.
    pub fn device_claims(&self) -> &[Source] {
        self.choice.as_ref().map_or(&[], |choice| &choice.devices)
    }

    /// The value of one of its labels.
    pub fn label(&self, key: &str) -> Option<&str> {
        self.meta.label(key)
    }

    /// It is the same pod, and takes the same.
    pub fn is(&self, object: &Object, pod: &Pod) -> bool {
        let (held, meta) = (&self.meta, &object.meta);
        self.generation == pod.metadata.generation.unwrap_or(0)
            && held.uid == meta.uid
            && held.deleting == meta.deleting
            && held.labels == meta.labels
            && self.resizing == resizing(pod)
    }
}

/// Effective requests by container name.
type Resizing = BTreeMap<String, Amounts>;

/// The containers and sidecars that an in-place resize leaves with other requests than their spec's. Each counts with the
/// largest of what it requests, was allocated and has; a request that the node rejected as infeasible does not count.
fn resizing(pod: &Pod) -> Resizing {
    let (Some(spec), Some(status)) = (&pod.spec, &pod.status) else { return Resizing::new() };
    let infeasible =
        pods::condition(pod, "PodResizePending").is_some_and(|pending| pending.reason.as_deref() == Some("Infeasible"));
    let statuses = || [&status.container_statuses, &status.init_container_statuses].into_iter().flatten().flatten();
    let effective = |container: &Container| {
        let status = statuses().find(|status| status.name == container.name)?;
        let actual = status.resources.as_ref()?.requests.as_ref();
        let allocated = status.allocated_resources.as_ref();
        let requested = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
        if actual == requested && allocated.is_none_or(|allocated| Some(allocated) == requested) {
            return None;
        }
        let mut amounts = Amounts::of(requested.filter(|_| !infeasible));
        amounts.raise(&Amounts::of(actual));
        amounts.raise(&Amounts::of(allocated));
        Some((container.name.clone(), amounts))
    };
    spec.containers.iter().chain(sidecars(spec)).filter_map(effective).collect()
}

impl Choice {
    fn of(object: &Object, pod: &Pod, spec: &PodSpec) -> Self {
        let node_affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.clone());
        let spread = spec.topology_spread_constraints.iter().flatten();
        let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let images = containers.filter_map(|container| container.image.as_deref());
        let volumes = spec.volumes.iter().flatten().filter_map(|volume| volume.image.as_ref()?.reference.as_deref());
        let named = spec.scheduler_name.as_deref().filter(|name| !name.is_empty());
        Self {
            scheduler: named.unwrap_or(USUAL).into(),
            node_selector: spec.node_selector.clone().unwrap_or_default(),
            affinity: node_affinity.map(|node| Affinity { node_affinity: Some(node), ..Affinity::default() }),
            tolerations: spec.tolerations.clone().unwrap_or_default(),
            spread: spread.map(|constraint| Constraint::of(constraint, &object.key, &object.meta)).collect(),
            images: images.chain(volumes).map(with_tag).collect(),
            never_preempts: spec.preemption_policy.as_deref() == Some("Never"),
            volumes: VolumeDemand::default(),
            devices: devices::of_pod(pod).map(|(_, source)| source).collect(),
        }
    }
}

/// An image as nodes name it: without a tag it is the latest.
fn with_tag(image: &str) -> String {
    let tagged = image.rsplit('/').next().is_some_and(|name| name.contains(':'));
    if tagged { image.to_owned() } else { format!("{image}:latest") }
}

/// Claims that it names, and those that are made for its ephemeral volumes.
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

fn of(container: &Container, resizing: &Resizing, assumed: &[(&str, i128)]) -> Amounts {
    let requests = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    let mut amounts = resizing.get(&container.name).cloned().unwrap_or_else(|| Amounts::of(requests));
    for (name, amount) in assumed {
        if amounts.get(name) == 0 {
            amounts.set(name, *amount);
        }
    }
    amounts
}

/// What runs together, or the largest step of initialization, whichever is more; then the overhead (KEP-753).
fn requests(spec: &PodSpec, resizing: &Resizing, assumed: &[(&str, i128)]) -> Amounts {
    let mut total = Amounts::default();
    for container in &spec.containers {
        total.add(&of(container, resizing, assumed));
    }
    let mut running = Amounts::default();
    let mut most = Amounts::default();
    for container in spec.init_containers.iter().flatten() {
        let amounts = of(container, resizing, assumed);
        let mut step = running.clone();
        step.add(&amounts);
        if container.restart_policy.as_deref() == Some("Always") {
            total.add(&amounts);
            running.add(&amounts);
        }
        most.raise(&step);
    }
    total.raise(&most);
    // Requests of the pod as a whole stand above those of its containers (KEP-2837).
    let whole = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    whole.into_iter().flatten().for_each(|(name, quantity)| total.set(name, amount(name, quantity)));
    total.add(&Amounts::of(spec.overhead.as_ref()));
    total.set(PODS, 1);
    total
}

fn ports<'a>(spec: &PodSpec, container: &'a Container) -> impl Iterator<Item = HostPort> + 'a {
    let host = spec.host_network == Some(true);
    container.ports.iter().flatten().filter_map(move |port| {
        let number = port.host_port.filter(|number| *number != 0).or(host.then_some(port.container_port))?;
        let ip = port.host_ip.clone().filter(|ip| !ip.is_empty()).unwrap_or_else(|| "0.0.0.0".to_owned());
        Some((ip, port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()), number))
    })
}
