//! Reads a cluster's own membership, and the hub's list of members, from a View.

use super::profile::NODES_CONDITION;
use crate::model::NAMESPACE;
use ipnet::IpNet;
use jiff::Timestamp;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_reconciler::objects::CONFIG_MAPS;
use raftsman_state::{Change, Key, Object, Resource, View};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::LazyLock;

pub static CLUSTER_PROFILES: LazyLock<Resource> =
    LazyLock::new(|| Resource::from("multicluster.x-k8s.io/clusterprofiles"));

pub const HEALTHY_CONDITION: &str = "ControlPlaneHealthy";
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// On a ClusterProfile: the cluster's [`Registration`] as JSON.
pub const REGISTRATION_ANNOTATION: &str = "federation.raftsman.io/registration";

/// This cluster's place in its federation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LocalCluster {
    pub name: String,
    pub is_hub: bool,
    pub pod_cidrs: Vec<IpNet>,
    pub service_cidrs: Vec<IpNet>,
}

/// The ID and CIDRs that a cluster reports when it joins.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Registration {
    pub cluster_id: String,
    pub pod_cidrs: Vec<IpNet>,
    pub service_cidrs: Vec<IpNet>,
}

/// A member as the hub knows it, from its ClusterProfile. The member itself influences only its health.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    /// The zone is the label [`ZONE_LABEL`].
    pub labels: BTreeMap<String, String>,
    pub cluster_id: String,
    pub pod_cidrs: Vec<IpNet>,
    pub service_cidrs: Vec<IpNet>,
    /// Whether [`HEALTHY_CONDITION`] is true.
    pub healthy: bool,
    /// When `healthy` last changed; `None` before the first heartbeat.
    pub since: Option<Timestamp>,
    /// The member has nodes, and reports that none is ready.
    pub nodes_down: bool,
}

impl Member {
    pub fn can_run_pods(&self) -> bool {
        self.healthy && !self.nodes_down
    }

    pub fn zone(&self) -> Option<&str> {
        self.labels.get(ZONE_LABEL).map(String::as_str)
    }

    /// `None` for a ClusterProfile that no join created.
    pub fn from_profile(profile: &Value) -> Option<Self> {
        let metadata = &profile["metadata"];
        let registration: Registration =
            serde_json::from_str(metadata["annotations"][REGISTRATION_ANNOTATION].as_str()?).ok()?;
        let condition = profile.list("status.conditions").iter().find(|entry| entry["type"] == HEALTHY_CONDITION);

        Some(Self {
            name: metadata["name"].as_str()?.to_owned(),
            labels: BTreeMap::deserialize(&metadata["labels"]).unwrap_or_default(),
            cluster_id: registration.cluster_id,
            pod_cidrs: registration.pod_cidrs,
            service_cidrs: registration.service_cidrs,
            healthy: condition.is_some_and(|condition| condition["status"] == "True"),
            nodes_down: meta::condition(profile, NODES_CONDITION).is_some_and(|nodes| nodes["status"] == "False"),
            since: condition.and_then(|condition| condition.text("lastTransitionTime").parse().ok()),
        })
    }
}

/// The ConfigMap that holds the [`LocalCluster`]. It exists exactly while the cluster is in a federation.
pub fn membership_key() -> Key {
    Key::new(&CONFIG_MAPS, NAMESPACE, "membership")
}

/// `None` outside a federation.
pub fn local_cluster(view: &View) -> Option<LocalCluster> {
    serde_json::from_str(json_of(view.get(&membership_key())?).text("data.cluster")).ok()
}

/// On the hub: the members in order of name, the hub included.
pub fn members(view: &View) -> Vec<Member> {
    view.list(&CLUSTER_PROFILES, Some(NAMESPACE)).filter_map(|profile| parse_member(profile)).collect()
}

/// On the hub: one member.
pub fn member(view: &View, name: &str) -> Option<Member> {
    parse_member(view.get(&profile_key(name))?)
}

/// Whether the change of a ClusterProfile alters [`members`]. Its version, properties and other annotations do not.
pub fn changes_member(change: &Change) -> bool {
    let is_altered = |previous: &Object| parse_member(previous) != parse_member(&change.object);

    change.key().namespace() == NAMESPACE && (change.deleted || change.previous.as_deref().is_none_or(is_altered))
}

pub fn profile_key(name: &str) -> Key {
    Key::new(&CLUSTER_PROFILES, NAMESPACE, name)
}

fn parse_member(profile: &Object) -> Option<Member> {
    let parsed = profile.typed(|json| {
        serde_json::from_slice(json).ok().and_then(|profile: Value| Member::from_profile(&profile)).ok_or(())
    });
    parsed.ok().map(|member| Member::clone(&member))
}

pub fn json_of(object: &Object) -> Value {
    serde_json::from_slice(&object.json()).unwrap_or_default()
}
