//! Adopts the containers of an earlier supervisor, and retries those that fail. Until it is adopted, a container counts
//! as running, because a failure such as a full disk or a lack of descriptors says nothing about its process.

use crate::supervisor::container::Container;
use crate::supervisor::log_error;
use crate::supervisor::protocol::CONTAINERS;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The containers that have yet to be adopted.
pub(super) struct PendingAdoptions {
    /// By container ID, whether a failure has been logged.
    logged: BTreeMap<String, bool>,
    next_attempt: Instant,
}

impl PendingAdoptions {
    /// Lists all containers in the pod's directory.
    pub(super) fn list(pod: &Path, now: Instant) -> io::Result<Self> {
        let entries = fs::read_dir(pod.join(CONTAINERS))?.flatten();
        let logged = entries.map(|entry| (entry.file_name().to_string_lossy().into_owned(), false)).collect();
        Ok(Self { logged, next_attempt: now })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.logged.is_empty()
    }

    /// Adopts into `containers` if an attempt is due. Returns whether any container is no longer pending.
    pub(super) fn attempt(&mut self, pod: &Path, containers: &mut BTreeMap<String, Container>, now: Instant) -> bool {
        if now < self.next_attempt {
            return false;
        }
        self.next_attempt = now + RETRY_DELAY;
        let before = self.logged.len();
        self.logged.retain(|id, logged| match Container::adopt(pod, id) {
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

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use crate::supervisor::container::container_dir;
    use crate::supervisor::protocol::{ContainerState, STATE_FILE};
    use crate::supervisor::record;

    #[test]
    fn failed_adoption_is_retried() {
        let pod = tempfile::tempdir().unwrap();
        let state_file = container_dir(pod.path(), "one").join(STATE_FILE);
        fs::create_dir_all(&state_file).unwrap();
        let (now, mut containers) = (Instant::now(), BTreeMap::new());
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
}
