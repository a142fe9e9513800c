//! The pause process: PID 1 of a pod's shared PID namespace. It only reaps orphans.

#![allow(unsafe_code, reason = "fork, and what its child may do")]

use crate::supervisor::child::in_child;
use crate::supervisor::protocol::ProcessId;
use crate::supervisor::userns::UserNamespace;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{ForkResult, Gid, Uid, fork};
use raftsman_sys as sys;
use std::fs::{self, File};
use std::io;
use std::path::Path;

/// The file in the pod's directory that refers to the shared PID namespace. Visible only in the supervisor's mount
/// namespace.
pub(crate) const NAMESPACE_FILE: &str = "pid-namespace";

/// An unprivileged uid and gid.
const UID: u32 = 65_535;

/// Starts the pause process, in the pod's user namespace if there is one. The caller must be single-threaded and a
/// subreaper.
pub(crate) fn spawn(directory: &Path, users: Option<&UserNamespace>) -> io::Result<ProcessId> {
    let root = directory.join("pause");
    fs::create_dir_all(&root)?;

    let pid = match users {
        // A PID namespace is owned by the user namespace of its creator.
        Some(users) => in_child(|| users.enter().and_then(|()| fork_init(&root)), |_, pid| Ok(pid))?,
        None => {
            let original = File::open("/proc/self/ns/pid")?;
            let pid = fork_init(&root)?;
            setns(original, CloneFlags::CLONE_NEWPID)?;
            pid
        }
    };

    let start_time = sys::start_time(pid).ok_or_else(|| io::Error::other("the pause process exited immediately"))?;
    Ok(ProcessId { pid, start_time })
}

/// Creates a PID namespace and forks its init process.
fn fork_init(root: &Path) -> io::Result<i32> {
    unshare(CloneFlags::CLONE_NEWPID)?;
    // SAFETY: this process is single-threaded, so the child is not limited to async-signal-safe calls.
    match unsafe { fork() }? {
        ForkResult::Child => {
            let code = i32::from(run(root).is_err());
            // SAFETY: exits the child immediately, without flushing or dropping any of the parent's state.
            unsafe { libc::_exit(code) }
        }
        ForkResult::Parent { child } => Ok(child.as_raw()),
    }
}

/// Drops all mounts, descriptors and privileges, so that containers cannot reach the host through this process, then
/// reaps forever.
fn run(root: &Path) -> nix::Result<()> {
    const NONE: Option<&str> = None;

    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(NONE, "/", NONE, MsFlags::MS_PRIVATE | MsFlags::MS_REC, NONE)?;

    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some("tmpfs"), root, Some("tmpfs"), flags, Some("size=4k,mode=0555"))?;
    nix::unistd::chdir(root)?;
    nix::unistd::pivot_root(".", ".")?;
    umount2(".", MntFlags::MNT_DETACH)?;

    // SAFETY: closes every descriptor; this process uses none of them.
    unsafe {
        libc::syscall(libc::SYS_close_range, 0, libc::c_uint::MAX, 0);
        libc::prctl(libc::PR_SET_NAME, c"pause".as_ptr());
    }

    nix::unistd::setresgid(Gid::from_raw(UID), Gid::from_raw(UID), Gid::from_raw(UID))?;
    nix::unistd::setresuid(Uid::from_raw(UID), Uid::from_raw(UID), Uid::from_raw(UID))?;
    // SAFETY: plain integers.
    unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
        libc::prctl(libc::PR_SET_DUMPABLE, 0, 0, 0, 0);
    }

    let mut signals = SigSet::empty();
    signals.add(Signal::SIGCHLD);
    signals.thread_block()?;
    loop {
        while sys::wait_child(-1).is_some() {}
        signals.wait()?;
    }
}
