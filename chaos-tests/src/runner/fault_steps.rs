//! Injects and heals the faults of a schedule, and records their spans.

use crate::faults::{Fault, NoTarget, Unconfirmed, build};
use crate::interference::{explains_disk_error, explains_failed_heal, explains_no_response, is_disturbed};
use crate::lab::{Claim, HostResource, Lab};
use crate::record::{FaultImpact, FaultSpan, KnownOutage, RunRecord};
use crate::recovery;
use crate::schedule::{HostSelector, Schedule, Step, resolve};
use crate::workloads::{Context, status};
use anyhow::{Context as _, Result};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// A restarted host excuses failures until it is operational, but for at most this long.
const HOST_STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
const HEAL_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Starts each step at its scheduled time. A step is healed when it ends, or immediately on `stop`.
pub async fn run_faults(lab: &Arc<Lab>, schedule: &Schedule, context: &Context, stop: &Arc<AtomicBool>, log: fn(&str)) {
    let stopped = || stop.load(Ordering::Relaxed);
    let until = async |at: Duration| {
        while context.now() < at && !stopped() {
            tokio::time::sleep(Duration::from_millis(20).min(at.saturating_sub(context.now()))).await;
        }
    };

    let mut tasks = Vec::new();
    let run_end = Duration::from_secs(schedule.seconds);
    for (number, step) in schedule.steps.iter().enumerate() {
        until(Duration::from_millis(step.at_ms)).await;
        if stopped() {
            break;
        }

        let lab = Arc::clone(lab);
        let context = context.clone();
        let stop = Arc::clone(stop);
        let step = step.clone();
        let work = move || run_step(&lab, number, &step, &context, &stop, run_end, log);
        tasks.push(tokio::task::spawn_blocking(work));
    }

    until(run_end).await;
    for task in tasks {
        if task.await.is_err() {
            context.record.lock().workload_errors.push("a fault task failed".to_owned());
        }
    }
}

/// The last known leader.
fn leader(record: &RunRecord) -> Option<String> {
    record.leader_samples.iter().filter(|lead| lead.leader.is_some()).max_by_key(|lead| lead.term)?.leader.clone()
}

/// A fault together with the claim on its resources, or the reason why they could not be claimed.
struct PreparedFault {
    fault: Box<dyn Fault>,
    /// The leader at the time of the claim.
    leader: Option<String>,
    claim: Result<Claim, String>,
}

/// Builds a fault and waits to claim its resources. If leadership moves during the wait, retries with the new leader's
/// resources.
fn prepare(lab: &Lab, number: usize, step: &Step, context: &Context, run_end: Duration) -> Result<PreparedFault> {
    let masters = context.api.names();
    let mut end = None;
    loop {
        let leader = leader(&context.record.lock());
        let resolve_host = |target: &HostSelector| {
            resolve(target, leader.as_deref(), masters).with_context(|| format!("no host matches {target}"))
        };

        let fault = build(&step.fault, number, &resolve_host)?;
        let timeout = fault.claim_timeout().unwrap_or(Duration::from_millis(step.for_ms));
        let end = *end.get_or_insert((context.now() + timeout).min(run_end));
        let claim = lab.claims.acquire(fault.resources(), end.saturating_sub(context.now()));

        let now = self::leader(&context.record.lock());
        let other = |target: &HostSelector| {
            resolve(target, now.as_deref(), masters).with_context(|| format!("no host matches {target}"))
        };
        if build(&step.fault, number, &other)?.resources() == fault.resources() {
            return Ok(PreparedFault { fault, leader: now, claim });
        }
    }
}

