//! The record of a move, which lets any later command finish it or roll it back.
//!
//! It is an annotation of the source volume. That object outlives the claim, and the users of the claim's namespace cannot
//! write it: a forged record could make an administrator's command hand them another volume.

use raftsman_apimachinery::meta;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fmt;

/// Holds the move's ID, on the source volume and on the objects that the move creates.
pub(super) const MOVE_LABEL: &str = "raftsman.io/volume-move";
pub(super) const JOURNAL_ANNOTATION: &str = raftsman_backup::volumes::MOVE_JOURNAL;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Journal {
    pub id: String,
    /// The command that is carrying the move out. A later one takes over.
    pub runner: String,
    /// The cluster's epoch when the move began. In any other, the journal may come from a backup: the move may have
    /// finished since, and either volume may hold the only current data.
    pub epoch: u64,
    pub namespace: String,
    pub claim: String,
    pub claim_uid: String,
    pub destination: Destination,
    pub source: SavedVolume,
    pub keeps_source: bool,
    /// Known once the new volume has been inspected.
    pub target: Option<SavedVolume>,
    pub target_held_files: bool,
    pub phase: Phase,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Destination {
    pub class: String,
    pub node: Option<String>,
    pub size: String,
    pub access_modes: Vec<String>,
}

/// Both volumes have the policy `Retain` during the move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SavedVolume {
    pub name: String,
    pub reclaim_policy: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Phase {
    /// The first pass, while the claim's pods run.
    Copying,
    /// The source belongs to a temporary claim, so no further pod can mount it.
    Withheld,
    /// The pods with these UIDs were on nodes by then. The last pass follows when they are gone.
    Stopping {
        pods: Vec<String>,
    },
    Verified,
    /// The claim is being replaced by this one. There is no way back, but no node is needed to finish.
    Switching {
        claim: Value,
    },
    RollingBack,
}

impl Phase {
    /// Whether the claim's pods cannot start.
    pub fn stops_pods(&self) -> bool {
        !matches!(self, Self::Copying | Self::RollingBack)
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Copying => "first copy",
            Self::Withheld | Self::Stopping { .. } => "last copy, pods stopped",
            Self::Verified | Self::Switching { .. } => "switching, pods stopped",
            Self::RollingBack => "rolling back",
        })
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "class {:?}", self.class)?;
        self.node.iter().try_for_each(|node| write!(formatter, " on node {node}"))
    }
}

impl Journal {
    /// The journal of the move that a volume is the source of.
    pub fn of(volume: &Value) -> Option<Result<Self, serde_json::Error>> {
        let journal = serde_json::from_str::<Self>(meta::annotation(volume, JOURNAL_ANNOTATION)?);
        // A volume's manifest may have been copied, with its annotations.
        Some(journal).filter(|journal| !journal.as_ref().is_ok_and(|journal| journal.source.name != meta::name(volume)))
    }

    /// The name of the admission policy and its binding, and the prefix of all other names.
    pub fn name(&self) -> String {
        format!("raftsman-move-{}", self.id)
    }

    pub fn source_claim(&self) -> String {
        format!("{}-source", self.name())
    }

    pub fn target_claim(&self) -> String {
        format!("{}-target", self.name())
    }

    pub fn in_phase(&self, phase: Phase) -> Self {
        Self { phase, ..self.clone() }
    }
}
