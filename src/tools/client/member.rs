//! Members of the Raft cluster, as the API reports them.

use serde::{Deserialize, Serialize};

/// One master in the response of `/raftsman/v1/members`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MemberRow {
    pub id: u64,
    pub name: String,
    /// `host:port` of its peer service.
    pub address: String,
    /// leader, voter or learner.
    pub role: String,
    pub voter: bool,
    /// By preference, it neither leads nor serves.
    pub tiebreaker: bool,
    /// Number of log entries behind the leader.
    pub lag: Option<u64>,
    /// Time since the master last responded to the leader.
    pub last_seen_millis: Option<u64>,
    /// Version of its binary.
    pub version: Option<String>,
    /// Feature level that its binary supports.
    pub level: Option<u32>,
    /// Whether it serves linearizable reads.
    pub ready: Option<bool>,
    /// Why it is not ready.
    pub reason: Option<String>,
    /// Days until its certificate expires.
    pub certificate_days: Option<i64>,
    /// Free bytes on the disk that holds its state.
    pub disk_free: Option<u64>,
    /// Total bytes of that disk.
    pub disk_total: Option<u64>,
    /// Index of its last applied log entry.
    pub applied: Option<u64>,
    /// Its latest store revision.
    pub revision: Option<u64>,
    /// Why it did not report its status.
    pub error: Option<String>,
    /// Failures of its leader tasks.
    pub warnings: Vec<String>,
    /// It is the leader, but its scheduler and controllers are not running.
    pub controllers_down: bool,
    /// Its scheduled backups: empty if they are disabled, and `None` if it does not report them.
    pub backups: Option<Vec<BackupAge>>,
}

impl MemberRow {
    /// The role as tables show it.
    pub fn role_text(&self) -> String {
        match self.role.as_str() {
            role if !self.tiebreaker => role.to_owned(),
            "voter" => "tiebreaker".to_owned(),
            role => format!("{role},tiebreaker"),
        }
    }
}

/// The last good backup at one destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupAge {
    /// `local` or `s3`.
    pub destination: String,
    /// `None` if no good backup is known.
    pub age_seconds: Option<u64>,
    pub overdue: bool,
}
