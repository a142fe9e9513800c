//! A reader's terminal, whose files, variables and functions last from one block of commands to the next.

use crate::cluster::{Cluster, CommandOutput};
use crate::steps::local::binary_path;
use anyhow::{Context, Result};
use std::path::Path;
use std::process::{Command, Stdio};

/// Ends a block that hangs.
const TIMEOUT_SECONDS: &str = "240";

/// Runs the commands in `$1`, with the state that the previous ones left.
const SCRIPT: &str = r#"
set -o allexport -o errexit -o pipefail
raftsman() { "$RAFTSMAN" "$@"; }
kubectl() { command "$KUBECTL" "$@"; }
. ./.state
eval "$1"
{ export -p; declare -f; } >.state
"#;

pub struct Terminal<'a> {
    cluster: &'a Cluster,
    dir: tempfile::TempDir,
}

impl<'a> Terminal<'a> {
    pub fn open(cluster: &'a Cluster) -> Result<Self> {
        let terminal = Self { cluster, dir: tempfile::tempdir()? };
        terminal.save(".state", "")?;

        Ok(terminal)
    }

    /// The working directory.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn save(&self, name: &str, text: &str) -> Result<()> {
        std::fs::write(self.dir().join(name), text).with_context(|| format!("write {name}"))
    }

    /// Returns the standard output. Fails at the first command that does.
    pub fn run(&self, commands: &str) -> Result<String> {
        let mut shell = Command::new("timeout");
        shell
            .args([TIMEOUT_SECONDS, "bash", "-c", SCRIPT, "bash", commands])
            .current_dir(self.dir())
            .env("RAFTSMAN", std::path::absolute(binary_path(self.cluster)?)?)
            .env("KUBECTL", &self.cluster.kubectl)
            .env("KUBECONFIG", self.cluster.dir().join("admin.kubeconfig"))
            .stdin(Stdio::null());

        CommandOutput::from_output(shell.output().context("bash")?).ok().with_context(|| commands.to_owned())
    }
}
