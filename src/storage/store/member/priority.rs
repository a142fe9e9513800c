//! Scheduling priority for latency-critical threads.

/// Above normal threads of the same session or service, below system threads.
const NICE: i32 = -10;

/// Raises the calling thread's CPU priority, if the process is permitted to.
///
/// Only for threads that carry heartbeats, not for long-running work. A kernel that groups by session or cgroup applies
/// the priority only within the group, which is sometimes not enough to avoid elections ([`super::watchdog`]).
pub fn raise_priority() {
    // On Linux this affects only the calling thread; see the notes in setpriority(2).
    if let Err(error) = rustix::process::setpriority_process(None, NICE) {
        tracing::debug!(%error, "failed to raise the thread priority");
    }
}
