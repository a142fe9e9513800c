//! Lifecycle and process control of the cluster under test.

use crate::cluster::Cluster;
use crate::lab::{Claims, Disks, FakeClocks, NetworkRules, clock, erased_logs, init_process, try_run};
use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use raftsman_local::plan::check_name;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Timeout for a killed process to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);
/// The process name of a fenced pod's guard.
const GUARD_PROCESS_NAME: &str = "fence-guard";

/// The test bed that faults act on.
pub struct Lab {
    pub cluster: Cluster,
    pub disks: Disks,
    pub rules: NetworkRules,
    /// The hosts' fake clocks, if enabled.
    pub clocks: Option<FakeClocks>,
    /// Host resources held by active faults.
    pub claims: Claims,
    /// Where the logs of replaced and removed hosts are saved.
    log_dir: PathBuf,
    /// Serializes commands that act on a host.
    host_lock: parking_lot::Mutex<()>,
    /// Serializes membership commands. It is a separate lock because they are slow and may need a host to be started in
    /// the meantime.
    membership_lock: parking_lot::Mutex<()>,
}

#[derive(Debug, Default)]
pub struct SupervisorPids {
    pub supervisors: Vec<i32>,
    /// Only fenced pods have one.
    pub guards: Vec<i32>,
}

impl Lab {
    /// Prepares a test bed for a cluster that does not exist yet. `clocks` gives its hosts fake clocks.
    ///
    /// # Errors
    /// The cluster already exists, its name is invalid, or a prerequisite is missing.
    pub fn new(cluster: Cluster, clocks: bool, log_dir: PathBuf) -> Result<Self> {
        // The name becomes part of paths that are removed recursively.
        check_name(&cluster.name)?;
        if cluster.dir().join("cluster.yaml").exists() {
            let name = &cluster.name;
            bail!("cluster {name:?} already exists; remove it with `raftsman down --name {name}`");
        }

        let version = Command::new(&cluster.kubectl).args(["version", "--client"]).output();
        if !version.is_ok_and(|output| output.status.success()) {
            let kubectl = cluster.kubectl.display();
            bail!("failed to run {kubectl}: install kubectl, or set the KUBECTL environment variable");
        }

        let clocks =
            clocks.then(|| FakeClocks::new(&PathBuf::from("/run/raftsman-clocks").join(&cluster.name))).transpose()?;
        Ok(Self {
            disks: Disks::new(&cluster.name),
            rules: NetworkRules::new(&cluster.name),
            clocks,
            claims: Claims::default(),
            log_dir,
            host_lock: parking_lot::Mutex::new(()),
            membership_lock: parking_lot::Mutex::new(()),
            cluster,
        })
    }

    /// Creates and starts the cluster. `disks` gives each host its own disk.
    ///
    /// # Errors
    /// A step failed; whatever was created stays until [`Lab::down`].
    pub fn up(&self, images: &Path, disks: bool) -> Result<()> {
        self.rules.reset()?;

        if let Some(clocks) = &self.clocks {
            std::fs::create_dir_all(self.cluster.dir())?;
            for host in self.hosts() {
                clocks.set(host, 0)?;
                // These variables are passed to the host's process whenever it is started.
                let file = self.cluster.dir().join(format!("{host}.env"));
                std::fs::write(&file, clocks.environment(host)).with_context(|| file.display().to_string())?;
            }
        }

        if disks {
            // Remove leftovers of an aborted run.
            self.disks.remove();
            for host in self.hosts() {
                self.disks
                    .create(host, &self.cluster.dir().join(host))
                    .with_context(|| format!("create a disk for {host}"))?;
            }
        }

        self.raftsman(&format!("up --name {} --no-sample --image-dir {}", self.cluster.name, images.display()))?;
        if disks {
            for host in self.hosts() {
                // Make the installed files durable, as they would be on a real machine.
                self.disks.sync(host)?;
            }
        }

        Ok(())
    }

    /// The permanent hosts, which exist for the whole run.
    pub fn hosts(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.cluster.masters().into_iter().chain(self.cluster.nodes())
    }

    /// Saves the log of a host that is about to be replaced or removed. A failure is printed and does not fail the run.
    pub fn save_log(&self, host: &str) {
        if let Err(error) = erased_logs::save(&self.cluster.dir().join(host).join("log"), &self.log_dir, host) {
            eprintln!("failed to save the log of {host}: {error}");
        }
    }

