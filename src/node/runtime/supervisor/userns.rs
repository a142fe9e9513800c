//! A pod's user namespace (`hostUsers: false`).
//!
//! The supervisor remains root on the host and never enters it. It is not pinned: it lives as long as the namespaces
//! that it owns, and is found again through them.

use crate::supervisor::child::in_child;
use crate::supervisor::protocol::USERNS_ID_COUNT;
use nix::sched::{CloneFlags, setns, unshare};
use nix::unistd::{Gid, Uid, setresgid, setresuid};
use raftsman_sys as sys;
use std::fs::{self, File};
use std::io;

/// The file in the pod's directory that refers to the user namespace. Visible only in the supervisor's mount namespace.
pub(crate) const NAMESPACE_FILE: &str = "user-namespace";

#[derive(Debug)]
pub(crate) struct UserNamespace {
    pub namespace: File,
    /// The host ID of the namespace's root user.
    pub first_id: u32,
}

impl UserNamespace {
    /// Opens the user namespace that owns `pinned`, or creates a new one.
    pub(crate) fn open(first_id: u32, pinned: Option<&File>) -> io::Result<Self> {
        let namespace = match pinned {
            Some(pinned) => sys::owning_user_namespace(pinned)?,
            None => create_user_namespace(first_id).map_err(|error| {
                io::Error::other(format!(
                    "failed to create a user namespace (hostUsers: false): {error}; check that the node's kernel supports them and that the sysctl user.max_user_namespaces allows another"
                ))
            })?,
        };
        Ok(Self { namespace, first_id })
    }

    /// Moves the calling process into the namespace, where it has all capabilities.
    pub(crate) fn enter(&self) -> io::Result<()> {
        Ok(setns(&self.namespace, CloneFlags::CLONE_NEWUSER)?)
    }

    /// Creates a namespace owned by this one. `name` is the type's name in `/proc/PID/ns`.
    pub(crate) fn unshare(&self, name: &str, kind: CloneFlags) -> io::Result<File> {
        let work = || {
            self.enter()?;
            unshare(kind)?;
            Ok(0)
        };
        in_child(work, |pid, _| File::open(format!("/proc/{pid}/ns/{name}")))
    }

    /// Runs `work` in a child process as the namespace's root user.
    pub(crate) fn as_root(&self, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let work = || {
            self.enter()?;
            let uid = Uid::from_raw(0);
            let gid = Gid::from_raw(0);
            setresgid(gid, gid, gid)?;
            setresuid(uid, uid, uid)?;
            work().map(|()| 0)
        };
        in_child(work, |_, _| Ok(()))
    }
}

fn create_user_namespace(first_id: u32) -> io::Result<File> {
    let work = || Ok(unshare(CloneFlags::CLONE_NEWUSER).map(|()| 0)?);
    in_child(work, |pid, _| {
        for map in ["uid_map", "gid_map"] {
            fs::write(format!("/proc/{pid}/{map}"), format!("0 {first_id} {USERNS_ID_COUNT}\n"))?;
        }
        File::open(format!("/proc/{pid}/ns/user"))
    })
}
