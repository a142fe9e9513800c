//! Work that changes a process for good, done in a child.

#![allow(unsafe_code, reason = "fork, and what its child may do")]

use nix::sys::wait::waitpid;
use nix::unistd::{ForkResult, fork};
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

/// Runs `work` in a child, and then `look` here, with the child's pid and its result; the child lives until `look` has returned.
/// The caller has one thread.
pub(crate) fn in_child<T>(
    work: impl FnOnce() -> io::Result<i32>,
    look: impl FnOnce(i32, i32) -> io::Result<T>,
) -> io::Result<T> {
    let (mut ours, mut theirs) = UnixStream::pair()?;
    // SAFETY: this process has one thread, so the child may do as it likes.
    match unsafe { fork() }? {
        ForkResult::Child => {
            drop(ours);
            let done = work().map_err(|error| error.to_string());
            let _ = theirs.write_all(&serde_json::to_vec(&done).unwrap_or_default());
            let _ = theirs.shutdown(Shutdown::Write);
            let _ = theirs.read(&mut [0]);
            // SAFETY: ends the child at once; nothing of the parent's is flushed or dropped.
            unsafe { libc::_exit(0) }
        }
        ForkResult::Parent { child } => {
            drop(theirs);
            let mut said = Vec::new();
            let looked = ours.read_to_end(&mut said).and_then(|_| {
                let done: Result<i32, String> = serde_json::from_slice(&said)?;
                look(child.as_raw(), done.map_err(io::Error::other)?)
            });
            drop(ours);
            waitpid(child, None)?;
            looked
        }
    }
}