    /// Whether a host's directory is on its own disk.
    pub fn is_on_disk(&self, host: &str) -> bool {
        self.disks.holds(host, &self.cluster.dir().join(host))
    }

    /// Whether a host's process has the fake clock's environment, however it was started.
    pub fn has_fake_clock(&self, host: &str) -> bool {
        let environment = self.pid(host).and_then(|pid| std::fs::read(format!("/proc/{pid}/environ")).ok());
        environment.is_some_and(|environment| clock::uses_fake_clock(&environment))
    }

    /// # Errors
    /// The host's process is running without libfaketime in its memory.
    pub fn ensure_fake_clock_is_loaded(&self, host: &str) -> Result<()> {
        let maps = self.pid(host).and_then(|pid| std::fs::read_to_string(format!("/proc/{pid}/maps")).ok());

        // A process that is exiting has no mappings.
        let is_missing = maps.is_some_and(|maps| !maps.is_empty() && !maps.contains("libfaketime"));
        ensure!(!is_missing, "{host} has not loaded libfaketime; {}", clock::LINKAGE_ADVICE);
        Ok(())
    }

    /// Runs a raftsman CLI command that changes the whole cluster, one at a time.
    ///
    /// # Errors
    /// The command fails.
    pub fn raftsman(&self, line: &str) -> Result<String> {
        let _guard = self.membership_lock.lock();
        self.cluster.raftsman(line)?.ok().with_context(|| format!("raftsman {line}"))
    }

    /// Runs `raftsman host VERB HOST`.
    ///
    /// # Errors
    /// The command fails.
    pub fn host(&self, verb: &str, host: &str) -> Result<()> {
        let _guard = self.host_lock.lock();
        self.cluster.host(verb, host)
    }

    /// Runs `raftsman host start HOST`.
    ///
    /// # Errors
    /// The command fails.
    pub fn start(&self, host: &str) -> Result<()> {
        self.host("start", host)
    }

    /// Runs `raftsman host stop HOST`.
    ///
    /// # Errors
    /// The command fails.
    pub fn stop(&self, host: &str) -> Result<()> {
        self.host("stop", host)
    }

    /// The PID of a host's raftsman process, if it is running.
    pub fn pid(&self, host: &str) -> Option<i32> {
        let pid: i32 = std::fs::read_to_string(self.cluster.dir().join(host).join("pid")).ok()?.trim().parse().ok()?;
        self.pids(&format!("{host}/host")).contains(&pid).then_some(pid)
    }

    /// The PIDs in a subtree of the cluster's cgroup.
    pub fn pids(&self, subpath: &str) -> Vec<i32> {
        self.cgroups(subpath).into_values().flatten().collect()
    }

    /// The processes of a host that run this hidden subcommand.
    pub fn processes(&self, host: &str, subcommand: &str) -> Vec<i32> {
        let runs_it = |pid: &i32| {
            let arguments = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            arguments.split('\0').nth(1) == Some(subcommand)
        };

        self.pids(host).into_iter().filter(runs_it).collect()
    }

    /// The non-empty cgroups in a subtree of the cluster's cgroup, including its root, with the PIDs in each.
    pub fn cgroups(&self, subpath: &str) -> BTreeMap<String, Vec<i32>> {
        let mut pids_by_cgroup: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for root in ["/sys/fs/cgroup", "/sys/fs/cgroup/unified", "/sys/fs/cgroup/pids"] {
            let mut pending = vec![Path::new(root).join("raftsman").join(&self.cluster.name).join(subpath)];
            while let Some(dir) = pending.pop() {
                let entries = std::fs::read_dir(&dir).into_iter().flatten().flatten();
                pending.extend(entries.filter(|entry| entry.path().is_dir()).map(|entry| entry.path()));

                let list = std::fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
                let pids: Vec<i32> = list.lines().filter_map(|line| line.parse().ok()).collect();
                if let (Ok(name), false) = (dir.strip_prefix(root), pids.is_empty()) {
                    pids_by_cgroup.insert(name.to_string_lossy().into_owned(), pids);
                }
            }
        }

        pids_by_cgroup
    }

