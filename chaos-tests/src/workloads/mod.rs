//! Workloads that use the cluster during a chaos run, one per file.

mod churn;
mod cli_user;
mod cron_job;
mod daemon_set;
mod deployment;
pub(crate) mod external;
mod http;
mod jobs;
mod leaders;
mod log_sink;
mod markers;
mod numbered_lines;
mod pod_logs;
mod pods;
mod policy;
mod registers;
pub(crate) mod replicated_volume;
mod router;
mod scheduling_probes;
mod setup;
mod stateful_set;
pub(crate) mod status;
mod streaming;
pub(crate) mod tenants;
mod unready;
pub(crate) mod vip;
pub(crate) mod volume_backups;
mod watchers;

pub use churn::{CHURN_CRD_SELECTOR, Churn};
pub(crate) use http::{client_pod_requests, fetch_page};
pub use log_sink::LogSink;
pub use pod_logs::PodLogDir;

use crate::cluster::Cluster;
use crate::invariants::{Event, Observation};
use crate::lab::{MasterClients, uptime};
use crate::record::{Request, RequestError, RunRecord, Stream};
use anyhow::{Context as _, Result};
use async_trait::async_trait;
use parking_lot::Mutex;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;

/// Longer than the CLI takes to try all masters.
const CLI_TIMEOUT: Duration = Duration::from_secs(45);

/// Longer than the backoff of a container that was killed a few times, or of a node that failed to create a volume.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The namespace of the workloads.
pub const NAMESPACE: &str = "chaos";
/// The namespaces that workloads create anew in each run, except those of tenants.
pub const NAMESPACES: [&str; 6] = [
    NAMESPACE,
    numbered_lines::NAMESPACE,
    markers::NAMESPACE,
    churn::NAMESPACE,
    status::NAMESPACE,
    external::GATEWAY_NAMESPACE,
];

/// A client of the cluster that records what it observes.
#[async_trait]
pub trait Workload: Send + Sync {
    fn name(&self) -> &'static str;

    /// Whether the workload only observes, and so runs until all writers have stopped ([`Context::is_closed`]).
    fn is_watcher(&self) -> bool {
        false
    }

    /// Creates the objects that the workload needs.
    async fn prepare(&self, c: &Context) -> Result<()>;

    /// Runs until [`Context::is_stopped`], or until [`Context::is_closed`] for watchers.
    async fn run(&self, c: &Context) -> Result<()>;

    /// Records the final state, after all faults are healed.
    async fn finish(&self, c: &Context) -> Result<()>;
}

/// The workloads of a run. If the masters lose writes on purpose, those that check the API's history are left out.
pub fn all(log_dir: &PodLogDir, loses_writes: bool) -> Vec<Arc<dyn Workload>> {
    let mut all: Vec<Arc<dyn Workload>> = vec![Arc::new(leaders::Leaders)];
    if !loses_writes {
        all.extend([
            Arc::new(registers::Registers::default()) as Arc<dyn Workload>,
            Arc::new(watchers::Watchers),
            Arc::new(pods::Pods),
        ]);
    }

    all.extend([
        Arc::new(http::Http) as Arc<dyn Workload>,
        Arc::new(policy::Policy),
        Arc::new(router::Router::default()),
        Arc::new(external::ExternalTraffic),
        Arc::new(stateful_set::StatefulSet::stateless(log_dir)),
        Arc::new(stateful_set::StatefulSet::with_volumes(log_dir)),
        Arc::new(daemon_set::DaemonSet),
        Arc::new(vip::Vip),
        Arc::new(markers::Markers),
    ]);

    if !loses_writes {
        all.extend([
            Arc::new(deployment::Deployment) as Arc<dyn Workload>,
            Arc::new(jobs::Jobs(log_dir.clone())),
            Arc::new(cron_job::CronJob::new(log_dir)),
            Arc::new(cli_user::KUBECTL),
            Arc::new(cli_user::CLI),
            Arc::new(streaming::Streaming),
            Arc::new(numbered_lines::NumberedLines),
            Arc::new(scheduling_probes::SchedulingProbes),
        ]);
    }

    all.push(Arc::new(status::Status { has_deployment: !loses_writes }));
    all
}

