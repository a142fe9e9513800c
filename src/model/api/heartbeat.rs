//! The heartbeat interval, which the leader chooses by the number of nodes, and the timeouts that follow from it.

use jiff::Timestamp;
use std::time::Duration;

/// The interval of a small cluster.
pub const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The kubelet's interval.
pub const MAX_INTERVAL: Duration = Duration::from_secs(10);

/// At the shortest interval, nodes send at the multiples of this period on their wall clocks. A master then relays all their
/// heartbeats in one request, which costs the leader one quorum round. A wrong clock only forfeits that saving.
///
/// Shorter than the interval, because a master pings a connection that has been silent for one second.
pub const ALIGNED_PERIOD: Duration = Duration::from_millis(950);

/// At the shortest interval, a node calls `Renew` once its last acknowledged heartbeat is this old. The call then reaches
/// the leader before it marks the node as unresponsive, at 1.45 s.
pub const FALLBACK_AFTER: Duration = Duration::from_millis(1200);
/// It keeps calling until acknowledgements have been on time for this long, so that a slow stream does not cause a TLS
/// handshake every second.
pub const FALLBACK_HOLD_DOWN: Duration = Duration::from_secs(5);

/// The interval grows by a second for each this many nodes.
const NODES_PER_SECOND: usize = 300;
/// A node is lost after this many intervals without a heartbeat.
const INTERVALS_PER_GRACE_PERIOD: u32 = 5;

const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// The interval for this many nodes, unless the configuration bounds it.
pub fn interval_for(nodes: usize) -> Duration {
    from_seconds(u64::try_from(nodes.div_ceil(NODES_PER_SECOND)).unwrap_or(u64::MAX))
}

/// The longest interval that a fencing deadline and a configured grace period allow.
///
/// When the masters fail, a node's last renewal may be one interval old, and its witnesses vouch only after
/// [`overdue_after`] more. The rest of the deadline is left for collecting their vouches.
pub fn max_interval(fencing_deadline: Duration, grace_period: Option<Duration>) -> Duration {
    let deadline = fencing_deadline.as_secs();
    let by_deadline = (deadline / 3).min(deadline.saturating_sub(3) / 2);
    let by_grace = grace_period.map_or(u64::MAX, |grace| (grace / INTERVALS_PER_GRACE_PERIOD).as_secs());
    from_seconds(by_deadline.min(by_grace))
}

/// The interval in a master's response.
pub fn from_millis(millis: u64) -> Duration {
    from_seconds(millis / 1000)
}

fn from_seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds).clamp(MIN_INTERVAL, MAX_INTERVAL)
}

/// A node is lost after this long without a heartbeat. It exceeds `configured` only while nodes may still use an interval from
/// before that setting.
pub fn grace_period(interval: Duration, configured: Option<Duration>) -> Duration {
    match configured {
        Some(configured) if interval <= MIN_INTERVAL => configured,
        _ => (interval * INTERVALS_PER_GRACE_PERIOD).max(configured.unwrap_or_default()),
    }
}

/// What is left of a silent node's grace period. Silence before its Node was `created` does not count.
pub fn remaining_grace(
    grace_period: Duration,
    silence: Duration,
    created: Option<Timestamp>,
    now: Timestamp,
) -> Duration {
    // A creation time well in the future comes from a wrong clock, and says nothing about the Node's age.
    let horizon = now.checked_add(grace_period).unwrap_or(now);
    let created = created.filter(|created| *created <= horizon);
    let age = created.map_or(silence, |created| Duration::try_from(now.duration_since(created)).unwrap_or_default());

    grace_period.saturating_sub(silence.min(age))
}

/// The time from `wall_clock`, counted from the Unix epoch, to the next multiple of [`ALIGNED_PERIOD`].
pub fn aligned_delay(wall_clock: Duration) -> Duration {
    let elapsed = wall_clock.as_nanos() % ALIGNED_PERIOD.as_nanos();

    ALIGNED_PERIOD - Duration::from_nanos(u64::try_from(elapsed).unwrap_or_default())
}

/// After this long without a heartbeat or renewal, one has certainly been missed.
pub fn overdue_after(interval: Duration) -> Duration {
    interval + Duration::from_secs(1)
}

