//! The final steps inside a container, for both the init process and exec: working directory, seccomp, capabilities and
//! execve.
//!
//! libcontainer runs an exec without seccomp, and drops capabilities before a profile could be loaded. The OCI spec
//! therefore sets neither, and both are applied here.

#![allow(unsafe_code, reason = "the last steps before execve, in a forked child")]

use crate::supervisor::parent_death::ParentDeathSignal;
use crate::supervisor::seccomp::{self, Program};
use crate::supervisor::{cgroup_mounts, working_dir};
use libcontainer::oci_spec::runtime::{LinuxCapabilities, Mount, Spec};
use libcontainer::syscall::syscall::create_syscall;
use libcontainer::workload::{Executor, ExecutorError, ExecutorSetEnvsError, ExecutorValidationError};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use raftsman_sys as sys;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::ffi::CString;
use std::fs;
use std::io::{self, Write as _};
use std::os::fd::{AsRawFd, RawFd};
use std::path::Path;

const DEV: &str = "/dev";
/// Staging path for a volume that is to be mounted at `/dev`, and is moved there after libcontainer's own setup. That opens
/// `/dev/null` and `/dev/ptmx` and mounts on `/dev/console`. In a supervisor of the previous release, it also replaces
/// entries of `/dev`.
pub(crate) const LATE_DEV: &str = "/.host-dev";

/// Why a process failed to start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StartFailure {
    /// 128, as with containerd.
    pub code: i32,
    pub message: String,
}

impl StartFailure {
    fn new(message: String) -> Self {
        Self { code: 128, message }
    }
}

/// The user and group that own a process's standard streams.
#[derive(Clone, Copy)]
pub(crate) struct StreamOwner {
    pub uid: u32,
    pub gid: u32,
}

/// What a process needs to enter its pod's user namespace. The supervisor keeps both descriptors open.
#[derive(Clone, Copy)]
pub(crate) struct UserNamespaceFds {
    pub namespace: RawFd,
    /// The host's `/proc`, which the pod cannot have mounted over.
    pub host_proc: RawFd,
}

/// Runs one process in a container.
#[derive(Clone)]
pub(crate) struct PodExecutor {
    pub seccomp: Option<Vec<Program>>,
    /// The capabilities to keep; all if `None`.
    pub capabilities: Option<LinuxCapabilities>,
    /// The working directory; created if missing.
    pub cwd: String,
    pub oom_score_adj: i32,
    pub owner: StreamOwner,
    /// True for the container's init process, which finishes setting up the mounts: nothing has seen them yet.
    pub is_init: bool,
    /// Set for exec, which libcontainer leaves in the host's user namespace.
    pub users: Option<UserNamespaceFds>,
    /// Receives a [`StartFailure`]; closed by a successful execve.
    pub report: RawFd,
    pub parent_death: ParentDeathSignal,
}

impl Executor for PodExecutor {
    /// libcontainer calls this in the child, after it has changed the user and before it waits for the start signal.
    /// The program is not validated: execve reports whether it can run.
    fn validate(&self, _spec: &Spec) -> Result<(), ExecutorValidationError> {
        self.parent_death.enable().map_err(|error| ExecutorValidationError::ArgValidationError(error.to_string()))
    }

    fn setup_envs(&self, _envs: HashMap<String, String>) -> Result<(), ExecutorSetEnvsError> {
        // The environment is passed to execve in its original order, so this process's own is irrelevant.
        Ok(())
    }

    fn exec(&self, spec: &Spec) -> Result<(), ExecutorError> {
        let failure = self.run(spec);
        if let Ok(json) = serde_json::to_vec(&failure) {
            // SAFETY: the buffer is valid for its length; the descriptor was opened for this.
            unsafe { libc::write(self.report, json.as_ptr().cast(), json.len()) };
        }
        // SAFETY: ends this process without running the supervisor's exit handlers a second time.
        unsafe { libc::_exit(failure.code) }
    }
}

impl PodExecutor {
    /// Returns only on failure.
    fn run(&self, spec: &Spec) -> StartFailure {
        if let Err(error) = ParentDeathSignal::disable() {
            return StartFailure::new(format!("failed to clear the parent death signal: {error}"));
        }
        let Some(process) = spec.process() else {
            return StartFailure::new("the spec has no process".to_owned());
        };
        let args = process.args().clone().unwrap_or_default();
        let env = process.env().clone().unwrap_or_default();

        let mounts = spec.mounts().as_deref().unwrap_or_default();
        if self.is_init
            && let Err(error) = cgroup_mounts::apply_read_only(mounts)
        {
            return StartFailure::new(format!("failed to make the cgroups read-only: {error}"));
        }

        if self.is_init
            && let Err(error) = move_late_dev(mounts)
        {
            return StartFailure::new(format!("mount the host's devices at {DEV}: {error}"));
        }
        if let Err(failure) = self.prepare(process.no_new_privileges() == Some(true)) {
            return failure;
        }
        execute(&args, &env)
    }