/// State shared by all workloads of a run.
#[derive(Clone)]
pub struct Context {
    pub api: MasterClients,
    /// Runs kubectl and the raftsman CLI.
    pub cluster: Cluster,
    /// The directory that pods write their logs to.
    pub log_dir: PodLogDir,
    /// Everything observed so far.
    pub record: Arc<Mutex<RunRecord>>,
    /// Multiplies the durations passed to [`Context::think`].
    pub think_time_factor: u32,
    /// Multiplies the pause between operations on registers.
    pub request_pause_factor: u32,
    started_at: Instant,
    uptime: Duration,
    is_stopped: Arc<AtomicBool>,
    is_closed: Arc<AtomicBool>,
    pending_jobs: Arc<Mutex<Vec<String>>>,
    last_value: Arc<AtomicU64>,
    seed: u64,
}

impl Context {
    /// Creates the context of a run that starts now. Fails if the uptime cannot be read.
    pub fn new(api: MasterClients, cluster: Cluster, log_dir: PodLogDir, seed: u64) -> Result<Self> {
        Ok(Self {
            api,
            cluster,
            log_dir,
            record: Arc::default(),
            think_time_factor: 1,
            request_pause_factor: 1,
            started_at: Instant::now(),
            uptime: uptime()?,
            is_stopped: Arc::default(),
            is_closed: Arc::default(),
            pending_jobs: Arc::default(),
            last_value: Arc::default(),
            seed,
        })
    }

    /// The machine's uptime at the start of the run.
    pub fn uptime(&self) -> Duration {
        self.uptime
    }

    /// Restarts the run's clock, once all workloads are prepared.
    pub fn reset_clock(&mut self) -> Result<()> {
        self.started_at = Instant::now();
        self.uptime = uptime()?;
        Ok(())
    }

    /// Whether watchers should stop too: the writers have stopped, and all changes have been received.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Stops the watchers.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    /// Saves the Jobs that were unfinished when the workloads stopped.
    fn set_pending_jobs(&self, pending_jobs: Vec<String>) {
        *self.pending_jobs.lock() = pending_jobs;
    }

    fn take_pending_jobs(&self) -> Vec<String> {
        std::mem::take(&mut self.pending_jobs.lock())
    }

