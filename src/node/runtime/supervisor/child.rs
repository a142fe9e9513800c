//! Runs work that would change this process irreversibly in a forked child.

#![allow(unsafe_code, reason = "fork, and what its child may do")]

use nix::sys::wait::waitpid;
use nix::unistd::{ForkResult, fork};
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

/// Runs `work` in a child, then calls `inspect` in this process with the child's PID and result. The child lives until
/// `inspect` returns. The caller must be single-threaded.
pub(crate) fn in_child<T>(
    work: impl FnOnce() -> io::Result<i32>,
    inspect: impl FnOnce(i32, i32) -> io::Result<T>,
) -> io::Result<T> {
    let (mut parent_end, mut child_end) = UnixStream::pair()?;

    // SAFETY: this process is single-threaded, so the child is not limited to async-signal-safe calls.
    match unsafe { fork() }? {
        ForkResult::Child => {
            drop(parent_end);
            let result = work().map_err(|error| error.to_string());
            let _ = child_end.write_all(&serde_json::to_vec(&result).unwrap_or_default());
            let _ = child_end.shutdown(Shutdown::Write);
            let _ = child_end.read(&mut [0]);

            // SAFETY: exits the child immediately, without flushing or dropping any of the parent's state.
            unsafe { libc::_exit(0) }
        }
        ForkResult::Parent { child } => {
            drop(child_end);
            let mut bytes = Vec::new();
            let inspected = parent_end.read_to_end(&mut bytes).and_then(|_| {
                let result: Result<i32, String> = serde_json::from_slice(&bytes)?;
                inspect(child.as_raw(), result.map_err(io::Error::other)?)
            });

            drop(parent_end);
            waitpid(child, None)?;
            inspected
        }
    }
}