/// Injects and heals one step's fault, and records its span. Faults end by `run_end`.
fn run_step(
    lab: &Lab,
    number: usize,
    step: &Step,
    context: &Context,
    stop: &AtomicBool,
    run_end: Duration,
    log: fn(&str),
) {
    let PreparedFault { mut fault, leader, claim } = match prepare(lab, number, step, context, run_end) {
        Ok(ready) => ready,
        Err(error) => {
            context.record.lock().workload_errors.push(format!("{}: {error:#}", step.fault.kind()));
            return;
        }
    };

    let span = new_span(fault.as_ref(), step, leader.as_ref(), context);
    let description = span.description.clone();
    let started = span.started;
    let hits_leader = span.hit_leader;

    let at = {
        let mut record = context.record.lock();
        record.faults.push(span);
        record.faults.len() - 1
    };

    let skip = |reason: String| {
        log(&format!("{:6.1} s  {description}: skipped, {reason}", context.now().as_secs_f64()));
        update_span(context, at, |span| mark_skipped(span, reason));
    };
    let claim = match claim {
        Ok(claim) => claim,
        Err(reason) => return skip(reason),
    };

    log(&format!("{:6.1} s  {description}{}", started.as_secs_f64(), if hits_leader { " (the leader)" } else { "" }));
    let injected = inject(fault.as_mut(), lab, context, at);
    let from = context.now();
    update_span(context, at, |span| span.injected = from);

    let is_no_target = |error: &&anyhow::Error| error.downcast_ref::<NoTarget>().is_some();
    let skipped = injected.as_ref().err().filter(is_no_target).map(|error| format!("{error:#}"));
    // A request that the cluster rejects during another fault may still have taken partial effect, and so may disturb
    // it too.
    let is_explained = |error: &anyhow::Error| {
        let record = context.record.lock();
        is_disturbed(&record, at, from) || explains_disk_error(&record, at, from, error)
    };
    let rejected = fault.is_cluster_request() && injected.as_ref().is_err_and(is_explained);

    let end = (started + Duration::from_millis(step.for_ms)).min(run_end);
    if injected.is_ok() && fault.lasts_until_healed() {
        begin_outages(context, at, step, leader.as_deref());
        while context.now() < end && !stop.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(20));
        }
        end_outages(context, at);
    }

    let healed = heal(fault.as_mut(), lab, context, at);
    drop(claim);
    let until = context.now();
    if let (Some(reason), Ok(())) = (skipped, &healed) {
        return skip(reason);
    }

    let inject_error = match injected {
        Err(error) if rejected && healed.is_ok() => {
            context.note(format!("{description}: rejected while other faults disturbed the cluster: {error:#}"));
            None
        }
        result => result.err(),
    };
    let errors: Vec<String> = inject_error.into_iter().chain(healed.err()).map(|error| format!("{error:#}")).collect();
    let error = (!errors.is_empty()).then(|| errors.join("; "));
    if let Some(error) = &error {
        log(&format!("{:6.1} s  fault failed: {error}", until.as_secs_f64()));
    }

    record_recovery(lab, context, at, until, error);
}

/// Records what fault `at` has broken from now on.
fn begin_outages(context: &Context, at: usize, step: &Step, leader: Option<&str>) {
    let masters = context.api.names();
    let broken = status::broken_by(&step.fault, masters, |host| resolve(host, leader, masters));

    let from = context.now();
    let outages = broken.into_iter().map(|(kind, subject)| KnownOutage {
        kind,
        subject,
        fault: Some(at),
        from,
        until: Duration::MAX,
    });
    context.record.lock().known_outages.extend(outages);
}

fn end_outages(context: &Context, at: usize) {
    for outage in context.record.lock().known_outages.iter_mut().filter(|outage| outage.fault == Some(at)) {
        outage.until = context.now();
    }
}

fn new_span(fault: &dyn Fault, step: &Step, leader: Option<&String>, context: &Context) -> FaultSpan {
    let impact = fault.impact();
    let resources = fault.resources();
    let claimed = resources.iter().filter(|(_, resource)| *resource != HostResource::Replacement);
    let targets: BTreeSet<String> = claimed.map(|(host, _)| host.clone()).chain(impact.hosts.clone()).collect();

    let masters = context.api.names();
    let masters_hit = impact.hosts.iter().filter(|host| masters.contains(host)).count();
    let hit_leader = leader.is_some_and(|leader| impact.hosts.contains(leader)) && masters_hit < masters.len();

    let started = context.now();
    FaultSpan {
        kind: step.fault.kind(),
        description: fault.describe(),
        hit_leader,
        silences: step.fault.silences(),
        started,
        injected: started,
        impact,
        targets,
        ..FaultSpan::default()
    }
}

