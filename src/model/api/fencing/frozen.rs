//! The files in a node's state directory through which commands on the host talk to the agent while the API is down.

use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// The agent's report while no leader responds. The file is absent when there is nothing to report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrozenReport {
    /// Frozen pods, as `namespace/name`.
    pub pods: Vec<String>,
    /// `raftsman thaw` has suspended fencing until a leader responds.
    pub thawed: bool,
}

impl FrozenReport {
    /// Where the agent of the host with this data directory writes it.
    pub fn path(data_dir: &Path) -> PathBuf {
        data_dir.join("node/frozen.json")
    }
}

/// The file whose creation orders the agent to thaw its pods. The agent removes it.
pub fn thaw_request_path(data_dir: &Path) -> PathBuf {
    data_dir.join("node/thaw")
}
