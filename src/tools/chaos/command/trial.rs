//! One trial: injects a schedule of faults while it observes the application, then judges the result.

use super::coverage::Coverage;
use super::evaluate::{check_hits, check_lost_writes, check_probe, check_run};
use super::evidence;
use super::explain::{Evidence, InjectedFault};
use super::progress::{self, Progress};
use super::session::Session;
use super::shell::Shell;
use super::step::{Step, overlapping_groups};
use super::watch::{record_leaders, record_probes};
use super::writes::AcknowledgedWrite;
use crate::measure::CheckResult;
use crate::record::{Dashboard, HOSTS_READY, RecoveryResult, RunRecord};
use crate::report::Outage;
use anyhow::Context;
use futures::future::join_all;
use raftsman_util::error::error_chain;
use raftsman_util::task;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;
use tokio::time::sleep;

/// How long the application may take to work again once its pods are ready, unless a longer outage is allowed.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
const VERIFY_TIMEOUT: Duration = Duration::from_secs(600);
const READ_RETRY_DELAY: Duration = Duration::from_secs(3);

#[derive(Default)]
pub struct TrialResult {
    pub record: RunRecord,
    /// The checks of the application.
    pub checks: Vec<CheckResult>,
    /// The checks of the trial itself, such as that its faults were injected.
    pub run_checks: Vec<CheckResult>,
    pub outages: Vec<Outage>,
    pub lost_writes: Vec<AcknowledgedWrite>,
    pub faults: Vec<InjectedFault>,
}

impl TrialResult {
    pub fn failed_checks(&self) -> impl Iterator<Item = &CheckResult> {
        self.checks.iter().filter(|check| check.outcome.is_err())
    }

    /// Whether the application or the run itself failed, rather than only leaving something untested.
    pub fn is_broken(&self) -> bool {
        let record = &self.record;

        self.failed_checks().next().is_some()
            || !record.workload_errors.is_empty()
            || record.faults.iter().any(|span| span.error.is_some())
            || record.recovery_checks.iter().any(|check| check.after.is_none())
    }

    fn add_check(&mut self, name: &str, outcome: anyhow::Result<String>) {
        self.checks
            .push(CheckResult { name: name.to_owned(), outcome: outcome.map_err(|error| error_chain(error.as_ref())) });
    }
}

/// How a fault chooses among its candidates.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Aim {
    /// By its `pick` alone, so that a scenario replays.
    Exact,
    /// First at the workloads that no fault has hit yet.
    Spread,
}

struct Trial<'a> {
    session: &'a Session,
    aim: Aim,
    start: Instant,
    progress: Arc<Progress>,
    leader: watch::Sender<Option<String>>,
}

/// Runs for `length`, or without one until the application has recovered from the last fault.
pub async fn run(session: &Session, steps: &[Step], length: Option<Duration>, aim: Aim) -> anyhow::Result<TrialResult> {
    let trial = Trial { session, aim, start: Instant::now(), progress: Arc::default(), leader: watch::channel(None).0 };
    let samples = watch::channel(Vec::new()).0;

    let result = tokio::select! {
        result = Box::pin(trial.execute(steps, length, &samples)) => result,
        never = evidence::record_pods(&session.injector, trial.start, &samples) => match never {},
        never = trial.progress.show(trial.start, steps.len()) => match never {},
    };
    progress::erase();
    result
}

