//! Heartbeats on one stream, and their acknowledgement by the leader.

use raftsman_api::heartbeat::{self, MIN_INTERVAL};
use raftsman_sys::boottime;
use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;
use tokio::time::Instant;

/// Used while this node announces load balancer addresses, which fail over as soon as its heartbeats are missed.
const ANNOUNCER_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);

/// When a heartbeat was sent.
#[derive(Debug, Clone, Copy)]
pub struct Sent {
    pub at: Instant,
    /// On the clock of the fencing lease.
    pub boottime: Duration,
}

pub struct Heartbeats {
    /// This node's load balancer addresses.
    announced: watch::Receiver<BTreeSet<IpAddr>>,
    /// Sequence numbers and send times of unacknowledged heartbeats.
    unacked: VecDeque<(u64, Sent)>,
    last_sequence: u64,
    last_sent: Instant,
    /// The same moment, counted from the Unix epoch.
    last_sent_wall_clock: Duration,
    /// As the leader last chose it.
    interval: Duration,
    /// For [`heartbeat::first_delay`].
    phase: f64,
}

impl Heartbeats {
    pub fn new(announced: watch::Receiver<BTreeSet<IpAddr>>, interval: Duration) -> Self {
        Self {
            announced,
            unacked: VecDeque::new(),
            last_sequence: 0,
            last_sent: Instant::now(),
            last_sent_wall_clock: Duration::ZERO,
            interval,
            phase: rand::random(),
        }
    }

    pub fn set_interval(&mut self, interval: Duration) {
        self.interval = interval;
    }

    /// Whether the interval is longer than in a small cluster.
    pub fn is_scaled(&self) -> bool {
        self.interval > MIN_INTERVAL
    }

    fn is_announcer(&mut self) -> bool {
        !self.announced.borrow_and_update().is_empty()
    }

    /// The node fails over to another master after receiving nothing for this long.
    pub fn idle_timeout(&mut self) -> Duration {
        heartbeat::idle_timeout(if self.is_announcer() { MIN_INTERVAL } else { self.interval })
    }

    /// The time from the last heartbeat to the next.
    fn delay(&mut self) -> Duration {
        if self.is_announcer() {
            ANNOUNCER_HEARTBEAT_INTERVAL
        } else if !self.unacked.is_empty() {
            heartbeat::retry_delay(self.interval)
        } else if !self.is_scaled() {
            heartbeat::aligned_delay(self.last_sent_wall_clock)
        } else if self.last_sequence == 1 {
            heartbeat::first_delay(self.interval, self.phase)
        } else {
            self.interval
        }
    }

    /// Records a new heartbeat and returns its sequence number.
    pub fn next(&mut self) -> u64 {
        self.last_sequence += 1;
        // In this order, so that the next heartbeat is never due just before its multiple of the period.
        self.last_sent_wall_clock = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.last_sent = Instant::now();
        self.unacked.push_back((self.last_sequence, Sent { at: self.last_sent, boottime: boottime() }));
        self.last_sequence
    }

    /// Waits until the next heartbeat is due.
    pub async fn due(&mut self) {
        loop {
            let due = self.last_sent + self.delay();
            tokio::select! {
                () = tokio::time::sleep_until(due) => return,
                Ok(()) = self.announced.changed() => {}
            }
        }
    }

    /// Acknowledges all heartbeats up to `sequence` and returns when the latest of them was sent.
    pub fn acknowledge(&mut self, sequence: u64) -> Option<Sent> {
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
        let announced = watch::Sender::new(BTreeSet::new());
        let mut heartbeats = Heartbeats::new(announced.subscribe(), MIN_INTERVAL);
        let start = Instant::now();

        assert_eq!(heartbeats.next(), 1);
        heartbeats.due().await;
        assert_eq!(start.elapsed(), MIN_INTERVAL);
        assert_eq!(heartbeats.next(), 2);

        announced.send_replace(["192.0.2.1".parse().unwrap()].into());
        heartbeats.due().await;
        assert_eq!(start.elapsed(), MIN_INTERVAL + ANNOUNCER_HEARTBEAT_INTERVAL);
        assert_eq!(heartbeats.next(), 3);

        let mut acknowledge = |sequence| heartbeats.acknowledge(sequence).map(|sent| sent.at);
        assert_eq!(acknowledge(2), Some(start + MIN_INTERVAL));
        assert_eq!((acknowledge(2), acknowledge(3)), (None, Some(start + MIN_INTERVAL + ANNOUNCER_HEARTBEAT_INTERVAL)));
    }

    #[tokio::test(start_paused = true)]
    async fn nodes_of_a_small_cluster_send_together_and_within_the_interval() {
        let announced = watch::Sender::new(BTreeSet::new());
        let mut heartbeats = Heartbeats::new(announced.subscribe(), MIN_INTERVAL);
        let period_start = heartbeat::ALIGNED_PERIOD * 1_900_000_000;

        for offset in (0..950_000).step_by(997).map(Duration::from_micros) {
            let sequence = heartbeats.next();
            heartbeats.last_sent_wall_clock = period_start + offset;
            heartbeats.acknowledge(sequence);

            assert_eq!(offset + heartbeats.delay(), heartbeat::ALIGNED_PERIOD);
            assert!(heartbeats.delay() < MIN_INTERVAL);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn long_interval_applies_only_after_an_acknowledgement() {
        let announced = watch::Sender::new(BTreeSet::new());
        let mut heartbeats = Heartbeats::new(announced.subscribe(), heartbeat::MAX_INTERVAL);
        heartbeats.phase = 0.5;

        for acknowledged_delay in [5500, 10_000] {
            let sequence = heartbeats.next();
            assert_eq!(heartbeats.delay(), Duration::from_millis(2500));
            heartbeats.acknowledge(sequence);
            assert_eq!(heartbeats.delay(), Duration::from_millis(acknowledged_delay));
        }
        assert_eq!(heartbeats.idle_timeout(), Duration::from_secs(16));

        announced.send_replace(["192.0.2.1".parse().unwrap()].into());
        assert_eq!(heartbeats.delay(), ANNOUNCER_HEARTBEAT_INTERVAL);
        assert_eq!(heartbeats.idle_timeout(), Duration::from_millis(2500));
    }
}
