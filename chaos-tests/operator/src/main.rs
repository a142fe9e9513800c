//! Does to hosts what people do to them, and checks that no data and no pod is lost.
//!
//! The same generators ([`sequence`], [`tour`]), [`operator`] and [`invariants`] drive either a [`simulation`] or a
//! [`real`] cluster, so a sequence that fails in one can be replayed in the other. A sequence runs either
//! fixed workloads while hosts lose their disks and identities, or generated [`app`]s.

mod app;
mod hosts;
mod invariants;
mod ledger;
mod operator;
mod real;
mod sequence;
mod simulation;
#[cfg(test)]
mod tests;
mod tour;

use anyhow::{Context, Result};
use clap::Parser;
use invariants::Violation;
use raftsman_chaos_tests::interrupt;
use sequence::Sequence;
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Instant;

/// Later failures are only counted.
const MAX_SHRUNK: u64 = 10;

/// Run seeded sequences of what people do to hosts
#[derive(Parser)]
struct Options {
    /// Create local clusters with this name from the binary in RAFTSMAN, instead of simulating; OPERATOR_LOGS
    /// names a directory that keeps their steps and logs
    #[arg(long)]
    cluster: Option<String>,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// The number of sequences
    #[arg(long, default_value_t = 100_000)]
    count: u64,
    /// Start no sequence after this time
    #[arg(long)]
    minutes: Option<u64>,
    /// Generate long sequences that each contain most actions
    #[arg(long)]
    tours: bool,
    /// Give every sequence generated apps
    #[arg(long)]
    apps: bool,
    /// Run only this sequence, such as one,grow,reinstall:m1
    #[arg(long)]
    actions: Option<Sequence>,
}

fn simulate(sequence: &Sequence) -> Result<Vec<Violation>> {
    let mut violations = Vec::new();
    let result = if sequence.apps.is_empty() {
        operator::run(sequence, &mut simulation::World::new(sequence.shape), &mut violations)
    } else {
        operator::run(sequence, &mut simulation::Platform::new(sequence)?, &mut violations)
    };

    result.with_context(|| format!("simulate {sequence}"))?;
    Ok(violations)
}

fn print(sequence: &Sequence, violations: &[Violation]) {
    for Violation { invariant, detail } in violations {
        println!("FAILED  {invariant:?}: {detail}\n        replay with --actions {sequence}");
    }
}

/// Returns whether the sequence passed.
fn run_real(cluster: &str, sequence: &Sequence) -> Result<bool> {
    let mut violations = Vec::new();
    let mut hosts = real::RealHosts::new(cluster, sequence)?;
    let result = hosts.create().and_then(|()| operator::run(sequence, &mut hosts, &mut violations));
    drop(hosts);

    print(sequence, &violations);
    if let Err(error) = &result {
        println!("FAILED  to finish {sequence}: {error:#}");
    }
    Ok(result.is_ok() && violations.is_empty())
}

fn shrink(sequence: Sequence, violation: &Violation) -> Result<Sequence> {
    sequence.shrink(|shorter| Ok(simulate(shorter)?.iter().any(|other| other.invariant == violation.invariant)))
}

fn main() -> Result<ExitCode> {
    let options = Options::parse();
    if options.cluster.is_some() {
        real::isolate()?;
        interrupt::install()?;
    }

    let count = if options.actions.is_some() { 1 } else { options.count };
    let generate = match (options.tours, options.apps) {
        (true, true) => tour::generate_with_apps,
        (true, false) => tour::generate,
        (false, true) => Sequence::generate_with_apps,
        (false, false) => Sequence::generate,
    };

    let started = Instant::now();
    let mut printed = BTreeSet::new();
    let mut total = 0_u64;
    let mut with_apps = 0_u64;
    let mut failed = 0_u64;

    for seed in options.seed..options.seed.saturating_add(count) {
        let sequence = options.actions.clone().unwrap_or_else(|| generate(seed));
        total += 1;
        with_apps += u64::from(!sequence.apps.is_empty());

        if let Some(cluster) = &options.cluster {
            let sequence = sequence.for_real_hosts();
            println!("seed {seed}: {sequence}");
            failed += u64::from(!run_real(cluster, &sequence)?);
            interrupt::check()?;
        } else if let Some(violation) = simulate(&sequence)?.first() {
            failed += 1;
            if failed <= MAX_SHRUNK {
                let shortest = shrink(sequence, violation)?;
                if printed.insert(shortest.to_string()) {
                    print(&shortest, &simulate(&shortest)?);
                }
            }
        }

        if options.minutes.is_some_and(|minutes| started.elapsed().as_secs() / 60 >= minutes) {
            break;
        }
    }

    println!("{failed} of {total} sequences failed in {:.0?}; {with_apps} had apps", started.elapsed());
    Ok(if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
