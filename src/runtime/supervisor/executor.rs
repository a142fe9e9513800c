//! The last steps inside a container, for its first process and for every exec alike: working directory, seccomp,
//! capabilities, and the program.
//!
//! libcontainer runs an exec without seccomp, and drops capabilities before a profile could be loaded; so the
//! specification names neither, and both happen here.

#![allow(unsafe_code, reason = "the last steps before execve, in a forked child")]

use crate::supervisor::seccomp::{self, Program};
use crate::supervisor::working_dir;
use crate::sys;
use libcontainer::oci_spec::runtime::{LinuxCapabilities, Mount, Spec};
use libcontainer::syscall::syscall::create_syscall;
use libcontainer::workload::{Executor, ExecutorError, ExecutorSetEnvsError, ExecutorValidationError};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::ffi::CString;
use std::fs;
use std::io::{self, Write as _};
use std::os::fd::{AsRawFd, RawFd};
use std::path::Path;

/// Where devices are.
const DEV: &str = "/dev";
/// In a container that is to have the host's `/dev`: where that is first. libcontainer makes links and devices in `/dev`, and replaces
/// what has their names.
pub(crate) const LATE_DEV: &str = "/.host-dev";

/// Why a program did not start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StartFailure {
    /// 127: not found. 128: anything else.
    pub code: i32,
    /// For people.
    pub message: String,
}

impl StartFailure {
    fn new(message: String) -> Self {
        Self { code: 128, message }
    }
}

/// Runs one process in a container.
#[derive(Clone)]
pub(crate) struct PodExecutor {
    /// Its seccomp profile.
    pub seccomp: Option<Vec<Program>>,
    /// What it keeps; all if absent.
    pub capabilities: Option<LinuxCapabilities>,
    /// Where it starts; made if missing.
    pub cwd: String,
    /// For the kernel's OOM killer.
    pub oom_score_adj: i32,
    /// Owner of its standard streams.
    pub owner: (u32, u32),
    /// It is the container's first process: nobody has seen its mounts yet.
    pub first: bool,
    /// A user namespace to enter, for libcontainer leaves a command in the host's, and the host's `/proc`.
    pub users: Option<(RawFd, RawFd)>,
    /// A failure is written here; a start closes it.
    pub report: RawFd,
}

impl Executor for PodExecutor {
    fn validate(&self, _spec: &Spec) -> Result<(), ExecutorValidationError> {
        // Whether the program can run is found out by running it.
        Ok(())
    }

