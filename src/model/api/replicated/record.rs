//! What the controller records about a volume, and what it orders. Times are seconds since 1970.

use super::{CopyId, Group, RECORD_ANNOTATION, RECOVERY_ANNOTATION, parse_annotation};
use k8s_openapi::api::core::v1::PersistentVolume;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, thiserror::Error)]
#[error(
    "annotation {name} is malformed ({0}), so the volume is neither served nor deleted; correct the annotation, or remove it to have the copies adopted",
    name = RECORD_ANNOTATION
)]
pub struct MalformedRecord(serde_json::Error);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Record {
    /// The cluster epoch in which this was written. Nodes carry out no task of another one.
    pub cluster_epoch: u64,
    /// The volume is being provisioned, and has yet to get all its copies. Only then may its group be created.
    pub is_new: bool,
    /// No node has mounted the volume yet. Only then may it be formatted, and only if it is blank.
    pub is_unformatted: bool,
    /// The volume was created for the files of a backup, and is attached for no pod until it has them all.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_restoring: bool,
    /// The history that is in use. Copies of any other are left alone, unless it is `abandoned`.
    pub lineage: Option<u64>,
    /// The lineages that a forced recovery has given up.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub abandoned: BTreeSet<u64>,
    /// The nodes that hold a copy, are to get one, or are to delete one. Only they may reach the volume.
    pub nodes: BTreeMap<String, Placement>,
    /// Nodes that have failed to create a copy, and when.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub refusals: BTreeMap<String, i64>,
    /// The newest state that a copy has reported in this cluster epoch.
    pub group: Option<Group>,
    pub attachment: Option<Attachment>,
    pub task: Option<Task>,
    pub scrub: Scrub,
    pub health: Health,
}

impl Record {
    /// A missing or malformed record orders nothing. Whoever replaces the record or removes the volume needs
    /// [`Self::parse`].
    pub fn of(volume: &PersistentVolume) -> Self {
        Self::parse(volume).unwrap_or_default()
    }

    /// A missing record is an empty one.
    ///
    /// # Errors
    /// The record is malformed: it was edited, or written by a later release.
    pub fn parse(volume: &PersistentVolume) -> Result<Self, MalformedRecord> {
        match volume.metadata.annotations.as_ref().and_then(|annotations| annotations.get(RECORD_ANNOTATION)) {
            Some(json) => serde_json::from_str(json).map_err(MalformedRecord),
            None => Ok(Self::default()),
        }
    }

    /// Whether copies of this lineage are deleted with the volume.
    pub fn owns(&self, lineage: u64) -> bool {
        self.lineage == Some(lineage) || self.abandoned.contains(&lineage)
    }

    /// The value of [`RECORD_ANNOTATION`].
    pub fn annotation(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Placement {
    /// The node is ready, and its copy is a voter that is up to date and reachable.
    pub is_healthy: bool,
    /// Since when the node has been unready, or its copy stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_since: Option<i64>,
    /// A member on this node that the group has confirmed to be none of its own. It may be deleted, and is never added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retired: Option<u64>,
}

/// The order for a node to attach the volume. It stays until the group has released this epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Attachment {
    pub node: String,
    pub epoch: u64,
    /// The UIDs of the pods that may use it. Once empty, it stays so, and the node detaches when it has unmounted.
    pub pods: BTreeSet<String>,
}

/// The one operation that a volume waits for. Its node repeats it until it succeeds or is withdrawn.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Task {
    pub node: String,
    pub operation: Operation,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum Operation {
    /// Creates an empty volume with a new lineage.
    Create {
        size: u64,
    },
    /// Creates an empty copy, which is no member yet.
    Join {
        lineage: u64,
        size: u64,
    },
    /// Rebuilds the copy on `node`, and makes it a voter.
    Add {
        copy: CopyId,
        node: String,
        replaces: Option<u64>,
    },
    /// Succeeds once this is no member. The group refuses to drop below three voters.
    Remove {
        copy: CopyId,
    },
    /// Deletes the node's copy if it is this one, or if it is damaged.
    Discard {
        copy: Option<CopyId>,
    },
    /// Ends an attachment, and waits until its pods are frozen.
    Revoke {
        lineage: u64,
        epoch: u64,
    },
    Expand {
        size: u64,
    },
    /// Its result lists what could not be verified or repaired. `after` tells it from the previous scrub.
    Scrub {
        after: i64,
    },
    /// Changes nothing. Its result says what a recovery from this copy may lose.
    PlanRecovery {
        lineage: u64,
        request: String,
    },
    /// Makes this copy the only one of a new lineage, if its plan is still the accepted one.
    Recover {
        lineage: u64,
        plan: String,
    },
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Scrub {
    /// When the last one ended, or the volume was created.
    pub finished: i64,
    /// What it left unverified or unrepaired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finding: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Health {
    pub state: HealthState,
    /// What is wrong; empty if nothing is.
    pub message: String,
    /// When the state began.
    pub since: i64,
    /// Since when it has been either degraded or unavailable, if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failing_since: Option<i64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum HealthState {
    #[default]
    Provisioning,
    Healthy,
    /// It works with fewer than three healthy copies.
    Degraded,
    /// No ready node reports a quorum.
    Unavailable,
}

/// An administrator's order to recover from one copy. The controller removes it once it is carried out.
///
/// Without `accepted_plan`, the node only reports its plan, as the result of [`Operation::PlanRecovery`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RecoveryRequest {
    /// Any text that differs from that of earlier requests, so that the plan is made anew.
    pub id: String,
    pub node: String,
    /// [`Record::lineage`] at the time of the request.
    pub lineage: u64,
    pub accepted_plan: Option<String>,
}

impl RecoveryRequest {
    pub fn of(volume: &PersistentVolume) -> Option<Self> {
        parse_annotation(&volume.metadata, RECOVERY_ANNOTATION)
    }

    pub fn operation(&self) -> Operation {
        match &self.accepted_plan {
            Some(plan) => Operation::Recover { lineage: self.lineage, plan: plan.clone() },
            None => Operation::PlanRecovery { lineage: self.lineage, request: self.id.clone() },
        }
    }
}
