//! What the default profile allows and denies.
//!
//! Most tests evaluate the compiled filter instead of making calls, so that they can cover calls such as `reboot`, and
//! cannot mistake the kernel's own EPERM for the filter's.

use super::{Program, default_profile, load};
use nix::errno::Errno;
use syscalls::Sysno;

const ALLOW: u32 = libc::SECCOMP_RET_ALLOW;
const EPERM: u32 = libc::SECCOMP_RET_ERRNO | libc::EPERM as u32;
const ENOSYS: u32 = libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32;

/// The `AUDIT_ARCH_*` values of this architecture and of its 32-bit predecessor.
const NATIVE_ARCH: u32 = if cfg!(target_arch = "x86_64") { 0xc000_003e } else { 0xc000_00b7 };
const COMPAT_ARCH: u32 = if cfg!(target_arch = "x86_64") { 0x4000_0003 } else { 0x4000_0028 };

/// The calls that no capability allows.
const ALWAYS_DENIED: &[&str] = &[
    // io_uring's operations, which include creating sockets, do not pass through the filter.
    "io_uring_setup io_uring_enter io_uring_register",
    // Lets a process suspend the kernel in a page fault, which makes races easy to exploit.
    "userfaultfd",
    // Containers that run as the same user share keyrings.
    "add_key request_key keyctl",
    // The node's kernel, hardware and physical memory.
    "kexec_load kexec_file_load iopl ioperm swapon swapoff migrate_pages move_pages memfd_secret",
    // The runtime sets the root mount.
    "pivot_root",
    // Obsolete, or of use only to 32-bit programs.
    "uselib ustat sysfs get_thread_area set_thread_area",
    // Removed from the kernel, or never implemented.
    "_sysctl create_module get_kernel_syms query_module nfsservctl epoll_ctl_old epoll_wait_old",
    "getpmsg putpmsg afs_syscall tuxcall security vserver",
    // Only for the kernel's own tracing trampolines.
    "uprobe uretprobe",
    // Recent additions that ordinary programs do not depend on.
    "quotactl_fd set_mempolicy_home_node statmount listmount open_tree_attr file_getattr file_setattr",
    "lsm_get_self_attr lsm_set_self_attr lsm_list_modules setxattrat getxattrat listxattrat removexattrat",
];

/// The calls that each capability adds.
const GRANTS: &[(&str, &str)] = &[
    ("BPF", "bpf"),
    ("DAC_READ_SEARCH", "open_by_handle_at"),
    ("NET_ADMIN", ""),
    ("PERFMON", "perf_event_open"),
    ("SYSLOG", "syslog"),
    (
        "SYS_ADMIN",
        "clone3 unshare setns sethostname setdomainname mount umount2 open_tree move_mount mount_setattr \
         fsopen fspick fsconfig fsmount quotactl fanotify_init syslog perf_event_open bpf lookup_dcookie",
    ),
    ("SYS_BOOT", "reboot"),
    ("SYS_CHROOT", "chroot"),
    ("SYS_MODULE", "init_module finit_module delete_module"),
    ("SYS_NICE", "get_mempolicy set_mempolicy mbind"),
    ("SYS_PACCT", "acct"),
    ("SYS_PTRACE", "pidfd_getfd kcmp process_madvise"),
    ("SYS_RAWIO", ""),
    ("SYS_TIME", "clock_settime settimeofday"),
    ("SYS_TTY_CONFIG", "vhangup"),
];

struct Filter(Vec<Program>);

impl Filter {
    fn new(capabilities: &[&str]) -> Self {
        let capabilities: Vec<String> = capabilities.iter().map(|name| (*name).to_owned()).collect();

        Self(default_profile(&capabilities).unwrap())
    }

    fn with_all_capabilities() -> Self {
        Self::new(&GRANTS.iter().map(|(capability, _)| *capability).collect::<Vec<_>>())
    }

    fn verdict(&self, call: Sysno, first_argument: u64) -> u32 {
        self.raw_verdict(NATIVE_ARCH, call.id() as u32, first_argument)
    }

    /// As in the kernel, the strictest action wins, and among equal actions that of the program loaded last.
    fn raw_verdict(&self, arch: u32, number: u32, first_argument: u64) -> u32 {
        let seccomp_data = [number, arch, 0, 0, first_argument as u32, (first_argument >> 32) as u32];
        let verdicts = self.0.iter().rev().map(|program| evaluate(program, &seccomp_data));

        verdicts.min_by_key(|verdict| (verdict & libc::SECCOMP_RET_ACTION_FULL) as i32).unwrap()
    }
}

/// Interprets the BPF instructions that the default profile uses.
fn evaluate(program: &Program, seccomp_data: &[u32]) -> u32 {
    const LOAD: u32 = libc::BPF_LD | libc::BPF_W | libc::BPF_ABS;
    const AND: u32 = libc::BPF_ALU | libc::BPF_AND;
    const JUMP: u32 = libc::BPF_JMP | libc::BPF_JA;
    const JUMP_IF_EQUAL: u32 = libc::BPF_JMP | libc::BPF_JEQ;

    let mut accumulator = 0;
    let mut next = 0;
    loop {
        let instruction = &program[next];
        next += 1;

        match u32::from(instruction.code) {
            LOAD => accumulator = seccomp_data[instruction.k as usize / 4],
            AND => accumulator &= instruction.k,
            JUMP => next += instruction.k as usize,
            JUMP_IF_EQUAL if accumulator == instruction.k => next += usize::from(instruction.jt),
            JUMP_IF_EQUAL => next += usize::from(instruction.jf),
            libc::BPF_RET => return instruction.k,
            code => panic!("unknown instruction {code:#x}"),
        }
    }
}

