//! The policy of the default seccomp profile, and the system calls that follow from it.
//!
//! 1. A container may use its own processes, memory, files, sockets and IPC objects, and read the state of the system.
//!    Namespaces, cgroups and file permissions limit these calls: [`UNRESTRICTED`].
//! 2. A call whose purpose is administration needs the capability for that task. The filter rejects it before the
//!    kernel parses its arguments, even if the kernel has an unprivileged form of it: [`BY_CAPABILITY`].
//! 3. Where an argument selects between an ordinary use and one that weakens isolation, only the ordinary use is
//!    allowed: see `default.rs`.
//! 4. Everything else is denied, whatever the capabilities. That includes each call that a new kernel adds, until it is
//!    listed here. `tests.rs` names every denied call with its reason.

use syscalls::Sysno::{self, *};

/// The calls that every container may make, with any arguments.
pub(super) const UNRESTRICTED: &[&[Sysno]] = &[
    PROCESSES,
    CREDENTIALS,
    SELF_CONFINEMENT,
    DEBUGGING,
    SIGNALS,
    SCHEDULING,
    THREAD_SYNCHRONIZATION,
    MEMORY,
    DESCRIPTORS,
    FILE_DATA,
    DIRECTORIES,
    FILE_METADATA,
    EVENTS,
    SOCKETS,
    IPC,
    CLOCKS_AND_TIMERS,
    SYSTEM_INFORMATION,
    ARCHITECTURE_SPECIFIC,
];

/// The PID namespace limits which processes a container can name.
#[rustfmt::skip]
const PROCESSES: &[Sysno] = &[
    execve, execveat, exit, exit_group, wait4, waitid, pidfd_open, process_mrelease,
    getpid, getppid, gettid, getpgid, setpgid, getsid, setsid,
    prctl, getrlimit, setrlimit, prlimit64, getrusage, times,
];

/// Servers drop privileges with these calls. None of them adds a capability to the permitted set.
#[rustfmt::skip]
const CREDENTIALS: &[Sysno] = &[
    getuid, geteuid, getresuid, setuid, setreuid, setresuid, setfsuid,
    getgid, getegid, getresgid, setgid, setregid, setresgid, setfsgid,
    getgroups, setgroups, capget, capset,
];

/// A further filter or ruleset can only reduce the caller's access.
const SELF_CONFINEMENT: &[Sysno] = &[seccomp, landlock_create_ruleset, landlock_add_rule, landlock_restrict_self];

/// Debuggers and crash reporters need these. The kernel checks access to the target, and filters a call after a tracer
/// has changed it.
const DEBUGGING: &[Sysno] = &[ptrace, process_vm_readv, process_vm_writev];

/// The PID namespace and the sender's credentials limit who receives a signal.
#[rustfmt::skip]
const SIGNALS: &[Sysno] = &[
    // Sending.
    kill, tkill, tgkill, pidfd_send_signal, rt_sigqueueinfo, rt_tgsigqueueinfo,
    // Handling.
    rt_sigaction, sigaltstack, rt_sigreturn, restart_syscall,
    // Blocking and waiting.
    rt_sigprocmask, rt_sigpending, rt_sigsuspend, rt_sigtimedwait, signalfd4,
];

/// The cgroup limits CPU time and placement, and the kernel checks requests for a higher priority.
#[rustfmt::skip]
const SCHEDULING: &[Sysno] = &[
    sched_yield, getcpu, sched_getaffinity, sched_setaffinity,
    getpriority, setpriority, ioprio_get, ioprio_set,
    sched_getscheduler, sched_setscheduler, sched_getparam, sched_setparam, sched_getattr, sched_setattr,
    sched_get_priority_min, sched_get_priority_max, sched_rr_get_interval,
];

/// Thread libraries build locks from these calls, in memory that the caller has mapped.
#[rustfmt::skip]
const THREAD_SYNCHRONIZATION: &[Sysno] = &[
    futex, futex_wait, futex_waitv, futex_wake, futex_requeue,
    get_robust_list, set_robust_list, set_tid_address, rseq, membarrier,
];

