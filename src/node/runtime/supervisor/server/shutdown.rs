//! SIGTERM handling and host shutdown.

use super::{Server, kill_process};
use crate::cgroup;
use std::time::{Duration, Instant};

/// The default of `terminationGracePeriodSeconds`.
const DEFAULT_GRACE_PERIOD: Duration = Duration::from_secs(30);

impl Server {
    /// Handles SIGTERM. On host shutdown, PID 1 sends it to every process and waits for them. The containers have
    /// received it too, so the supervisor keeps draining their output and enforcing the fencing lease until they exit.
    /// From any other sender, SIGTERM ends only this process, as if unhandled, and the agent starts a new one.
    pub(super) fn on_sigterm(&mut self, sender: u32) {
        if sender != 1 {
            std::process::exit(128 + libc::SIGTERM);
        }
        self.shutdown_since.get_or_insert_with(Instant::now);
    }

    /// During host shutdown, exits after the last container, and kills the containers once the grace period is over.
    pub(super) fn advance_shutdown(&mut self) {
        let Some(since) = self.shutdown_since else {
            return;
        };

        let grace = self.termination_grace.map_or(DEFAULT_GRACE_PERIOD, Duration::from_secs);
        if self.containers.is_empty() {
            self.processes.pause.into_iter().for_each(kill_process);
            self.exiting = true;
        } else if since.elapsed() >= grace || !self.admits() {
            // Frozen processes cannot handle SIGTERM, so do not wait for them.
            for container in self.containers.values() {
                // Use the parent, the pod's cgroup, because that is the frozen one. Survivors are killed on the next
                // pass.
                let group = container.start.cgroup.rsplit_once('/').map(|(pod, _)| pod);
                // An empty path would mean the whole host.
                if let Some(group) = group.filter(|group| !group.is_empty()) {
                    let _ = cgroup::kill_all(&self.hierarchies, group, Duration::ZERO);
                }
            }
        }
    }
}
