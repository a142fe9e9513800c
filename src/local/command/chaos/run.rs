//! A run from its beginning to its end.

use super::RunOptions;
use super::hands::{Hands, Hit, Reach};
use super::judge::judge;
use super::kinds::{Kind, Mixture};
use super::probe::Probe;
use super::via::Via;
use super::watch::{answers, leaders};
use crate::command::{Chosen, Meaning, Place, members, preflight, wait};
use crate::plan::LocalCluster;
use anyhow::{Context, bail};
use raftsman_cli::apply::apply_text;
use raftsman_cli::connect::Cluster;
use raftsman_cli::kubeconfig::Target;
use raftsman_cli::members::{PATH, rows};
use raftsman_trial::record::{Record, Service, Span};
use raftsman_trial::report::{Model, page, summary};
use raftsman_trial::schedule::{Schedule, Step};
use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{ErrorKind, Read, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// An application that was just applied answers by then.
const FIRST: Duration = Duration::from_secs(180);

pub(super) async fn run(chosen: &Chosen, options: &RunOptions) -> anyhow::Result<ExitCode> {
    check_writable(&options.report)?;
    let here = match chosen.meaning()? {
        Meaning::Here(place) => Some(cluster(&place)?),
        Meaning::Open => Some(cluster(&Place::usual())?),
        Meaning::Elsewhere(_) => None,
    };
    let target = Target { kubeconfig: chosen.kubeconfig().map(ToOwned::to_owned), ..Target::default() };
    let api = match &here {
        Some(cluster) => wait::client(cluster).await?,
        None => Cluster::open(&target).await?,
    };
    let names: BTreeMap<u64, String> = rows(&api.read(PATH).await?).into_iter().map(|row| (row.id, row.name)).collect();
    let reach = match (&options.via, here) {
        (Some(template), _) => Reach::Via(Via::open(template, &api).await?),
        (None, Some(cluster)) => Reach::Here(Box::new(cluster)),
        (None, None) => Reach::Api,
    };
    let schedule = schedule(options, &reach, &names)?;
    for file in &options.filename {
        apply_text(&api, file, &text(file)?).await?;
    }
    let probes = options.probe.iter().map(|uri| Ok((uri.to_string(), Probe::new(uri.clone(), options.patience)?)));
    let probes: Vec<(String, Probe)> = probes.collect::<Result<_, rustls::Error>>()?;
    for (name, probe) in &probes {
        first_answer(name, probe).await?;
    }
    let hands = Hands { reach: &reach, api: &api, regardless: options.ignore_budgets };
    let record = watched(&hands, &names, probes, &schedule).await?;
    let judged = judge(&record, options.answered);
    let model = Model::new(&record, &schedule, &judged, again(std::env::args(), schedule.seed));
    let report = &options.report;
    std::fs::write(report, page(&model)).with_context(|| report.display().to_string())?;
    raftsman_cli::outln!("\n{}\nreport: {}", summary(&model), report.display());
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

fn cluster(place: &Place) -> anyhow::Result<LocalCluster> {
    preflight::root()?;
    Ok(members::existing(place)?.present())
}

fn text(file: &str) -> anyhow::Result<String> {
    let mut text = String::new();
    match file {
        "-" => std::io::stdin().read_to_string(&mut text).map(drop),
        file => std::fs::read_to_string(file).map(|read| text = read),
    }
    .with_context(|| format!("-f {file}"))?;
    Ok(text)
}

/// What is to be done, to whom there is.
fn schedule(options: &RunOptions, reach: &Reach, masters: &BTreeMap<u64, String>) -> anyhow::Result<Schedule> {
    // With fewer, the cluster stands still while one is away: no application is tried by that.
    let several = masters.len() > 2;
    let reached = |kind: &Kind| kind.by_api() || !matches!(reach, Reach::Api);
    let fits = |kind: &Kind| reached(kind) && (several || !matches!(kind, Kind::MasterLoss | Kind::LeaderTransfer));
    let kinds = match options.fault.as_slice() {
        [] => Kind::ALL.into_iter().filter(fits).collect(),
        named => named.to_vec(),
    };
    if let Some(kind) = kinds.iter().find(|kind| !reached(kind)) {
        let reachable: Vec<String> = Kind::ALL.into_iter().filter(|kind| kind.by_api()).map(Kind::word).collect();
        bail!(
            "--fault {}: the cluster is not on this machine, so say how its hosts are reached, as --via 'ssh root@{{address}}'; \
             without that there are {}",
            kind.word(),
            reachable.join(" and ")
        );
    }
    if options.lasting.saturating_add(options.every) < Duration::from_secs(1) {
        bail!("--lasting and --every: together they must be at least 1s");
    }
    let nodes = reach.nodes();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let masters = masters.values().cloned().collect();
    let (length, lasting, every) = (options.length, options.lasting, options.every);
    let schedule =
        Mixture { kinds, masters, nodes, length, lasting, every }.schedule(options.seed.unwrap_or(now.as_secs()));
    if schedule.steps.is_empty() {
        bail!("--for {} s: no fault of {} s fits into that", length.as_secs(), lasting.as_secs());
    }
    Ok(schedule)
}

async fn first_answer(name: &str, probe: &Probe) -> anyhow::Result<()> {
    let begun = Instant::now();
    while let Err(why) = probe.ask().await {
        if begun.elapsed() > FIRST {
            bail!("{name} does not answer before anything is done to the cluster: {why}");
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

/// Ends everything early, but never leaves a fault behind.
fn interrupted() -> std::io::Result<watch::Receiver<bool>> {
    let (send, receive) = watch::channel(false);
    // CI systems cancel a job with SIGTERM, and a closed terminal sends SIGHUP.
    for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
        let (mut signals, send) = (signal(kind)?, send.clone());
        tokio::spawn(async move {
            while signals.recv().await.is_some() {
                send.send_replace(true);
                // Standard error may be gone with the terminal.
                let _ = writeln!(std::io::stderr(), "interrupted: undoing the current fault first");
            }
        });
    }
    Ok(receive)
}

/// Waits until then; less if it is to end.
async fn until(begun: Instant, at: Duration, stop: &mut watch::Receiver<bool>) -> bool {
    let rest = at.saturating_sub(begun.elapsed());
    tokio::select! {
        () = tokio::time::sleep(rest) => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
    !*stop.borrow()
}

async fn watched(
    hands: &Hands<'_>,
    names: &BTreeMap<u64, String>,
    probes: Vec<(String, Probe)>,
    schedule: &Schedule,
) -> anyhow::Result<Record> {
    let (begun, (over, is_over)) = (Instant::now(), watch::channel(false));
    let (newest, leader) = watch::channel(None);
    let asking: Vec<_> =
        probes.into_iter().map(|(name, probe)| tokio::spawn(answers(probe, name, begun, is_over.clone()))).collect();
    let mut stop = interrupted().context("install signal handlers")?;
    let work = async {
        let masters: Vec<String> = names.values().cloned().collect();
        let mut record = Record { masters: masters.len(), ..Record::default() };
        for step in &schedule.steps {
            if !until(begun, Duration::from_millis(step.at_ms), &mut stop).await {
                break;
            }
            let leads = leader.borrow().clone();
            record.spans.push(one(hands, step, leads.as_deref(), &masters, begun, &mut stop).await);
        }
        let mended = begun.elapsed();
        record.healed = Some(mended);
        let whole = hands.whole().await;
        let after = whole.is_ok().then(|| begun.elapsed().saturating_sub(mended));
        let last = whole.err().map(|error| format!("{error:#}")).unwrap_or_default();
        record.service.push(Service { what: "all hosts are at work".to_owned(), after, last });
        if !until(begun, Duration::from_secs(schedule.seconds), &mut stop).await {
            record.broken.push("the run was interrupted".to_owned());
        }
        over.send_replace(true);
        record
    };
    let (mut record, leads) = tokio::join!(work, leaders(hands.api, names, begun, is_over.clone(), &newest));
    record.leads = leads;
    for asked in asking {
        record.requests.extend(asked.await.context("a probe ended badly")?);
    }
    Ok(record)
}

/// One fault, from its beginning until it is undone and its hosts are at work.
async fn one(
    hands: &Hands<'_>,
    step: &Step,
    leader: Option<&str>,
    masters: &[String],
    begun: Instant,
    stop: &mut watch::Receiver<bool>,
) -> Span {
    let now = begun.elapsed();
    let mut span = Span { kind: step.fault.kind(), begun: now, from: now, until: Some(now), ..Span::default() };
    span.alias = Kind::of(&step.fault, masters).map(Kind::word);
    span.what = span.name().to_owned();
    let hit: Hit = match hands.aim(&step.fault, leader, masters).await {
        Ok(Ok(hit)) => hit,
        Ok(Err(why)) => {
            raftsman_cli::outln!("{:6.1} s  {}: left out, {why}", now.as_secs_f64(), span.name());
            return Span { skipped: Some(why), ..span };
        }
        Err(error) => return Span { error: Some(format!("{error:#}")), ..span },
    };
    (span.what, span.touch) = (hit.describe(), hit.touch());
    span.leader = leader.is_some_and(|leader| span.touch.hosts.contains(leader));
    (span.hit, span.silences) = (span.touch.hosts.clone(), step.fault.silences());
    let mark = if span.leader { " (the leader)" } else { "" };
    raftsman_cli::outln!("{:6.1} s  {}: {}{mark}", now.as_secs_f64(), span.name(), span.what);
    let length = Duration::from_millis(step.for_ms);
    let (struck, elsewhere) = match hands.strike(&hit, length).await {
        Ok(elsewhere) => (Ok(()), elsewhere),
        Err(error) => (Err(error), None),
    };
    span.from = begun.elapsed();
    if struck.is_ok() && hit.lasts() {
        until(begun, now + length, stop).await;
    }
    let mended = hands.mend(&hit, elsewhere).await;
    span.until = Some(begun.elapsed());
    let whole = hands.whole().await;
    span.ready = Some(begun.elapsed());
    span.error = struck.and(mended).and(whole).err().map(|error| format!("{error:#}"));
    if let Some(error) = &span.error {
        raftsman_cli::outln!("          {error}");
    }
    span
}

/// The command that does the same again, as a shell takes it.
fn again(words: impl Iterator<Item = String>, seed: Option<u64>) -> String {
    let plain = |word: &str| word.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_./:=,@%+".contains(letter));
    let quoted = |word: String| {
        if plain(&word) && !word.is_empty() { word } else { format!("'{}'", word.replace('\'', r"'\''")) }
    };
    let mut all: Vec<String> = words.map(quoted).collect();
    let said = all.iter().any(|word| word == "--seed" || word.starts_with("--seed="));
    all.extend(seed.filter(|_| !said).map(|seed| format!("--seed {seed}")));
    all.join(" ")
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
    fn the_same_run_can_be_had_again() {
        let said = |line: &[&str]| again(line.iter().map(|word| (*word).to_owned()), Some(7));
        assert_eq!(
            said(&["raftsman", "chaos", "run", "--probe", "http://a/?b=1&c=it's"]),
            r"raftsman chaos run --probe 'http://a/?b=1&c=it'\''s' --seed 7"
        );
        assert_eq!(said(&["raftsman", "--seed=3"]), "raftsman --seed=3");
    }
}
