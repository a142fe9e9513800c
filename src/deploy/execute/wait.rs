//! Waits for a condition, and reports what it is waiting for.

use crate::progress::Progress;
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
        let elapsed = self.started.elapsed();
        if elapsed > self.timeout {
            return Err(reason.context(format!("timed out after {} s", self.timeout.as_secs())));
        }
        let (text, (reported_at, reported)) = (format_error(&reason), &self.last_report);
        if text != *reported && reported_at.elapsed() > REPORT_INTERVAL {
            self.progress.report(self.subject, &format!("waiting: {text}"));
            self.last_report = (Instant::now(), text);
        }
        tokio::time::sleep((elapsed / 10).clamp(POLL_INTERVAL, 10 * POLL_INTERVAL)).await;
        Ok(())
    }
}
