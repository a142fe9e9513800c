//! The process of a host: started, found again, asked to stop, killed.

use crate::host::environment::environment_file;
use crate::host::{Cgroups, Launch};
use crate::net::Namespaces;
use crate::plan::{LocalCluster, LocalHost};
use anyhow::{Context, bail};
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

/// The leaf of the host's cgroup in which its own process lives.
const LEAF: &str = "host";
const STOP_PATIENCE: Duration = Duration::from_secs(20);

/// What a host's process is, whether it runs or not.
#[derive(Debug, Clone)]
pub struct HostProcess {
    name: String,
    dir: PathBuf,
    netns: PathBuf,
    cgroups: Cgroups,
}

impl HostProcess {
    /// Of a host of a cluster.
    pub fn of(cluster: &LocalCluster, host: &LocalHost, namespaces: &Namespaces) -> anyhow::Result<Self> {
        Ok(Self {
            name: host.name.clone(),
            dir: cluster.host_dir(host),
            netns: namespaces.path(&cluster.link(host)),
            cgroups: Cgroups::at(&cluster.host_cgroup(host))?,
        })
    }

    /// The host's cgroups.
    pub fn cgroups(&self) -> &Cgroups {
        &self.cgroups
    }

    /// Where its output goes.
    pub fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// Its pid, if it runs. A pid that now belongs to something else does not count.
    pub fn pid(&self) -> Option<i32> {
        let runs =
            |pid: &i32| self.cgroups.pids().contains(pid) && !Stat::of(*pid).is_some_and(|stat| stat.is_zombie());
        self.written().filter(runs)
    }

    /// The pid that was written down when it was started.
    fn written(&self) -> Option<i32> {
        std::fs::read_to_string(self.dir.join("pid")).ok()?.trim().parse().ok()
    }

