//! A digest of all simulation events, for comparing two runs.

use crate::rt::{Instant, true_time};
use std::collections::VecDeque;
use std::time::Duration;

/// Number of recent events kept for display.
const MAX_RECENT: usize = 60;

struct Event {
    at: Duration,
    label: String,
    arguments: Vec<u64>,
}

/// FNV-1a over events and their times.
pub(crate) struct Trace {
    start: Instant,
    digest: u64,
    pub(crate) events: u64,
    recent: VecDeque<Event>,
}

impl Trace {
    pub(crate) fn new() -> Self {
        Self { start: true_time::now(), digest: 0xcbf2_9ce4_8422_2325, events: 0, recent: VecDeque::new() }
    }

    pub(crate) fn record(&mut self, what: &str, numbers: &[u64]) {
        let at = true_time::now() - self.start;
        tracing::debug!(target: "happening", ms = at.as_secs_f64() * 1e3, what, ?numbers);

        if self.recent.len() == MAX_RECENT {
            self.recent.pop_front();
        }
        self.recent.push_back(Event { at, label: what.to_owned(), arguments: numbers.to_vec() });

        let now = at.as_nanos();
        let numbers = numbers.iter().flat_map(|number| number.to_le_bytes());
        for byte in what.bytes().chain(now.to_le_bytes()).chain(numbers) {
            self.digest = (self.digest ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        self.events += 1;
    }

    /// The most recent events, oldest first.
    pub(crate) fn recent(&self) -> Vec<String> {
        let format_event = |Event { at, label, arguments }: &Event| {
            format!("{:>12.3} ms  {label} {arguments:?}", at.as_secs_f64() * 1e3)
        };
        self.recent.iter().map(format_event).collect()
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }
}