    /// Whether a host's process has a pending SIGKILL but is still blocked in the kernel.
    pub fn is_dying(&self, host: &str) -> bool {
        let status = self.pid(host).and_then(|pid| std::fs::read_to_string(format!("/proc/{pid}/status")).ok());
        let has_pending_kill = |status: String| {
            let masks = status.lines().filter_map(|line| {
                Some(line.strip_prefix("SigPnd:").or(line.strip_prefix("ShdPnd:"))?.trim().to_owned())
            });
            masks
                .filter_map(|mask| u64::from_str_radix(&mask, 16).ok())
                .any(|mask| mask >> (Signal::SIGKILL as i32 - 1) & 1 == 1)
        };
        status.is_some_and(has_pending_kill)
    }

    /// Waits until the host's process `pid` has exited and released its files; a process that was blocked in the kernel
    /// takes a moment. Another process may have replaced it.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_for_exit(&self, host: &str, pid: Option<i32>) -> Result<()> {
        let has_exited = || Ok(pid.is_none() || self.pid(host) != pid);

        self.cluster.wait(&format!("the process of {host} exits"), EXIT_TIMEOUT, has_exited).map(drop)
    }

    /// The init processes of a node's containers.
    pub fn containers(&self, node: &str) -> Vec<i32> {
        let cgroups = self.cgroups(&format!("{node}/pods"));
        let containers = cgroups.into_iter().filter(|(name, _)| !name.ends_with("/supervisors"));
        containers.filter_map(|(_, pids)| init_process::find(&pids)).collect()
    }

    /// The processes that supervise a node's pods.
    pub fn supervisors(&self, node: &str) -> SupervisorPids {
        let is_guard = |pid: &i32| {
            std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|it| it.trim() == GUARD_PROCESS_NAME)
        };
        let (guards, supervisors) = self.pids(&format!("{node}/pods/supervisors")).into_iter().partition(is_guard);

        SupervisorPids { supervisors, guards }
    }

    /// Sends a signal to a host's raftsman process. Returns `false` if it is not running.
    ///
    /// # Errors
    /// `kill` fails.
    pub fn signal(&self, host: &str, signal: Signal) -> Result<bool> {
        let Some(pid) = self.pid(host) else { return Ok(false) };
        kill(Pid::from_raw(pid), signal).with_context(|| format!("{signal} to {host}"))?;

        // A child master ends with its agent, but does not pause with it.
        if matches!(signal, Signal::SIGSTOP | Signal::SIGCONT)
            && let Some(master) = raftsman_local::host::child_master(pid)
        {
            kill(Pid::from_raw(master), signal).with_context(|| format!("{signal} to the master on {host}"))?;
        }

        Ok(true)
    }

    /// Undoes whatever any fault may have left behind, and starts hosts that are down. Does not wait for readiness.
    ///
    /// # Errors
    /// Lists what could not be undone; everything else was.
    pub fn heal_everything(&self) -> Result<()> {
        let mut errors = Vec::new();
        let mut record = |item: Result<()>| errors.extend(item.err().map(|error| format!("{error:#}")));

        record(self.rules.reset());
        for host in self.hosts() {
            for item in ["loss", "double"] {
                self.rules.clear(host, item);
            }
            try_run("tc", &["qdisc", "del", "dev", &self.rules.link(host), "root"]);

            // The process may have exited; it is started below.
            let _ = self.signal(host, Signal::SIGCONT);
            for pid in self.pids(&format!("{host}/pods")) {
                // The process may have exited.
                let _ = kill(Pid::from_raw(pid), Signal::SIGCONT);
            }

            if let Some(clocks) = &self.clocks {
                record(clocks.set(host, 0));
            }
            record(self.start(host));
            record(self.host("heal", host));
        }

        if errors.is_empty() { Ok(()) } else { bail!("{}", errors.join("; ")) }
    }

    /// Removes the cluster and all of its resources.
    ///
    /// # Errors
    /// Something could not be removed.
    pub fn down(&self) -> Result<()> {
        self.rules.remove();
        let down = self.raftsman(&format!("down --name {}", self.cluster.name));
        self.disks.remove();
        if self.clocks.is_some() {
            // On failure, at worst an empty directory remains.
            let _ = std::fs::remove_dir_all(PathBuf::from("/run/raftsman-clocks").join(&self.cluster.name));
        }
        down.map(drop)
    }
}
