//! Decides whether a leadership transfer is requested again after the leader has changed. Pure.

use std::collections::BTreeSet;

/// A transfer that its successor misses costs an election, so it is repeated only a few times.
pub(super) const MAX_ATTEMPTS: usize = 3;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Send the request to the current leader.
    Request,
    /// No successor was named, and another member leads.
    Done,
    /// This successor has missed every attempt.
    GiveUp(u64),
}

/// The leaders that one request has been sent to.
#[derive(Debug, Default)]
pub(super) struct TransferAttempts {
    first_leader: Option<u64>,
    terms: BTreeSet<u64>,
}

impl TransferAttempts {
    pub(super) fn decide(&mut self, successor: Option<u64>, term: u64, leader: u64) -> Decision {
        let first_leader = *self.first_leader.get_or_insert(leader);
        self.terms.insert(term);
        match successor {
            // The new leader would transfer leadership again.
            None if leader != first_leader => Decision::Done,
            Some(successor) if successor != leader && self.terms.len() > MAX_ATTEMPTS => Decision::GiveUp(successor),
            _ => Decision::Request,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Decision::{Done, GiveUp, Request};
    use super::*;

    /// The decisions for a sequence of terms and their leaders.
    fn decide(successor: Option<u64>, leaders: &[(u64, u64)]) -> Vec<Decision> {
        let mut attempts = TransferAttempts::default();
        leaders.iter().map(|(term, leader)| attempts.decide(successor, *term, *leader)).collect()
    }

    #[test]
    fn named_successor_gets_an_attempt_in_each_of_three_terms() {
        let missed = decide(Some(4), &[(1, 1), (2, 2), (2, 2), (5, 1), (6, 3)]);
        assert_eq!(missed, [Request, Request, Request, Request, GiveUp(4)]);
        assert_eq!(decide(Some(4), &[(1, 1), (2, 2), (3, 1), (4, 4)]).last(), Some(&Request));
    }

    #[test]
    fn transfer_to_any_member_ends_with_the_first_other_leader() {
        assert_eq!(decide(None, &[(1, 1), (2, 1), (3, 2)]), [Request, Request, Done]);
    }
}
