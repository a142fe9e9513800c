//! Decides when to release a part of the [reserve](crate::Reserve) on a full disk. Pure.
//!
//! Freed space belongs to whoever writes first, and a pod that has just filled the disk writes much faster than the store. So a
//! small probe is freed first, and the rest follows only if the probe stays free. Otherwise the reserve waits until that pod
//! has been evicted or deleted.

use std::time::Duration;
use tokio::time::Instant;

/// How long a probe must stay free. Longer than the pause of a writer that retries every second.
const PROBE_PERIOD: Duration = Duration::from_secs(2);
/// The pause after a lost probe doubles up to this, so that the probes do not use up the reserve.
const MAX_PROBE_DELAY: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Keep,
    /// Free the size of one probe.
    Probe,
    /// Free everything.
    Release,
}

#[derive(Debug, Clone, Copy)]
enum State {
    Idle,
    /// The probe counts as lost if less than `expected_free` is left at `until`.
    Probing {
        until: Instant,
        expected_free: u64,
    },
    Waiting {
        until: Instant,
    },
}

/// Plans for one resource: bytes or inodes.
#[derive(Debug)]
pub(crate) struct ReleasePlanner {
    probe: u64,
    state: State,
    delay: Duration,
}

impl ReleasePlanner {
    pub(crate) fn new(probe: u64) -> Self {
        Self { probe, state: State::Idle, delay: PROBE_PERIOD }
    }

    pub(crate) fn is_probing(&self) -> bool {
        matches!(self.state, State::Probing { .. })
    }

    /// `needed` is the free amount below which the store needs its reserve.
    pub(crate) fn next(&mut self, now: Instant, free: u64, needed: u64) -> Step {
        match self.state {
            State::Probing { until, .. } if now < until => Step::Keep,
            State::Probing { expected_free, .. } if free >= expected_free => {
                *self = Self::new(self.probe);
                Step::Release
            }
            State::Probing { .. } => {
                self.state = State::Waiting { until: now + self.delay };
                self.delay = (self.delay * 2).min(MAX_PROBE_DELAY);
                Step::Keep
            }
            _ if free >= needed => {
                *self = Self::new(self.probe);
                Step::Keep
            }
            State::Waiting { until } if now < until => Step::Keep,
            State::Idle | State::Waiting { .. } => {
                // Half of it is left to the host's logs and the like.
                self.state = State::Probing { until: now + PROBE_PERIOD, expected_free: free + self.probe / 2 };
                Step::Probe
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which something is freed on a full disk whose writer stops at `writer_stops`.
    fn steps(writer_stops: u64) -> Vec<(u64, Step)> {
        let start = Instant::now();
        let mut planner = ReleasePlanner::new(10);
        let mut free = 0;
        let mut steps = Vec::new();

        for second in 0..600 {
            let step = planner.next(start + Duration::from_secs(second), free, 100);
            match step {
                Step::Keep => {}
                Step::Probe => free += 10,
                Step::Release => free += 200,
            }
            if second < writer_stops {
                free = 0;
            }
            steps.extend((step != Step::Keep).then_some((second, step)));
        }

        steps
    }

    #[test]
    fn reserve_is_released_once_a_probe_stays_free() {
        assert_eq!(steps(0), [(0, Step::Probe), (2, Step::Release)]);
        assert_eq!(steps(8), [(0, Step::Probe), (4, Step::Probe), (10, Step::Probe), (12, Step::Release)]);
    }

    #[test]
    fn writer_gets_only_a_few_probes() {
        let expected = [0, 4, 10, 20, 38, 72, 138, 268, 526].map(|second| (second, Step::Probe));

        assert_eq!(steps(u64::MAX), expected);
    }

    #[test]
    fn reserve_is_kept_while_there_is_room() {
        assert_eq!(ReleasePlanner::new(10).next(Instant::now(), 100, 100), Step::Keep);
    }
}
