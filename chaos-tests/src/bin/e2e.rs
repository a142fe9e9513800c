//! Runs end-to-end steps on a local cluster.

use clap::{Parser, ValueEnum};
use raftsman_chaos_tests::cluster::Cluster;
use raftsman_chaos_tests::measurements::Measurements;
use raftsman_chaos_tests::steps::{self, Lane, Skipped};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

/// Runs end-to-end steps on a local cluster.
///
/// The stages in scripts/test prepare what each lane needs: its images, old binaries or third-party programs.
#[derive(Parser)]
struct Options {
    /// A cluster that `raftsman up --name` has started, or the name for those that a lane creates for itself.
    name: String,
    /// The lane to run. By default, all lanes run that need nothing but the default images.
    #[arg(long)]
    lane: Option<Lane>,
    /// Run only the steps whose names contain any of these.
    words: Vec<String>,
    /// The binary under test.
    #[arg(long, env = "RAFTSMAN", default_value = "raftsman")]
    raftsman: PathBuf,
    #[arg(long, env = "KUBECTL", default_value = "kubectl")]
    kubectl: PathBuf,
}

fn main() -> ExitCode {
    let Options { name, lane, words: filters, raftsman, kubectl } = Options::parse();
    let cluster = Cluster { name, raftsman, kubectl };

    let chosen = lane.map_or_else(steps::all, Lane::steps);
    if let Some(word) = filters.iter().find(|word| !chosen.iter().any(|(step, _)| step.contains(word.as_str()))) {
        eprintln!("no step's name contains {word:?}; the steps are:");
        chosen.iter().for_each(|(step, _)| eprintln!("  {step}"));
        return ExitCode::from(2);
    }

    let changes_cluster = !lane.is_some_and(Lane::creates_own_clusters);
    // Each of its steps needs the sample, and repairing the cluster needs kubectl, which this lane does without.
    let stops_at_failure = lane == Some(Lane::Smoke);
    let lane_flag = match lane.and_then(|lane| lane.to_possible_value()) {
        Some(value) => format!(" --lane {}", value.get_name()),
        None => String::new(),
    };

    let mut measurements = Measurements::default();
    let mut passed = 0;
    let mut failed = 0;
    let mut skipped = 0;
    for (step, run) in chosen {
        if !filters.is_empty() && !filters.iter().any(|filter| step.contains(filter.as_str())) {
            continue;
        }

        let start = Instant::now();
        match run(&cluster, &mut measurements) {
            Ok(()) => {
                passed += 1;
                println!("ok      {step} ({:.1} s)", start.elapsed().as_secs_f32());
            }
            Err(error) if error.is::<Skipped>() => {
                skipped += 1;
                println!("skipped {step}: {error:#}");
            }
            Err(error) => {
                failed += 1;
                println!("FAILED  {step}: {error:#}");
                if stops_at_failure {
                    println!("        the lane's later steps did not run; reproduce with: scripts/test.sh smoke");
                    break;
                }

                println!("        reproduce with: raftsman-e2e {}{lane_flag} '{step}'", cluster.name);
                if !changes_cluster {
                    continue;
                }

                cluster.diagnostics().lines().for_each(|line| println!("        | {line}"));
                if let Err(error) = cluster.restore() {
                    println!("        failed to restore the cluster: {error:#}");
                }
            }
        }
    }

    measurements.lines().iter().for_each(|line| println!("figure  {line}"));
    println!("{passed} passed, {failed} failed, {skipped} skipped");
    if failed == 0 && passed > 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
