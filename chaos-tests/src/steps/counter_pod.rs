//! A pod that logs a counter, to check that its container kept running and that no log line was lost.

use crate::cluster::Cluster;
use crate::steps::pod;
use anyhow::{Context, Result, ensure};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

/// A single-container pod that logs the next number five times a second.
pub struct CounterPod {
    name: &'static str,
    container: String,
}

impl CounterPod {
    /// Starts the pod on `node` and waits until it is ready.
    pub fn start(c: &Cluster, name: &'static str, node: &str) -> Result<Self> {
        let script = "trap exit TERM; i=0; while true; do i=$((i+1)); echo $i; sleep 0.2; done";
        c.apply(&pod(name, script).replace("\"spec\":{", &format!("\"spec\":{{\"nodeName\":\"{node}\",")))?;
        c.k(&format!("wait --for=condition=Ready pod/{name} --timeout=30s"))?;
        let container = c.field(&format!("pod {name}"), ".status.containerStatuses[0].containerID")?;
        ensure!(!container.is_empty(), "{name} is ready and has no container");
        Ok(Self { name, container })
    }

    /// Checks that the same container is still counting and that no log line is missing.
    pub fn ensure_uninterrupted(&self, c: &Cluster) -> Result<()> {
        let name = self.name;
        let last = || -> Result<u64> { c.k(&format!("logs {name} --tail=1"))?.trim().parse().context("the last line") };

        let current = c.wait_for("the log is readable again", TIMEOUT, last)?;
        c.wait(&format!("{name} counts past {current}"), TIMEOUT, || Ok(last()? > current))?;

        let numbers: Vec<u64> = c.k(&format!("logs {name}"))?.lines().filter_map(|line| line.parse().ok()).collect();
        let is_complete = numbers.iter().enumerate().all(|(index, number)| *number == index as u64 + 1);
        ensure!(is_complete, "lines are missing: {numbers:?}");

        let status = |field: &str| c.field(&format!("pod {name}"), &format!(".status.containerStatuses[0].{field}"));
        ensure!(status("containerID")? == self.container, "the container ID changed");
        ensure!(status("restartCount")? == "0", "the container was restarted");
        Ok(())
    }
}
