//! A host's process: start, find by pid file, stop and kill.

use crate::host::Launch;
use crate::host::environment::environment_file;
use crate::net::Namespaces;
use crate::plan::{LocalCluster, LocalHost};
use anyhow::{Context, bail};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use raftsman_cli::machine::Cgroups;
use raftsman_util::log_file::STDERR_FILE_VARIABLE;
use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

/// The leaf of the host's cgroup that holds the host's own process.
const LEAF: &str = "host";
/// An emulated machine takes several seconds to load the binary.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// A handle to a host's process, which need not be running.
#[derive(Debug, Clone)]
pub struct HostProcess {
    name: String,
    dir: PathBuf,
    netns: PathBuf,
    cgroups: Cgroups,
    /// Holds no container, which could pose as a supervisor to have its binary run.
    supervisors: Cgroups,
    /// How long to wait for the last thread of an exiting process.
    exit_timeout: Duration,
}

impl HostProcess {
    pub fn new(cluster: &LocalCluster, host: &LocalHost, namespaces: &Namespaces) -> anyhow::Result<Self> {
        Ok(Self {
            name: host.name.clone(),
            dir: cluster.host_dir(host),
            netns: namespaces.path(&cluster.link_name(host)),
            cgroups: Cgroups::at(&cluster.host_cgroup(host))?,
            supervisors: Cgroups::at(&format!("{}/pods/supervisors", cluster.host_cgroup(host)))?,
            exit_timeout: STOP_TIMEOUT,
        })
    }

    pub fn cgroups(&self) -> &Cgroups {
        &self.cgroups
    }