/// These act on the caller's address space, within the cgroup's memory limit and RLIMIT_MEMLOCK.
#[rustfmt::skip]
const MEMORY: &[Sysno] = &[
    // Mapping.
    brk, mmap, mremap, munmap, remap_file_pages, memfd_create, map_shadow_stack,
    // Protection.
    mprotect, mseal, pkey_alloc, pkey_mprotect, pkey_free,
    // Paging.
    madvise, mincore, msync, mlock, mlock2, munlock, mlockall, munlockall,
];

/// The mount namespace, file permissions and the device cgroup decide what can be opened, and so which drivers `ioctl`
/// reaches.
const DESCRIPTORS: &[Sysno] = &[openat, openat2, pipe2, dup, dup3, fcntl, flock, ioctl, close, close_range];

/// These read or change only files that the caller can open.
#[rustfmt::skip]
const FILE_DATA: &[Sysno] = &[
    read, readv, pread64, preadv, preadv2,
    write, writev, pwrite64, pwritev, pwritev2,
    lseek, truncate, ftruncate, fallocate,
    // Copying within the kernel.
    sendfile, copy_file_range, splice, vmsplice, tee,
    // The page cache and writeback.
    readahead, fadvise64, cachestat, fsync, fdatasync, sync_file_range, syncfs, sync,
    // Linux AIO. Unlike io_uring, it cannot create descriptors.
    io_setup, io_submit, io_getevents, io_pgetevents, io_cancel, io_destroy,
];

/// Paths resolve in the container's mount namespace.
#[rustfmt::skip]
const DIRECTORIES: &[Sysno] = &[
    getcwd, chdir, fchdir, getdents64, readlinkat,
    mkdirat, mknodat, linkat, symlinkat, renameat, renameat2, unlinkat,
];

/// The kernel checks the file's owner and mode.
#[rustfmt::skip]
const FILE_METADATA: &[Sysno] = &[
    fstat, FSTATAT, statx, statfs, fstatfs, faccessat, faccessat2, name_to_handle_at,
    umask, fchmod, fchmodat, fchmodat2, fchown, fchownat, utimensat,
    // Extended attributes of a path, a symbolic link and a descriptor.
    listxattr, getxattr, setxattr, removexattr,
    llistxattr, lgetxattr, lsetxattr, lremovexattr,
    flistxattr, fgetxattr, fsetxattr, fremovexattr,
];

#[cfg(target_arch = "x86_64")]
const FSTATAT: Sysno = newfstatat;
#[cfg(not(target_arch = "x86_64"))]
const FSTATAT: Sysno = fstatat;

/// These wait for descriptors and files that the caller can already reach. `fanotify_mark` needs a descriptor from
/// `fanotify_init`, which is restricted.
#[rustfmt::skip]
const EVENTS: &[Sysno] = &[
    pselect6, ppoll, epoll_create1, epoll_ctl, epoll_pwait, epoll_pwait2, eventfd2,
    inotify_init1, inotify_add_watch, inotify_rm_watch, fanotify_mark,
];

/// The network namespace limits what a socket reaches. `socket` is filtered by address family; `socketpair` needs no
/// filter, because the denied families do not support it.
#[rustfmt::skip]
const SOCKETS: &[Sysno] = &[
    socketpair, bind, listen, accept, accept4, connect, shutdown,
    sendto, sendmsg, sendmmsg, recvfrom, recvmsg, recvmmsg,
    getsockname, getpeername, getsockopt, setsockopt,
];

/// System V objects and POSIX message queues belong to the IPC namespace.
#[rustfmt::skip]
const IPC: &[Sysno] = &[
    shmget, shmat, shmdt, shmctl,
    semget, semop, semtimedop, semctl,
    msgget, msgsnd, msgrcv, msgctl,
    mq_open, mq_timedsend, mq_timedreceive, mq_notify, mq_getsetattr, mq_unlink,
];

