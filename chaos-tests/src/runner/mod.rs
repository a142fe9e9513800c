//! Executes a chaos run: starts the workloads, injects and heals the scheduled faults, heals everything, then waits for
//! full recovery.

mod fault_steps;
mod workload_tasks;

use crate::cluster::Cluster;
use crate::lab::{Lab, MasterClients};
use crate::record::{Dashboard, RunRecord};
use crate::recovery;
use crate::schedule::Schedule;
use crate::workloads::{Context, NAMESPACE, PodLogDir, Workload, all};
use anyhow::{Context as _, Result};
use fault_steps::run_faults;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::UNIX_EPOCH;
use workload_tasks::WorkloadTasks;

/// The load on the cluster during a schedule.
pub struct Load {
    /// Workloads that run beside the usual ones.
    pub extra: Vec<Arc<dyn Workload>>,
    /// Multiplies the pauses between rollouts, Jobs and command line invocations.
    pub think_time_factor: u32,
    /// Multiplies the pause between operations on registers.
    pub request_pause_factor: u32,
}

/// Runs a schedule on a running cluster, and heals the cluster whatever happens. `stop` ends the run early.
///
/// # Errors
/// The workloads could not start, or an operation on the machine other than a fault failed.
pub async fn run_schedule(
    lab: Arc<Lab>,
    schedule: &Schedule,
    scratch: &Path,
    load: Load,
    stop: Arc<AtomicBool>,
    log: fn(&str),
) -> Result<RunRecord> {
    let journal = PodLogDir::new(scratch)?;
    let api = MasterClients::open(&lab.cluster).await?;
    let mut context = Context::new(api, lab.cluster.clone(), journal.clone(), schedule.seed.unwrap_or(0))?;
    context.think_time_factor = load.think_time_factor;
    context.request_pause_factor = load.request_pause_factor;

    create_namespace(&lab.cluster)?;
    let mut workloads = all(&journal, schedule.loses_writes());
    workloads.extend(load.extra);
    for workload in &workloads {
        workload.prepare(&context).await.with_context(|| format!("prepare {}", workload.name()))?;
    }

    context.record.lock().masters = context.api.names().len();
    context.record.lock().loses_writes = schedule.loses_writes();
    let url = format!("https://{}:6443", lab.cluster.address("m1")?);
    context.reset_clock()?;
    context.record.lock().dashboard = Some(Dashboard { url, run_start: UNIX_EPOCH.elapsed()? });

    // Host logs have wall-clock times, the report has seconds since this moment.
    let started = format!("workloads are running; time 0 is {}", jiff::Timestamp::now());
    log(&started);
    context.note(started);

    let tasks = WorkloadTasks::spawn(&workloads, &context);

    run_faults(&lab, schedule, &context, &stop, log).await;
    // A run that was stopped early is not held to the schedule's expectations.
    if !stop.load(Ordering::Relaxed) {
        let mut record = context.record.lock();
        record.must_move = schedule.must_move();
        record.isolated_faults = schedule.isolated_faults();
    }

    let healing = Arc::clone(&lab);
    let healed = tokio::task::spawn_blocking(move || healing.heal_everything()).await?;
    if let Err(error) = healed {
        context.record.lock().workload_errors.push(format!("failed to heal all faults: {error:#}"));
    }

    let healed_at = context.now();
    context.record.lock().healed = Some(healed_at);
    log("all faults are healed");
    recovery::wait_for_full_recovery(&context, healed_at).await;

    tasks.stop(&context).await?;

    for workload in &workloads {
        if let Err(error) = workload.finish(&context).await {
            context.record.lock().workload_errors.push(format!("{}: {error:#}", workload.name()));
        }
    }

    let record = std::mem::take(&mut *context.record.lock());
    Ok(record)
}

fn create_namespace(cluster: &Cluster) -> Result<()> {
    cluster.k(&format!("create namespace {NAMESPACE}"))?;
    cluster.k(&format!("-n {NAMESPACE} wait --for=create sa/default --timeout=20s"))?;
    cluster.k(&format!("-n {NAMESPACE} create configmap service")).map(drop)
}
