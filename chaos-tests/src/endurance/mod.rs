//! An endurance run: rounds of chaos on one cluster, with its resource usage measured between them.
//!
//! Each round is a complete chaos run whose record is checked, reported and dropped, so memory and checking time do not
//! depend on the length of the run. A round's objects are deleted before the hosts are measured. Events, Jobs and
//! volumes then do not count as growth, and tolerances can be tight. Only one replicated volume and its backups stay.
//!
//! The run's minutes are wall-clock time from the cluster's start. The comparison needs three rounds, which always run,
//! so a short run on a slow machine takes longer. The seed and the minutes determine each round's schedule, but the
//! number of rounds depends on the machine. No fault restarts `m1` or `n1`, moves a clock or changes the membership.
//!
//! Memory that a master frees when it loses leadership is not checked. `chaos-tests/bugs/leak.patch` plants a leak that
//! the checks must find.

mod load;
mod sampler;

use crate::checks::DISK_STALL_INVARIANT;
use crate::checks::endurance::ENDURANCE_INVARIANTS;
use crate::cluster::Cluster;
use crate::lab::Lab;
use crate::report::{EnduranceReport, RoundResult};
use crate::results::{REPORT, USAGE, round_dir, write_report, write_schedule};
use crate::runner::run_schedule;
use crate::schedule::{SPARED_HOSTS, SPARED_MASTER, Schedule, should_start_round};
use crate::workloads::{CHURN_CRD_SELECTOR, NAMESPACES, replicated_volume, volume_backups};
use anyhow::{Context, Result, ensure};
use load::EnduranceLoad;
use raftsman_api::tenant;
use raftsman_chaos::usage::{HostUsage, UsageSample};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Longer than the deletion of a round's objects takes on an overloaded machine.
const DELETE_TIMEOUT: Duration = Duration::from_secs(180);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(60);
/// A sample is the minimum of this many measurements, so that work in progress does not count.
const MEASUREMENTS: usize = 3;
/// In total, longer than the 15 s for which a node tracks a removed endpoint and the 10 s after which idle threads exit.
const MEASUREMENT_DELAY: Duration = Duration::from_secs(7);
/// With the default limits, logs accumulate for days, which would hide a leak. A round's checks need its lines, so they
/// are kept for longer than a round takes.
const LOGS_CONFIG: &str = "logs: {maxAge: 10m}\n";

/// An endurance run on a running cluster.
pub struct Endurance<'a> {
    pub lab: &'a Arc<Lab>,
    /// The rounds to run while there is time.
    pub rounds: &'a [Schedule],
    /// When the run should end.
    pub deadline: Instant,
    /// Multiplies the workloads' pauses. No time limit changes with it.
    pub pause_factor: u32,
    /// The output directory.
    pub out: &'a Path,
    /// The command that repeats the run.
    pub rerun_command: &'a str,
    /// Ends the run early.
    pub stop: &'a Arc<AtomicBool>,
    pub log: fn(&str),
}

impl Endurance<'_> {
    /// Runs rounds until the deadline, also after one has violated an invariant. Returns whether all checks passed.
    ///
    /// # Errors
    /// The report cannot be written.
    pub async fn run(&self) -> Result<bool> {
        let rerun_command = self.rerun_command.to_owned();
        let spared = SPARED_HOSTS.to_vec();
        // The report is saved after each round, and must not pass before the last one.
        let error = Some("the run has not ended".to_owned());
        let required = ENDURANCE_INVARIANTS.into_iter().chain([DISK_STALL_INVARIANT]).collect();
        let mut report = EnduranceReport { rerun_command, spared, required, error, ..EnduranceReport::default() };
        let result = self.run_rounds(&mut report).await;
        report.error = result.err().map(|error| format!("{error:#}"));
        self.save(&report)?;
        (self.log)(&format!("\n{}\nreport: {}", report.summary(), self.out.join(REPORT).display()));
        Ok(report.passed())
    }

    fn save(&self, report: &EnduranceReport) -> Result<()> {
        for (name, text) in [(REPORT, report.page()), (USAGE, report.usage_table())] {
            let file = self.out.join(name);
            std::fs::write(&file, text).with_context(|| file.display().to_string())?;
        }
        Ok(())
    }

    async fn run_rounds(&self, report: &mut EnduranceReport) -> Result<()> {
        let started = Instant::now();
        let lab = Arc::clone(self.lab);
        tokio::task::spawn_blocking(move || shorten_retention(&lab)).await?.context("shorten the retention")?;
        report.samples.push(self.sample(started, None).await.context("before the first round")?);

        let load = EnduranceLoad::new();
        let rounds_started = Instant::now();
        let available = self.deadline.saturating_duration_since(rounds_started);
        for (completed, schedule) in (0_u32..).zip(self.rounds) {
            let spent = rounds_started.elapsed();
            if !should_start_round(completed, spent, available) {
                break;
            }

            let number = report.rounds.len() + 1;
            let minutes_left = available.saturating_sub(spent).as_secs() / 60;
            ensure!(!self.stop.load(Ordering::Relaxed), "interrupted before round {number}");
            (self.log)(&format!("\n== round {number}; {minutes_left} min left"));

            let scratch = self.lab.cluster.dir().join(format!("podlogs-{number}"));
            let round = self.run_round(number, schedule, &load, &scratch).await;
            report.rounds.push(round.with_context(|| format!("round {number}"))?);
            ensure!(!self.stop.load(Ordering::Relaxed), "interrupted in round {number}");

            let cluster = self.lab.cluster.clone();
            let kept = load.kept_volume()?;
            let deleted = tokio::task::spawn_blocking(move || delete_workloads(&cluster, &kept, &scratch)).await?;
            deleted.with_context(|| format!("after round {number}"))?;

            let sample = self.sample(started, Some(load.kept_volume()?)).await;
            report.samples.push(sample.with_context(|| format!("after round {number}"))?);
            self.save(report)?;
        }

        Ok(())
    }

    async fn run_round(
        &self,
        number: usize,
        schedule: &Schedule,
        load: &EnduranceLoad,
        scratch: &Path,
    ) -> Result<RoundResult> {
        let name = round_dir(number);
        let out = self.out.join(&name);
        write_schedule(&out, schedule)?;

        let lab = Arc::clone(self.lab);
        let stop = Arc::clone(self.stop);
        let round_load = load.for_round(self.pause_factor);
        let mut record = run_schedule(lab, schedule, scratch, round_load, stop, self.log).await?;
        // The round's namespaces are about to be deleted.
        record.dashboard = None;

        let extra = load.check_round(&record);
        let checks = write_report(&out, schedule, &record, extra, self.rerun_command.to_owned(), self.log)?;
        let faults = record.faults.len();
        let requests = record.requests.len();
        Ok(RoundResult { report: format!("{name}/{REPORT}"), faults, requests, checks })
    }

    async fn sample(&self, started: Instant, kept_volume: Option<String>) -> Result<UsageSample> {
        let lab = Arc::clone(self.lab);
        let hosts = tokio::task::spawn_blocking(move || measure_hosts(&lab, kept_volume.as_deref())).await??;
        Ok(UsageSample { at: started.elapsed(), hosts })
    }
}

