//! What the commands know about replicated volumes. `raftsman_api::replicated` defines the annotations that they read.

pub(super) mod adopt;
pub(super) mod describe;
pub(super) mod orphans;
pub(super) mod recover;
pub(super) mod redundancy;
#[cfg(test)]
mod tests;
pub(super) mod usage;

use super::api::{self, Kind};
use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::PersistentVolume;
use raftsman_api::replicated::{COPIES, CopyReport, CopyState, Group, Operation, Record, Reports, group_name};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_client::connect::Cluster;
use serde::Serialize;
use serde_json::Value;
use std::str::FromStr;

/// A PersistentVolume with its annotations parsed.
#[derive(Debug, Clone, Default)]
pub(super) struct Volume {
    pub name: String,
    /// As `NAMESPACE/NAME`, while it is bound.
    pub claim: Option<String>,
    /// Its claim is gone, and its copies are to be deleted.
    is_given_up: bool,
    pub record: Record,
    /// Without those that came with a backup.
    reports: Reports,
}

/// How a volume is doing, as `list` and `describe` print it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Status {
    pub health: String,
    pub message: String,
    pub attached_to: Option<String>,
    /// Known only while the file system is mounted.
    pub used_bytes: Option<u64>,
    pub copies: Vec<CopyStatus>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct CopyStatus {
    pub node: String,
    pub healthy: bool,
    pub state: String,
    pub rebuilt_percent: Option<u8>,
}

impl Volume {
    /// `None` for a volume of another kind.
    pub fn parse(object: &Value) -> Option<Self> {
        let typed: PersistentVolume = raftsman_decode::typed(object).ok()?;
        let name = group_name(&typed)?.to_owned();

        let record = Record::of(&typed);
        let mut reports = CopyReport::all(&typed);
        reports.retain(|_, report| report.cluster_epoch == record.cluster_epoch);

        let claim = (object.text("status.phase") == "Bound")
            .then(|| format!("{}/{}", object.text("spec.claimRef.namespace"), object.text("spec.claimRef.name")));
        let is_given_up =
            object.text("status.phase") == "Released" && object.text("spec.persistentVolumeReclaimPolicy") == "Delete";

        Some(Self { name, claim, is_given_up, record, reports })
    }

    /// How messages name it.
    pub fn subject(&self) -> String {
        match &self.claim {
            Some(claim) => format!("the volume of claim {claim}"),
            None => format!("volume {}", self.name),
        }
    }

    pub fn attached_to(&self) -> Option<&str> {
        self.record.attachment.as_ref().map(|attachment| attachment.node.as_str())
    }

    fn is_healthy_on(&self, node: &str) -> bool {
        self.record.nodes.get(node).is_some_and(|placement| placement.is_healthy)
    }

    /// Until a copy has reported the group's members, any node of the record may be one.
    fn may_vote_on(&self, node: &str) -> bool {
        let has_voter = |group: &Group| group.voters().any(|member| member.node == node);

        self.record.group.as_ref().map_or_else(|| self.record.nodes.contains_key(node), has_voter)
    }

    /// The result of the node's last attempt, if that was at this operation.
    fn result_of(&self, node: &str, operation: &Operation) -> Option<&Result<String, String>> {
        let outcome = self.reports.get(node)?.outcome.as_ref()?;

        (outcome.operation == *operation).then_some(&outcome.result)
    }

    pub fn status(&self, used_bytes: Option<u64>) -> Status {
        Status {
            health: format!("{:?}", self.record.health.state),
            message: self.record.health.message.clone(),
            attached_to: self.attached_to().map(str::to_owned),
            used_bytes,
            copies: self.record.nodes.keys().map(|node| self.copy_status(node)).collect(),
        }
    }

    fn copy_status(&self, node: &str) -> CopyStatus {
        let healthy = self.is_healthy_on(node);
        let is_lost = self.record.nodes.get(node).is_some_and(|placement| placement.lost_since.is_some());
        let report = self.reports.get(node);
        // A lost node's last report stays in the API.
        let rebuilt_percent = report.and_then(|report| report.rebuilt_percent).filter(|_| !healthy && !is_lost);

        let state = match (report.map(|report| &report.state), rebuilt_percent) {
            _ if healthy => "Healthy".to_owned(),
            (_, Some(percent)) => format!("Rebuilding: {percent}%"),
            (Some(CopyState::Damaged(reason)), _) => format!("Damaged: {reason}"),
            (Some(CopyState::Stopped(reason)), _) => format!("Stopped: {reason}"),
            (Some(CopyState::Absent), _) => "Absent".to_owned(),
            _ if is_lost => "Lost".to_owned(),
            (None, _) => "Unknown".to_owned(),
            (Some(CopyState::Running(id)), _) if Some(id.lineage) != self.record.lineage => "Abandoned".to_owned(),
            (Some(CopyState::Running(_)), _) if self.may_vote_on(node) => "Behind or unreachable".to_owned(),
            (Some(CopyState::Running(_)), _) => "Joining or leaving".to_owned(),
        };

        CopyStatus { node: node.to_owned(), healthy, state, rebuilt_percent }
    }
}

impl Status {
    /// Such as `2/3`.
    pub fn healthy_copies(&self) -> String {
        format!("{}/{COPIES}", self.copies.iter().filter(|copy| copy.healthy).count())
    }

    /// The health, with the progress of a rebuild.
    pub fn summary(&self) -> String {
        match self.copies.iter().find_map(|copy| Some((&copy.node, copy.rebuilt_percent?))) {
            Some((node, percent)) => format!("{}, rebuilding on {node}: {percent}%", self.health),
            None => self.health.clone(),
        }
    }
}

/// Names a volume on the command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reference {
    Claim(String),
    /// A retained volume has no claim.
    Volume(String),
}

impl FromStr for Reference {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.strip_prefix("pv/") {
            Some(name) => api::parse_name(name).map(Self::Volume),
            None => api::parse_name(text).map(Self::Claim),
        }
    }
}

/// The objects behind a [`Reference`].
struct Resolved {
    /// `None` if the volume was named itself.
    claim: Option<Value>,
    object: Value,
    volume: Volume,
}

impl Reference {
    async fn resolve(&self, cluster: &Cluster) -> anyhow::Result<Resolved> {
        let (claim, name) = match self {
            Self::Volume(name) => (None, name.clone()),
            Self::Claim(name) => {
                let claim = cluster.read(&api::path(cluster, Kind::Claim, name)).await?;
                let is_bound = claim.text("status.phase") == "Bound";
                ensure!(is_bound, "claim {name} has no volume; `raftsman describe pvc {name}` says why");

                let volume = claim.text("spec.volumeName").to_owned();
                (Some(claim), volume)
            }
        };

        let object = cluster.read(&api::path(cluster, Kind::Volume, &name)).await?;
        let volume = Volume::parse(&object).with_context(|| {
            format!("volume {0} is not replicated; see `raftsman describe pv {0}`", meta::name(&object))
        })?;

        Ok(Resolved { claim, object, volume })
    }
}
