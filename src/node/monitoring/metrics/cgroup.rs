//! The counters of one cgroup, shared by concurrent scrapes.

use parking_lot::Mutex;
use raftsman_runtime::interface::{ActivityCounters, CounterSource, InterfaceCounters, ResourceCounters};
use std::time::{Duration, SystemTime};

/// A shorter window would give a noisy rate, so the previous rate is repeated.
const MIN_RATE_WINDOW: Duration = Duration::from_secs(1);

/// Reads block.
pub(super) struct Cgroup {
    pub path: String,
    pub started_at: SystemTime,
    source: Mutex<Box<dyn CounterSource>>,
    baseline: Mutex<Baseline>,
}

struct Baseline {
    at: SystemTime,
    cpu: u64,
    rate: u64,
}

impl Cgroup {
    pub fn new(source: Box<dyn CounterSource>, started_at: SystemTime) -> Self {
        let baseline = Mutex::new(Baseline { at: started_at, cpu: 0, rate: 0 });
        Self { path: source.cgroup().to_owned(), started_at, source: Mutex::new(source), baseline }
    }

    /// `None` if the cgroup no longer exists.
    pub fn resources(&self) -> Option<ResourceCounters> {
        self.source.lock().resources()
    }

    pub fn activity(&self) -> ActivityCounters {
        self.source.lock().activity()
    }

    pub fn tasks(&self) -> Option<u64> {
        self.source.lock().tasks()
    }

    pub fn interfaces(&self) -> Vec<InterfaceCounters> {
        self.source.lock().interfaces()
    }

    /// Nanocores since the previous call or, on the first, since the start. `cpu` is the CPU time at `now`.
    pub fn cpu_rate(&self, cpu: u64, now: SystemTime) -> u64 {
        let mut baseline = self.baseline.lock();
        let rate = match now.duration_since(baseline.at) {
            Ok(window) if window < MIN_RATE_WINDOW => return baseline.rate,
            Ok(window) => (cpu.saturating_sub(baseline.cpu) as f64 / window.as_secs_f64()) as u64,
            // The clock was set back.
            Err(_) => baseline.rate,
        };
        *baseline = Baseline { at: now, cpu, rate };
        rate
    }
}
