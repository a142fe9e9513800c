//! Probe workers: one task per probe of each running container.
//!
//! Mirrors Kubernetes' `pkg/kubelet/prober/worker.go`.

use super::check::check;
use super::{Health, ProbeKind, ProbeResult, ProbeSettings, ProbeTarget, ResultCounter};
use crate::span::spawn_in_span;
use raftsman_runtime::interface::Pods;
use raftsman_util::panic_guard::{Backoff, try_catch_async};
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::task::AbortOnDropHandle;

/// The result of one probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeEvent {
    pub container: String,
    pub attempt: u32,
    pub kind: ProbeKind,
    pub outcome: ProbeResult,
    pub duration: Duration,
    /// Set once the success or failure threshold is reached.
    pub health: Option<Health>,
}

/// Runs one probe of one container instance.
pub struct Prober {
    pub pods: Arc<dyn Pods>,
    pub uid: String,
    pub container: String,
    pub attempt: u32,
    pub kind: ProbeKind,
    pub pod_ip: Option<IpAddr>,
    /// The probe's target. If it could not be resolved, every attempt yields that error.
    pub target: Result<ProbeTarget, String>,
    pub parameters: ProbeSettings,
    /// How long the instance has been running.
    pub age: Duration,
    /// Whether the instance's startup probe has succeeded; true if it has none.
    pub started: watch::Receiver<bool>,
}

impl Prober {
    async fn probe_once(&self) -> ProbeResult {
        let target = match &self.target {
            Ok(target) => target,
            Err(error) => return ProbeResult::Error(error.clone()),
        };

        let attempt_probe = check(self.pods.as_ref(), &self.uid, &self.container, self.pod_ip, target);
        match tokio::time::timeout(self.parameters.timeout, attempt_probe).await {
            Ok(outcome) => outcome,
            Err(_) => {
                let subject = match target {
                    ProbeTarget::Exec(_) => "command".to_owned(),
                    ProbeTarget::Tcp { port, .. } => format!("TCP connection to port {port}"),
                    ProbeTarget::Http { port, path, .. } => format!("HTTP GET {path} on port {port}"),
                    ProbeTarget::Grpc { port, .. } => format!("gRPC health check on port {port}"),
                };
                ProbeResult::Failure(format!("{subject} timed out: no response within {:?}", self.parameters.timeout))
            }
        }
    }

    /// Probes until the task is aborted or, for a startup probe, until it succeeds.
    async fn run(mut self, events: mpsc::Sender<ProbeEvent>) {
        // The delay counts from the container's start, however long its startup probe takes.
        let first = Instant::now() + self.parameters.initial_delay.saturating_sub(self.age);
        if self.kind != ProbeKind::Startup && self.started.wait_for(|started| *started).await.is_err() {
            return;
        }

        let mut tick = tokio::time::interval_at(first.max(Instant::now()), self.parameters.period);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut counter = ResultCounter::default();
        let mut backoff = Backoff::default();

        loop {
            tick.tick().await;
            let start = Instant::now();
            // A container that a backup has frozen cannot respond.
            let was_frozen = || self.pods.was_frozen_since(&self.uid, start.into_std());
            if was_frozen() {
                continue;
            }

            let outcome = match try_catch_async(self.probe_once()).await {
                Ok(_) if was_frozen() => continue,
                Ok(outcome) => outcome,
                Err(panic) => {
                    // A panic says nothing about the container's health.
                    let activity = format!("running the {} probe of container {}", self.kind.title(), self.container);
                    panic.record("pod-worker", activity);
                    backoff.wait().await;
                    continue;
                }
            };

            let health = counter.record(&outcome, &self.parameters);
            let container = self.container.clone();
            let attempt = self.attempt;
            let kind = self.kind;
            let event = ProbeEvent { container, attempt, kind, outcome, duration: start.elapsed(), health };
            if events.send(event).await.is_err() || (kind == ProbeKind::Startup && health == Some(Health::Healthy)) {
                return;
            }
        }
    }
}

/// The probe tasks of one pod. Dropping this aborts them.
#[derive(Default)]
pub struct ProbeTasks {
    tasks: HashMap<(String, ProbeKind), (u32, AbortOnDropHandle<()>)>,
    started: HashMap<String, (u32, watch::Sender<bool>)>,
}

impl ProbeTasks {
    /// The gate that holds back an instance's other probes until its startup probe succeeds.
    pub fn startup_gate(&mut self, container: &str, attempt: u32, open: bool) -> watch::Receiver<bool> {
        let entry = self.started.entry(container.to_owned()).or_insert_with(|| (attempt, watch::Sender::new(open)));
        if entry.0 != attempt {
            *entry = (attempt, watch::Sender::new(open));
        }
        entry.1.subscribe()
    }

    pub fn open_startup_gate(&self, container: &str, attempt: u32) {
        if let Some((_, startup_gate)) = self.started.get(container).filter(|(run, _)| *run == attempt) {
            startup_gate.send_replace(true);
        }
    }

    pub fn is_running(&self, container: &str, kind: ProbeKind, attempt: u32) -> bool {
        self.tasks.get(&(container.to_owned(), kind)).is_some_and(|(run, _)| *run == attempt)
    }

    /// Starts a probe, replacing the same probe of an earlier instance.
    pub fn start(&mut self, prober: Prober, events: mpsc::Sender<ProbeEvent>) {
        let key = (prober.container.clone(), prober.kind);
        let attempt = prober.attempt;
        self.tasks.insert(key, (attempt, AbortOnDropHandle::new(spawn_in_span(prober.run(events)))));
    }

    pub fn stop_probe(&mut self, container: &str, kind: ProbeKind) {
        self.tasks.remove(&(container.to_owned(), kind));
    }

    /// Stops the probes that could restart the container.
    pub fn stop_liveness_and_startup(&mut self, container: &str) {
        self.stop_probe(container, ProbeKind::Startup);
        self.stop_probe(container, ProbeKind::Liveness);
    }

    pub fn stop_container(&mut self, container: &str) {
        self.tasks.retain(|(name, _), _| name != container);
        self.started.remove(container);
    }
}
