//! One side of an upgrade: a binary, and the commands that start hosts with it.

use crate::cluster::{Cluster, CommandOutput};
use crate::environment::busybox_archive;
use crate::steps::local::binary_path;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::path::Path;
use std::process::{Command, Stdio};

const LEVEL_VARIABLE: &str = "RAFTSMAN_LEVEL_AT_MOST";

/// The exit code of `timeout`.
const TIMED_OUT: i32 = 124;

/// A raftsman binary, bound to one local cluster.
#[derive(Clone)]
pub struct Release {
    cli: Cluster,
    pub version: String,
    /// The level at which its masters are held.
    max_level: Option<u64>,
}

impl Release {
    pub fn under_test(c: &Cluster) -> Result<Self> {
        Self::new(c, &binary_path(c)?)
    }

    /// The binary that an environment variable names.
    pub fn from_variable(c: &Cluster, variable: &str) -> Result<Self> {
        let binary = std::env::var_os(variable)
            .with_context(|| format!("{variable} is not set: scripts/old_binary.sh builds the binary for it"))?;

        Self::new(c, Path::new(&binary)).context(variable.to_owned())
    }

    /// The release that introduced a stored format.
    pub fn of_format(c: &Cluster, format: u64) -> Result<Self> {
        Self::from_variable(c, &format!("RAFTSMAN_FORMAT_{format}"))
    }

    fn new(c: &Cluster, binary: &Path) -> Result<Self> {
        let raftsman = binary.canonicalize().with_context(|| binary.display().to_string())?;
        let cli = Cluster { raftsman, ..c.clone() };
        let version = cli.raftsman("--version")?.ok()?.trim().trim_start_matches("raftsman ").to_owned();

        Ok(Self { cli, version, max_level: None })
    }

    pub fn held_at(&self, level: u64) -> Self {
        Self { max_level: Some(level), ..self.clone() }
    }

    pub fn binary(&self) -> &Path {
        &self.cli.raftsman
    }

    /// The contents of a host's environment file.
    pub fn environment(&self) -> String {
        self.max_level.map_or_else(String::new, |level| format!("{LEVEL_VARIABLE}={level}\n"))
    }

    /// Whether a row of the member list describes a master that runs this release.
    pub fn is_run_by(&self, member: &Value) -> bool {
        member["version"] == *self.version && self.max_level.is_none_or(|level| member["level"] == level)
    }

    /// Runs this release's CLI.
    pub fn run(&self, line: &str) -> Result<CommandOutput> {
        self.cli.raftsman(line)
    }

    /// Runs this release's CLI, which must succeed, and returns its output.
    pub fn succeed(&self, line: &str) -> Result<String> {
        self.run(line)?.ok().with_context(|| format!("raftsman {line}, by {}", self.version))
    }

    /// Runs `raftsman up`, which loads no image but those in `flags`.
    pub fn up(&self, flags: &str) -> Result<CommandOutput> {
        let no_images = tempfile::tempdir()?;
        self.run(&format!("up --name {} --no-sample --image-dir {} {flags}", self.cli.name, no_images.path().display()))
    }

    /// Creates the cluster, with three masters and the busybox image.
    pub fn create_cluster(&self, flags: &str) -> Result<()> {
        std::fs::create_dir_all(self.cli.dir())?;
        for master in self.cli.masters() {
            self.write_environment(master)?;
        }

        let flags = format!("--masters 3 --image {} {flags}", busybox_archive()?.display());
        self.up(&flags)?.ok().with_context(|| format!("raftsman up, by {}", self.version)).map(drop)
    }

    /// Runs `raftsman host VERB HOST`. A process that it starts runs this release.
    pub fn host(&self, verb: &str, host: &str) -> Result<()> {
        self.write_environment(host)?;
        self.cli.host(verb, host)
    }

    /// Runs a stopped host's process in the foreground. Fails unless it exits within a minute.
    pub fn serve_until_exit(&self, host: &str) -> Result<CommandOutput> {
        let mut command = Command::new("timeout");
        command.args(["--kill-after=1", "60", "nsenter", &format!("--net=/run/netns/{}-{host}", self.cli.name)]);
        command.arg(self.binary()).args(["serve", "--config"]).arg(self.cli.dir().join(host).join("config.yaml"));
        command.envs(self.max_level.map(|level| (LEVEL_VARIABLE, level.to_string())));

        let output = CommandOutput::from_output(command.stdin(Stdio::null()).output()?);
        ensure!(output.code != TIMED_OUT, "{host} keeps running with {}: {}", self.version, output.stderr);
        Ok(output)
    }

    fn write_environment(&self, host: &str) -> Result<()> {
        Ok(std::fs::write(self.cli.dir().join(format!("{host}.env")), self.environment())?)
    }
}
