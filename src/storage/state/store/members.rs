//! Store membership and membership changes.

use serde::{Deserialize, Serialize};

/// More voters slow down every write and add little fault tolerance.
pub const MAX_VOTERS: usize = 7;

/// The latest membership known to this member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    /// Sorted by ID.
    pub all: Vec<MemberInfo>,
}

impl Members {
    pub fn get(&self, id: u64) -> Option<&MemberInfo> {
        self.all.iter().find(|member| member.id == id)
    }
}

/// A member and its address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberInfo {
    pub id: u64,
    /// Host name, which its certificate carries.
    pub name: String,
    /// `host:port` of its peer service.
    pub address: String,
    /// Whether it is a voter; otherwise a learner.
    pub voter: bool,
}

/// A membership change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "change", rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum MemberChange {
    /// Add a member as a learner, with an ID that was never used before.
    Add {
        name: String,
        /// `host:port` of its peer service.
        address: String,
        /// Promote it once it has caught up.
        voter: bool,
        /// The member to remove when this one is promoted.
        #[serde(default)]
        replaces: Option<u64>,
        /// A hash of the host's public key, which distinguishes a retry from another host with the same name.
        #[serde(default)]
        key: String,
    },
    /// Promote a learner to voter.
    Promote {
        member: u64,
        /// Promote it even if it lags, which reduces fault tolerance until it has caught up.
        #[serde(default)]
        force: bool,
    },
    /// Demote a voter to learner.
    Demote { member: u64 },
    /// Remove a member permanently.
    Remove { member: u64 },
    /// Replace a member with a learner in one step.
    Replace {
        /// The member to remove.
        member: u64,
        /// The learner that replaces it.
        with: u64,
    },
    /// Change a member's name or address.
    Update {
        member: u64,
        /// The new host name.
        #[serde(default)]
        name: Option<String>,
        /// The new `host:port` of its peer service.
        #[serde(default)]
        address: Option<String>,
        /// Update it even if it is not reachable there yet.
        #[serde(default)]
        force: bool,
    },
    /// Transfer leadership.
    Transfer {
        /// The new leader; by default the nearest voter.
        #[serde(default)]
        to: Option<u64>,
    },
}

/// The result of a membership change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeOutcome {
    /// The affected member; the new leader for [`MemberChange::Transfer`].
    pub member: u64,
    /// The change was already in effect.
    pub already: bool,
    /// A follow-up hint for the operator; may be empty.
    pub advice: String,
}

/// Why a membership change failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ChangeError {
    /// Retry on the leader. Preparatory steps may already have been done.
    #[error("this member is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<u64>,
    },
    /// The change is not allowed; nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// The change is not possible yet; a retry may succeed.
    #[error("{0}")]
    NotYet(String),
    #[error("{0}")]
    #[serde(rename = "Unknown")]
    NoSuchMember(String),
    /// The change was started but its outcome is unknown. The next leader completes whatever reached its log.
    #[error("the outcome of the membership change is unknown: {0}")]
    #[serde(rename = "Lost")]
    OutcomeUnknown(String),
}
