//! Seccomp filters: compiles the `RuntimeDefault` and `Localhost` profiles, and loads them.

#![allow(unsafe_code, reason = "prctl and seccomp have no safe wrapper for a program")]

mod allowlist;
mod default;
mod profile;
#[cfg(test)]
mod tests;

pub(crate) use default::default_profile;
pub(crate) use profile::compile as compile_profile;

use seccompiler::{BpfProgram, SeccompRule};
use std::collections::BTreeMap;
use std::io;

/// A compiled BPF filter.
pub(crate) type Program = BpfProgram;

/// Rules by system call number. An empty list matches any arguments.
type Rules = BTreeMap<i64, Vec<SeccompRule>>;

/// Loads a filter into this thread. Unlike seccompiler's function, this does not set `no_new_privs`, so it needs
/// CAP_SYS_ADMIN or that flag.
pub(crate) fn load(program: &Program) -> io::Result<()> {
    let length = u16::try_from(program.len()).map_err(io::Error::other)?;
    // SAFETY: seccompiler's instructions have the kernel's layout (both are repr(C) of struct sock_filter); the kernel
    // copies them before the call returns.
    let result = unsafe {
        let program = libc::sock_fprog { len: length, filter: program.as_ptr().cast_mut().cast() };
        libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, 0, &program as *const libc::sock_fprog)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
