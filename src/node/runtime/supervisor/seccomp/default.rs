//! Compiles the default profile (`RuntimeDefault`) from the allowlist and the rules for arguments.

use super::allowlist::{BY_CAPABILITY, UNRESTRICTED};
use super::{Program, Rules};
use seccompiler::{
    BackendError, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
    TargetArch,
};
use std::io;

const DENIED_SOCKET_FAMILIES: [libc::c_int; 2] = [
    // Exposes the kernel's cryptographic code to any user, and loads its modules on demand.
    libc::AF_ALG,
    // Reaches the hypervisor and the host's listeners, regardless of network policies.
    libc::AF_VSOCK,
];

/// The flags of clone(2) that create a namespace. It cannot create a time namespace.
const NAMESPACE_FLAGS: libc::c_int = libc::CLONE_NEWUSER
    | libc::CLONE_NEWNS
    | libc::CLONE_NEWPID
    | libc::CLONE_NEWNET
    | libc::CLONE_NEWIPC
    | libc::CLONE_NEWUTS
    | libc::CLONE_NEWCGROUP;

// Arguments of personality(2).
const PER_LINUX32: u32 = 0x8;
const UNAME26: u32 = 0x2_0000;
const QUERY_PERSONALITY: u32 = u32::MAX;

/// Returns the programs to load, in this order, for a process that keeps `capabilities`.
pub(crate) fn default_profile(capabilities: &[String]) -> io::Result<Vec<Program>> {
    compile(capabilities).map_err(io::Error::other)
}

fn compile(capabilities: &[String]) -> Result<Vec<Program>, BackendError> {
    let has_capability = |name: &str| capabilities.iter().any(|kept| kept == name);

    let mut allowed = Rules::from([
        (libc::SYS_socket, socket_rules()?),
        (libc::SYS_personality, personality_rules()?),
        (libc::SYS_clone, clone_rules()?),
        // Restricted by a program of its own, because a program has only one error number.
        (libc::SYS_clone3, Vec::new()),
    ]);

    let granted = BY_CAPABILITY.iter().filter(|task| task.any_of.iter().copied().any(has_capability));
    for calls in UNRESTRICTED.iter().copied().chain(granted.map(|task| task.calls)) {
        allowed.extend(calls.iter().map(|call| (i64::from(call.id()), Vec::new())));
    }

    let mut programs = Vec::new();
    if !has_capability("SYS_ADMIN") {
        // A filter cannot inspect clone3's flags, which are in memory. ENOSYS makes libraries fall back to clone.
        let clone3 = Rules::from([(libc::SYS_clone3, Vec::new())]);
        programs.push(program(clone3, SeccompAction::Errno(libc::ENOSYS as u32), SeccompAction::Allow)?);
    }
    programs.push(program(allowed, SeccompAction::Allow, SeccompAction::Errno(libc::EPERM as u32))?);

    Ok(programs)
}

fn program(rules: Rules, on_match: SeccompAction, otherwise: SeccompAction) -> Result<Program, BackendError> {
    let arch = TargetArch::try_from(std::env::consts::ARCH)?;

    SeccompFilter::new(rules, otherwise, on_match, arch)?.try_into()
}

/// Allows a family that differs from every denied one. The conditions share one rule, because any matching rule allows
/// the call.
fn socket_rules() -> Result<Vec<SeccompRule>, BackendError> {
    let conditions = DENIED_SOCKET_FAMILIES.iter().map(|family| first_argument(SeccompCmpOp::Ne, *family as u32));

    Ok(vec![SeccompRule::new(conditions.collect::<Result<_, _>>()?)?])
}

/// Allows a process to query its personality and to change what uname(2) reports. Other flags disable protections such
/// as address space randomization.
fn personality_rules() -> Result<Vec<SeccompRule>, BackendError> {
    let query = first_argument(SeccompCmpOp::Eq, QUERY_PERSONALITY)?;
    let only_uname = no_flag_of(!(PER_LINUX32 | UNAME26))?;

    Ok(vec![SeccompRule::new(vec![query])?, SeccompRule::new(vec![only_uname])?])
}

/// Allows new threads and processes in the caller's namespaces.
fn clone_rules() -> Result<Vec<SeccompRule>, BackendError> {
    Ok(vec![SeccompRule::new(vec![no_flag_of(NAMESPACE_FLAGS as u32)?])?])
}

fn no_flag_of(flags: u32) -> Result<SeccompCondition, BackendError> {
    first_argument(SeccompCmpOp::MaskedEq(flags.into()), 0)
}

/// Compares the low 32 bits, which are all that the kernel reads of these arguments. A 64-bit comparison would allow a
/// denied socket family with a high bit set.
fn first_argument(operator: SeccompCmpOp, value: u32) -> Result<SeccompCondition, BackendError> {
    SeccompCondition::new(0, SeccompCmpArgLen::Dword, operator, value.into())
}
