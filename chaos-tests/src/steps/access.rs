//! `raftsman access`.

use crate::cluster::{Cluster, CommandOutput};
use crate::measurements::Measurements;
use anyhow::{Result, ensure};
use std::path::PathBuf;
use std::time::Duration;
use tempfile::NamedTempFile;

const TIMEOUT: Duration = Duration::from_secs(30);

/// A kubeconfig works in its namespace alone, cannot be extended by its owner, and ends when it is replaced or revoked.
pub fn grant_and_revoke(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.k("create namespace granted")?;
    c.raftsman("access grant jane -n granted --role editor")?.expect_failure("\"editor\" not found")?;
    c.raftsman("access grant jane -n absent")?.expect_failure("\"absent\" not found")?;

    let first = Kubeconfig::grant(c, "--for 2d")?;
    c.wait("jane may edit", TIMEOUT, || first.kubectl("create configmap hers")?.ok().map(|_| true))?;
    first.kubectl("get pods -n default")?.expect_failure("forbidden")?;
    first.kubectl("create token jane.granted -n raftsman-access")?.expect_failure("forbidden")?;

    let second = Kubeconfig::grant(c, "--role view")?;
    first.wait_until_rejected(c)?;
    c.wait("jane may view", TIMEOUT, || second.kubectl("get configmap hers")?.ok().map(|_| true))?;
    second.kubectl("delete configmap hers")?.expect_failure("forbidden")?;

    let listed = c.raftsman("access list")?.ok()?;
    let is_listed = listed.lines().any(|line| line.split_whitespace().take(3).eq(["granted", "jane", "view"]));
    ensure!(is_listed, "the list of grants: {listed}");

    c.raftsman("access revoke jane -n granted")?.ok()?;
    second.wait_until_rejected(c)?;
    c.raftsman("access revoke jane -n granted")?.expect_failure("was not granted access")?;

    c.k("delete namespace granted raftsman-access --timeout=60s").map(drop)
}

struct Kubeconfig {
    file: NamedTempFile,
    program: PathBuf,
}

impl Kubeconfig {
    fn grant(c: &Cluster, flags: &str) -> Result<Self> {
        let text = c.raftsman(&format!("access grant jane -n granted {flags}"))?.ok()?;
        ensure!(!text.contains("client-key"), "the kubeconfig holds the administrator's key");

        let file = NamedTempFile::new()?;
        std::fs::write(&file, text)?;
        Ok(Self { file, program: c.kubectl.clone() })
    }

    fn kubectl(&self, line: &str) -> Result<CommandOutput> {
        let mut command = std::process::Command::new(&self.program);
        command.args(line.split_whitespace()).arg("--request-timeout=30s").env("KUBECONFIG", self.file.path());
        Ok(CommandOutput::from_output(command.output()?))
    }

    /// A follower may apply the deletion a moment after the leader.
    fn wait_until_rejected(&self, c: &Cluster) -> Result<()> {
        let is_rejected = || self.kubectl("get configmaps")?.expect_failure("logged in").map(|_| true);
        c.wait("the kubeconfig is rejected", TIMEOUT, is_rejected).map(drop)
    }
}
