//! Heartbeats and retry timers of one stream to a master.

use super::host::Host;
use raftsman_api::heartbeat;
use raftsman_proto::v1::node_message::Message as Up;
use raftsman_proto::v1::{Heartbeat, HeartbeatAck};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// Failed reports and token requests are repeated after this.
const RESEND_DELAY: Duration = Duration::from_secs(1);

/// The state of one stream.
pub(super) struct Session {
    pub(super) master: usize,
    pub(super) is_welcomed: bool,
    pub(super) is_synced: bool,
    /// The last heartbeat's sequence number.
    sequence: u64,
    /// Sequence numbers and send times of unacknowledged heartbeats.
    unacked: VecDeque<(u64, Instant)>,
    pub(super) next_heartbeat: Instant,
    /// When the next heartbeat is due at the shortest interval, if the last one is acknowledged.
    next_aligned: Instant,
    /// When failed requests are repeated.
    pub(super) resend_at: Option<Instant>,
}

impl Session {
    pub(super) fn new(master: usize) -> Self {
        Self {
            master,
            is_welcomed: false,
            is_synced: false,
            sequence: 0,
            unacked: VecDeque::new(),
            next_heartbeat: Instant::now(),
            next_aligned: Instant::now(),
            resend_at: None,
        }
    }

    pub(super) fn heartbeat(&mut self, host: &Host) -> Up {
        let aligned_delay = host.clock.aligned_delay();
        let now = Instant::now();

        self.sequence += 1;
        self.unacked.push_back((self.sequence, now));
        self.next_heartbeat = now + heartbeat::retry_delay(host.interval());
        self.next_aligned = now + aligned_delay;

        Up::Heartbeat(Heartbeat { sequence: self.sequence })
    }

    pub(super) fn acknowledge(&mut self, ack: &HeartbeatAck, host: &Host) {
        let Some(&(_, sent)) = self.unacked.iter().find(|(sequence, _)| *sequence == ack.sequence) else { return };
        self.unacked.retain(|(sequence, _)| *sequence > ack.sequence);
        let interval = heartbeat::from_millis(ack.interval_ms);
        host.renewals.lock().heartbeat_acknowledged(sent, interval);

        if !self.unacked.is_empty() {
            return;
        }

        self.next_heartbeat = if interval == heartbeat::MIN_INTERVAL {
            self.next_aligned
        } else if self.sequence == 1 {
            // A random phase, because real nodes do not start in step.
            sent + interval.mul_f64(rand::random())
        } else {
            sent + interval
        };
    }

    pub(super) fn schedule_resend(&mut self) {
        self.resend_at = self.resend_at.or(Some(Instant::now() + RESEND_DELAY));
    }
}
