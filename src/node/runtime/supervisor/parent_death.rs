//! Ends a forked container process if its supervisor dies before starting it.
//!
//! libcontainer's init process waits for the start signal without a timeout. Until execve it shares the supervisor's
//! listener and connections, so the agent's requests on them would neither get a reply nor fail.
//!
//! This does not help if the forked process is frozen. Requests in flight can then wait for their timeout of 60 s.

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use raftsman_sys::{self as sys, PidFd};
use std::io;
use std::os::fd::AsFd as _;
use std::rc::Rc;

/// Created in the supervisor and used in its forked child.
#[derive(Clone)]
pub(crate) struct ParentDeathSignal {
    supervisor: Rc<PidFd>,
}

impl ParentDeathSignal {
    pub(crate) fn new() -> io::Result<Self> {
        let pid = std::process::id() as i32;
        let supervisor = sys::start_time(pid).map(|start_time| PidFd::open(pid, start_time)).transpose()?.flatten();
        let supervisor = supervisor.ok_or_else(|| io::Error::other("failed to read the supervisor's start time"))?;
        Ok(Self { supervisor: Rc::new(supervisor) })
    }

    /// Asks the kernel to kill this process when the supervisor dies. Call after the last change of user or group,
    /// which clears the signal.
    ///
    /// # Errors
    /// The supervisor has already exited, or a system call failed.
    pub(crate) fn enable(&self) -> io::Result<()> {
        set_pdeathsig(Signal::SIGKILL)?;
        // The parent's PID cannot be compared instead: it is 0 in the container's PID namespace.
        match poll(&mut [PollFd::new(self.supervisor.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO)? {
            0 => Ok(()),
            _ => Err(io::Error::other("the pod's supervisor has exited")),
        }
    }

    /// Call before execve, which keeps the signal: a started process must outlive its supervisor.
    pub(crate) fn disable() -> io::Result<()> {
        Ok(set_pdeathsig(None)?)
    }
}
