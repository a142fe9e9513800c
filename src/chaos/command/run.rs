//! Drives a chaos run: applies the application, injects the faults and writes the report.

use super::RunOptions;
use super::evaluate::{evaluate, missed_pod_faults};
use super::hosts::{ActiveFault, HostAccess};
use super::injector::{FaultInjector, FaultTarget};
use super::kinds::{FaultKind, ScheduleConfig};
use super::members::{self, MemberCluster};
use super::probe::Probe;
use super::via::Via;
use super::watch::{record_leaders, record_probes};
use super::zones::{self, Zone};
use crate::record::{Dashboard, FaultSpan, RecoveryResult, RunRecord};
use crate::report::{ReportModel, page, summary};
use crate::schedule::{Schedule, Step};
use anyhow::{Context, bail, ensure};
use raftsman_cli::apply::apply_text;
use raftsman_cli::members::{MEMBERS_PATH, parse_members};
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::Target;
use raftsman_local::command::{ClusterFlags, ClusterLocation, Selection, cluster_dir, preflight, wait};
use raftsman_local::plan::LocalCluster;
use raftsman_util::task;
use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{ErrorKind, Read, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// How long a newly applied application may take to respond.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(180);

pub(super) async fn run(flags: &ClusterFlags, options: &RunOptions) -> anyhow::Result<ExitCode> {
    check_writable(&options.report)?;
    let local = match flags.resolve()? {
        Selection::Local(location) => Some(local_cluster(&location)?),
        Selection::Unspecified => Some(local_cluster(&ClusterLocation::default_cluster())?),
        Selection::Remote(_) => None,
    };
    let target = Target { kubeconfig: flags.kubeconfig().map(ToOwned::to_owned), ..Target::default() };
    let api = match &local {
        Some(cluster) => wait::client(cluster).await?,
        None => Cluster::open(&target).await?,
    };
    let names: BTreeMap<u64, String> =
        parse_members(&api.read(MEMBERS_PATH).await?).into_iter().map(|row| (row.id, row.name)).collect();
    let access = match (&options.via, local) {
        (Some(template), _) => HostAccess::Via(Via::open(template, &api).await?),
        (None, Some(cluster)) => HostAccess::Local(Box::new(cluster)),
        (None, None) => HostAccess::ApiOnly,
    };
    let zones = select_zones(options, &access, &api).await?;
    let members = open_members(flags, options, &access, &api).await?;
    let mut injector = FaultInjector {
        access: &access,
        api: &api,
        ignore_budgets: options.ignore_budgets,
        zones: &zones,
        members: &members,
        application: None,
    };
    let schedule = build_schedule(options, &injector, &names)?;
    for file in &options.filename {
        let applied = apply_text(&api, file, &read_manifest(file)?).await?;
        injector.application.get_or_insert_default().add(&applied);
    }
    let probes = options.probe.iter().map(|uri| Ok((uri.to_string(), Probe::new(uri.clone(), options.probe_timeout)?)));
    let probes: Vec<(String, Probe)> = probes.collect::<Result<_, raftsman_util::tls::TlsError>>()?;
    for (name, probe) in &probes {
        wait_for_first_response(name, probe).await?;
    }
    let record = execute(&injector, &names, probes, &schedule).await?;

    let mut checks = evaluate(&record, options.answered);
    if injector.application.is_some()
        && let Some(failure) = missed_pod_faults(&record)
    {
        // Manifests that own no pods, such as a single Service, have no target to miss.
        let owns_no_pods = injector.target_pods().await.is_ok_and(|pods| pods.is_empty());
        if !owns_no_pods {
            checks.push(failure);
        }
    }

    let model = ReportModel::new(&record, &schedule, &checks, rerun_command(std::env::args(), schedule.seed));
    let report = &options.report;
    std::fs::write(report, page(&model)).with_context(|| report.display().to_string())?;
    raftsman_client::outln!("\n{}\nreport: {}", summary(&model), report.display());
    Ok(if model.passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Fails before the first fault if the report could not be written after the last. Changes no existing file.
fn check_writable(report: &Path) -> anyhow::Result<()> {
    let opened = match OpenOptions::new().write(true).create_new(true).open(report) {
        Ok(_) => std::fs::remove_file(report),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => OpenOptions::new().write(true).open(report).map(drop),
        Err(error) => Err(error),
    };
    opened.with_context(|| format!("--report {}: cannot write this file; name another", report.display()))
}

fn local_cluster(location: &ClusterLocation) -> anyhow::Result<LocalCluster> {
    preflight::require_root()?;
    Ok(cluster_dir::read_existing(location)?.without_pending())
}

fn read_manifest(file: &str) -> anyhow::Result<String> {
    let mut text = String::new();
    match file {
        "-" => std::io::stdin().read_to_string(&mut text).map(drop),
        file => std::fs::read_to_string(file).map(|read| text = read),
    }
    .with_context(|| format!("-f {file}"))?;
    Ok(text)
}

/// Empty unless `zone-loss` is requested and the hosts are accessible.
async fn select_zones(options: &RunOptions, access: &HostAccess, api: &Cluster) -> anyhow::Result<Vec<Zone>> {
    let is_requested = options.fault.contains(&FaultKind::ZoneLoss);
    ensure!(is_requested || options.zone.is_empty(), "--zone has no effect without --fault zone-loss");
    if !is_requested || matches!(access, HostAccess::ApiOnly) {
        return Ok(Vec::new());
    }
    zones::select(&options.zone, &api.read("/api/v1/nodes").await?, &access.hosts())
}

/// Empty unless a fault of a whole cluster is requested and the hosts are accessible.
async fn open_members(
    flags: &ClusterFlags,
    options: &RunOptions,
    access: &HostAccess,
    api: &Cluster,
) -> anyhow::Result<Vec<MemberCluster>> {
    if !options.fault.iter().any(|kind| matches!(kind, FaultKind::ClusterLoss | FaultKind::ClusterCut)) {
        ensure!(options.member.is_empty(), "--member has no effect without --fault cluster-loss or cluster-cut");
        return Ok(Vec::new());
    }
    match (&options.via, access) {
        (Some(template), _) => members::open_remote(&options.member, flags.kubeconfig(), template).await,
        (None, HostAccess::Local(cluster)) => members::open_local(&options.member, cluster, api).await,
        (None, _) => Ok(Vec::new()),
    }
}

/// Builds the fault schedule for the cluster's hosts.
fn build_schedule(
    options: &RunOptions,
    injector: &FaultInjector<'_>,
    masters: &BTreeMap<u64, String>,
) -> anyhow::Result<Schedule> {
    let access = injector.access;
    // With fewer than three masters, losing one stops the cluster, which does not test the application.
    let tolerates_master_loss = masters.len() > 2;
    let is_reachable = |kind: &FaultKind| kind.needs_only_api() || !matches!(access, HostAccess::ApiOnly);
    let is_applicable = |kind: &FaultKind| {
        is_reachable(kind)
            && (tolerates_master_loss || !matches!(kind, FaultKind::MasterLoss | FaultKind::LeaderTransfer))
    };
    let kinds = match options.fault.as_slice() {
        [] => FaultKind::DEFAULT.into_iter().filter(is_applicable).collect(),
        requested => requested.to_vec(),
    };
    if let Some(kind) = kinds.iter().find(|kind| !is_reachable(kind)) {
        let reachable: Vec<String> =
            FaultKind::DEFAULT.into_iter().filter(|kind| kind.needs_only_api()).map(FaultKind::flag_name).collect();
        bail!(
            "--fault {}: the cluster is not on this machine; specify how to reach its hosts, as in --via 'ssh root@{{address}}'; without --via, only {} are available",
            kind.flag_name(),
            reachable.join(" and ")
        );
    }
    if options.lasting.saturating_add(options.every) < Duration::from_secs(1) {
        bail!("--lasting and --every: together they must be at least 1s");
    }
    let nodes = access.nodes();
    let zones = injector.zones.iter().map(|zone| zone.name.clone()).collect();
    let clusters = injector.members.iter().map(|member| member.name.clone()).collect();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let masters = masters.values().cloned().collect();
    let (length, fault_duration, interval) = (options.length, options.lasting, options.every);
    let schedule = ScheduleConfig { kinds, masters, nodes, zones, clusters, length, fault_duration, interval }
        .schedule(options.seed.unwrap_or(now.as_secs()));
    if schedule.steps.is_empty() {
        bail!("--for {} s: too short for a fault of {} s", length.as_secs(), fault_duration.as_secs());
    }
    Ok(schedule)
}

async fn wait_for_first_response(name: &str, probe: &Probe) -> anyhow::Result<()> {
    let start = Instant::now();
    while let Err(reason) = probe.check().await {
        if start.elapsed() > STARTUP_TIMEOUT {
            bail!("{name} does not respond even before any fault is injected: {reason}");
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

/// Watches for termination signals, which end the run early but only after the current fault is reverted.
fn watch_signals() -> std::io::Result<watch::Receiver<bool>> {
    let (send, receive) = watch::channel(false);
    // CI systems cancel a job with SIGTERM, and a closed terminal sends SIGHUP.
    for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
        let (mut signals, send) = (signal(kind)?, send.clone());
        task::spawn(async move {
            while signals.recv().await.is_some() {
                send.send_replace(true);
                // Standard error may be gone with the terminal.
                let _ = writeln!(std::io::stderr(), "interrupted: undoing the current fault first");
            }
        });
    }
    Ok(receive)
}

/// Sleeps until `at` after the start. Returns false if the run was interrupted.
async fn sleep_until(start: Instant, at: Duration, stop: &mut watch::Receiver<bool>) -> bool {
    let rest = at.saturating_sub(start.elapsed());
    tokio::select! {
        () = tokio::time::sleep(rest) => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
    !*stop.borrow()
}

async fn execute(
    injector: &FaultInjector<'_>,
    names: &BTreeMap<u64, String>,
    probes: Vec<(String, Probe)>,
    schedule: &Schedule,
) -> anyhow::Result<RunRecord> {
    let (start, (done_tx, done_rx)) = (Instant::now(), watch::channel(false));
    let (leader_tx, leader) = watch::channel(None);
    let probe_tasks: Vec<_> = probes
        .into_iter()
        .map(|(name, probe)| task::spawn(record_probes(probe, name, start, done_rx.clone())))
        .collect();
    let run_start = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(start.elapsed());
    let mut stop = watch_signals().context("install signal handlers")?;
    let work = async {
        let masters: Vec<String> = names.values().cloned().collect();
        let mut record = RunRecord { masters: masters.len(), ..RunRecord::default() };
        for step in &schedule.steps {
            if !sleep_until(start, Duration::from_millis(step.at_ms), &mut stop).await {
                break;
            }
            let leads = leader.borrow().clone();
            record.faults.push(run_step(injector, step, leads.as_deref(), &masters, start, &mut stop).await);
        }
        let reverted_at = start.elapsed();
        record.healed = Some(reverted_at);
        let recovered = injector.wait_until_recovered().await;
        let after = recovered.is_ok().then(|| start.elapsed().saturating_sub(reverted_at));
        let last_error = recovered.err().map(|error| format!("{error:#}")).unwrap_or_default();
        record.recovery_checks.push(RecoveryResult { name: "all hosts are ready".to_owned(), after, last_error });
        if !sleep_until(start, Duration::from_secs(schedule.seconds), &mut stop).await {
            record.workload_errors.push("the run was interrupted".to_owned());
        }
        done_tx.send_replace(true);
        record
    };
    let (mut record, leads) =
        tokio::join!(work, record_leaders(injector.api, names, start, done_rx.clone(), &leader_tx));
    record.leader_samples = leads;
    record.dashboard = injector.api.masters().servers().next().map(|url| Dashboard { url: url.to_string(), run_start });
    for task in probe_tasks {
        record.requests.extend(task.await.context("a probe task failed")?);
    }
    Ok(record)
}

/// Injects one fault, reverts it, and waits until the hosts are ready.
async fn run_step(
    injector: &FaultInjector<'_>,
    step: &Step,
    leader: Option<&str>,
    masters: &[String],
    start: Instant,
    stop: &mut watch::Receiver<bool>,
) -> FaultSpan {
    let now = start.elapsed();
    let mut span =
        FaultSpan { kind: step.fault.kind(), started: now, injected: now, healed: Some(now), ..FaultSpan::default() };
    span.alias = FaultKind::from_spec(&step.fault, masters).map(FaultKind::flag_name);
    span.description = span.name().to_owned();
    let target: FaultTarget = match injector.select_target(&step.fault, leader, masters).await {
        Ok(Ok(target)) => target,
        Ok(Err(reason)) => {
            raftsman_client::outln!("{:6.1} s  {}: skipped, {reason}", now.as_secs_f64(), span.name());
            return FaultSpan { skipped: Some(reason), ..span };
        }
        Err(error) => return FaultSpan { error: Some(format!("{error:#}")), ..span },
    };
    (span.description, span.impact) = (target.describe(), target.impact());
    span.hit_leader = leader.is_some_and(|leader| span.impact.hosts.contains(leader));
    (span.targets, span.silences) = (span.impact.hosts.clone(), step.fault.silences());
    let mark = if span.hit_leader { " (the leader)" } else { "" };
    raftsman_client::outln!("{:6.1} s  {}: {}{mark}", now.as_secs_f64(), span.name(), span.description);
    let length = Duration::from_millis(step.for_ms);
    let mut active = ActiveFault::default();
    let injected = injector.inject(&target, length, &mut active).await;
    span.injected = start.elapsed();
    if injected.is_ok() && target.needs_revert() {
        sleep_until(start, now + length, stop).await;
    }
    let reverted = injector.revert(&target, active).await;
    span.healed = Some(start.elapsed());
    let recovered = injector.wait_until_recovered().await;
    span.ready = Some(start.elapsed());
    span.error = injected.and(reverted).and(recovered).err().map(|error| format!("{error:#}"));
    if let Some(error) = &span.error {
        raftsman_client::outln!("          {error}");
    }
    span
}

/// The shell-quoted command line that repeats this run.
fn rerun_command(args: impl Iterator<Item = String>, seed: Option<u64>) -> String {
    let plain =
        |arg: &str| arg.chars().all(|character| character.is_ascii_alphanumeric() || "-_./:=,@%+".contains(character));
    let quoted = |arg: String| {
        if plain(&arg) && !arg.is_empty() { arg } else { format!("'{}'", arg.replace('\'', r"'\''")) }
    };
    let mut command: Vec<String> = args.map(quoted).collect();
    let has_seed = command.iter().any(|arg| arg == "--seed" || arg.starts_with("--seed="));
    command.extend(seed.filter(|_| !has_seed).map(|seed| format!("--seed {seed}")));
    command.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_is_checked_without_changing_anything() -> anyhow::Result<()> {
        let dir = tempfile::tempdir()?;
        let (new, old) = (dir.path().join("new.html"), dir.path().join("old.html"));
        std::fs::write(&old, "earlier run")?;
        check_writable(&new)?;
        check_writable(&old)?;
        assert!(!new.exists());
        assert_eq!(std::fs::read_to_string(old)?, "earlier run");
        assert!(check_writable(dir.path()).is_err() && check_writable(&new.join("report.html")).is_err());
        Ok(())
    }

    #[test]
    fn rerun_command_is_quoted_and_includes_seed() {
        let rerun = |line: &[&str]| rerun_command(line.iter().map(|arg| (*arg).to_owned()), Some(7));
        assert_eq!(
            rerun(&["raftsman", "chaos", "run", "--probe", "http://a/?b=1&c=it's"]),
            r"raftsman chaos run --probe 'http://a/?b=1&c=it'\''s' --seed 7"
        );
        assert_eq!(rerun(&["raftsman", "--seed=3"]), "raftsman --seed=3");
    }
}
