//! Snapshot consistency check: two objects are written in order, round after round. At any one revision, the second is
//! never ahead of the first and at most one round behind.

use crate::cluster::Cluster;
use crate::lab::MasterClients;
use crate::steps::raw::write;
use anyhow::{Context, Result, bail, ensure};
use http::Method;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

/// Different resources, so that a scan of all objects reaches the first long before the second.
const RESOURCES: [&str; 2] = ["configmaps", "secrets"];
const ROUND_ANNOTATION: &str = "round";

/// A thread that writes continuously.
pub struct PairedWriter {
    stop: Arc<AtomicBool>,
    completed: Arc<AtomicU64>,
    thread: Option<JoinHandle<Result<()>>>,
}

impl PairedWriter {
    /// Starts patching an existing ConfigMap and an existing Secret, in that order.
    pub fn start(c: &Cluster, namespace: &str, names: [&str; 2]) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let completed = Arc::<AtomicU64>::default();

        let c = c.clone();
        let stopped = Arc::clone(&stop);
        let count = Arc::clone(&completed);
        let paths = [0, 1].map(|index| format!("/api/v1/namespaces/{namespace}/{}/{}", RESOURCES[index], names[index]));

        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async {
                let api = MasterClients::open(&c).await?;
                for round in 1u64.. {
                    let body = json!({"metadata": {"annotations": {ROUND_ANNOTATION: round.to_string()}}});
                    for path in &paths {
                        write(&api, Method::PATCH, path, &body).await?;
                    }

                    count.store(round, Ordering::Relaxed);
                    if stopped.load(Ordering::Relaxed) {
                        break;
                    }
                }
                Ok(())
            })
        });

        Self { stop, completed, thread: Some(thread) }
    }

    /// The number of rounds with both writes acknowledged.
    pub fn completed(&self) -> u64 {
        self.completed.load(Ordering::Relaxed)
    }

    /// Stops the writer and returns the number of completed rounds, or the error of a failed write.
    pub fn finish(mut self) -> Result<u64> {
        self.stop.store(true, Ordering::Relaxed);
        match self.thread.take().map(JoinHandle::join) {
            Some(Ok(result)) => result.context("the writer")?,
            _ => bail!("the writer panicked"),
        }
        Ok(self.completed())
    }
}

impl Drop for PairedWriter {
    fn drop(&mut self) {
        // Stops the thread if the step failed before `finish`.
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// The round stored in the cluster. Fails if the two objects cannot be from the same revision.
pub fn stored_round(c: &Cluster, namespace: &str, names: [&str; 2]) -> Result<u64> {
    let round = |index: usize| -> Result<u64> {
        let object = format!("{} {} -n {namespace}", RESOURCES[index], names[index]);
        c.field(&object, &format!(".metadata.annotations.{ROUND_ANNOTATION}"))?.parse().context("no round")
    };
    let first = round(0)?;
    let second = round(1)?;
    ensure!(
        second == first || second + 1 == first,
        "inconsistent snapshot: the first object is at round {first}, the second at round {second}"
    );
    Ok(second)
}
