//! Settings for a process on which the kernel's writeback depends, and which therefore must not wait for memory reclaim.

use std::io;

/// Keeps the kernel from starting or awaiting I/O when this thread, or one that it starts later, allocates memory
/// (`PR_SET_IO_FLUSHER`). Needs `CAP_SYS_RESOURCE`.
pub fn set_io_flusher() -> io::Result<()> {
    const PR_SET_IO_FLUSHER: libc::c_int = 57;
    const ENABLE: libc::c_ulong = 1;
    const UNUSED: libc::c_ulong = 0;

    // SAFETY: plain integers.
    let result = unsafe { libc::prctl(PR_SET_IO_FLUSHER, ENABLE, UNUSED, UNUSED, UNUSED) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Keeps each page of this process in memory from its first use on.
pub fn lock_used_memory() -> io::Result<()> {
    // SAFETY: plain integers.
    let result = unsafe { libc::mlockall(libc::MCL_CURRENT | libc::MCL_FUTURE | libc::MCL_ONFAULT) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
