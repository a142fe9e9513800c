//! A local cluster with real nodes.

use super::process::{status_field, usage};
use anyhow::{Context, ensure};
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::Target;
use std::path::{Path, PathBuf};
use std::time::Duration;

const NAME: &str = "bench";

/// Where cgroup v2 is mounted: alone, or beside v1.
const CGROUP2_ROOTS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];

/// The image loaded on the nodes; it sleeps until it is signalled.
pub(crate) const PAUSE_IMAGE: &str = "raftsman.local/pause:1";

/// Options for the local cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct LocalOptions {
    /// Path of pause.tar, as built by scripts/images.sh
    #[arg(long, value_name = "FILE")]
    image: PathBuf,
    /// The raftsman binary to measure, such as another release [default: this one]
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
}

impl LocalOptions {
    /// The archive of [`PAUSE_IMAGE`].
    pub(crate) fn image(&self) -> anyhow::Result<PathBuf> {
        self.image.canonicalize().with_context(|| format!("--image {}", self.image.display()))
    }
}

/// The hosts of a local cluster, removed on drop.
pub(crate) struct LocalHosts {
    name: &'static str,
    program: PathBuf,
    dir: PathBuf,
}

impl LocalHosts {
    /// Starts three masters and three nodes with their state in `dir`, and loads [`PAUSE_IMAGE`].
    pub(crate) async fn up(dir: &Path, options: &LocalOptions) -> anyhow::Result<(Self, Cluster)> {
        let program = options.program.clone().map_or_else(std::env::current_exe, Ok)?;
        let hosts = Self::start(NAME, dir, &program, &options.image()?, &[])?;

        let target = Target { kubeconfig: Some(hosts.kubeconfig()), bypass_proxy: true, ..Target::default() };
        Ok((hosts, Cluster::open(&target).await?))
    }

    /// Runs `raftsman up` with these further flags.
    pub(crate) fn start(
        name: &'static str,
        dir: &Path,
        program: &Path,
        image: &Path,
        flags: &[&str],
    ) -> anyhow::Result<Self> {
        ensure!(rustix::process::geteuid().is_root(), "this benchmark runs containers: run it as root");
        // Otherwise `down` would remove the user's cluster of that name.
        ensure!(!Path::new(&format!("/run/netns/{name}-m1")).exists(), "a local cluster named {name} already exists");

        let hosts = Self { name, program: program.to_owned(), dir: dir.to_owned() };
        let up = hosts.command("up").args(flags).args(["--no-sample", "--image"]).arg(image).output()?;
        ensure!(up.status.success(), "raftsman up: {}", String::from_utf8_lossy(&up.stderr).trim());
        Ok(hosts)
    }

    /// An administrator's kubeconfig.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.dir.join("admin.kubeconfig")
    }

    /// The file of a host's network namespace.
    pub(crate) fn network_namespace(&self, host: &str) -> PathBuf {
        format!("/run/netns/{}-{host}", self.name).into()
    }

    /// The CPU time of the cluster's cgroup: all hosts and their pods, including processes that have exited.
    ///
    /// Only cgroup v2 counts all of them. On a machine with both versions, v1's `cpuacct` holds the containers alone.
    pub(crate) fn total_cpu_time(&self) -> anyhow::Result<Duration> {
        let root = CGROUP2_ROOTS.into_iter().find(|root| Path::new(root).join("cgroup.controllers").exists());
        let root = root.context("measuring a local cluster's CPU time needs cgroup v2")?;

        let file = format!("{root}/raftsman/{}/cpu.stat", self.name);
        let statistics = std::fs::read_to_string(&file).with_context(|| format!("cannot read {file}"))?;
        Ok(Duration::from_micros(status_field(&statistics, "usage_usec")))
    }

    /// The CPU time that a host's process has used.
    pub(crate) fn cpu_time(&self, host: &str) -> anyhow::Result<Duration> {
        let pid =
            std::fs::read_to_string(self.dir.join(host).join("pid")).with_context(|| format!("the pid of {host}"))?;
        Ok(usage(&Path::new("/proc").join(pid.trim())).cpu)
    }

    /// Runs `raftsman host VERB HOST`.
    pub(crate) fn change(&self, verb: &str, host: &str) -> anyhow::Result<()> {
        let output = self.command("host").args([verb, host]).output()?;
        ensure!(output.status.success(), "raftsman host {verb}: {}", String::from_utf8_lossy(&output.stderr).trim());

        Ok(())
    }

    /// The directories in `/proc` of the processes in these cgroups of a host.
    pub(crate) fn processes(&self, host: &str, cgroups: &[&str]) -> anyhow::Result<Vec<PathBuf>> {
        let suffixes: Vec<String> =
            cgroups.iter().map(|name| format!("/raftsman/{}/{host}/{name}\n", self.name)).collect();
        let is_member = |process: &PathBuf| {
            let groups = std::fs::read_to_string(process.join("cgroup")).unwrap_or_default();
            suffixes.iter().any(|suffix| groups.contains(suffix))
        };

        Ok(std::fs::read_dir("/proc")?.flatten().map(|entry| entry.path()).filter(is_member).collect())
    }

    fn command(&self, verb: &str) -> std::process::Command {
        let mut command = std::process::Command::new(&self.program);
        command.args([verb, "--name", self.name, "--dir"]).arg(&self.dir).env_remove("KUBECONFIG");
        command
    }
}

impl Drop for LocalHosts {
    fn drop(&mut self) {
        if !self.command("down").output().is_ok_and(|output| output.status.success()) {
            eprintln!("cleanup failed; run: raftsman down --name {} --dir {}", self.name, self.dir.display());
        }
    }
}
