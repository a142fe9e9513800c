//! Decides which responses of an append stream may be passed to Raft, to keep the leader lease safe.
//!
//! Raft attributes a response to the newest request that ends at the same log ID, and assumes that the follower was
//! following when that request was made. A commit-only request ends at the same log ID as its predecessor. If it is
//! made while the predecessor's response is in flight, it *redates* that response. The response may be very old:
//! messages held up by a partition arrive when it heals, and by then another member may lead. This member would then
//! assume that it still leads, and serve reads without a quorum ([`crate::member::Lease`]).
//!
//! So a redated response is delivered only if it arrived promptly. Otherwise it is dropped in favour of the next one,
//! which carries the same information.

use crate::rt::Instant;
use std::collections::VecDeque;
use std::time::Duration;

/// The outstanding requests of a stream. Responses arrive in request order.
#[derive(Debug)]
pub(super) struct InFlightAppends {
    max_delay: Duration,
    requests: VecDeque<Request>,
}

#[derive(Debug)]
struct Request {
    /// No later than the time of sending.
    created: Instant,
    /// A later request ends at the same log ID.
    redated: bool,
}

impl InFlightAppends {
    pub(super) fn new(max_delay: Duration) -> Self {
        Self { max_delay, requests: VecDeque::new() }
    }

    /// Records a request that is about to be sent.
    pub(super) fn push(&mut self, now: Instant) {
        self.requests.push_back(Request { created: now, redated: false });
    }

    /// Records that Raft made a request ending at the same log ID as the newest one, whether or not it will be sent.
    pub(super) fn redate(&mut self) {
        self.requests.iter_mut().for_each(|request| request.redated = true);
    }

    /// Records the next response, and returns whether to deliver it to Raft.
    pub(super) fn on_response(&mut self, now: Instant) -> bool {
        self.requests.pop_front().is_none_or(|request| !request.redated || now <= request.created + self.max_delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_late_response_of_redated_request() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let mut in_flight = InFlightAppends::new(Duration::from_millis(20));

        in_flight.push(at(0));
        assert!(in_flight.on_response(at(500)), "no request was made since");

        in_flight.push(at(600));
        in_flight.redate();
        in_flight.push(at(601));
        assert!(in_flight.on_response(at(620)), "the response was prompt");
        assert!(in_flight.on_response(at(700)));

        in_flight.push(at(800));
        in_flight.redate();
        in_flight.push(at(810));
        assert!(!in_flight.on_response(at(821)));
        assert!(in_flight.on_response(at(822)), "the next response carries the same information");
    }
}