    /// The file that receives the process's output.
    pub fn log_path(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// The pid, if the process is running. A pid reused by another process does not count.
    pub fn pid(&self) -> Option<i32> {
        let is_running =
            |pid: &i32| self.cgroups.pids().contains(pid) && Stat::read(*pid).is_some_and(|stat| !stat.is_zombie());
        self.recorded_pid().filter(is_running)
    }

    /// Whether the process is running the file that is now at `binary`.
    pub fn runs_binary(&self, binary: &Path) -> bool {
        let identity = |path: &Path| std::fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
        let running = self.pid().and_then(|pid| identity(Path::new(&format!("/proc/{pid}/exe"))));

        running.is_some() && running == identity(binary)
    }

    /// The output of `--version` of what runs on the host: its own process, or else the supervisor of one of its pods.
    pub fn running_version(&self) -> anyhow::Result<Option<String>> {
        let supervisor = || self.supervisors.pids().into_iter().find(|pid| is_supervisor(*pid));
        let Some(pid) = self.pid().or_else(supervisor) else { return Ok(None) };

        // The link works even if the file has since been replaced.
        match std::process::Command::new(format!("/proc/{pid}/exe")).arg("--version").output() {
            Ok(output) => Ok(Some(String::from_utf8_lossy(&output.stdout).into_owned())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("read the version of host {}", self.name)),
        }
    }

    /// The pid in the pid file.
    fn recorded_pid(&self) -> Option<i32> {
        std::fs::read_to_string(self.dir.join("pid")).ok()?.trim().parse().ok()
    }

    /// Whether the process is running. If it is exiting, waits until it has released its ports and files.
    fn is_running(&self) -> anyhow::Result<bool> {
        let Some(pid) = self.recorded_pid() else { return Ok(false) };
        runs_in_cgroup(pid, self.exit_timeout, || self.cgroups.pids()).with_context(|| format!("host {}", self.name))
    }

    /// Waits until an exiting process has released its ports and files. [`Self::pid`] returns `None` before that.
    fn wait_if_exiting(&self) -> anyhow::Result<()> {
        self.is_running().map(drop)
    }

    /// Starts the process; returns false if it is already running. `launcher` is the binary that execs `command`, and
    /// `check` runs first.
    pub fn start(
        &self,
        launcher: &Path,
        command: &[String],
        check: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<bool> {
        let context = || format!("start host {}", self.name);

        // Serialize starts, so that a second caller finds the first one's pid. Stop and kill do not take this lock.
        let dir = File::open(&self.dir).with_context(context)?;
        let _lock = Flock::lock(dir, FlockArg::LockExclusive).map_err(|(_, errno)| errno).with_context(context)?;
        if self.is_running()? {
            return Ok(false);
        }

        check()?;

        let leaf = self.cgroups.create_leaf(LEAF).with_context(context)?;
        let log = OpenOptions::new().create(true).append(true).open(self.log_path()).with_context(context)?;
        let mut child = std::process::Command::new(launcher)
            .args(Launch::arguments(self.netns.clone(), &leaf, &environment_file(&self.dir), command))
            .stdin(Stdio::null())
            .stdout(log.try_clone().with_context(context)?)
            .stderr(log)
            .env(STDERR_FILE_VARIABLE, self.log_path())
            .current_dir("/")
            // A host must not depend on other binaries such as nft, iptables, ip or mount.
            .env("PATH", "/nonexistent")
            .spawn()
            .with_context(context)?;

        let pid = child.id() as i32;
        std::fs::write(self.dir.join("pid"), format!("{pid}\n")).with_context(context)?;
        // A thread reaps the child while this process lives; init does afterwards.
        std::thread::spawn(move || child.wait());

        // The start is complete once the process has joined the host's cgroup.
        let start = Instant::now();
        while self.pid().is_none() {
            if !Path::new(&format!("/proc/{pid}")).exists() || start.elapsed() > START_TIMEOUT {
                bail!("host {} did not start: {}", self.name, last_lines(&self.log_path(), 3));
            }
            std::thread::sleep(Duration::from_millis(5));
        }

        Ok(true)
    }

    /// Signals the process. Returns false if it is not running.
    fn signal(&self, signal: Signal) -> nix::Result<bool> {
        match self.pid().map(|pid| kill(Pid::from_raw(pid), signal)) {
            // The process can be reaped after its pid was read.
            None | Some(Err(Errno::ESRCH)) => Ok(false),
            Some(result) => result.map(|()| true),
        }
    }

    /// Sends SIGTERM and waits for the exit; pods keep running. Returns false if the process was not running.
    pub fn stop(&self) -> anyhow::Result<bool> {
        if !self.signal(Signal::SIGTERM).with_context(|| format!("stop host {}", self.name))? {
            self.wait_if_exiting()?;
            return Ok(false);
        }

        let start = Instant::now();
        while self.pid().is_some() {
            if start.elapsed() > STOP_TIMEOUT {
                bail!(
                    "host {} has not exited {} s after SIGTERM; force it with `raftsman host kill --process {}`",
                    self.name,
                    STOP_TIMEOUT.as_secs(),
                    self.name
                );
            }
            std::thread::sleep(Duration::from_millis(10));
        }

        self.wait_if_exiting()?;
        Ok(true)
    }

    /// Sends SIGKILL to the host's roles, not its pods, and waits for the exit. Returns false if it was not running.
    pub fn kill_process(&self) -> anyhow::Result<bool> {
        let master = self.pid().and_then(child_master);
        if !self.signal(Signal::SIGKILL).with_context(|| format!("kill host {}", self.name))? {
            self.wait_if_exiting()?;
            return Ok(false);
        }
        let start = Instant::now();
        while self.pid().is_some() && start.elapsed() < Duration::from_secs(5) {
            std::thread::sleep(Duration::from_millis(1));
        }
        self.wait_if_exiting()?;

        // The kernel kills it with its parent, but it holds the store's lock until it has exited.
        if let Some(master) = master {
            runs_in_cgroup(master, self.exit_timeout, BTreeSet::new).with_context(|| format!("host {}", self.name))?;
        }

        Ok(true)
    }

    /// Sends SIGKILL to all the host's processes, including pods, as in a power loss.
    pub fn kill_all(&self) -> anyhow::Result<()> {
        self.cgroups.kill().with_context(|| format!("kill host {}", self.name))
    }
}

fn is_supervisor(pid: i32) -> bool {
    let arguments = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();

    arguments.split(|byte| *byte == 0).nth(1) == Some(raftsman_runtime::supervisor::COMMAND.as_bytes())
}

/// The master's process, if the host whose pid file names `host_pid` has both roles.
pub fn child_master(host_pid: i32) -> Option<i32> {
    let entries = std::fs::read_dir("/proc").ok()?.flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let mut children = pids.filter(|pid| Stat::read(*pid).is_some_and(|stat| stat.parent == host_pid));

    children.find(|pid| {
        let command = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        command.starts_with(b"raftsman\0serve-master\0")
    })
}

/// Fields of /proc/PID/stat; see proc_pid_stat(5).
struct Stat {
    state: char,
    parent: i32,
    flags: u32,
    threads: u32,
}

impl Stat {
    fn read(pid: i32) -> Option<Self> {
        let text = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The preceding command name may contain anything, including spaces and parentheses.
        let mut fields = text.rsplit_once(") ")?.1.split(' ');
        let state = fields.next()?.chars().next()?;
        let parent = fields.next()?.parse().ok()?;
        Some(Self { state, parent, flags: fields.nth(4)?.parse().ok()?, threads: fields.nth(10)?.parse().ok()? })
    }

    fn is_zombie(&self) -> bool {
        matches!(self.state, 'Z' | 'X')
    }

    /// Whether the process has released all resources. The main thread may be a zombie long before the others exit.
    fn has_exited(&self) -> bool {
        self.is_zombie() && self.threads <= 1
    }
}

/// Whether the process runs and is one of `cgroup_pids`. If it is exiting, waits for its last thread.
fn runs_in_cgroup(pid: i32, timeout: Duration, cgroup_pids: impl FnOnce() -> BTreeSet<i32>) -> anyhow::Result<bool> {
    // A cgroup stops listing an exiting process while it still holds ports and files. The list is therefore valid only
    // if the process is not exiting afterwards.
    let is_listed = cgroup_pids().contains(&pid);

    let start = Instant::now();
    while Stat::read(pid).is_some_and(|stat| !stat.has_exited()) {
        if !is_exiting(pid) {
            return Ok(is_listed);
        }
        if start.elapsed() > timeout {
            bail!("process {pid} was killed but does not exit; its disk may be hung");
        }
        std::thread::sleep(Duration::from_millis(5));
    }

    Ok(false)
}

/// Whether the process was killed or is exiting, and so will not resume.
fn is_exiting(pid: i32) -> bool {
    /// From the kernel's sched.h.
    const PF_EXITING: u32 = 0x4;
    const SIGKILL_MASK: u64 = 1 << (Signal::SIGKILL as u32 - 1);
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let pending = status.lines().filter_map(|line| line.strip_prefix("SigPnd:").or(line.strip_prefix("ShdPnd:")));
    let killed = pending.filter_map(|set| u64::from_str_radix(set.trim(), 16).ok()).any(|set| set & SIGKILL_MASK != 0);
    killed || Stat::read(pid).is_none_or(|stat| stat.is_zombie() || stat.flags & PF_EXITING != 0)
}

/// The last lines of a log, for an error message.
pub fn last_lines(path: &Path, count: usize) -> String {
    let text = std::fs::read(path).unwrap_or_default();
    let tail = String::from_utf8_lossy(&text[text.len().saturating_sub(8192)..]).into_owned();
    let lines: Vec<&str> = tail.lines().filter(|line| !line.trim().is_empty()).collect();
    let last = &lines[lines.len().saturating_sub(count)..];
    if last.is_empty() {
        format!("{} is empty", path.display())
    } else {
        format!("{}: {}", path.display(), last.join(" | "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader};

    /// Starts a process with two threads and prints its pid. The second thread is traced, so it exists until the tracer
    /// reaps it, which happens when standard input closes.
    const TRACER: &str = "
import ctypes, os, signal, sys, threading
PTRACE_SEIZE = 0x4206
reader, writer = os.pipe()
pid = os.fork()
if pid == 0:
    thread = threading.Thread(target=signal.pause)
    thread.start()
    os.write(writer, str(thread.native_id).encode())
    thread.join()
tid = int(os.read(reader, 16))
if ctypes.CDLL(None).ptrace(PTRACE_SEIZE, tid, None, None) == 0:
    print(pid, flush=True)
    sys.stdin.read()
os.kill(pid, signal.SIGKILL)
os.waitpid(tid, 0)
os.waitpid(pid, 0)
";

    fn assert_waits_for_last_thread(terminate: fn(&HostProcess) -> anyhow::Result<bool>) {
        let mut python = std::process::Command::new("python3");
        let mut tracer = python.args(["-c", TRACER]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let pid = BufReader::new(tracer.stdout.take().unwrap()).lines().next().expect("ptrace failed").unwrap();

        let dir = tempfile::tempdir().unwrap();
        for file in ["pid", "cgroup.procs"] {
            std::fs::write(dir.path().join(file), &pid).unwrap();
        }
        let process = HostProcess {
            name: "m1".to_owned(),
            dir: dir.path().to_owned(),
            netns: PathBuf::new(),
            supervisors: Cgroups::in_hierarchies(Vec::new(), "supervisors"),
            cgroups: Cgroups::in_hierarchies(vec![dir.path().to_owned()], ""),
            // Turns a wait into an immediate error.
            exit_timeout: Duration::ZERO,
        };

        for state in ["running", "already exiting"] {
            let error = terminate(&process).expect_err(state);
            assert!(format!("{error:#}").contains("does not exit"), "{state}: {error:#}");
        }

        drop(tracer.stdin.take());
        assert!(tracer.wait().unwrap().success());
        assert!(!terminate(&process).unwrap());
    }

    #[test]
    fn stop_waits_for_last_thread() {
        assert_waits_for_last_thread(HostProcess::stop);
    }

    #[test]
    fn kill_process_waits_for_last_thread() {
        assert_waits_for_last_thread(HostProcess::kill_process);
    }

    #[test]
    fn process_killed_while_its_cgroup_is_read_is_awaited() {
        for is_listed in [true, false] {
            let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
            let pid = child.id() as i32;
            let listed = BTreeSet::from_iter(is_listed.then_some(pid));
            assert_eq!(runs_in_cgroup(pid, STOP_TIMEOUT, || listed.clone()).unwrap(), is_listed);

            let kill_and_list = || {
                child.kill().unwrap();
                listed
            };
            assert!(!runs_in_cgroup(pid, STOP_TIMEOUT, kill_and_list).unwrap());
            assert!(Stat::read(pid).unwrap().has_exited());
            child.wait().unwrap();
        }
    }

    #[test]
    fn killed_process_is_exiting_and_stopped_one_is_not() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let pid = child.id() as i32;
        assert!(!is_exiting(pid));
        // Once stopped, only SIGKILL can end it.
        kill(Pid::from_raw(pid), Signal::SIGSTOP).unwrap();
        assert!(!is_exiting(pid));
        child.kill().unwrap();
        // Not reaped yet, so it may be at any stage of exiting.
        assert!(is_exiting(pid));
        child.wait().unwrap();
        assert!(is_exiting(pid), "the process no longer exists");
    }
}