/// Restarts each host with retention limits that it reaches early in the run, and with backups of volumes.
fn shorten_retention(lab: &Lab) -> Result<()> {
    let masters = lab.cluster.masters();
    let backup_config = volume_backups::configure(&lab.cluster)?;

    for host in lab.hosts() {
        let file = lab.cluster.dir().join(host).join("config.yaml");
        let backup = if masters.contains(&host) { backup_config.as_str() } else { "" };
        std::fs::read_to_string(&file)
            .and_then(|config| std::fs::write(&file, config + LOGS_CONFIG + backup))
            .with_context(|| file.display().to_string())?;
        // A power cut must not lose the file.
        lab.disks.sync(host)?;
    }
    lab.host("restart", "--all")
}

fn measure_hosts(lab: &Lab, kept_volume: Option<&str>) -> Result<BTreeMap<String, HostUsage>> {
    // A leader uses more memory than a follower, so samples are comparable only if the same master leads.
    lab.cluster.wait(&format!("transferring leadership to {SPARED_MASTER}"), TRANSFER_TIMEOUT, || {
        lab.raftsman(&format!("members transfer {SPARED_MASTER}"))?;
        Ok(lab.cluster.leader()? == SPARED_MASTER)
    })?;

    let mut hosts: BTreeMap<String, HostUsage> = BTreeMap::new();
    for _ in 0..MEASUREMENTS {
        std::thread::sleep(MEASUREMENT_DELAY);
        for host in lab.hosts() {
            let mut usage = HostUsage::default();
            // One request that times out on an overloaded machine must not end the run.
            lab.cluster.wait(&format!("measuring {host}"), MEASUREMENT_TIMEOUT, || {
                usage = sampler::measure(lab, host, kept_volume)?;
                Ok(true)
            })?;

            for (resource, earlier) in hosts.remove(host).unwrap_or_default().amounts {
                usage.amounts.entry(resource).and_modify(|amount| *amount = earlier.min(*amount));
            }
            hosts.insert(host.to_owned(), usage);
        }
    }

    Ok(hosts)
}

/// Deletes a round's namespaces and CRDs, and waits until they are gone. The gateway goes too: its watches would count
/// as descriptors of whichever master they last reached. So does the pod on `kept_volume`, whose node varies.
fn delete_workloads(cluster: &Cluster, kept_volume: &str, scratch: &Path) -> Result<()> {
    let objects = [
        format!("crd -l {CHURN_CRD_SELECTOR}"),
        format!("namespace {}", NAMESPACES.join(" ")),
        format!("namespace -l {}", tenant::LABEL),
        format!("deployments,services {} -n {}", replicated_volume::NAME, replicated_volume::NAMESPACE),
        format!("pvc {} -n {}", volume_backups::RESTORED_CLAIM, replicated_volume::NAMESPACE),
    ];
    for selection in &objects {
        let delete = format!("delete {selection} --ignore-not-found --wait=false");
        // An election on an overloaded machine must not end the run.
        cluster.wait("deleting the workloads", DELETE_TIMEOUT, || cluster.k(&delete).map(|_| true))?;
    }

    // Pods are deleted with their owners, and volumes with their claims.
    let dependents = [
        format!("pods -n {}", replicated_volume::NAMESPACE),
        format!("persistentvolumes --field-selector metadata.name!={kept_volume}"),
    ];
    for selection in objects.iter().chain(&dependents) {
        cluster.wait("deleting the workloads", DELETE_TIMEOUT, || {
            let left = cluster.k(&format!("get {selection} --ignore-not-found -o name"))?;
            ensure!(left.trim().is_empty(), "these remain: {}", left.trim().replace('\n', ", "));
            Ok(true)
        })?;
    }

    std::fs::remove_dir_all(scratch).with_context(|| scratch.display().to_string())
}