    fn prepare(&self, no_new_privileges: bool) -> Result<(), StartFailure> {
        for stream in 0..3 {
            // Lets the user reopen /dev/stdout. Devices such as /dev/null keep their owner.
            chown_stream(stream, self.owner);
        }

        // With host capabilities, never write through a path that the pod's root user could have mounted over.
        let _ = match self.users {
            Some(users) => set_oom_score_adj(&users.host_proc, self.oom_score_adj),
            None => fs::File::open("/proc").and_then(|proc| set_oom_score_adj(&proc, self.oom_score_adj)),
        };

        if let Some(users) = self.users {
            // SAFETY: plain integers; the descriptor is open.
            nix::errno::Errno::result(unsafe { libc::setns(users.namespace, libc::CLONE_NEWUSER) })
                .map_err(|error| StartFailure::new(format!("failed to enter the pod's user namespace: {error}")))?;
        }

        // Otherwise a path through /proc/self/fd could reach files that the container must not see.
        close_other_fds(self.report);
        working_dir::enter(&self.cwd)
            .map_err(|error| StartFailure::new(format!("working directory \"{}\" {error}", self.cwd)))?;

        reset_signals();
        raftsman_sys::restore_transparent_huge_pages();

        // As in runc, load the seccomp profile as late as the kernel allows, so that it need not permit the earlier
        // steps.
        if no_new_privileges {
            self.drop_capabilities()?;
            self.load_seccomp()
        } else {
            self.load_seccomp()?;
            self.drop_capabilities()
        }
    }

    fn load_seccomp(&self) -> Result<(), StartFailure> {
        let loaded = self.seccomp.iter().flatten().try_for_each(seccomp::load);
        loaded.map_err(|error| StartFailure::new(format!("failed to load the seccomp profile: {error}")))
    }

    fn drop_capabilities(&self) -> Result<(), StartFailure> {
        if let Some(capabilities) = &self.capabilities {
            libcontainer::capabilities::drop_privileges(capabilities, create_syscall().as_ref())
                .map_err(|error| StartFailure::new(format!("failed to drop capabilities: {error}")))?;
        }
        Ok(())
    }
}

/// Runs with all capabilities, so it must not follow the links of a volume that is mounted at or below `/proc`.
fn set_oom_score_adj(proc: &impl AsRawFd, value: i32) -> io::Result<()> {
    let file = sys::open_on_mount(proc, Path::new("self/oom_score_adj"), libc::O_WRONLY | libc::O_NONBLOCK)?;
    fs::File::from(file).write_all(value.to_string().as_bytes())
}

/// Moves the volume at [`LATE_DEV`], if there is one, to `/dev`. Its mounts keep their propagation.
fn move_late_dev(mounts: &[Mount]) -> io::Result<()> {
    const NONE: Option<&str> = None;

    let is_late_dev =
        |mount: &Mount| mount.typ().as_deref() == Some("bind") && mount.destination() == Path::new(LATE_DEV);
    if !mounts.iter().any(is_late_dev) {
        return Ok(());
    }

    mount(Some(LATE_DEV), DEV, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)?;
    // While it is shared, unmounting it would also unmount the host's /dev/pts and /dev/shm.
    mount(NONE, LATE_DEV, NONE, MsFlags::MS_PRIVATE | MsFlags::MS_REC, NONE)?;
    umount2(LATE_DEV, MntFlags::MNT_DETACH)?;
    // Fails if the root is read-only.
    let _ = fs::remove_dir(LATE_DEV);

    Ok(())
}

/// Closes all descriptors except the standard streams and `report`.
fn close_other_fds(report: RawFd) {
    let report = libc::c_uint::try_from(report).unwrap_or(2);
    // SAFETY: the arguments are plain integers. From here on this process runs only the steps in this file, which use
    // no other descriptor, and ends in execve or _exit, so no owner closes a descriptor twice.
    unsafe {
        libc::syscall(libc::SYS_close_range, 3, report.saturating_sub(1), 0);
        libc::syscall(libc::SYS_close_range, report.saturating_add(1), libc::c_uint::MAX, 0);
    }
}

