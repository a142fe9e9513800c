//! One run of a job at one size: what the job works with.

use super::JobsOptions;
use super::api::{Api, eventually};
use super::meter::{Cost, Work};
use super::testbed::Testbed;
use crate::cluster::{LocalHosts, children_cpu_time};
use crate::load::Until;
use anyhow::{Context, ensure};
use std::cell::Cell;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::process::Command;

pub(super) struct Trial<'a> {
    pub(super) api: &'a Api,
    /// The number of objects or items that the job's `Size` counts.
    pub(super) size: usize,
    testbed: &'a Testbed,
    options: &'a JobsOptions,
    /// The home and working directory of commands, so that no cache outlives the trial.
    home: TempDir,
    cli_time: Cell<Duration>,
}

impl<'a> Trial<'a> {
    pub(super) fn new(testbed: &'a Testbed, options: &'a JobsOptions, size: usize) -> anyhow::Result<Self> {
        let home = tempfile::tempdir_in(testbed.directory.path())?;
        Ok(Self { api: &testbed.api, size, testbed, options, home, cli_time: Cell::default() })
    }

    /// Repeats an operation, which gets its number and must leave as many objects as it found. Operation 0 fills caches,
    /// and is not measured.
    pub(super) async fn measure(&self, operation: impl AsyncFn(u64) -> anyhow::Result<()>) -> anyhow::Result<Cost> {
        operation(0).await?;

        let repeat = async {
            let start = Instant::now();
            let mut count = 0;
            loop {
                count += 1;
                operation(count).await?;

                let is_done = match self.options.until() {
                    Until::Time(duration) => start.elapsed() >= duration,
                    Until::Operations(operations) => count >= operations,
                };
                if is_done {
                    return Ok(count);
                }
            }
        };
        self.measure_operations(repeat).await
    }

    /// Measures a read, which is repeated until it shows the effect.
    pub(super) async fn measure_check(
        &self,
        effect: &str,
        check: impl AsyncFn() -> anyhow::Result<bool>,
    ) -> anyhow::Result<Cost> {
        self.measure(async |_| eventually(effect, &check).await).await
    }

    /// Measures an operation that cannot be repeated.
    pub(super) async fn measure_once(
        &self,
        operation: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<Cost> {
        self.measure_operations(async { operation.await.map(|()| 1) }).await
    }

    async fn measure_operations(&self, operations: impl Future<Output = anyhow::Result<u64>>) -> anyhow::Result<Cost> {
        self.cli_time.take();
        let work = async { Ok(Work { operations: operations.await?, cli_time: self.cli_time.take() }) };

        self.testbed.meter.measure(&|| self.testbed.cpu_time(), Box::pin(work)).await
    }

    pub(super) fn local_hosts(&self) -> anyhow::Result<&LocalHosts> {
        self.testbed.local_hosts().context("the job needs real nodes")
    }

    /// Writes a file below the working directory of commands.
    pub(super) fn write(&self, name: &str, content: impl AsRef<[u8]>) -> anyhow::Result<PathBuf> {
        let path = self.home.path().join(name);
        if let Some(parent) = path.parent() {
            std::fs::create_dir_all(parent)?;
        }

        std::fs::write(&path, content)?;
        Ok(path)
    }

    /// Runs the system's own CLI, whose CPU time counts, and returns its output. Arguments are separated by spaces.
    pub(super) async fn cli(&self, arguments: &str) -> anyhow::Result<String> {
        self.run_cli(arguments, Stdio::null()).await
    }

    /// Like [`Self::cli`], with a file as standard input.
    pub(super) async fn cli_reading(&self, arguments: &str, input: &Path) -> anyhow::Result<String> {
        self.run_cli(arguments, File::open(input)?.into()).await
    }

    /// Runs kubectl on either system. Only the servers' CPU time counts.
    pub(super) async fn kubectl(&self, arguments: &str) -> anyhow::Result<String> {
        self.run(&self.options.kubectl().context("the job needs kubectl")?, arguments, Stdio::null()).await
    }

    /// Runs Helm, without its rate limit. Only the servers' CPU time counts.
    pub(super) async fn helm(&self, arguments: &str) -> anyhow::Result<String> {
        let helm = self.options.helm.as_ref().context("the job needs Helm")?;
        self.run(helm, &format!("{arguments} --qps=5000 --burst-limit=5000"), Stdio::null()).await
    }

    async fn run_cli(&self, arguments: &str, input: Stdio) -> anyhow::Result<String> {
        let before = children_cpu_time()?;
        let output = self.run(&self.testbed.cli, arguments, input).await?;

        self.cli_time.set(self.cli_time.get() + children_cpu_time()?.saturating_sub(before));
        Ok(output)
    }

    async fn run(&self, program: &Path, arguments: &str, input: Stdio) -> anyhow::Result<String> {
        let mut command = Command::new(std::path::absolute(program)?);
        command.args(arguments.split(' ')).current_dir(self.home.path()).stdin(input).kill_on_drop(true);
        // The caller's proxy, plugins and other settings must not apply.
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("HOME", self.home.path()).env("KUBECONFIG", &self.testbed.kubeconfig);

        let output = command.output().await.with_context(|| format!("cannot run {}", program.display()))?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{} {arguments}: {}: {}", program.display(), output.status, errors.trim());

        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}