    fn setup_envs(&self, _envs: HashMap<String, String>) -> Result<(), ExecutorSetEnvsError> {
        // The environment is given to execve, in its order; this process's own is not looked at.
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
    /// Does not return if all goes well.
    fn run(&self, spec: &Spec) -> StartFailure {
        let Some(process) = spec.process() else {
            return StartFailure::new("there is nothing to run".to_owned());
        };
        let args = process.args().clone().unwrap_or_default();
        let env = process.env().clone().unwrap_or_default();
        let settled = if self.first { settle_mounts(spec) } else { Ok(()) };
        if let Err(error) = settled {
            return StartFailure::new(format!("mount the host's devices at {DEV}: {error}"));
        }
        if let Err(failure) = self.prepare(process.no_new_privileges() == Some(true)) {
            return failure;
        }
        execute(&args, &env)
    }

    fn prepare(&self, no_new_privileges: bool) -> Result<(), StartFailure> {
        for stream in 0..3 {
            // So that the user may open /dev/stdout again. Devices such as /dev/null keep their owner.
            own_stream(stream, self.owner);
        }
        // With the host's capabilities nothing is written by a path that a pod's own root may have mounted over.
        let _ = match self.users {
            Some((_, proc)) => set_oom_score_adj(&proc, self.oom_score_adj),
            None => fs::File::open("/proc").and_then(|proc| set_oom_score_adj(&proc, self.oom_score_adj)),
        };
        if let Some((users, _)) = self.users {
            // SAFETY: plain integers; the descriptor is open.
            nix::errno::Errno::result(unsafe { libc::setns(users, libc::CLONE_NEWUSER) })
                .map_err(|error| StartFailure::new(format!("the pod's user namespace cannot be entered: {error}")))?;
        }
        // A path may lead through a descriptor of this process (/proc/self/fd) to what the container must not see.
        close_others(self.report);
        working_dir::enter(&self.cwd)
            .map_err(|error| StartFailure::new(format!("working directory \"{}\" {error}", self.cwd)))?;
        default_signals();
        // A profile is loaded as late as the kernel lets it be, as with runc: it need not allow what is done before.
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
        loaded.map_err(|error| StartFailure::new(format!("the seccomp profile cannot be loaded: {error}")))
    }

    fn drop_capabilities(&self) -> Result<(), StartFailure> {
        if let Some(capabilities) = &self.capabilities {
            libcontainer::capabilities::drop_privileges(capabilities, create_syscall().as_ref())
                .map_err(|error| StartFailure::new(format!("capabilities cannot be dropped: {error}")))?;
        }
        Ok(())
    }
}

/// Runs with all capabilities, so it must not follow the links of a volume that is mounted at or below `/proc`.
fn set_oom_score_adj(proc: &impl AsRawFd, value: i32) -> io::Result<()> {
    let file = sys::open_on_mount(proc, Path::new("self/oom_score_adj"), libc::O_WRONLY | libc::O_NONBLOCK)?;
    fs::File::from(file).write_all(value.to_string().as_bytes())
}

/// Says of each mount who sees what is mounted there later: libcontainer leaves all of them following the host. One that cannot be
/// told so stays like that.
fn settle_mounts(spec: &Spec) -> io::Result<()> {
    const NONE: Option<&str> = None;
    let has = |bound: &Mount, option: &str| bound.options().iter().flatten().any(|own| own == option);
    let binds = || spec.mounts().iter().flatten().filter(|mount| mount.typ().as_deref() == Some("bind"));
    for bound in binds() {
        let mut place = bound.destination().as_path();
        if place == Path::new(LATE_DEV) {
            mount(Some(place), DEV, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)?;
            // While it is shared, unmounting it would also unmount the host's /dev/pts and /dev/shm.
            mount(NONE, place, NONE, MsFlags::MS_PRIVATE | MsFlags::MS_REC, NONE)?;
            umount2(place, MntFlags::MNT_DETACH)?;
            // It stays where the root is read-only.
            let _ = fs::remove_dir(place);
            place = Path::new(DEV);
        }
        let flag = match (has(bound, "rprivate"), has(bound, "rslave")) {
            (true, _) => MsFlags::MS_PRIVATE,
            (false, true) => MsFlags::MS_SLAVE,
            (false, false) => continue,
        };
        // Propagation that is cut off cannot be restored, so a volume inside this one that needs more keeps its own.
        let needs_more = |inner: &Mount| has(inner, "rshared") || flag == MsFlags::MS_PRIVATE && has(inner, "rslave");
        let spared = binds().any(|inner| inner.destination().starts_with(bound.destination()) && needs_more(inner));
        let _ = mount(NONE, place, NONE, if spared { flag } else { flag | MsFlags::MS_REC }, NONE);
    }
    Ok(())
}

/// Closes every descriptor but the standard ones and the one on which a failure is reported.
fn close_others(report: RawFd) {
    let report = libc::c_uint::try_from(report).unwrap_or(2);
    // SAFETY: plain integers. This process runs nothing any more but the steps of this file, which use no other descriptor, and
    // ends by execve or _exit, so no owner closes one a second time.
    unsafe {
        libc::syscall(libc::SYS_close_range, 3, report.saturating_sub(1), 0);
        libc::syscall(libc::SYS_close_range, report.saturating_add(1), libc::c_uint::MAX, 0);
    }
}

/// Gives a pipe or a terminal to its user.
pub(crate) fn own_stream(stream: RawFd, (uid, gid): (u32, u32)) {
    // SAFETY: `found` is plain data that fstat fills in; the descriptors are open or the calls fail.
    unsafe {
        let mut found: libc::stat = std::mem::zeroed();
        if libc::fstat(stream, &mut found) != 0 {
            return;
        }
        let kind = found.st_mode & libc::S_IFMT;
        if kind == libc::S_IFIFO || libc::isatty(stream) == 1 {
            libc::fchown(stream, uid, gid);
        }
    }
}

/// A program starts with no signal blocked or ignored, whatever the supervisor does.
fn default_signals() {
    // SAFETY: sets default dispositions and an empty mask; numbers that are no signals are refused by the kernel.
    unsafe {
        for signal in 1..=64 {
            libc::signal(signal, libc::SIG_DFL);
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
        return StartFailure::new("no command is given, by the container or by its image".to_owned());
    };
    let search = env.iter().rev().find_map(|variable| variable.strip_prefix("PATH=")).unwrap_or_default();
    let mut refused = None;
    for candidate in candidates(program, search) {
        let Ok(path) = CString::new(candidate.as_bytes()) else {
            continue;
        };
        let Err(error) = nix::unistd::execve(&path, &c_args, &c_env);
        match error {
            nix::errno::Errno::ENOENT | nix::errno::Errno::ENOTDIR => {
                if Path::new(&candidate).exists() {
                    refused = Some(format!("exec \"{candidate}\": its interpreter or loader is not in the image"));
                }
            }
            error => refused = Some(format!("exec \"{candidate}\": {}", error.desc())),
        }
    }
    match refused {
        Some(message) => StartFailure::new(message),
        None if program.contains('/') => {
            StartFailure { code: 127, message: format!("exec \"{program}\": no such file or directory") }
        }
        None => StartFailure { code: 127, message: format!("exec \"{program}\": executable file not found in $PATH") },
    }
}

fn candidates(program: &str, search: &str) -> Vec<String> {
    if program.contains('/') {
        return vec![program.to_owned()];
    }
    search
        .split(':')
        .filter(|dir| !dir.is_empty())
        .map(|dir| format!("{}/{program}", dir.trim_end_matches('/')))
        .collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[test]
    fn the_oom_score_is_not_written_through_a_volume_in_proc() {
        let dir = tempfile::tempdir().unwrap();
        let (volume, other) = (dir.path().join("self"), dir.path().join("other"));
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
    fn failures_say_what_is_missing() {
        let path = ["PATH=/nowhere".to_owned()];
        let missing = execute(&["no-such-program".to_owned()], &path);
        assert_eq!(missing.code, 127);
        assert!(missing.message.contains("no-such-program") && missing.message.contains("$PATH"));
        let refused = execute(&["/etc/passwd".to_owned()], &path);
        assert_eq!(refused.code, 128);
        assert!(refused.message.contains("Permission denied"), "{}", refused.message);
        assert_eq!(execute(&[], &path).code, 128);
    }
}