    /// Whether it runs. One that was killed lets go of its ports and files before it is gone: that is waited for.
    fn runs(&self) -> anyhow::Result<bool> {
        let Some(pid) = self.written() else { return Ok(false) };
        let begin = Instant::now();
        // Its cgroup does not list it any more while its last threads still hold them.
        while Stat::of(pid).is_some_and(|stat| !stat.is_over()) {
            if !is_ending(pid) {
                return Ok(self.cgroups.pids().contains(&pid));
            }
            if begin.elapsed() > STOP_PATIENCE {
                bail!("host {}: process {pid} was killed and does not end; its disk may hang", self.name);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(false)
    }

    /// Starts it, unless it runs: false. `raftsman` is the program that becomes `program`, of which `check` says that it can.
    pub fn start(
        &self,
        raftsman: &Path,
        program: &[String],
        check: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<bool> {
        let what = || format!("start host {}", self.name);
        // One start at a time: who comes second finds the pid of the first. Whoever ends the host does not wait for this.
        let dir = File::open(&self.dir).with_context(what)?;
        let _lock = Flock::lock(dir, FlockArg::LockExclusive).map_err(|(_, errno)| errno).with_context(what)?;
        if self.runs()? {
            return Ok(false);
        }
        check()?;
        let leaf = self.cgroups.make_leaf(LEAF).with_context(what)?;
        let log = OpenOptions::new().create(true).append(true).open(self.log()).with_context(what)?;
        let mut child = std::process::Command::new(raftsman)
            .args(Launch::arguments(self.netns.clone(), &leaf, &environment_file(&self.dir), program))
            .stdin(Stdio::null())
            .stdout(log.try_clone().with_context(what)?)
            .stderr(log)
            .current_dir("/")
            // A host needs no program but this one: not nft, iptables, ip, mount or any other.
            .env("PATH", "/nonexistent")
            .spawn()
            .with_context(what)?;
        let pid = child.id() as i32;
        std::fs::write(self.dir.join("pid"), format!("{pid}\n")).with_context(what)?;
        // Reaped by a thread as long as we live; by init afterwards.
        std::thread::spawn(move || child.wait());
        // It is the host's process as soon as it has joined the host's cgroup.
        let begin = Instant::now();
        while self.pid().is_none() {
            if !Path::new(&format!("/proc/{pid}")).exists() || begin.elapsed() > Duration::from_secs(5) {
                bail!("host {} did not start: {}", self.name, last_lines(&self.log(), 3));
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(true)
    }

    /// Asks the process to end and waits; its pods stay. False if it did not run.
    pub fn stop(&self) -> anyhow::Result<bool> {
        let Some(pid) = self.pid() else {
            return Ok(false);
        };
        kill(Pid::from_raw(pid), Signal::SIGTERM).with_context(|| format!("stop host {}", self.name))?;
        let begin = Instant::now();
        while self.pid().is_some() {
            if begin.elapsed() > STOP_PATIENCE {
                bail!(
                    "host {} has not ended {} s after SIGTERM; `raftsman host kill --process {}` ends it",
                    self.name,
                    STOP_PATIENCE.as_secs(),
                    self.name
                );
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        // Who has stopped a host expects its ports to be free.
        self.runs()?;
        Ok(true)
    }

    /// kill -9 of the process alone. False if it did not run.
    pub fn kill_process(&self) -> anyhow::Result<bool> {
        let Some(pid) = self.pid() else {
            return Ok(false);
        };
        kill(Pid::from_raw(pid), Signal::SIGKILL).with_context(|| format!("kill host {}", self.name))?;
        let begin = Instant::now();
        while self.pid().is_some() && begin.elapsed() < Duration::from_secs(5) {
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(true)
    }

    /// kill -9 of everything that the host runs, pods included: the machine has lost power.
    pub fn kill_all(&self) -> anyhow::Result<()> {
        self.cgroups.kill().with_context(|| format!("kill host {}", self.name))
    }
}

/// What /proc/PID/stat says of a process (proc_pid_stat(5)).
struct Stat {
    state: char,
    flags: u32,
    threads: u32,
}

impl Stat {
    fn of(pid: i32) -> Option<Self> {
        let text = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The name before may hold anything, also blanks and brackets.
        let mut fields = text.rsplit_once(") ")?.1.split(' ');
        let state = fields.next()?.chars().next()?;
        Some(Self { state, flags: fields.nth(5)?.parse().ok()?, threads: fields.nth(10)?.parse().ok()? })
    }

    fn is_zombie(&self) -> bool {
        matches!(self.state, 'Z' | 'X')
    }

    /// It holds nothing any more. The first thread may be a zombie long before the others have ended.
    fn is_over(&self) -> bool {
        self.is_zombie() && self.threads <= 1
    }
}

/// It was killed, or ends by itself: whatever it does still, it does not come back.
fn is_ending(pid: i32) -> bool {
    /// PF_EXITING of the kernel's sched.h.
    const EXITING: u32 = 0x4;
    const KILL: u64 = 1 << (Signal::SIGKILL as u32 - 1);
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let pending = status.lines().filter_map(|line| line.strip_prefix("SigPnd:").or(line.strip_prefix("ShdPnd:")));
    let killed = pending.filter_map(|set| u64::from_str_radix(set.trim(), 16).ok()).any(|set| set & KILL != 0);
    killed || Stat::of(pid).is_none_or(|stat| stat.is_zombie() || stat.flags & EXITING != 0)
}

/// The end of a log, for an error.
pub fn last_lines(log: &Path, count: usize) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    let tail = String::from_utf8_lossy(&text[text.len().saturating_sub(8192)..]).into_owned();
    let lines: Vec<&str> = tail.lines().filter(|line| !line.trim().is_empty()).collect();
    let last = &lines[lines.len().saturating_sub(count)..];
    if last.is_empty() {
        format!("{} is empty", log.display())
    } else {
        format!("{}: {}", log.display(), last.join(" | "))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn who_was_killed_ends_and_who_sleeps_does_not() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let pid = child.id() as i32;
        assert!(!is_ending(pid));
        // Stopped, it dies of nothing but this.
        kill(Pid::from_raw(pid), Signal::SIGSTOP).unwrap();
        assert!(!is_ending(pid));
        child.kill().unwrap();
        // Not reaped yet: at whatever point of its end it is.
        assert!(is_ending(pid));
        child.wait().unwrap();
        assert!(is_ending(pid), "nobody is there");
    }
}
