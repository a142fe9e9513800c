//! Waits for a condition, and reports what it is waiting for.

use crate::progress::Progress;
use anyhow::anyhow;
use raftsman_client::connect::{ClientError, ConnectError};
use raftsman_client::output::format_error;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Shorter waits are not worth a line.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);

/// Paces the attempts of one wait.
pub struct Wait<'a> {
    subject: &'a str,
    progress: Progress,
    timeout: Duration,
    started: Instant,
    last_report: (Instant, String),
}

impl<'a> Wait<'a> {
    pub fn new(subject: &'a str, progress: Progress, timeout: Duration) -> Self {
        let started = Instant::now();
        Self { subject, progress, timeout, started, last_report: (started, String::new()) }
    }

    /// Pauses after an attempt that failed for `reason`, or returns that reason once the time is up.
    pub async fn retry(&mut self, reason: anyhow::Error) -> anyhow::Result<()> {
        let reason = without_cli_advice(reason);
        let elapsed = self.started.elapsed();
        if elapsed > self.timeout {
            return Err(reason.context(format!("timed out after {} s", self.timeout.as_secs())));
        }

        let text = format_error(&reason);
        let (reported_at, reported) = &self.last_report;
        if text != *reported && reported_at.elapsed() > REPORT_INTERVAL {
            self.progress.report(self.subject, &format!("waiting: {text}"));
            self.last_report = (Instant::now(), text);
        }

        tokio::time::sleep((elapsed / 10).clamp(POLL_INTERVAL, 10 * POLL_INTERVAL)).await;
        Ok(())
    }
}

/// The client's connection errors advise `raftsman up`, which is wrong for masters that a deployment has just started.
fn without_cli_advice(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref::<ClientError>() {
        Some(ClientError::Connect(ConnectError::Unreachable { tried })) => {
            anyhow!("no master is reachable: {}", tried.join("; "))
        }
        Some(ClientError::Connect(ConnectError::NoQuorum { quorum, .. })) => anyhow!("{quorum}"),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreachable_master_is_reported_without_advice_for_local_clusters() {
        let error = ClientError::Connect(ConnectError::Unreachable { tried: vec!["m1: refused".to_owned()] });
        assert_eq!(without_cli_advice(error.into()).to_string(), "no master is reachable: m1: refused");
        assert_eq!(without_cli_advice(anyhow!("node: not ready")).to_string(), "node: not ready");
    }
}
