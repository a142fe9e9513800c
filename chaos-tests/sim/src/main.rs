//! `raftsman-sim`: runs seeds of the store simulation, one per CPU at a time.
//!
//! - `raftsman-sim --seed S`: runs one seed twice, and prints its plan and result
//! - `raftsman-sim --seeds A..B`: runs a range of seeds
//! - `raftsman-sim --minutes N`: runs new seeds for N minutes
//!
//! A failing seed prints its violations, the last events and the command that reproduces it; the exit code is 1. If
//! `RAFTSMAN_LOG` is set, members log to stderr as `raftsman serve` does; `RAFTSMAN_LOG=debug` includes every message
//! between them.

use anyhow::{Context, bail};
use raftsman_sim::{Report, run};
use std::ops::Range;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// One seed in this many is run twice to check determinism.
const RERUN_ONE_IN: u64 = 50;

/// Number of final events printed for a failed run.
const MAX_PRINTED_EVENTS: usize = 40;

enum Mode {
    Seed(u64),
    Seeds(Range<u64>),
    Minutes(u64),
}

fn parse_args() -> anyhow::Result<Mode> {
    let usage = "usage: raftsman-sim --seed S | --seeds A..B | --minutes N";
    let mut arguments = std::env::args().skip(1);
    let (Some(name), Some(value), None) = (arguments.next(), arguments.next(), arguments.next()) else { bail!(usage) };
    let number = |text: &str| text.parse::<u64>().with_context(|| format!("{text:?} is not a number; {usage}"));

    Ok(match name.as_str() {
        "--seed" => Mode::Seed(number(&value)?),
        "--minutes" => Mode::Minutes(number(&value)?),
        "--seeds" => {
            let (from, to) = value.split_once("..").context(usage)?;
            Mode::Seeds(number(from)?..number(to)?)
        }
        _ => bail!(usage),
    })
}

/// Runs a seed; a panic counts as a failed run.
fn run_catching_panics(seed: u64) -> Report {
    std::panic::catch_unwind(|| run(seed)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Report::panicked(seed, &text.unwrap_or_else(|| "without a message".into()))
    })
}

fn print_failure(report: &Report) {
    println!("seed {} failed: {}", report.seed, report.plan);
    for event in report.events.iter().rev().take(MAX_PRINTED_EVENTS).rev() {
        println!("  {event}");
    }
    for message in &report.messages {
        println!("  {message}");
    }
    for violation in &report.failures {
        println!("BROKEN  {violation}");
    }
    println!("reproduce with: scripts/chaos.sh --sim --seed {}", report.seed);
}

fn run_one(seed: u64) -> bool {
    let start = Instant::now();
    let report = run_catching_panics(seed);
    let took = start.elapsed();
    let is_deterministic = run_catching_panics(seed).digest() == report.digest();

    if report.failures.is_empty() {
        println!("{}", report.plan);
    } else {
        print_failure(&report);
    }

    println!(
        "seed {seed}: {} events, {} responses, {} changes, {} terms; {:?} simulated in {took:?}; digest {:016x}{}",
        report.events.len(),
        report.completed,
        report.changes,
        report.terms,
        report.simulated,
        report.digest(),
        if is_deterministic { ", identical on rerun" } else { "" }
    );
    if !is_deterministic {
        println!("BROKEN  the seed is not deterministic: its second run differed");
    }

    is_deterministic && report.failures.is_empty()
}

fn run_many(seeds: Range<u64>, until: Option<Instant>) -> bool {
    let next = Arc::new(AtomicU64::new(seeds.start));
    let totals = Arc::new(Mutex::new((0u64, Duration::ZERO, 0u64, Vec::new())));
    let start = Instant::now();
    let threads = std::thread::available_parallelism().map_or(1, usize::from);

    std::thread::scope(|scope| {
        for _ in 0..threads {
            let next = next.clone();
            let totals = totals.clone();
            let seeds = seeds.clone();

            scope.spawn(move || {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if !seeds.contains(&seed) || until.is_some_and(|until| Instant::now() >= until) {
                        break;
                    }

                    let mut report = run_catching_panics(seed);
                    // Rerun some seeds to check that they are deterministic.
                    if seed.is_multiple_of(RERUN_ONE_IN) && run_catching_panics(seed).digest() != report.digest() {
                        report.failures.push("the seed is not deterministic: its second run differed".into());
                    }

                    let mut totals = totals.lock().unwrap_or_else(PoisonError::into_inner);
                    totals.0 += 1;
                    totals.1 += report.simulated;
                    totals.2 += report.completed;
                    if !report.failures.is_empty() {
                        print_failure(&report);
                        totals.3.push(seed);
                    }
                }
            });
        }
    });

    let (ran, simulated, completed, failed) = &*totals.lock().unwrap_or_else(PoisonError::into_inner);
    let took = start.elapsed();
    println!(
        "figure  {ran} seeds in {took:.1?}: {:.1} per second, {:.0} s simulated each, {completed} responses checked",
        *ran as f64 / took.as_secs_f64(),
        simulated.as_secs_f64() / (*ran).max(1) as f64,
    );
    if !failed.is_empty() {
        println!("{} seeds failed: {failed:?}", failed.len());
    }

    failed.is_empty()
}

fn main() -> anyhow::Result<ExitCode> {
    if let Ok(filter) = tracing_subscriber::EnvFilter::try_from_env("RAFTSMAN_LOG") {
        // Wall-clock timestamps are meaningless in a simulation.
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_ansi(false)
            .without_time()
            .with_writer(std::io::stderr)
            .init();
    }

    let passed = match parse_args()? {
        Mode::Seed(seed) => run_one(seed),
        Mode::Seeds(seeds) => run_many(seeds, None),
        Mode::Minutes(minutes) => {
            // Use different seeds on every invocation; each failure prints its seed.
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let first = now.as_secs() << 20;
            run_many(first..u64::MAX, Some(Instant::now() + Duration::from_secs(60 * minutes)))
        }
    };

    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