fn expected_verdict(number: u32, granted: &str) -> u32 {
    // The crate's aarch64 table includes these calls of 32-bit architectures.
    let is_time64_call = (403..=423).contains(&number);
    let Some(call) = Sysno::new(number as usize).filter(|_| !is_time64_call) else {
        return EPERM;
    };

    let is_in = |names: &str| names.split(' ').any(|name| name == call.name());
    let lacks_capability = GRANTS.iter().any(|(_, names)| is_in(names)) && !is_in(granted);

    if lacks_capability && call == Sysno::clone3 {
        ENOSYS
    } else if lacks_capability || ALWAYS_DENIED.iter().copied().any(is_in) {
        EPERM
    } else {
        ALLOW
    }
}

fn assert_grants_only(filter: &Filter, granted: &str) {
    for number in 0..1024 {
        let call = Sysno::new(number as usize);
        let verdict = filter.raw_verdict(NATIVE_ARCH, number, 0);

        assert_eq!(verdict, expected_verdict(number, granted), "call {number} ({call:?}), granted: {granted:?}");
    }
}

#[test]
fn without_capabilities_only_ordinary_calls_are_allowed() {
    assert_grants_only(&Filter::new(&[]), "");
}

#[test]
fn each_capability_adds_only_its_calls() {
    for (capability, calls) in GRANTS {
        assert_grants_only(&Filter::new(&[*capability]), calls);
    }

    let all_calls: Vec<&str> = GRANTS.iter().map(|(_, calls)| *calls).collect();
    assert_grants_only(&Filter::with_all_capabilities(), &all_calls.join(" "));
}

#[test]
fn only_alg_and_vsock_sockets_are_denied_whatever_the_high_bits() {
    for filter in [Filter::new(&[]), Filter::with_all_capabilities()] {
        for high_bits in [0, 1 << 32, u64::MAX << 32] {
            let is_denied = |family: &i32| filter.verdict(Sysno::socket, high_bits | *family as u64) != ALLOW;

            assert_eq!((0..256).filter(is_denied).collect::<Vec<_>>(), [libc::AF_ALG, libc::AF_VSOCK]);
        }
    }
}

#[test]
fn clone_creates_namespaces_only_with_sys_admin() {
    let denied_bits = |filter: Filter| -> Vec<u32> {
        (0..64).filter(|bit| filter.verdict(Sysno::clone, (1 << bit) | libc::SIGCHLD as u64) != ALLOW).collect()
    };

    // CLONE_NEWNS, and CLONE_NEWCGROUP to CLONE_NEWNET.
    assert_eq!(denied_bits(Filter::new(&[])), [17, 25, 26, 27, 28, 29, 30]);
    assert!(denied_bits(Filter::new(&["SYS_ADMIN"])).is_empty());
}

#[test]
fn personality_changes_only_uname() {
    let filter = Filter::with_all_capabilities();

    let single_flags = (0..32).map(|bit| 1 << bit);
    let arguments = single_flags.chain([0, 0x2_0008, 0x4_0008, 0xffff_fffe, 0xffff_ffff, u64::MAX]);
    let allowed: Vec<u64> = arguments.filter(|value| filter.verdict(Sysno::personality, *value) == ALLOW).collect();

    assert_eq!(allowed, [0x8, 0x2_0000, 0, 0x2_0008, 0xffff_ffff, u64::MAX]);
}

#[test]
fn other_abis_cannot_bypass_the_filter() {
    const X32_SYSCALL_BIT: u32 = 0x4000_0000;
    let filter = Filter::with_all_capabilities();

    for number in 0..1024 {
        assert_eq!(filter.raw_verdict(COMPAT_ARCH, number, 0), libc::SECCOMP_RET_KILL_PROCESS);
        assert_eq!(filter.raw_verdict(NATIVE_ARCH, X32_SYSCALL_BIT | number, 0), EPERM);
    }
}

#[test]
fn kernel_enforces_the_filter() {
    let cases = [
        (libc::SYS_socket, i64::from(libc::AF_UNIX), Errno::EINVAL),
        (libc::SYS_socket, i64::from(libc::AF_VSOCK), Errno::EPERM),
        (libc::SYS_socket, i64::from(libc::AF_ALG), Errno::EPERM),
        (libc::SYS_socket, (1 << 32) | i64::from(libc::AF_ALG), Errno::EPERM),
        (libc::SYS_clone3, 0, Errno::ENOSYS),
        (libc::SYS_setns, -1, Errno::EPERM),
        (libc::SYS_dup3, -1, Errno::EINVAL),
    ];

    // A filter applies only to the thread that loads it.
    let confined = std::thread::spawn(move || {
        nix::sys::prctl::set_no_new_privs().unwrap();
        Filter::new(&[]).0.iter().try_for_each(load).unwrap();

        // SAFETY: the second argument is invalid for each call, so none of them accesses memory or has an effect.
        cases.map(|(call, argument, _)| Errno::result(unsafe { libc::syscall(call, argument, -1_i64, 0_i64) }))
    });

    assert_eq!(confined.join().unwrap(), cases.map(|(_, _, errno)| Err(errno)));
}