/// Timers belong to the process. Monitoring agents read the NTP state with `adjtimex` and `clock_adjtime`; the kernel
/// requires CAP_SYS_TIME to change it.
#[rustfmt::skip]
const CLOCKS_AND_TIMERS: &[Sysno] = &[
    clock_gettime, clock_getres, gettimeofday, adjtimex, clock_adjtime,
    nanosleep, clock_nanosleep, getitimer, setitimer,
    timer_create, timer_settime, timer_gettime, timer_getoverrun, timer_delete,
    timerfd_create, timerfd_settime, timerfd_gettime,
];

/// These only read.
const SYSTEM_INFORMATION: &[Sysno] = &[uname, sysinfo, getrandom];

/// Older forms of allowed calls, which the kernel's generic table omits, and the process's own segment registers.
#[cfg(target_arch = "x86_64")]
#[rustfmt::skip]
const ARCHITECTURE_SPECIFIC: &[Sysno] = &[
    // Processes, signals and clocks.
    fork, vfork, getpgrp, pause, signalfd, alarm, time,
    // Descriptors and directories.
    open, creat, pipe, dup2, getdents, readlink, mkdir, mknod, link, symlink, rename, unlink, rmdir,
    // File metadata.
    stat, lstat, access, chmod, chown, lchown, utime, utimes, futimesat,
    // Events.
    select, poll, epoll_create, epoll_wait, eventfd, inotify_init,
    // Segments, for thread-local storage and emulators.
    arch_prctl, modify_ldt,
];

#[cfg(not(target_arch = "x86_64"))]
const ARCHITECTURE_SPECIFIC: &[Sysno] = &[];

/// The calls of one administrative task.
pub(super) struct Restricted {
    pub calls: &'static [Sysno],
    /// The capabilities that allow the calls, without the `CAP_` prefix.
    pub any_of: &'static [&'static str],
}

/// The calls that need a capability. With it, they accept any arguments.
pub(super) const BY_CAPABILITY: &[Restricted] = &[
    // Namespaces. The creator of a user namespace has every capability in it, and so reaches privileged kernel code.
    Restricted { calls: &[clone, unshare, setns, sethostname, setdomainname], any_of: &["SYS_ADMIN"] },
    // File systems. These change which files are visible, act on a whole file system, or bypass path resolution.
    Restricted { calls: &[mount, umount2, open_tree, move_mount, mount_setattr], any_of: &["SYS_ADMIN"] },
    Restricted { calls: &[fsopen, fspick, fsconfig, fsmount, quotactl, fanotify_init], any_of: &["SYS_ADMIN"] },
    Restricted { calls: &[chroot], any_of: &["SYS_CHROOT"] },
    Restricted { calls: &[open_by_handle_at], any_of: &["DAC_READ_SEARCH"] },
    // Observation of the kernel and of other workloads. CAP_SYS_ADMIN includes the capabilities split off from it.
    Restricted { calls: &[syslog], any_of: &["SYSLOG", "SYS_ADMIN"] },
    Restricted { calls: &[perf_event_open], any_of: &["PERFMON", "SYS_ADMIN"] },
    Restricted { calls: &[bpf], any_of: &["BPF", "SYS_ADMIN"] },
    Restricted { calls: &[lookup_dcookie], any_of: &["SYS_ADMIN"] },
    Restricted { calls: &[acct], any_of: &["SYS_PACCT"] },
    // The descriptors, pages and terminals of other processes.
    Restricted { calls: &[pidfd_getfd, kcmp, process_madvise], any_of: &["SYS_PTRACE"] },
    Restricted { calls: &[vhangup], any_of: &["SYS_TTY_CONFIG"] },
    // What all pods of a node share: NUMA memory, the clock and the kernel itself.
    Restricted { calls: &[get_mempolicy, set_mempolicy, mbind], any_of: &["SYS_NICE"] },
    Restricted { calls: &[clock_settime, settimeofday], any_of: &["SYS_TIME"] },
    Restricted { calls: &[init_module, finit_module, delete_module], any_of: &["SYS_MODULE"] },
    Restricted { calls: &[reboot], any_of: &["SYS_BOOT"] },
];