    /// The time since the start of the run.
    pub fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Whether workloads should stop.
    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    /// Stops the workloads.
    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// A value that is unique within the run.
    pub fn unique_value(&self) -> u64 {
        self.last_value.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// A random number generator derived from the run's seed and `stream`.
    pub fn rng(&self, stream: u64) -> rand::rngs::StdRng {
        rand::SeedableRng::seed_from_u64(self.seed.wrapping_add(stream.wrapping_mul(0x9e37_79b9)))
    }

    /// Reads from the first master that responds. If none does, returns the last error.
    pub async fn get_from_any_master(&self, path: &str) -> Result<serde_json::Value> {
        let mut last = anyhow::anyhow!("there is no master");
        for master in 0..self.api.names().len() {
            match self.api.get(master, path).await {
                Ok(value) => return Ok(value),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// The `ip:port` of the web Service's node port on `node`.
    pub fn node_port_address(&self, node: &str) -> Result<String> {
        Ok(format!("{}:{}", self.cluster.address(node)?, http::PORT))
    }

    pub fn record_event(&self, observation: Observation) {
        let event = Event { at: self.now(), observation };
        self.record.lock().events.push(event);
    }

    /// Records a request that started at time `at` and has just ended.
    pub fn record_request(&self, stream: Stream, through: &str, at: Duration, error: Option<RequestError>) {
        self.record_client_request(None, stream, through, at, error);
    }

    /// Like [`Self::record_request`], with the ID of the keep-alive client that sent it, if any.
    pub fn record_client_request(
        &self,
        keep_alive_client: Option<u64>,
        stream: Stream,
        through: &str,
        at: Duration,
        error: Option<RequestError>,
    ) {
        let duration = self.now().saturating_sub(at);
        let through = through.to_owned();
        self.record.lock().requests.push(Request { stream, through, keep_alive_client, at, duration, error });
    }

    /// Adds a note to the report.
    pub fn note(&self, text: String) {
        let at = self.now().as_secs_f64();
        self.record.lock().notes.push(format!("{at:.1} s: {text}"));
    }

    /// Sleeps for `duration`, or until the workloads are stopped.
    pub async fn pause(&self, duration: Duration) {
        let deadline = Instant::now() + duration;
        while !self.is_stopped() && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(50).min(duration)).await;
        }
    }

    /// Repeats `sample` until its result is settled or `timeout` has passed, and returns the last result for a check to
    /// judge. One sample starts after the timeout, because a sample may itself outlast the remaining time.
    pub async fn sample_until<T, F: Future<Output = Result<T>>>(
        &self,
        timeout: Duration,
        interval: Duration,
        sample: impl Fn() -> F,
        is_settled: impl Fn(&T) -> bool,
    ) -> Result<T> {
        let deadline = self.now() + timeout;

        loop {
            let is_last = self.now() >= deadline;
            let result = sample().await?;
            if is_last || is_settled(&result) {
                return Ok(result);
            }

            tokio::time::sleep(interval).await;
        }
    }

    /// Repeats `attempt` until it succeeds. The time limit starts when all faults are healed, so that no fault can cause
    /// an error, and none has to excuse one.
    pub async fn retry<T, F: Future<Output = Result<T>>>(
        &self,
        description: &str,
        attempt: impl Fn() -> F,
    ) -> Result<T> {
        let started = self.now();

        loop {
            let healed = self.record.lock().healed;
            let is_last = healed.is_some_and(|healed| self.now() >= started.max(healed) + RETRY_TIMEOUT);
            let error = match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            if is_last {
                return Err(error.context(format!("{description}: timed out after {RETRY_TIMEOUT:?} without faults")));
            }

            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Pauses between two operations that take much CPU time.
    pub async fn think(&self, duration: Duration) {
        self.pause(duration * self.think_time_factor).await;
    }

    /// Runs kubectl against the virtual IP on a blocking thread. `line` is split at spaces.
    pub async fn kubectl(&self, line: &str) -> Result<String> {
        let cluster = self.cluster.clone();
        let line = format!("-n {NAMESPACE} --request-timeout=10s {line}");
        tokio::task::spawn_blocking(move || cluster.k(&line)).await?
    }

    /// Runs the raftsman CLI with `input` on stdin. `line` is split at spaces. Fails on an error or a timeout.
    pub async fn cli_with(&self, line: &str, input: &str) -> Result<String> {
        let mut command = tokio::process::Command::from(self.cluster.raftsman_command(line));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(input.as_bytes()).await?;
        }

        let result = tokio::time::timeout(CLI_TIMEOUT, child.wait_with_output()).await;
        let output =
            result.with_context(|| format!("raftsman {line}: timed out after {} s", CLI_TIMEOUT.as_secs()))??;

        let stderr = String::from_utf8_lossy(&output.stderr);
        anyhow::ensure!(output.status.success(), "raftsman {line}: {}", stderr.trim());
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Like [`Self::cli_with`], without input.
    pub async fn cli(&self, line: &str) -> Result<String> {
        self.cli_with(line, "").await
    }

    /// Runs `kubectl apply` on a manifest.
    pub async fn apply(&self, manifest: String) -> Result<()> {
        let cluster = self.cluster.clone();
        let apply = move || {
            let args = ["-n", NAMESPACE, "apply", "-f", "-"];
            cluster.kubectl_with(&args, &manifest)?.ok().map(drop)
        };
        tokio::task::spawn_blocking(apply).await?
    }
}
