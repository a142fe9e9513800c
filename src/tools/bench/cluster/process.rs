//! A child process that dies with its parent, and its resource usage.

use anyhow::Context;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use nix::time::ClockId;
use nix::unistd::Pid;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// A running child, killed and waited for when dropped.
pub(crate) struct Process {
    child: Child,
    binary: PathBuf,
    args: Vec<String>,
    log: PathBuf,
    /// Set by [`Process::kill`].
    is_killed: bool,
}

/// User plus system CPU time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Usage {
    /// The total of the process.
    pub(crate) cpu: Duration,
    /// By thread name, for live threads only.
    pub(crate) threads: BTreeMap<String, Duration>,
}

impl Usage {
    /// The sum of both.
    pub(crate) fn plus(mut self, other: Self) -> Self {
        self.cpu += other.cpu;
        for (name, cpu) in other.threads {
            *self.threads.entry(name).or_default() += cpu;
        }
        self
    }
}

impl Process {
    /// Starts a process with its output appended to `log`. The child is killed when the calling thread ends for any
    /// reason, so call this on a thread that lives long enough.
    pub(crate) fn spawn(binary: &Path, args: &[String], log: &Path) -> anyhow::Result<Self> {
        let output = File::options().create(true).append(true).open(log)?;
        let errors = output.try_clone()?;

        // util-linux's setpriv sets PR_SET_PDEATHSIG (prctl(2)) and then execs the binary.
        let child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", "--"])
            .arg(binary)
            .args(args)
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(errors)
            .spawn()
            .context("cannot run setpriv (of util-linux)")?;

        Ok(Self { child, binary: binary.to_owned(), args: args.to_vec(), log: log.to_owned(), is_killed: false })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGKILL, without waiting for the exit.
    pub(crate) fn kill(&mut self) {
        drop(self.child.kill());
        self.is_killed = true;
    }

    /// Kills the process and waits until it has released its ports and files.
    pub(crate) fn kill_and_wait(&mut self) {
        self.kill();
        drop(self.child.wait());
    }

    /// Replaces the process by a new one with the same command line.
    pub(crate) fn restart(&mut self) -> anyhow::Result<()> {
        self.kill_and_wait();
        *self = Self::spawn(&self.binary, &self.args, &self.log)?;
        Ok(())
    }

    /// Fails with the end of the log if the process has exited without being killed.
    pub(crate) fn check_running(&mut self) -> anyhow::Result<()> {
        if self.is_killed {
            return Ok(());
        }
        let Some(status) = self.child.try_wait()? else { return Ok(()) };
        let text = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines[lines.len().saturating_sub(5)..].join("\n");
        anyhow::bail!("a member exited ({status}):\n{tail}")
    }

    /// Current resident memory; 0 if the process has exited.
    pub(crate) fn resident_bytes(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap_or_default();
        status_field(&status, "VmRSS:") * 1024
    }

    /// The most resident memory since the start, or since [`Self::reset_peak`].
    pub(crate) fn peak_bytes(&self) -> anyhow::Result<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id()))?;
        Ok(status_field(&status, "VmHWM:") * 1024)
    }

    /// Lowers the peak to the current resident memory; see proc_pid_clear_refs(5).
    pub(crate) fn reset_peak(&self) -> anyhow::Result<()> {
        std::fs::write(format!("/proc/{}/clear_refs", self.child.id()), "5").context("cannot reset the peak memory")
    }

    /// CPU time so far, from the process's clock. [`Self::usage`] counts in ticks of 10 ms, too coarse for a few requests.
    pub(crate) fn cpu_time(&self) -> anyhow::Result<Duration> {
        let pid = Pid::from_raw(i32::try_from(self.child.id())?);
        let time = ClockId::pid_cpu_clock_id(pid).and_then(ClockId::now);
        Ok(time.with_context(|| format!("cannot read the CPU time of {}", self.binary.display()))?.into())
    }

    /// The voluntary context switches of each live thread so far, by thread ID.
    pub(crate) fn wake_ups(&self) -> BTreeMap<OsString, u64> {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", self.child.id())).into_iter().flatten().flatten();
        let count = |task: std::fs::DirEntry| {
            let status = std::fs::read_to_string(task.path().join("status")).unwrap_or_default();
            (task.file_name(), status_field(&status, "voluntary_ctxt_switches:"))
        };
        tasks.map(count).collect()
    }

    /// CPU usage so far.
    pub(crate) fn usage(&self) -> Usage {
        usage(Path::new(&format!("/proc/{}", self.child.id())))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill_and_wait();
    }
}

/// A number from a proc(5) status file; 0 if it is absent.
pub(crate) fn status_field(status: &str, name: &str) -> u64 {
    let value = status.lines().find_map(|line| line.strip_prefix(name));
    value.and_then(|value| value.split_ascii_whitespace().next()?.parse().ok()).unwrap_or(0)
}

/// The CPU usage of the current process so far.
pub(crate) fn own_usage() -> Usage {
    usage(Path::new("/proc/self"))
}

/// The CPU time of all children that have exited and been waited for.
pub(crate) fn children_cpu_time() -> anyhow::Result<Duration> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let micros = (usage.user_time() + usage.system_time()).num_microseconds();
    Ok(Duration::from_micros(u64::try_from(micros)?))
}

pub(crate) fn usage(process: &Path) -> Usage {
    let mut threads = BTreeMap::new();
    for task in std::fs::read_dir(process.join("task")).into_iter().flatten().flatten() {
        if let Some((name, cpu)) = stat(&task.path()) {
            *threads.entry(name).or_default() += cpu;
        }
    }
    Usage { cpu: stat(process).map(|(_, cpu)| cpu).unwrap_or_default(), threads }
}

/// Name and CPU time of a process or thread: fields 2, 14 and 15 of proc(5) stat.
fn stat(directory: &Path) -> Option<(String, Duration)> {
    let text = std::fs::read_to_string(directory.join("stat")).ok()?;
    let ticks = u64::from(u32::try_from(rustix::param::clock_ticks_per_second()).ok()?);
    parse(&text, ticks)
}

fn parse(text: &str, ticks_per_second: u64) -> Option<(String, Duration)> {
    // The name is in parentheses and may contain any character.
    let (head, rest) = text.rsplit_once(')')?;
    let name = head.split_once('(')?.1;
    let mut fields = rest.split_ascii_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    let nanos = (user + system).saturating_mul(1_000_000_000) / ticks_per_second.max(1);
    Some((name.to_owned(), Duration::from_nanos(nanos)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_name_with_spaces_and_parentheses() {
        let line = "12 (a) b (c) S 1 2 3 4 5 6 7 8 9 10 150 50 0 0 20";
        assert_eq!(parse(line, 100), Some(("a) b (c".into(), Duration::from_secs(2))));
        assert_eq!(parse("12 (x) S 1", 100), None);
    }
}
