//! Compiles a `Localhost` seccomp profile, in OCI runtime spec format, to BPF.

use super::{Program, Rules};
use seccompiler::{
    SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule, TargetArch,
    sock_filter,
};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use syscalls::Sysno;

/// Sentinel result of a section in which no rule matched. No profile can produce it, because error numbers have 12
/// bits.
const NO_RULE: SeccompAction = SeccompAction::Trace(0xffff);
const MAX_ERRNO: u32 = 4095;
/// x32 system calls have this bit set, and the same architecture value as x86-64 calls.
const X32_SYSCALL_BIT: u32 = 0x4000_0000;

const LOAD: u16 = (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16;
const JUMP: u16 = (libc::BPF_JMP | libc::BPF_JA) as u16;
const JUMP_IF_GREATER: u16 = (libc::BPF_JMP | libc::BPF_JGT | libc::BPF_K) as u16;
const RETURN: u16 = (libc::BPF_RET | libc::BPF_K) as u16;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Profile {
    default_action: String,
    default_errno_ret: Option<u32>,
    syscalls: Option<Vec<SyscallRule>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SyscallRule {
    names: Vec<String>,
    action: String,
    errno_ret: Option<u32>,
    args: Option<Vec<Argument>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Argument {
    index: u8,
    #[serde(default)]
    value: u64,
    #[serde(default)]
    value_two: u64,
    op: String,
}

/// Compiles a profile's JSON.
pub(crate) fn compile(text: &[u8]) -> io::Result<Program> {
    let profile: Profile = serde_json::from_slice(text)?;
    let otherwise = action(&profile.default_action, profile.default_errno_ret)?;

    // Sorted in the kernel's order of precedence, so that the stricter of two matching rules wins.
    let mut sections: BTreeMap<i32, (SeccompAction, Rules)> = BTreeMap::new();
    for calls in profile.syscalls.iter().flatten() {
        let action = action(&calls.action, calls.errno_ret)?;
        let rules = rules(calls.args.as_deref().unwrap_or_default())?;
        let (_, section) = sections.entry(u32::from(action.clone()) as i32).or_insert((action, Rules::new()));

        // Profiles list the calls of all architectures; skip unknown ones.
        for call in calls.names.iter().filter_map(|name| syscall_number(name)) {
            match section.get_mut(&call) {
                Some(existing) if existing.is_empty() || rules.is_empty() => existing.clear(),
                Some(existing) => existing.extend(rules.iter().cloned()),
                None => {
                    section.insert(call, rules.clone());
                }
            }
        }
    }

    // As in runc, an allowlist returns ENOSYS for calls newer than any that it names, so that libraries fall back to
    // older ones.
    let denies_by_default = !matches!(otherwise, SeccompAction::Allow | SeccompAction::Log | SeccompAction::Trace(_));
    let newest =
        sections.values().filter_map(|(_, rules)| rules.keys().next_back()).max().filter(|_| denies_by_default);

    let mut program = vec![
        statement(LOAD, 0),
        sock_filter {
            code: JUMP_IF_GREATER,
            jt: 0,
            jf: 1,
            k: newest.map_or(X32_SYSCALL_BIT - 1, |newest| *newest as u32),
        },
        statement(RETURN, SeccompAction::Errno(libc::ENOSYS as u32).into()),
    ];
    for (action, rules) in sections.into_values() {
        program.extend(compile_section(action, rules)?);
    }
    program.push(statement(RETURN, otherwise.into()));

    if program.len() > libc::BPF_MAXINSNS as usize {
        return Err(io::Error::other("too many rules for the kernel's filter size limit"));
    }
    Ok(program)
}

/// Compiles the rules of one action, as seccompiler supports only one per filter. If no rule matches, execution falls
/// through to the next section.
fn compile_section(action: SeccompAction, rules: Rules) -> io::Result<Program> {
    let arch = TargetArch::try_from(std::env::consts::ARCH).map_err(io::Error::other)?;
    let filter = SeccompFilter::new(rules, NO_RULE, action, arch).map_err(io::Error::other)?;
    let mut program = Program::try_from(filter).map_err(io::Error::other)?;
    for (remaining, instruction) in (0..).zip(program.iter_mut().rev()) {
        if *instruction == statement(RETURN, NO_RULE.into()) {
            *instruction = statement(JUMP, remaining);
        }
    }
    Ok(program)
}

fn statement(code: u16, k: u32) -> sock_filter {
    sock_filter { code, jt: 0, jf: 0, k }
}

fn syscall_number(name: &str) -> Option<i64> {
    match name {
        // The crate uses another name for it on some architectures.
        "newfstatat" => Some(libc::SYS_newfstatat),
        name => name.parse::<Sysno>().ok().map(|call| call.id().into()),
    }
}

fn action(name: &str, errno: Option<u32>) -> io::Result<SeccompAction> {
    let errno = errno.unwrap_or(libc::EPERM as u32);
    if errno > MAX_ERRNO {
        return Err(io::Error::other(format!("{errno} is not a valid errno")));
    }

    Ok(match name {
        "SCMP_ACT_ALLOW" => SeccompAction::Allow,
        "SCMP_ACT_LOG" => SeccompAction::Log,
        "SCMP_ACT_ERRNO" => SeccompAction::Errno(errno),
        "SCMP_ACT_TRACE" => SeccompAction::Trace(errno),
        "SCMP_ACT_TRAP" => SeccompAction::Trap,
        "SCMP_ACT_KILL" | "SCMP_ACT_KILL_THREAD" => SeccompAction::KillThread,
        "SCMP_ACT_KILL_PROCESS" => SeccompAction::KillProcess,
        other => return Err(io::Error::other(format!("the action {other:?} is not supported"))),
    })
}

/// All conditions must hold. As in runc, any one suffices if several refer to the same argument.
fn rules(arguments: &[Argument]) -> io::Result<Vec<SeccompRule>> {
    let conditions = arguments.iter().map(condition).collect::<io::Result<Vec<_>>>()?;
    let distinct = arguments.iter().map(|argument| argument.index).collect::<BTreeSet<_>>().len();
    let group_size = if distinct == arguments.len() { distinct.max(1) } else { 1 };
    conditions.chunks(group_size).map(|group| SeccompRule::new(group.to_vec()).map_err(io::Error::other)).collect()
}

fn condition(argument: &Argument) -> io::Result<SeccompCondition> {
    let (operator, value) = match argument.op.as_str() {
        "SCMP_CMP_EQ" => (SeccompCmpOp::Eq, argument.value),
        "SCMP_CMP_NE" => (SeccompCmpOp::Ne, argument.value),
        "SCMP_CMP_LT" => (SeccompCmpOp::Lt, argument.value),
        "SCMP_CMP_LE" => (SeccompCmpOp::Le, argument.value),
        "SCMP_CMP_GT" => (SeccompCmpOp::Gt, argument.value),
        "SCMP_CMP_GE" => (SeccompCmpOp::Ge, argument.value),
        "SCMP_CMP_MASKED_EQ" => (SeccompCmpOp::MaskedEq(argument.value), argument.value_two),
        other => return Err(io::Error::other(format!("unknown operator {other:?}"))),
    };
    SeccompCondition::new(argument.index, SeccompCmpArgLen::Qword, operator, value).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::errno::Errno;
    use serde_json::{Value, json};

    /// Makes the calls on a thread with the profile loaded, and returns their errors.
    fn errors<const N: usize>(profile: &Value, calls: [(i64, i64); N]) -> [Option<Errno>; N] {
        let program = compile(profile.to_string().as_bytes()).unwrap();
        let filtered = std::thread::spawn(move || {
            nix::sys::prctl::set_no_new_privs().unwrap();
            super::super::load(&program).unwrap();
            // SAFETY: the calls of these tests take an integer or nothing.
            calls.map(|(call, argument)| Errno::result(unsafe { libc::syscall(call, argument) }).err())
        });
        filtered.join().unwrap()
    }

    #[test]
    fn rules_have_own_actions_and_stricter_one_wins() {
        let equals = |value: u64| json!({"index": 0, "value": value, "op": "SCMP_CMP_EQ"});
        let profile = json!({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [
            {"names": ["getppid", "getsid"], "action": "SCMP_ACT_LOG"},
            {"names": ["getppid", "of_another_architecture"], "action": "SCMP_ACT_ERRNO"},
            {"names": ["getsid"], "action": "SCMP_ACT_ERRNO", "errnoRet": 28, "args": [equals(1), equals(2)]},
            {"names": ["getpgid"], "action": "SCMP_ACT_ERRNO", "errnoRet": 5,
                "args": [{"index": 0, "value": 6, "valueTwo": 4, "op": "SCMP_CMP_MASKED_EQ"}]},
        ]});

        let sid = libc::SYS_getsid;
        let group = libc::SYS_getpgid;
        assert_eq!(
            errors(&profile, [(libc::SYS_getppid, 0), (sid, 0), (sid, 1), (sid, 2), (group, 5), (group, 0)]),
            [Some(Errno::EPERM), None, Some(Errno::ENOSPC), Some(Errno::ENOSPC), Some(Errno::EIO), None]
        );
    }

    #[test]
    fn unlisted_calls_get_default_errno_or_enosys() {
        let older = Sysno::iter().filter(|call| i64::from(call.id()) < libc::SYS_pidfd_open && *call != Sysno::getppid);
        let names: Vec<&str> = older.map(|call| call.name()).collect();
        let profile = json!({"defaultAction": "SCMP_ACT_ERRNO", "defaultErrnoRet": 13,
            "syscalls": [{"names": names, "action": "SCMP_ACT_ALLOW"}]});
        assert_eq!(
            errors(&profile, [(libc::SYS_getpid, 0), (libc::SYS_getppid, 0), (libc::SYS_pidfd_open, -1)]),
            [None, Some(Errno::EACCES), Some(Errno::ENOSYS)]
        );
    }

    #[test]
    fn errors_name_unsupported_or_missing_fields() {
        let error_for = |profile: Value| compile(profile.to_string().as_bytes()).unwrap_err().to_string();
        assert!(error_for(json!({"defaultAction": "SCMP_ACT_NOTIFY"})).contains("SCMP_ACT_NOTIFY"));
        assert!(error_for(json!({"syscalls": []})).contains("defaultAction"));
    }
}
