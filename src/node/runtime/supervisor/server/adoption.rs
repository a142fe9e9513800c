//! Adopts the containers of an earlier supervisor, and retries those that fail. Until it is adopted, a container counts
//! as running, because a failure such as a full disk or a lack of descriptors says nothing about its process.

use crate::supervisor::container::{Container, container_dir};
use crate::supervisor::protocol::{CONTAINERS, ContainerState, InitExit, ProcessId, STATE_FILE};
use crate::supervisor::{log_error, record};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// An exit status that the agent reported for a process of no adopted container.
pub(super) struct ReportedExit {
    pub process: ProcessId,
    pub code: i32,
    pub signal: Option<i32>,
    pub at: SystemTime,
}

/// The containers that have yet to be adopted.
pub(super) struct PendingAdoptions {
    /// By container ID, whether a failure has been logged.
    logged: BTreeMap<String, bool>,
    exits: Vec<ReportedExit>,
    next_attempt: Instant,
}

impl PendingAdoptions {
    /// Lists all containers in the pod's directory.
    pub(super) fn list(pod: &Path, now: Instant) -> io::Result<Self> {
        let entries = fs::read_dir(pod.join(CONTAINERS))?.flatten();
        let logged = entries.map(|entry| (entry.file_name().to_string_lossy().into_owned(), false)).collect();
        Ok(Self { logged, exits: Vec::new(), next_attempt: now })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.logged.is_empty()
    }

    /// Keeps an exit status for the next attempts, because the agent does not repeat an acknowledged report.
    pub(super) fn keep_exit(&mut self, exit: ReportedExit) {
        if !self.is_empty() {
            self.exits.push(exit);
        }
    }

    /// Adopts into `containers` if an attempt is due. Returns whether any container is no longer pending.
    pub(super) fn attempt(&mut self, pod: &Path, containers: &mut BTreeMap<String, Container>, now: Instant) -> bool {
        if now < self.next_attempt {
            return false;
        }
        self.next_attempt = now + RETRY_DELAY;

        let before = self.logged.len();
        self.logged.retain(|id, logged| match adopt(pod, id, &self.exits) {
            Ok(adopted) => {
                containers.extend(adopted.map(|container| (id.clone(), container)));
                false
            }
            Err(error) => {
                if !std::mem::replace(logged, true) {
                    log_error(&format!("container {id}: failed to adopt, will retry: {error}\n"));
                }
                true
            }
        });

        self.logged.len() < before
    }
}

/// Adopts a container. Its reported exit status is persisted first, where [`Container::adopt`] looks for it.
fn adopt(pod: &Path, id: &str, exits: &[ReportedExit]) -> io::Result<Option<Container>> {
    let state_file = container_dir(pod, id).join(STATE_FILE);
    if let Some(mut state) = record::read::<ContainerState>(&state_file)?
        && state.ended.is_none()
        && let Some(exit) = exits.iter().find(|exit| state.process == Some(exit.process))
    {
        state.ended = Some(InitExit { code: exit.code, signal: exit.signal, at: exit.at });
        record::write_or_spill(&state_file, &state)?;
    }
    Container::adopt(pod, id)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[test]
    fn failed_adoption_is_retried() {
        let pod = tempfile::tempdir().unwrap();
        let state_file = container_dir(pod.path(), "one").join(STATE_FILE);
        fs::create_dir_all(&state_file).unwrap();
        let now = Instant::now();
        let mut containers = BTreeMap::new();
        let mut pending = PendingAdoptions::list(pod.path(), now).unwrap();
        assert!(!pending.attempt(pod.path(), &mut containers, now));

        fs::remove_dir(&state_file).unwrap();
        let state =
            ContainerState { boot_id: "another".to_owned(), process: None, started_at: None, ended: None, exit: None };
        record::write(&state_file, &state).unwrap();
        assert!(!pending.attempt(pod.path(), &mut containers, now), "the retry is not due");
        assert!(pending.attempt(pod.path(), &mut containers, now + RETRY_DELAY));
        assert!(pending.is_empty());
        assert!(record::read::<ContainerState>(&state_file).unwrap().unwrap().exit.is_some());
    }

    #[test]
    fn exit_reported_while_adoption_is_pending_is_recorded() {
        let pod = tempfile::tempdir().unwrap();
        let state_file = container_dir(pod.path(), "one").join(STATE_FILE);
        fs::create_dir_all(&state_file).unwrap();
        let now = Instant::now();
        let mut containers = BTreeMap::new();
        let mut pending = PendingAdoptions::list(pod.path(), now).unwrap();
        let process = ProcessId { pid: i32::MAX, start_time: 1 };
        let other = ProcessId { start_time: 2, ..process };
        pending.keep_exit(ReportedExit { process: other, code: 4, signal: None, at: SystemTime::now() });
        pending.keep_exit(ReportedExit { process, code: 3, signal: None, at: SystemTime::now() });
        assert!(!pending.attempt(pod.path(), &mut containers, now));

        fs::remove_dir(&state_file).unwrap();
        let boot_id = record::boot_id();
        let state = ContainerState { boot_id, process: Some(process), started_at: None, ended: None, exit: None };
        record::write(&state_file, &state).unwrap();
        assert!(pending.attempt(pod.path(), &mut containers, now + RETRY_DELAY));
        assert_eq!(record::read::<ContainerState>(&state_file).unwrap().unwrap().exit.unwrap().code, 3);
    }
}
