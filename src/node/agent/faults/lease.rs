//! When a fault ends: after its duration, or earlier if renewals stop.

use std::time::Duration;
use tokio::time::Instant;

pub(super) struct Lease {
    end: Instant,
    term: Duration,
    renewed: Instant,
}

impl Lease {
    /// Without a `term`, the fault needs no renewals.
    pub(super) fn new(now: Instant, duration: Duration, term: Option<Duration>) -> Self {
        Self { end: now + duration, term: term.unwrap_or(duration), renewed: now }
    }

    pub(super) fn renew(&mut self, now: Instant) {
        self.renewed = now;
    }

    pub(super) fn deadline(&self) -> Instant {
        self.end.min(self.renewed + self.term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewals_extend_a_fault_only_up_to_its_duration() {
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let mut lease = Lease::new(start, Duration::from_secs(20), Some(Duration::from_secs(10)));
        assert_eq!(lease.deadline(), at(10));

        lease.renew(at(8));
        assert_eq!(lease.deadline(), at(18));

        lease.renew(at(16));
        assert_eq!(lease.deadline(), at(20));
    }
}
