//! `raftsman chaos run`: breaks things on a running cluster, and sees whether an application goes on answering.

mod budgets;
mod hands;
mod judge;
mod kinds;
mod probe;
mod run;
mod strike;
mod via;
mod watch;

use crate::command::Chosen;
use clap::{Args, Subcommand};
use http::Uri;
use kinds::Kind;
use raftsman_cli::flags::duration;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// `raftsman chaos`.
#[derive(Debug, Args)]
pub struct ChaosOptions {
    #[command(flatten)]
    chosen: Chosen,
    #[command(subcommand)]
    command: ChaosCommand,
}

/// What is done.
#[derive(Debug, Subcommand)]
enum ChaosCommand {
    /// Kill masters, nodes and pods one after the other while an application is asked all the time; fails if it was answered
    /// less often than asked for, so that it can be a step of any CI
    Run(Box<RunOptions>),
    /// Do one fault to this machine, which ends by itself (used by `chaos run --via`)
    Strike(strike::StrikeOptions),
}

/// How.
#[derive(Debug, Args)]
pub(super) struct RunOptions {
    /// An address of the application, asked five times a second; again for more
    #[arg(long, value_name = "URL", required = true, value_parser = probe::address)]
    probe: Vec<Uri>,
    /// Manifests of the application, applied first; -: standard input
    #[arg(short, long, value_name = "FILE")]
    filename: Vec<String>,
    /// How long it all takes
    #[arg(long = "for", value_name = "TIME", default_value = "3m", value_parser = duration)]
    length: Duration,
    /// Only these, in turn [default: all that can be done to this cluster]
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    fault: Vec<Kind>,
    /// How long each fault lasts
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = duration)]
    lasting: Duration,
    /// From the end of one to the beginning of the next
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = duration)]
    every: Duration,
    /// What the order is made from [default: another one each time]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Of a hundred requests so many must be answered, with a status below 400
    #[arg(long, value_name = "PERCENT", default_value_t = 99.0, value_parser = percent)]
    answered: f64,
    /// Timeout for each probe
    #[arg(long = "probe-timeout", alias = "patience", value_name = "TIME", default_value = "5s", value_parser = duration)]
    patience: Duration,
    /// Kill nodes and pods even where a disruption budget forbids it
    #[arg(long)]
    ignore_budgets: bool,
    /// Break the machines of a cluster that is elsewhere, by this way to run a command as root on each: 'ssh root@{address}'
    /// or 'ssh {name} sudo' [default: only what the API allows]
    #[arg(long, value_name = "COMMAND", value_parser = via::Template::parse)]
    via: Option<via::Template>,
    /// The page that tells of it
    #[arg(long, value_name = "FILE", default_value = "raftsman-chaos.html")]
    report: PathBuf,
}

fn percent(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|percent| (0.0..=100.0).contains(percent)).ok_or("expected a number from 0 to 100")
}

/// Does it.
///
/// # Errors
/// It could not begin.
pub async fn run(options: &ChaosOptions) -> anyhow::Result<ExitCode> {
    match &options.command {
        ChaosCommand::Run(how) => run::run(&options.chosen, how).await,
        ChaosCommand::Strike(how) => strike::run(how).await.map(|()| ExitCode::SUCCESS),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_threshold_that_no_run_could_meet_or_miss_is_refused() {
        assert_eq!(percent("99.5"), Ok(99.5));
        for text in ["-1", "101", "NaN", "inf", ""] {
            assert!(percent(text).is_err(), "{text}");
        }
    }
}
