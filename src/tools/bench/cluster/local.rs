//! A local cluster with real nodes.

use super::process::usage;
use anyhow::{Context, ensure};
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::Target;
use std::path::{Path, PathBuf};
use std::time::Duration;

const NAME: &str = "bench";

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

/// Three masters and three nodes, removed on drop.
pub(crate) struct LocalHosts {
    program: PathBuf,
    dir: PathBuf,
}

impl LocalHosts {
    /// Starts the hosts with their state in `dir`, and loads [`PAUSE_IMAGE`].
    pub(crate) async fn up(dir: &Path, options: &LocalOptions) -> anyhow::Result<(Self, Cluster)> {
        ensure!(rustix::process::geteuid().is_root(), "this benchmark runs containers: run it as root");
        // Otherwise `down` would remove the user's cluster of that name.
        ensure!(!Path::new(&format!("/run/netns/{NAME}-m1")).exists(), "a local cluster named {NAME} already exists");
        let image = options.image()?;
        let binary = options.program.clone().map_or_else(std::env::current_exe, Ok)?;
        let hosts = Self { program: binary, dir: dir.to_owned() };
        let up = hosts.command("up").args(["--no-sample", "--image"]).arg(image).output()?;
        ensure!(up.status.success(), "raftsman up: {}", String::from_utf8_lossy(&up.stderr).trim());
        let target = Target { kubeconfig: Some(dir.join("admin.kubeconfig")), bypass_proxy: true, ..Target::default() };
        Ok((hosts, Cluster::open(&target).await?))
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
        let suffixes: Vec<String> = cgroups.iter().map(|name| format!("/raftsman/{NAME}/{host}/{name}\n")).collect();
        let is_member = |process: &PathBuf| {
            let groups = std::fs::read_to_string(process.join("cgroup")).unwrap_or_default();
            suffixes.iter().any(|suffix| groups.contains(suffix))
        };

        Ok(std::fs::read_dir("/proc")?.flatten().map(|entry| entry.path()).filter(is_member).collect())
    }

    fn command(&self, verb: &str) -> std::process::Command {
        let mut command = std::process::Command::new(&self.program);
        command.args([verb, "--name", NAME, "--dir"]).arg(&self.dir).env_remove("KUBECONFIG");
        command
    }
}

impl Drop for LocalHosts {
    fn drop(&mut self) {
        if !self.command("down").output().is_ok_and(|output| output.status.success()) {
            eprintln!("cleanup failed; run: raftsman down --name {NAME} --dir {}", self.dir.display());
        }
    }
}
