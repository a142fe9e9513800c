//! Waits for process exit through a pidfd, without blocking a thread.

use crate::images::io_error;
use crate::interface::RuntimeError;
use crate::supervisor::protocol::ProcessId;
use raftsman_sys::{self as sys, ExitInfo, PidFd};
use std::pin::pin;
use std::time::Duration;
use tokio::io::Interest;

/// Delay between attempts to open a process that may still exist.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long the init process of a PID namespace may take to exit before its zombies are looked for.
const REAP_DELAY: Duration = Duration::from_millis(500);

/// Waits for the process to exit. Returns its status if it was our child and has not been reaped elsewhere.
pub(crate) async fn wait_for_exit(process: ProcessId) -> Option<ExitInfo> {
    wait_without_reaping(process).await.then(|| sys::wait_child(process.pid))?
}

/// Waits for the process to exit. Returns false if it was already gone, so that its PID may have been reused.
pub(crate) async fn wait_without_reaping(process: ProcessId) -> bool {
    let handle = loop {
        match PidFd::open(process.pid, process.start_time) {
            Ok(Some(handle)) => break handle,
            Ok(None) => return false,
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    };
    if let Ok(handle) = sys::register(handle, Interest::READABLE) {
        // Readiness is never cleared: the pidfd of an exited process stays readable.
        let _ = handle.readable().await;
    }
    true
}

/// Like [`wait_for_exit`], for the init process of a PID namespace. It cannot exit while the namespace has zombies, so
/// this reaps those that a dead supervisor has left to this process.
pub(crate) async fn wait_for_namespace_init(init: ProcessId) -> Option<ExitInfo> {
    let namespace_of = |pid: i32| std::fs::read_link(format!("/proc/{pid}/ns/pid")).ok();
    let mut exit = pin!(wait_for_exit(init));

    loop {
        if let Ok(status) = tokio::time::timeout(REAP_DELAY, &mut exit).await {
            return status;
        }

        let Some(namespace) = namespace_of(init.pid) else { continue };
        for child in sys::children() {
            if child != init.pid && namespace_of(child).as_ref() == Some(&namespace) {
                sys::wait_child(child);
            }
        }
    }
}

/// Whether the process exists and is not a zombie.
///
/// # Errors
/// The process cannot be examined, for example for lack of descriptors or memory. It may be alive.
pub(crate) fn is_alive(process: ProcessId) -> Result<bool, RuntimeError> {
    let opened = PidFd::open(process.pid, process.start_time);
    let exists = opened.map_err(io_error(format!("process {}", process.pid)))?.is_some();
    Ok(exists && sys::state_of(process.pid) != Some('Z'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(pid: i32) -> ProcessId {
        ProcessId { pid, start_time: sys::start_time(pid).unwrap_or_default() }
    }

    #[test]
    fn only_an_unused_or_reused_pid_counts_as_dead() {
        let own = process(std::process::id() as i32);
        assert!(is_alive(own).unwrap());
        assert!(!is_alive(ProcessId { start_time: own.start_time + 1, ..own }).unwrap());
        assert!(!is_alive(process(i32::MAX)).unwrap());
        // pidfd_open rejects the ID of any thread but the first, although the thread is alive.
        let thread = std::thread::spawn(|| is_alive(process(nix::unistd::gettid().as_raw())));
        assert!(thread.join().unwrap().is_err());
    }
}
