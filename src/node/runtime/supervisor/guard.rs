//! The fence guard: a second process that freezes a fenced pod and shuts down its fenced volumes when the lease
//! expires, in case its supervisor is stopped, dead or hung. It never thaws the pod.

#![allow(unsafe_code, reason = "fork, and what its child may do")]

use crate::cgroup::Freezer;
use crate::supervisor::fence::Gate;
use crate::supervisor::pod_lease::PodLease;
use crate::supervisor::protocol::ProcessId;
use crate::supervisor::volume_fence::VolumeFence;
use nix::unistd::{ForkResult, fork, getppid};
use raftsman_sys::{self as sys, PidFd};
use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::time::Duration;

/// A supervisor still busy this long after the freeze is assumed to be blocked on a frozen process.
const HANG_TIMEOUT: Duration = Duration::from_secs(2);
/// How often an orphaned guard checks whether its pod still exists.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Delay before retrying a failed freeze.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The highest scheduling priority.
const NICE: i32 = -20;

/// Forks the guard. The caller must be single-threaded.
pub(crate) fn spawn(
    pod_lease: &PodLease,
    gate: &Gate,
    freezer: &Freezer,
    volumes: &VolumeFence,
) -> io::Result<ProcessId> {
    let pid = std::process::id() as i32;
    let supervisor = sys::start_time(pid).map(|start| PidFd::open(pid, start)).transpose()?.flatten();
    let supervisor = supervisor.ok_or_else(|| io::Error::other("/proc is not mounted"))?;

    // SAFETY: this process is single-threaded, so the child is not limited to async-signal-safe calls.
    match unsafe { fork() }? {
        ForkResult::Child => {
            detach_from_supervisor(Some(&supervisor), c"fence-guard");
            // SAFETY: installs no handler. The kernel then reaps the child that shuts down the volumes.
            unsafe { libc::signal(libc::SIGCHLD, libc::SIG_IGN) };
            sys::set_nice(NICE);
            watch(pod_lease, gate, freezer, volumes, &supervisor, pid)
        }
        ForkResult::Parent { child } => {
            let pid = child.as_raw();
            let start_time =
                sys::start_time(pid).ok_or_else(|| io::Error::other("the fence guard exited immediately"))?;
            Ok(ProcessId { pid, start_time })
        }
    }
}

/// Names a forked child, and closes the parent's descriptors except `kept`: the agent reads the supervisor's stdout
/// until EOF, and a container's streams stay open as long as any process holds them.
pub(super) fn detach_from_supervisor(kept: Option<&PidFd>, name: &CStr) {
    if let Ok(null) = File::options().read(true).write(true).open("/dev/null") {
        let _ = nix::unistd::dup2_stdin(&null);
        let _ = nix::unistd::dup2_stdout(&null);
    }
    let kept = kept.and_then(|kept| libc::c_uint::try_from(kept.as_raw_fd()).ok()).unwrap_or(2);
    // SAFETY: closes descriptors that this process does not use; the name ends in NUL.
    unsafe {
        libc::syscall(libc::SYS_close_range, 3, kept.saturating_sub(1), 0);
        libc::syscall(libc::SYS_close_range, kept.saturating_add(1), libc::c_uint::MAX, 0);
        libc::prctl(libc::PR_SET_NAME, name.as_ptr());
    }
}

/// Exits if the pod's cgroup no longer exists.
fn exit_if_pod_is_gone(freezer: &Freezer) {
    if !freezer.exists() {
        // SAFETY: exits immediately, without flushing or dropping any of the parent's state.
        unsafe { libc::_exit(0) }
    }
}

fn watch(
    pod_lease: &PodLease,
    gate: &Gate,
    freezer: &Freezer,
    volumes: &VolumeFence,
    supervisor: &PidFd,
    supervisor_pid: i32,
) -> ! {
    loop {
        let epoch = gate.epoch();
        let lease = pod_lease.read();
        if lease.admits(epoch, sys::boottime()) {
            sys::sleep_until(lease.until);
            continue;
        }

        // Freeze before closing the gate, because nothing checks again afterwards.
        if freezer.freeze().is_err() {
            exit_if_pod_is_gone(freezer);
            std::thread::sleep(RETRY_DELAY);
            continue;
        }

        let closed = gate.close(epoch);
        // Wake the supervisor, to record the freeze or to thaw a pod that was admitted meanwhile.
        supervisor.kill(libc::SIGCHLD);
        if !closed {
            continue;
        }

        volumes.shut_down(lease);
        while gate.epoch() == 0 {
            let busy = gate.is_busy();
            gate.wait_for_admission(if busy { HANG_TIMEOUT } else { POLL_INTERVAL });
            exit_if_pod_is_gone(freezer);
            if busy && gate.is_busy() && gate.epoch() == 0 && getppid().as_raw() == supervisor_pid {
                // This does not affect the containers, and the agent starts a new supervisor.
                supervisor.kill(libc::SIGKILL);
            }
        }
    }
}
