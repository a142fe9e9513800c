//! Keeps node streams off a tiebreaker, except as a last resort.
//!
//! A node that is rejected tries every other master before it returns. So a tiebreaker rejects a node's first attempt
//! and accepts its second. This needs no support from the node, and also serves one that reaches no other master.
//! Lease renewals are never rejected: they keep such a node Ready while it has no stream.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Longer than a node of a small cluster takes to try all other masters.
const MIN_RETURN_WINDOW: Duration = Duration::from_secs(20);
/// In a large cluster, a node backs off for up to half a heartbeat interval after each attempt.
const RETURN_WINDOW_INTERVALS: u32 = 10;

/// The nodes that were recently sent to other masters.
#[derive(Debug, Default)]
pub struct NodeRedirects(Mutex<HashMap<String, Instant>>);

impl NodeRedirects {
    /// Whether to reject this attempt to open a stream. `interval` is the nodes' heartbeat interval.
    pub(crate) fn should_redirect(&self, node: &str, interval: Duration, now: Instant) -> bool {
        let window = MIN_RETURN_WINDOW.max(interval * RETURN_WINDOW_INTERVALS);
        let is_recent = |at: &Instant| now.saturating_duration_since(*at) < window;

        let mut redirected = self.0.lock();
        if redirected.get(node).is_some_and(is_recent) {
            return false;
        }

        // Expired entries are removed before the map would grow.
        if redirected.len() == redirected.capacity() {
            redirected.retain(|_, at| is_recent(at));
        }
        redirected.insert(node.to_owned(), now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_api::heartbeat::{MAX_INTERVAL, MIN_INTERVAL, reconnect_delay};

    #[test]
    fn only_a_node_that_returns_soon_is_accepted() {
        let redirects = NodeRedirects::default();
        let start = Instant::now();
        let attempt =
            |node, seconds| redirects.should_redirect(node, MIN_INTERVAL, start + Duration::from_secs(seconds));
        assert_eq!([attempt("n1", 0), attempt("n2", 1), attempt("n1", 2)], [true, true, false]);
        assert_eq!([attempt("n2", 60), attempt("n2", 61)], [true, false]);
    }

    #[test]
    fn node_that_backs_off_in_a_large_cluster_is_accepted() {
        let redirects = NodeRedirects::default();
        let start = Instant::now();
        let five_attempts = reconnect_delay(MAX_INTERVAL, u32::MAX, 1.0) * 5;
        assert!(redirects.should_redirect("n1", MAX_INTERVAL, start));
        assert!(!redirects.should_redirect("n1", MAX_INTERVAL, start + five_attempts));
    }
}