/// The time from an unacknowledged heartbeat to the next. It grows too, or a slow leader would get ten times the load.
pub fn retry_delay(interval: Duration) -> Duration {
    (interval / 4).max(MIN_INTERVAL)
}

/// The time from a stream's first heartbeat to its second. `random`, from 0 to 1, spreads nodes that connected together.
pub fn first_delay(interval: Duration, random: f64) -> Duration {
    MIN_INTERVAL + interval.saturating_sub(MIN_INTERVAL).mul_f64(random)
}

/// A node fails over to another master after receiving nothing for this long.
pub fn idle_timeout(interval: Duration) -> Duration {
    interval * 3 / 2 + Duration::from_secs(1)
}

/// The pause before a node's next stream, after every master has failed `rounds` times in a row. It grows with the
/// interval, so that the nodes of a large cluster do not keep overloaded masters busy with handshakes. `random` is from
/// 0 to 1.
pub fn reconnect_delay(interval: Duration, rounds: u32, random: f64) -> Duration {
    if rounds == 0 {
        return Duration::ZERO;
    }
    let limit = INITIAL_BACKOFF.saturating_mul(1 << rounds.min(6)).min(MAX_BACKOFF);
    limit.mul_f64((interval.as_secs_f64() / 2.0).max(1.0) * (1.0 + random) / 2.0)
}

/// The jitter that a large cluster adds to the pause between two calls of `Renew`, once every master has failed.
/// `random` is from 0 to 1.
pub fn renewal_jitter(interval: Duration, random: f64) -> Duration {
    interval.saturating_sub(MIN_INTERVAL).mul_f64(random / 4.0)
}

/// The age of the last renewal at which a node calls `Renew`, the fallback for heartbeats. `None` at [`MIN_INTERVAL`],
/// where the age of the last acknowledged heartbeat decides instead.
pub fn renewal_fallback_after(interval: Duration) -> Option<Duration> {
    (interval > MIN_INTERVAL).then(|| interval * 3 / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn interval_grows_with_the_number_of_nodes() {
        let intervals = [0, 300, 301, 1500, 2700, 2701, 5000].map(|nodes| interval_for(nodes).as_secs());
        assert_eq!(intervals, [1, 1, 2, 5, 9, 10, 10]);
        assert_eq!([0, 4000, u64::MAX].map(from_millis), [1, 4, 10].map(seconds));
    }

    #[test]
    fn small_cluster_has_fixed_timing() {
        let interval = interval_for(300);
        assert_eq!(grace_period(interval, None), seconds(5));
        assert_eq!(overdue_after(interval), seconds(2));
        assert_eq!((retry_delay(interval), first_delay(interval, 0.3)), (seconds(1), seconds(1)));
        assert_eq!(idle_timeout(interval), Duration::from_millis(2500));
        assert_eq!(renewal_fallback_after(interval), None);
    }

    #[test]
    fn configured_grace_period_is_honoured_and_bounds_the_interval() {
        for (grace, interval) in [(2, 1), (5, 1), (9, 1), (10, 2), (40, 8), (300, 10)] {
            let configured = Some(seconds(grace));
            assert_eq!(max_interval(seconds(30), configured), seconds(interval));
            assert_eq!(grace_period(seconds(interval), configured), seconds(grace));
        }
        assert_eq!(grace_period(MAX_INTERVAL, Some(seconds(5))), seconds(50), "nodes still use an earlier interval");
    }

    #[test]
    fn backoff_starts_after_a_round_of_failures_and_grows_with_the_interval() {
        assert_eq!(reconnect_delay(MAX_INTERVAL, 0, 1.0), Duration::ZERO);
        let millis = |interval| [0.0, 1.0].map(|random| reconnect_delay(interval, u32::MAX, random).as_millis());
        assert_eq!([MIN_INTERVAL, MAX_INTERVAL].map(millis), [[500, 1000], [2500, 5000]]);
        assert_eq!([MIN_INTERVAL, MAX_INTERVAL].map(|interval| renewal_jitter(interval, 1.0).as_millis()), [0, 2250]);
    }

    #[test]
    fn every_deadline_leaves_time_for_vouches() {
        for deadline in (5..=60).map(seconds) {
            let interval = max_interval(deadline, None);
            assert!(interval + overdue_after(interval) + seconds(2) <= deadline, "{deadline:?}");
        }
    }
}