fn update_span(context: &Context, at: usize, update: impl FnOnce(&mut FaultSpan)) {
    if let Some(span) = context.record.lock().faults.get_mut(at) {
        update(span);
    }
}

/// A skipped fault disturbs nothing.
fn mark_skipped(span: &mut FaultSpan, reason: String) {
    span.healed = Some(span.started);
    span.impact = FaultImpact::default();
    span.hit_leader = false;
    span.skipped = Some(reason);
    span.error = None;
}

/// Records that fault `at` was healed at `until`, and when its hosts are operational again.
fn record_recovery(lab: &Lab, context: &Context, at: usize, until: Duration, error: Option<String>) {
    let hosts = {
        let mut record = context.record.lock();
        let Some(span) = record.faults.get_mut(at) else { return };
        span.healed = Some(until);
        span.error = error;
        span.impact.hosts.clone()
    };

    let work = wait_until_operational(lab, context, at, &hosts, until);
    tokio::runtime::Handle::current().block_on(work);

    let now = context.now();
    update_span(context, at, |span| span.ready = Some(now));
}

/// Waits until the affected hosts are operational again, or one of them is hit by another fault.
async fn wait_until_operational(lab: &Lab, context: &Context, at: usize, hosts: &BTreeSet<String>, until: Duration) {
    let hit_again = || {
        let record = context.record.lock();
        let later = record.faults.iter().skip(at + 1).filter(|span| span.skipped.is_none() && span.started >= until);
        later.flat_map(|span| &span.targets).any(|host| hosts.contains(host))
    };

    for host in hosts {
        while context.now() < until + HOST_STARTUP_TIMEOUT
            && !hit_again()
            && !recovery::is_operational(lab, context, host).await
        {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Injects fault `at`. If another fault keeps its host from confirming the effect, the report gets a note.
fn inject(fault: &mut dyn Fault, lab: &Lab, context: &Context, at: usize) -> Result<()> {
    let Err(error) = fault.inject(lab) else { return Ok(()) };

    let is_explained = error.is::<Unconfirmed>() && explains_no_response(&context.record.lock(), at);
    if !is_explained {
        return Err(error);
    }

    context.note(format!("{}: during another fault, {error:#}", fault.describe()));
    Ok(())
}

/// Heals a fault, retrying once because a concurrent fault on the host may interfere. Requests to a cluster that other
/// faults disturb are retried until [`Fault::heal_timeout`].
fn heal(fault: &mut dyn Fault, lab: &Lab, context: &Context, at: usize) -> Result<()> {
    let started = context.now();
    let Err(first) = fault.heal(lab) else { return Ok(()) };
    let first = format!("{first:#}");

    // Marks the fault for `explains_failed_heal` until `run_step` records the final result.
    if fault.is_cluster_request()
        && let Some(span) = context.record.lock().faults.get_mut(at)
    {
        span.error = Some(first.clone());
    }

    loop {
        std::thread::sleep(HEAL_RETRY_DELAY);
        let healed = fault.heal(lab);
        let elapsed = context.now().saturating_sub(started);
        let Err(error) = healed else {
            let description = fault.describe();
            let seconds = elapsed.as_secs_f64();
            context.note(format!("{description}: healed after {seconds:.1} s of retries; first error: {first}"));
            return Ok(());
        };

        let now = context.now();
        let record = context.record.lock();
        let is_explained = explains_failed_heal(&record, at, now) || explains_disk_error(&record, at, now, &error);
        drop(record);

        let should_retry = fault.is_cluster_request() && elapsed < fault.heal_timeout() && is_explained;
        if !should_retry {
            return Err(error.context(format!("healing failed repeatedly; first error: {first}")));
        }
    }
}
