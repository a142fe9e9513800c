//! The default seccomp profile (`RuntimeDefault`): allows the system calls that ordinary programs need and fails the
//! rest with EPERM.

#![allow(unsafe_code, reason = "prctl and seccomp have no safe wrapper for a program")]

mod allowlist;
mod profile;

pub(crate) use profile::compile as compile_profile;

use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule, TargetArch,
};
use std::collections::BTreeMap;
use std::io;

/// A compiled BPF filter.
pub(crate) type Program = BpfProgram;

/// The clone(2) flags that create namespaces.
const CLONE_NAMESPACE_FLAGS: u64 = 0x7e02_0000;

/// Allowed personality(2) arguments: PER_LINUX, PER_LINUX32, UNAME26, the last two combined, and the query value.
const PERSONALITIES: [u64; 5] = [0, 0x8, 0x2_0000, 0x2_0008, 0xffff_ffff];

/// The programs to load, in this order, for a process that keeps `capabilities`.
pub(crate) fn default_profile(capabilities: &[String]) -> io::Result<Vec<Program>> {
    let arch = TargetArch::try_from(std::env::consts::ARCH).map_err(io::Error::other)?;
    let has = |name: &str| capabilities.iter().any(|kept| kept == name);
    let compile = |rules, otherwise, action| -> io::Result<Program> {
        let filter = SeccompFilter::new(rules, otherwise, action, arch).map_err(io::Error::other)?;
        filter.try_into().map_err(io::Error::other)
    };
    let mut rules: BTreeMap<i64, Vec<SeccompRule>> =
        allowlist::always_allowed().map(|call| (call, Vec::new())).collect();
    for (capability, names) in allowlist::BY_CAPABILITY {
        if has(capability) {
            rules.extend(names.iter().map(|call| (*call, Vec::new())));
        }
    }
    let allowed = PERSONALITIES.iter().map(|value| first_arg_rule(SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, *value));
    rules.insert(libc::SYS_personality, allowed.collect::<io::Result<_>>()?);
    // vsock is not namespaced: it reaches the hypervisor and the host's own listeners, past every network policy.
    let not_vsock = first_arg_rule(SeccompCmpArgLen::Dword, SeccompCmpOp::Ne, libc::AF_VSOCK as u64)?;
    rules.insert(libc::SYS_socket, vec![not_vsock]);
    let mut programs = Vec::new();
    if !has("SYS_ADMIN") {
        // A filter cannot inspect clone3's flags, which are in memory. ENOSYS makes libraries fall back to clone.
        let clone3 = BTreeMap::from([(libc::SYS_clone3, Vec::new())]);
        programs.push(compile(clone3, SeccompAction::Allow, SeccompAction::Errno(libc::ENOSYS as u32))?);
        let no_namespaces = first_arg_rule(SeccompCmpArgLen::Qword, SeccompCmpOp::MaskedEq(CLONE_NAMESPACE_FLAGS), 0)?;
        rules.insert(libc::SYS_clone, vec![no_namespaces]);
    }
    programs.push(compile(rules, SeccompAction::Errno(libc::EPERM as u32), SeccompAction::Allow)?);
    Ok(programs)
}

fn first_arg_rule(length: SeccompCmpArgLen, operator: SeccompCmpOp, value: u64) -> io::Result<SeccompRule> {
    let condition = SeccompCondition::new(0, length, operator, value).map_err(io::Error::other)?;
    SeccompRule::new(vec![condition]).map_err(io::Error::other)
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_fit_kernel_size_limit() {
        for capabilities in [vec![], vec!["SYS_ADMIN".to_owned()]] {
            let programs = default_profile(&capabilities).unwrap();
            assert!(programs.iter().all(|program| program.len() < 4096));
            assert_eq!(programs.len(), if capabilities.is_empty() { 2 } else { 1 });
        }
    }

    #[test]
    fn more_capabilities_allow_more() {
        let size = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            default_profile(&names).unwrap().last().unwrap().len()
        };
        assert!(size(&["SYS_TIME"]) > size(&[]));
    }

    #[test]
    fn vsock_sockets_are_denied() {
        use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};
        // A filter applies only to the thread that loads it.
        let confined = std::thread::spawn(|| {
            default_profile(&[]).unwrap().iter().try_for_each(load).unwrap();
            [AddressFamily::Unix, AddressFamily::Vsock]
                .map(|family| socket(family, SockType::Stream, SockFlag::empty(), None).err())
        });
        assert_eq!(confined.join().unwrap(), [None, Some(nix::Error::EPERM)]);
    }
}
