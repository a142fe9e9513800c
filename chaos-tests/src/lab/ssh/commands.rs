//! What the steps run on the SSH lab's workstation, and what they wait for.

use super::SshLab;
use crate::environment::busybox_archive;
use anyhow::{Context, Result, ensure};
use std::time::Duration;

pub const DEPLOY: &str = "raftsman deploy -f cluster.yaml";

pub fn ensure_contains(output: &str, expected: &[&str]) -> Result<()> {
    let missing: Vec<&&str> = expected.iter().filter(|text| !output.contains(**text)).collect();
    ensure!(missing.is_empty(), "expected {missing:?} in: {output}");
    Ok(())
}

impl SshLab {
    pub fn kubectl(&self, line: &str) -> Result<String> {
        self.shell(&format!("kubectl {line}"))
    }

    /// Deploys `cluster.yaml`, and returns both outputs.
    pub fn deploy(&self, flags: &str) -> Result<String> {
        self.shell(&format!("{DEPLOY} {flags} 2>&1"))
    }

    /// Runs a command that must exit with 1 and all of `expected` on standard error, and returns its standard output.
    pub fn refused(&self, line: &str, expected: &[&str]) -> Result<String> {
        let output = self.run(line)?;

        ensure!(output.code == 1, "{line}: exit code {}: {}{}", output.code, output.stdout, output.stderr);
        ensure_contains(&output.stderr, expected).with_context(|| line.to_owned())?;
        Ok(output.stdout)
    }

    /// Loads the busybox image on every node.
    pub fn load_image(&self) -> Result<()> {
        let archive = busybox_archive()?;
        self.shell(&format!("raftsman image load --kubeconfig $KUBECONFIG - <'{}'", archive.display())).map(drop)
    }

    /// Checks the standard output of a shell command, without the whitespace around it.
    pub fn ensure_output(&self, line: &str, expected: &str) -> Result<()> {
        let output = self.shell(line)?;

        ensure!(output.trim() == expected, "{line}: expected {expected:?}, got {output:?}");
        Ok(())
    }

    /// Polls until `check` succeeds.
    pub fn wait(&self, description: &str, timeout: Duration, check: impl Fn() -> Result<()>) -> Result<()> {
        self.cluster.wait_for(description, timeout, check)
    }

    pub fn wait_for_success(&self, line: &str, timeout: Duration) -> Result<()> {
        self.wait(line, timeout, || self.run(line)?.ok().map(drop))
    }

    /// Waits until the status of a Service or an Ingress lists exactly these addresses, separated by spaces.
    pub fn wait_for_addresses(&self, object: &str, expected: &str, timeout: Duration) -> Result<()> {
        self.wait(&format!("the addresses of {object}"), timeout, || self.ensure_addresses(object, expected))
    }

    pub fn ensure_addresses(&self, object: &str, expected: &str) -> Result<()> {
        let line = format!("kubectl get {object} -o 'jsonpath={{.status.loadBalancer.ingress[*].ip}}'");
        self.ensure_output(&line, expected)
    }
}