impl Trial<'_> {
    async fn execute(
        &self,
        steps: &[Step],
        length: Option<Duration>,
        samples: &evidence::PodSamples,
    ) -> anyhow::Result<TrialResult> {
        let Session { injector, interrupt, scenario, .. } = self.session;
        let testbed = &injector.testbed;
        let start = self.start;
        let run_start = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();

        let (finish, finished) = watch::channel(false);
        let mut probe_tasks = Vec::new();
        for probe in &self.session.probes {
            let recording = record_probes(Arc::clone(probe), Arc::clone(&self.progress), start, finished.clone());
            probe_tasks.push(task::spawn(recording));
        }
        let write_task = self.session.writer.clone().map(|writer| {
            let finished = finished.clone();
            let progress = Arc::clone(&self.progress);
            task::spawn(async move { writer.write_until(&progress, start, finished).await })
        });

        let mut result = TrialResult::default();
        let work = async {
            let faults = self.inject_all(steps).await;
            self.recover(length, &mut result).await;
            finish.send_replace(true);
            faults
        };
        let leaders = record_leaders(&testbed.api, &testbed.master_names, start, finished, &self.leader);
        let (faults, leader_samples) = tokio::join!(work, leaders);

        result.record.masters = testbed.master_names.len();
        result.record.leader_samples = leader_samples;
        result.record.faults = faults.iter().map(|fault| fault.span.clone()).collect();
        result.record.dashboard =
            testbed.api.masters().servers().next().map(|url| Dashboard { url: url.to_string(), run_start });
        if injector.has_targets || steps.iter().any(|step| step.target.is_some()) {
            result.run_checks.extend(check_hits(&faults));
        }

        let recordings = join_all(probe_tasks).await;
        let mut evidence = Evidence { faults, ..Evidence::default() };
        if self.progress.failures.load(Ordering::Relaxed) > 0 {
            interrupt.or_cancel(evidence::complete(injector, &mut evidence, samples)).await;
        }
        evidence.samples = samples.borrow().clone();

        for (probe, requests) in self.session.probes.iter().zip(recordings) {
            let requests = requests.context("a probe task failed")?;
            let outages = evidence.outages(&requests);
            result.checks.extend(check_probe(&probe.name, &requests, &outages, &evidence, &scenario.limits));
            result.outages.extend(outages);
            result.record.requests.extend(requests);
        }

        result.faults = evidence.faults;

        let acknowledged = match write_task {
            Some(task) => task.await.context("the write task failed")?,
            None => Vec::new(),
        };
        if interrupt.or_cancel(self.check_data(&acknowledged, &mut result)).await.is_none() {
            result.record.workload_errors.push("the run was interrupted".to_owned());
        }

        result.run_checks.extend(check_run(&result.record));
        Ok(result)
    }

    /// Faults that overlap keep their distance in time. Any other waits until the hosts are ready again.
    async fn inject_all(&self, steps: &[Step]) -> Vec<InjectedFault> {
        let mut faults = Vec::new();
        let mut coverage = Coverage::new(&self.session.targets);

        for group in overlapping_groups(steps) {
            if self.session.interrupt.is_set() {
                break;
            }
            let group = match group {
                [step] => vec![step.clone()],
                overlapping => join_all(overlapping.iter().map(|step| self.session.injector.pin(step))).await,
            };

            let now = self.start.elapsed().min(group.first().map(Step::start).unwrap_or_default());
            let so_far = (self.aim == Aim::Spread).then_some(&coverage);
            let injected =
                join_all(group.iter().map(|step| self.inject(step, step.start().saturating_sub(now), so_far))).await;

            let recovered = self.session.injector.testbed.wait_until_recovered().await;
            let recovery_error = recovered.err().map(|error| error_chain(error.as_ref()));
            for mut fault in injected.into_iter().flatten() {
                fault.span.ready = Some(self.start.elapsed());
                fault.span.error = fault.span.error.take().or(recovery_error.clone());
                coverage.add(&fault);
                faults.push(fault);
            }
        }
        faults
    }

    async fn inject(&self, step: &Step, delay: Duration, coverage: Option<&Coverage>) -> Option<InjectedFault> {
        let interrupt = &self.session.interrupt;
        interrupt.or_cancel(sleep(delay)).await?;

        self.progress.faults.fetch_add(1, Ordering::Relaxed);
        let leader = self.leader.borrow().clone();
        Some(Box::pin(self.session.injector.run(step, leader, coverage, self.start, interrupt)).await)
    }

    async fn recover(&self, length: Option<Duration>, result: &mut TrialResult) {
        let Session { injector, interrupt, scenario, .. } = self.session;
        let healed = Instant::now();
        result.record.healed = Some(self.start.elapsed());

        let recovered = injector.testbed.wait_until_recovered().await;
        result.record.recovery_checks.push(RecoveryResult {
            name: HOSTS_READY.to_owned(),
            after: recovered.is_ok().then(|| healed.elapsed()),
            last_error: recovered.err().map(|error| error_chain(error.as_ref())).unwrap_or_default(),
        });

        if length.is_none() || scenario.checks_data() {
            let settled = self.session.settle(RECOVERY_TIMEOUT.max(scenario.limits.outage.unwrap_or_default().0)).await;
            let evidence = format!("within {:.1} s of the last fault", healed.elapsed().as_secs_f64());
            if !interrupt.is_set() {
                result.add_check("the application recovers", settled.map(|()| evidence));
            }
        }
        interrupt.or_cancel(sleep(length.unwrap_or_default().saturating_sub(self.start.elapsed()))).await;
    }

    async fn check_data(&self, acknowledged: &[AcknowledgedWrite], result: &mut TrialResult) {
        if let Some(writer) = &self.session.writer {
            match writer.find_lost(acknowledged, READ_RETRY_DELAY).await {
                Ok(lost) => {
                    result.checks.push(check_lost_writes(acknowledged.len(), &lost, &result.faults));
                    result.lost_writes = lost;
                }
                Err(error) => result.add_check("acknowledged writes can be read", Err(error)),
            }
        }

        if let Some(verify) = &self.session.scenario.verify {
            let shell = Shell::new(&self.session.injector.inventory, verify.from.as_ref());
            let verified = shell.run(&verify.command, VERIFY_TIMEOUT).await;
            result.add_check("the verify command succeeds", verified.map(|_| "exit status 0".to_owned()));
        }
    }
}
