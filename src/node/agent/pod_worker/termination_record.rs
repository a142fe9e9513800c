//! Records on disk that the node has ended a pod that runs to completion.
//!
//! Many programs exit with 0 on SIGTERM. If the agent stops before a master has stored the pod's failure, as when the masters
//! shut down first, its successor would find only that exit code and report unfinished work as a success.

use crate::plan::{EVICTED, Termination};
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

const DIRECTORY: &str = "node/terminations";
const TERMINATED: &str = "Terminated";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stored {
    reason: String,
    message: String,
    grace_seconds: u64,
    is_disruption: bool,
}

/// One pod's file. Failures are only logged: a pod must be able to end on a full disk.
pub struct TerminationRecord {
    path: PathBuf,
}

impl TerminationRecord {
    pub fn new(data_dir: &Path, uid: &str) -> Self {
        Self { path: data_dir.join(DIRECTORY).join(uid) }
    }

    /// Blocks until the record is durable, because no container may get its signal before that.
    pub fn save(&self, termination: &Termination) {
        if let Err(error) = self.write(termination) {
            tracing::warn!(%error, "failed to record the pod's termination; after an agent restart, its exit codes decide");
        }
    }

    fn write(&self, termination: &Termination) -> io::Result<()> {
        let stored = Stored {
            reason: termination.reason.to_owned(),
            message: termination.message.clone(),
            grace_seconds: termination.grace.as_secs(),
            is_disruption: termination.is_disruption,
        };

        self.path.parent().map(fs::create_dir_all).transpose()?;
        atomic_file::write(&self.path, &serde_json::to_vec(&stored)?, PRIVATE_MODE, Durability::Durable)
    }

    /// A record that cannot be parsed still shows that the node ended the pod.
    pub fn load(&self) -> Option<Termination> {
        let json = match fs::read(&self.path) {
            Ok(json) => json,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            Err(error) => {
                tracing::warn!(%error, path = %self.path.display(), "failed to read the pod's termination record");
                return None;
            }
        };

        let stored = serde_json::from_slice(&json).unwrap_or_else(|_| Stored {
            reason: TERMINATED.to_owned(),
            message: "The node terminated the pod.".to_owned(),
            grace_seconds: 0,
            is_disruption: true,
        });

        Some(Termination {
            reason: if stored.reason == EVICTED { EVICTED } else { TERMINATED },
            message: stored.message,
            grace: Duration::from_secs(stored.grace_seconds),
            is_disruption: stored.is_disruption,
            is_final: true,
        })
    }

    pub fn remove(&self) {
        if let Err(error) = fs::remove_file(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, path = %self.path.display(), "failed to remove the pod's termination record");
        }
    }
}
