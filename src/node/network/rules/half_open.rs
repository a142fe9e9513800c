//! Schedules the conntrack cleanup of half-open connections to removed endpoints.

use crate::rules::model::Ruleset;
use crate::rules::stale::StaleFlows;

/// Frontends that lost endpoints, in two generations. An endpoint may still reply to what was sent just before its
/// removal, so only flows that stay unreplied for a whole tick are deleted.
#[derive(Debug, Default)]
pub struct HalfOpenQueue {
    young: StaleFlows,
    old: StaleFlows,
    ticking: bool,
}

impl HalfOpenQueue {
    /// Queues a change that has just been committed.
    pub fn add(&mut self, stale: StaleFlows) {
        if !stale.is_empty() {
            self.young.extend(stale);
        }
    }

    /// Exempts endpoints that were added after the queued changes, whose handshakes would otherwise be interrupted.
    pub fn allow(&mut self, later: &Ruleset) {
        self.young.allow(later);
        self.old.allow(later);
    }

    /// Returns `true` if the caller must start the ticker: work is queued and none is running.
    pub fn start_ticking(&mut self) -> bool {
        let should_start = !self.ticking && !self.young.is_empty();
        self.ticking |= should_start;
        should_start
    }

    /// Returns what has waited for a whole tick, possibly empty. `None` means that the queue is empty and the ticker
    /// should stop.
    pub fn tick(&mut self) -> Option<StaleFlows> {
        self.ticking = !(self.young.is_empty() && self.old.is_empty());
        self.ticking.then(|| std::mem::replace(&mut self.old, std::mem::take(&mut self.young)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interface::Protocol;
    use crate::nft::Flow;
    use crate::rules::model::{Frontend, Slot};

    fn lost(port: u16) -> StaleFlows {
        let frontend = Frontend { address: None, protocol: Protocol::Tcp, port };
        let mut old = Ruleset::default();
        old.slots.insert(Slot { frontend, index: 0 }, "10.244.1.2:80".parse().unwrap());
        StaleFlows::between(&old, &Ruleset::default(), "10.89.0.21".parse().unwrap()).unwrap()
    }

    #[test]
    fn handshake_with_an_endpoint_that_was_added_meanwhile_is_kept() {
        let handshake = |endpoint: &str| Flow {
            protocol: 6,
            source: "10.244.0.9:40000".parse().unwrap(),
            destination: "10.89.0.21:1".parse().unwrap(),
            reply_source: endpoint.parse().unwrap(),
            reply_destination: "10.244.0.9:40000".parse().unwrap(),
            seen_reply: false,
        };
        let with_endpoint = |endpoint: &str| {
            let frontend = Frontend { address: None, protocol: Protocol::Tcp, port: 1 };
            let mut rules = Ruleset::default();
            rules.slots.insert(Slot { frontend, index: 0 }, endpoint.parse().unwrap());
            rules
        };

        let mut half_open = HalfOpenQueue::default();
        half_open.add(lost(1));
        half_open.allow(&with_endpoint("10.244.1.3:80"));
        half_open.tick();
        half_open.allow(&with_endpoint("10.244.1.4:80"));

        let due = half_open.tick().unwrap();
        assert!(due.is_stale(&handshake("10.244.1.2:80")));
        assert!(!due.is_stale(&handshake("10.244.1.3:80")));
        assert!(!due.is_stale(&handshake("10.244.1.4:80")));
    }

    #[test]
    fn each_change_waits_for_a_whole_tick() {
        let mut half_open = HalfOpenQueue::default();
        half_open.add(StaleFlows::default());
        assert!(!half_open.start_ticking(), "nothing is queued");

        half_open.add(lost(1));
        assert!(half_open.start_ticking() && !half_open.start_ticking(), "only one ticker starts");
        assert_eq!(half_open.tick(), Some(StaleFlows::default()));

        half_open.add(lost(2));
        assert!(!half_open.start_ticking());
        assert_eq!(half_open.tick(), Some(lost(1)));
        assert_eq!(half_open.tick(), Some(lost(2)));
        assert_eq!(half_open.tick(), None);

        half_open.add(lost(3));
        assert!(half_open.start_ticking(), "the ticker restarts");
    }
}
