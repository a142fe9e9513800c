//! The fields of a stored pod that scheduling reads, borrowed from its JSON.
//!
//! Serializing them gives a reduced pod, which is the same for all pods of a template. [`crate::PodInfo`] sees only
//! that pod, so every field that it reads must be listed here.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

type Raw<'a> = Option<&'a RawValue>;

#[derive(Deserialize, Serialize)]
pub struct PodFields<'a> {
    #[serde(default, skip_serializing)]
    pub metadata: Metadata,
    #[serde(borrow)]
    pub spec: Option<Spec<'a>>,
    pub status: Option<Status<'a>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Metadata {
    pub creation_timestamp: Option<Time>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Spec<'a> {
    #[serde(skip_serializing)]
    pub node_name: Option<String>,
    #[serde(skip_serializing)]
    pub scheduling_gates: Option<Vec<IgnoredAny>>,
    #[serde(borrow)]
    affinity: Option<Affinity<'a>>,
    containers: Option<Vec<Container<'a>>>,
    host_network: Raw<'a>,
    init_containers: Option<Vec<Container<'a>>>,
    node_selector: Raw<'a>,
    overhead: Raw<'a>,
    preemption_policy: Raw<'a>,
    priority: Raw<'a>,
    resource_claims: Raw<'a>,
    resources: Raw<'a>,
    scheduler_name: Raw<'a>,
    tolerations: Raw<'a>,
    topology_spread_constraints: Raw<'a>,
    volumes: Option<Vec<Volume<'a>>>,
}

#[derive(Deserialize, Serialize)]
struct Affinity<'a> {
    #[serde(borrow, rename = "nodeAffinity")]
    node: Raw<'a>,
    #[serde(rename = "podAffinity")]
    pod: Raw<'a>,
    #[serde(rename = "podAntiAffinity")]
    pod_anti: Raw<'a>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Container<'a> {
    #[serde(borrow)]
    name: Raw<'a>,
    image: Raw<'a>,
    ports: Raw<'a>,
    resources: Raw<'a>,
    restart_policy: Raw<'a>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Volume<'a> {
    #[serde(borrow)]
    name: Raw<'a>,
    aws_elastic_block_store: Raw<'a>,
    ephemeral: Raw<'a>,
    gce_persistent_disk: Raw<'a>,
    image: Raw<'a>,
    iscsi: Raw<'a>,
    persistent_volume_claim: Raw<'a>,
    rbd: Raw<'a>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Status<'a> {
    #[serde(skip_serializing)]
    pub phase: Option<String>,
    #[serde(skip_serializing)]
    pub nominated_node_name: Option<String>,
    #[serde(borrow)]
    allocated_resources: Raw<'a>,
    conditions: Option<Vec<Condition<'a>>>,
    container_statuses: Option<Vec<ContainerStatus<'a>>>,
    init_container_statuses: Option<Vec<ContainerStatus<'a>>>,
    resource_claim_statuses: Raw<'a>,
    resources: Raw<'a>,
}

#[derive(Deserialize, Serialize)]
struct Condition<'a> {
    #[serde(rename = "type")]
    kind: Option<String>,
    #[serde(borrow)]
    reason: Raw<'a>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct ContainerStatus<'a> {
    #[serde(borrow)]
    name: Raw<'a>,
    allocated_resources: Raw<'a>,
    resources: Raw<'a>,
}

impl Volume<'_> {
    fn affects_scheduling(&self) -> bool {
        let Self { aws_elastic_block_store: aws, gce_persistent_disk: gce, persistent_volume_claim: claim, .. } = *self;
        [aws, gce, claim, self.ephemeral, self.image, self.iscsi, self.rbd].iter().any(Option::is_some)
    }
}

/// Keeps the matching items. An empty list becomes `None`, so that it serializes like an absent one.
fn retain<T>(list: &mut Option<Vec<T>>, keep: impl FnMut(&T) -> bool) {
    if let Some(items) = list {
        items.retain(keep);
    }
    list.take_if(|items| items.is_empty());
}

impl PodFields<'_> {
    pub fn has_condition(&self, kind: &str) -> bool {
        let mut conditions = self.status.iter().flat_map(|status| status.conditions.iter().flatten());
        conditions.any(|condition| condition.kind.as_deref() == Some(kind))
    }

    /// Drops the list items that scheduling ignores. They differ between siblings, like the name of the token volume.
    pub fn drop_ignored_items(&mut self) {
        if let Some(spec) = &mut self.spec {
            retain(&mut spec.volumes, Volume::affects_scheduling);
        }
        if let Some(status) = &mut self.status {
            retain(&mut status.conditions, |condition| condition.kind.as_deref() == Some("PodResizePending"));
            retain(&mut status.container_statuses, |container| container.resources.is_some());
            retain(&mut status.init_container_statuses, |container| container.resources.is_some());
        }
    }

    /// Drops what only [`crate::Placement`] reads.
    pub fn drop_placement(&mut self) {
        if let Some(spec) = &mut self.spec {
            spec.node_selector = None;
            spec.preemption_policy = None;
            spec.resource_claims = None;
            spec.scheduler_name = None;
            spec.tolerations = None;
            spec.topology_spread_constraints = None;

            if let Some(affinity) = &mut spec.affinity {
                affinity.node = None;
            }
            for container in spec.containers.iter_mut().chain(&mut spec.init_containers).flatten() {
                container.image = None;
            }
        }

        if let Some(status) = &mut self.status {
            status.resource_claim_statuses = None;
        }
    }

    /// Whether the pod has selectors, which are compiled with its namespace and labels.
    pub fn selects_pods(&self) -> bool {
        self.spec.as_ref().is_some_and(|spec| {
            spec.topology_spread_constraints.is_some()
                || spec.affinity.as_ref().is_some_and(|affinity| affinity.pod.is_some() || affinity.pod_anti.is_some())
        })
    }

    /// Whether a PVC is named after the pod.
    pub fn has_ephemeral_volume(&self) -> bool {
        self.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).any(|volume| volume.ephemeral.is_some())
    }
}