/// Changes the owner of a stream if it is a pipe or a terminal.
pub(crate) fn chown_stream(stream: RawFd, owner: StreamOwner) {
    // SAFETY: `stat` is plain data that fstat fills in; the descriptors are open or the calls fail.
    unsafe {
        let mut stat: libc::stat = std::mem::zeroed();
        if libc::fstat(stream, &mut stat) != 0 {
            return;
        }
        let kind = stat.st_mode & libc::S_IFMT;
        if kind == libc::S_IFIFO || libc::isatty(stream) == 1 {
            libc::fchown(stream, owner.uid, owner.gid);
        }
    }
}

/// Resets all signal dispositions and the signal mask, so that the program inherits none from the supervisor.
fn reset_signals() {
    // The kernel's `struct sigaction` for SIG_DFL. libc's wrappers refuse signals 32 and 33, which posix_spawn leaves ignored.
    let default_action = [0_u64; 4];

    // SAFETY: sets default dispositions and an empty mask. The action is as large as the kernel's, whose signal set has 64 bits.
    unsafe {
        for signal in 1..=64 {
            libc::syscall(libc::SYS_rt_sigaction, signal, default_action.as_ptr(), 0_usize, size_of::<u64>());
        }
        let mut none: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut none);
        libc::sigprocmask(libc::SIG_SETMASK, &none, std::ptr::null_mut());
    }
}

fn execute(args: &[String], env: &[String]) -> StartFailure {
    let c_strings =
        |texts: &[String]| texts.iter().map(|text| CString::new(text.as_bytes())).collect::<Result<Vec<_>, _>>();
    let (Ok(c_args), Ok(c_env)) = (c_strings(args), c_strings(env)) else {
        return StartFailure::new("an argument or variable contains a NUL byte".to_owned());
    };
    let Some(program) = args.first().filter(|program| !program.is_empty()) else {
        return StartFailure::new("no command specified by the container or its image".to_owned());
    };

    let search_path = env.iter().rev().find_map(|variable| variable.strip_prefix("PATH=")).unwrap_or_default();
    let mut failure = None;
    for candidate in candidates(program, search_path) {
        let Ok(path) = CString::new(candidate.as_bytes()) else {
            continue;
        };
        let Err(error) = nix::unistd::execve(&path, &c_args, &c_env);
        match error {
            nix::errno::Errno::ENOENT | nix::errno::Errno::ENOTDIR => {
                if Path::new(&candidate).exists() {
                    failure = Some(format!("exec \"{candidate}\": its interpreter or loader is not in the image"));
                }
            }
            error => failure = Some(format!("exec \"{candidate}\": {}", error.desc())),
        }
    }

    match failure {
        Some(message) => StartFailure::new(message),
        None if program.contains('/') => StartFailure::new(format!("exec \"{program}\": no such file or directory")),
        None => StartFailure::new(format!("exec \"{program}\": executable file not found in $PATH")),
    }
}

fn candidates(program: &str, search_path: &str) -> Vec<String> {
    if program.contains('/') {
        return vec![program.to_owned()];
    }
    search_path
        .split(':')
        .filter(|dir| !dir.is_empty())
        .map(|dir| format!("{}/{program}", dir.trim_end_matches('/')))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oom_score_write_does_not_follow_volume_in_proc() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("self");
        let other = dir.path().join("other");
        fs::create_dir(&volume).unwrap();
        fs::write(&other, "kept").unwrap();
        sys::mount_tmpfs(&volume, "size=64k").unwrap();
        std::os::unix::fs::symlink(&other, volume.join("oom_score_adj")).unwrap();

        let written = set_oom_score_adj(&fs::File::open(dir.path()).unwrap(), 1000);
        sys::detach(&volume).unwrap();
        assert!(written.is_err());
        assert_eq!(fs::read_to_string(other).unwrap(), "kept");

        let current = fs::read_to_string("/proc/self/oom_score_adj").unwrap().trim().parse().unwrap();
        set_oom_score_adj(&fs::File::open("/proc").unwrap(), current).unwrap();
    }

    #[test]
    fn programs_are_looked_up_in_path_unless_they_have_a_slash() {
        assert_eq!(candidates("sh", "/bin:/usr/bin/"), ["/bin/sh", "/usr/bin/sh"]);
        assert_eq!(candidates("./sh", "/bin"), ["./sh"]);
        assert!(candidates("sh", "").is_empty());
    }

    #[test]
    fn exec_failures_have_code_and_cause() {
        let path = ["PATH=/nowhere".to_owned()];
        let missing = execute(&["no-such-program".to_owned()], &path);
        assert_eq!(missing.code, 128);
        assert!(missing.message.contains("no-such-program") && missing.message.contains("$PATH"));
        let failure = execute(&["/etc/passwd".to_owned()], &path);
        assert_eq!(failure.code, 128);
        assert!(failure.message.contains("Permission denied"), "{}", failure.message);
        assert_eq!(execute(&[], &path).code, 128);
    }
}
