//! Heartbeats on one stream, and their acknowledgement by the leader.

use crate::object_cache::Announcers;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Used while this node announces load balancer addresses, which fail over as soon as its heartbeats are missed.
const ANNOUNCER_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);

pub struct Heartbeats {
    node: String,
    announcers: watch::Receiver<Announcers>,
    /// Sequence numbers and send times of unacknowledged heartbeats.
    unacked: VecDeque<(u64, Instant)>,
    last_sequence: u64,
    last_sent: Instant,
}

impl Heartbeats {
    pub fn new(node: &str, announcers: watch::Receiver<Announcers>) -> Self {
        Self {
            node: node.to_owned(),
            announcers,
            unacked: VecDeque::new(),
            last_sequence: 0,
            last_sent: Instant::now(),
        }
    }

    fn interval(&mut self) -> Duration {
        let is_announcer = self.announcers.borrow_and_update().values().any(|node| *node == self.node);
        if is_announcer { ANNOUNCER_HEARTBEAT_INTERVAL } else { HEARTBEAT_INTERVAL }
    }

    /// Records a new heartbeat and returns its sequence number.
    pub fn next(&mut self) -> u64 {
        self.last_sequence += 1;
        self.last_sent = Instant::now();
        self.unacked.push_back((self.last_sequence, self.last_sent));
        self.last_sequence
    }

    /// Waits until the next heartbeat is due.
    pub async fn due(&mut self) {
        loop {
            let due = self.last_sent + self.interval();
            tokio::select! {
                () = tokio::time::sleep_until(due) => return,
                Ok(()) = self.announcers.changed() => {}
            }
        }
    }

    /// Acknowledges all heartbeats up to `sequence` and returns when the latest of them was sent.
    pub fn acknowledge(&mut self, sequence: u64) -> Option<Instant> {
        let mut sent_at = None;
        while self.unacked.front().is_some_and(|(number, _)| *number <= sequence) {
            sent_at = self.unacked.pop_front().map(|(_, at)| at);
        }
        sent_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn announcer_sends_heartbeats_faster_and_tracks_acks() {
        let announcers = watch::Sender::new(Announcers::new());
        let mut heartbeats = Heartbeats::new("n1", announcers.subscribe());
        let start = Instant::now();
        assert_eq!(heartbeats.next(), 1);
        heartbeats.due().await;
        assert_eq!(start.elapsed(), HEARTBEAT_INTERVAL);
        assert_eq!(heartbeats.next(), 2);
        announcers.send_modify(|all| drop(all.insert("192.0.2.1".parse().unwrap(), "n1".to_owned())));
        heartbeats.due().await;
        assert_eq!(start.elapsed(), HEARTBEAT_INTERVAL + ANNOUNCER_HEARTBEAT_INTERVAL);
        assert_eq!(heartbeats.next(), 3);
        assert_eq!(heartbeats.acknowledge(2), Some(start + HEARTBEAT_INTERVAL));
        assert_eq!(
            (heartbeats.acknowledge(2), heartbeats.acknowledge(3)),
            (None, Some(start + HEARTBEAT_INTERVAL + ANNOUNCER_HEARTBEAT_INTERVAL))
        );
    }
}
