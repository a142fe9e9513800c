//! Judges from probe responses which remote nodes are reachable. Pure.
//!
//! It counts rounds of probes and not time, so a pause of this process does not make every peer look dead.

use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Consecutive rounds without a response after which a node is unreachable.
const FAILURE_THRESHOLD: u32 = 5;
/// Consecutive rounds with a response after which it is reachable again, so that a lossy path does not flap.
const SUCCESS_THRESHOLD: u32 = 3;

/// A remote node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeTarget {
    pub cluster: String,
    pub node: String,
    /// Its tunnel address.
    pub address: IpAddr,
    pub pod_cidrs: Vec<IpNet>,
}

#[derive(Debug, Default)]
struct History {
    /// `None` for a new target, which gets no traffic until its first response.
    is_reachable: Option<bool>,
    responded_this_round: bool,
    failures: u32,
    successes: u32,
}

#[derive(Debug, Default)]
pub struct HealthTracker {
    targets: BTreeMap<IpAddr, (ProbeTarget, History)>,
}

impl HealthTracker {
    /// Replaces the targets. Unchanged ones keep their history.
    pub fn set_targets(&mut self, targets: Vec<ProbeTarget>) {
        let mut previous = std::mem::take(&mut self.targets);
        for target in targets {
            let kept = previous.remove(&target.address).filter(|(known, _)| *known == target);
            self.targets.insert(target.address, kept.unwrap_or_else(|| (target, History::default())));
        }
    }

    pub fn addresses(&self) -> Vec<IpAddr> {
        self.targets.keys().copied().collect()
    }

    pub fn reachable_cidrs(&self) -> BTreeSet<IpNet> {
        let reachable = self.targets.values().filter(|(_, history)| history.is_reachable == Some(true));
        reachable.flat_map(|(target, _)| target.pod_cidrs.iter().copied()).collect()
    }

    /// Returns the target if this response makes it reachable.
    pub fn record_response(&mut self, from: IpAddr) -> Option<&ProbeTarget> {
        let (target, history) = self.targets.get_mut(&from)?;
        if std::mem::replace(&mut history.responded_this_round, true) {
            return None;
        }

        history.failures = 0;
        history.successes = history.successes.saturating_add(1);
        match history.is_reachable {
            Some(true) => None,
            Some(false) if history.successes < SUCCESS_THRESHOLD => None,
            _ => {
                history.is_reachable = Some(true);
                Some(&*target)
            }
        }
    }

    /// Returns the targets that have become unreachable.
    pub fn end_round(&mut self) -> Vec<ProbeTarget> {
        let mut lost = Vec::new();
        for (target, history) in self.targets.values_mut() {
            if std::mem::take(&mut history.responded_this_round) {
                continue;
            }

            history.failures = history.failures.saturating_add(1);
            history.successes = 0;
            if history.failures >= FAILURE_THRESHOLD && history.is_reachable.replace(false) != Some(false) {
                lost.push(target.clone());
            }
        }

        lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(number: u8) -> ProbeTarget {
        let cidr: IpNet = format!("10.1.{number}.0/24").parse().unwrap();
        let cluster = "east".to_owned();
        let node = format!("n{number}");
        ProbeTarget { cluster, node, address: cidr.network(), pod_cidrs: vec![cidr] }
    }

    /// Takes each round's number of responses, and returns whether the target was reachable after each.
    fn verdicts(rounds: &str) -> String {
        let mut tracker = HealthTracker::default();
        tracker.set_targets(vec![target(1)]);
        let verdict = |responses: char| {
            for _ in 0..responses.to_digit(10).unwrap() {
                tracker.record_response(target(1).address);
            }
            tracker.end_round();
            if tracker.reachable_cidrs().is_empty() { '-' } else { '+' }
        };
        rounds.chars().map(verdict).collect()
    }

    #[test]
    fn new_node_is_reachable_with_its_first_response() {
        assert_eq!(verdicts("001"), "--+");
    }

    #[test]
    fn node_is_lost_after_five_rounds_and_returns_after_three() {
        assert_eq!(verdicts("100001000001101111"), "++++++++++------++");
    }

    #[test]
    fn burst_of_responses_counts_as_one_round() {
        assert_eq!(verdicts("1000009"), "+++++--");
    }

    #[test]
    fn history_survives_changes_of_other_targets() {
        let mut tracker = HealthTracker::default();
        tracker.set_targets(vec![target(1), target(2)]);
        for number in 1..=3 {
            assert_eq!(tracker.record_response(target(number).address).is_some(), number != 3);
        }
        tracker.set_targets(vec![target(2), target(3)]);
        assert_eq!(Vec::from_iter(tracker.reachable_cidrs()), target(2).pod_cidrs);
    }
}
