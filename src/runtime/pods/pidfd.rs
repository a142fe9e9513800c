//! Waits for process exit through a pidfd, without blocking a thread.

use crate::supervisor::protocol::ProcessId;
use raftsman_sys::{self as sys, ExitInfo, PidFd};
use std::time::Duration;
use tokio::io::Interest;

/// Delay between attempts to open a process that may still exist.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Waits for the process to exit. Returns its status if it was our child and has not been reaped elsewhere.
pub(crate) async fn wait_for_exit(process: ProcessId) -> Option<ExitInfo> {
    let handle = loop {
        match PidFd::open(process.pid, process.start_time) {
            Ok(handle) => break handle?,
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    };
    if let Ok(handle) = sys::register(handle, Interest::READABLE) {
        // Readiness is never cleared: the pidfd of an exited process stays readable.
        let _ = handle.readable().await;
    }
    sys::wait_child(process.pid)
}

/// Whether the process exists and is not a zombie.
pub(crate) fn is_alive(process: ProcessId) -> bool {
    sys::start_time(process.pid) == Some(process.start_time) && sys::state_of(process.pid) != Some('Z')
}
