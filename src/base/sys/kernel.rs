//! Probes the kernel for required system calls.

/// The newest system calls that containers need (Linux 5.6, 5.9 and 5.12).
const REQUIRED_SYSCALLS: [(&str, libc::c_long); 3] = [
    ("openat2", libc::SYS_openat2),
    ("close_range", libc::SYS_close_range),
    ("mount_setattr", libc::SYS_mount_setattr),
];

pub fn missing_syscalls() -> Vec<&'static str> {
    REQUIRED_SYSCALLS.into_iter().filter(|(_, number)| !has_syscall(*number)).map(|(name, _)| name).collect()
}

/// Whether the kernel implements the call. Probes it with invalid arguments and checks for ENOSYS.
pub fn has_syscall(number: libc::c_long) -> bool {
    const NONE: libc::c_long = -1;
    // SAFETY: -1 is not a valid descriptor, address or set of flags, so nothing is opened, closed or written.
    let result = unsafe { libc::syscall(number, NONE, NONE, NONE, NONE, NONE) };
    result >= 0 || std::io::Error::last_os_error().raw_os_error() != Some(libc::ENOSYS)
}
