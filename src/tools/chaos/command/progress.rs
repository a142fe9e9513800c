//! The progress line. Write errors are ignored here: a closed pipe must not end the process during a fault.

use raftsman_client::output::escape;
use std::convert::Infallible;
use std::io::{IsTerminal, Write, stderr, stdout};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

const ERASE_LINE: &str = "\r\x1b[K";
const TERMINAL_INTERVAL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Default)]
pub struct Progress {
    pub faults: AtomicUsize,
    pub requests: AtomicUsize,
    pub failures: AtomicUsize,
    pub acknowledged_writes: AtomicUsize,
}

impl Progress {
    fn describe(&self, planned_faults: usize) -> String {
        let mut parts = vec![match planned_faults {
            0 => "baseline without faults".to_owned(),
            _ => format!("fault {} of {planned_faults}", self.faults.load(Ordering::Relaxed)),
        }];

        let requests = self.requests.load(Ordering::Relaxed);
        if requests > 0 {
            parts.push(format!("{requests} requests, {} failed", self.failures.load(Ordering::Relaxed)));
        }

        let writes = self.acknowledged_writes.load(Ordering::Relaxed);
        if writes > 0 {
            parts.push(format!("{writes} writes"));
        }

        parts.join(", ")
    }

    /// Rewrites one line on a terminal, and adds a line now and then elsewhere.
    pub async fn show(&self, start: Instant, planned_faults: usize) -> Infallible {
        let is_terminal = stderr().is_terminal();
        loop {
            tokio::time::sleep(if is_terminal { TERMINAL_INTERVAL } else { LOG_INTERVAL }).await;

            let line = format!("{:6.1} s  {}", start.elapsed().as_secs_f64(), self.describe(planned_faults));
            let _ = if is_terminal { write!(stderr(), "{ERASE_LINE}{line}") } else { writeln!(stderr(), "{line}") };
        }
    }
}

pub fn erase() {
    if stderr().is_terminal() {
        let _ = write!(stderr(), "{ERASE_LINE}");
    }
}

/// Prints a line in place of the progress line.
pub fn say(line: &str) {
    erase();
    let _ = writeln!(stdout(), "{}", escape(line));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_only_what_the_run_measures() {
        let writing = Progress { acknowledged_writes: AtomicUsize::new(7), ..Progress::default() };
        assert_eq!(writing.describe(2), "fault 0 of 2, 7 writes");

        let probing = Progress { requests: AtomicUsize::new(5), ..Progress::default() };
        assert_eq!(probing.describe(0), "baseline without faults, 5 requests, 0 failed");
    }
}
