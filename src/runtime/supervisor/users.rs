//! A pod's user namespace (`hostUsers: false`).
//!
//! The supervisor stays the host's root and never enters it. It is not pinned: it lives as long as the namespaces that it owns, and is
//! found again through them.

use crate::supervisor::child::in_child;
use crate::supervisor::protocol::IDS;
use crate::sys;
use nix::sched::{CloneFlags, setns, unshare};
use nix::unistd::{Gid, Uid, setresgid, setresuid};
use std::fs::{self, File};
use std::io;

/// In the pod's directory: a handle on it, seen in the supervisor's mount namespace alone.
pub(crate) const HANDLE: &str = "user-namespace";

/// A pod's user namespace.
#[derive(Debug)]
pub(crate) struct Users {
    /// An open handle on it.
    pub namespace: File,
    /// What its root is on the host.
    pub first: u32,
}

impl Users {
    /// The owner of a namespace that the pod has already, or else a new one.
    pub(crate) fn open(first: u32, pinned: Option<&File>) -> io::Result<Self> {
        let namespace = match pinned {
            Some(pinned) => sys::owner_of(pinned)?,
            None => make(first).map_err(|error| {
                io::Error::other(format!(
                    "make a user namespace (hostUsers: false): {error}; the node's kernel must have them, and its sysctl \
                     user.max_user_namespaces allow one more"
                ))
            })?,
        };
        Ok(Self { namespace, first })
    }

    /// The calling process enters it, and has all capabilities there.
    pub(crate) fn enter(&self) -> io::Result<()> {
        Ok(setns(&self.namespace, CloneFlags::CLONE_NEWUSER)?)
    }

    /// A new namespace that it owns; `name` is that of its kind in /proc.
    pub(crate) fn unshare(&self, name: &str, kind: CloneFlags) -> io::Result<File> {
        let work = || {
            self.enter()?;
            unshare(kind)?;
            Ok(0)
        };
        in_child(work, |pid, _| File::open(format!("/proc/{pid}/ns/{name}")))
    }

    /// Does something as its root.
    pub(crate) fn as_root(&self, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let work = || {
            self.enter()?;
            let (uid, gid) = (Uid::from_raw(0), Gid::from_raw(0));
            setresgid(gid, gid, gid)?;
            setresuid(uid, uid, uid)?;
            work().map(|()| 0)
        };
        in_child(work, |_, _| Ok(()))
    }
}

fn make(first: u32) -> io::Result<File> {
    let work = || Ok(unshare(CloneFlags::CLONE_NEWUSER).map(|()| 0)?);
    in_child(work, |pid, _| {
        for map in ["uid_map", "gid_map"] {
            fs::write(format!("/proc/{pid}/{map}"), format!("0 {first} {IDS}\n"))?;
        }
        File::open(format!("/proc/{pid}/ns/user"))
    })
}
