//! openraft's configuration and the timing profiles.

use crate::config::{Profile, StoreConfig};
use openraft::{Config, SnapshotPolicy};
use std::time::Duration;

/// The idle heartbeat interval, as a multiple of the normal one.
const IDLE_HEARTBEAT_FACTOR: u32 = 3;

/// The timeouts and intervals of a profile.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timing {
    /// The normal heartbeat interval.
    pub(crate) heartbeat: Duration,
    /// The shortest election timeout.
    pub(crate) election_min: Duration,
    /// The longest election timeout.
    pub(crate) election_max: Duration,
    /// Timeout for one connection attempt.
    pub(crate) connect: Duration,
    /// A silent connection with open requests is probed after this time, and closed after the same time again.
    pub(crate) keepalive: Duration,
    /// Timeout for one ReadIndex request.
    pub(crate) read: Duration,
}

impl Timing {
    /// The heartbeat interval while every member responds promptly; see `member::heartbeats`.
    pub(crate) const fn idle_heartbeat(self) -> Duration {
        self.heartbeat.saturating_mul(IDLE_HEARTBEAT_FACTOR)
    }

    /// How much later than at the normal interval an idle leader's next heartbeat comes.
    ///
    /// Whatever infers a failure from silence allows for it: [`Self::first_campaign`], the suspension of heartbeats in
    /// `peers::quorum_loss`, and `member::watchdog`. `member::schedule` only needs a heartbeat near each of its checks.
    pub(crate) const fn idle_extension(self) -> Duration {
        self.idle_heartbeat().saturating_sub(self.heartbeat)
    }

    /// How long after hearing from a leader that may be alive the first follower campaigns. It is later than the shortest
    /// election timeout requires, so that the idle interval does not shorten the pause that a leader survives.
    pub(crate) fn first_campaign(self) -> Duration {
        self.lease() + self.election_min + self.idle_extension()
    }

    /// How long after hearing from a leader every ordinary voter has campaigned.
    pub(crate) fn last_campaign(self) -> Duration {
        self.lease() + self.election_max
    }

    /// The time within which a live member responds to a heartbeat.
    pub(crate) fn heartbeat_round(self) -> Duration {
        self.heartbeat * 5
    }

    /// A member counts as unresponsive after this long without a heartbeat response.
    pub(crate) fn unresponsive_after(self) -> Duration {
        self.election_max * 6
    }

    /// How long after hearing from its leader a member neither votes nor campaigns; openraft's `leader_lease`.
    pub(crate) fn lease(&self) -> Duration {
        self.election_max
    }

    /// How long after hearing from a leader a tiebreaker does not campaign. Ordinary voters do within two leases.
    /// Longer election timeouts cannot be used, because openraft derives the lease from them.
    pub(crate) fn tiebreaker_delay(&self) -> Duration {
        self.lease() * 5 / 2
    }

    /// A leader's first suspension of heartbeats after quorum loss: a follower's lease and its longest election timeout.
    pub(crate) fn heartbeat_suspension(&self) -> Duration {
        self.last_campaign()
    }

    pub(crate) const fn from_profile(profile: Profile) -> Self {
        match profile {
            Profile::Lan => Self {
                heartbeat: Duration::from_millis(30),
                election_min: Duration::from_millis(80),
                election_max: Duration::from_millis(160),
                connect: Duration::from_millis(250),
                keepalive: Duration::from_millis(500),
                read: Duration::from_millis(500),
            },
            Profile::Wan => Self {
                heartbeat: Duration::from_millis(150),
                election_min: Duration::from_millis(600),
                election_max: Duration::from_millis(1200),
                connect: Duration::from_millis(1500),
                keepalive: Duration::from_millis(2000),
                read: Duration::from_millis(2000),
            },
        }
    }
}

/// Builds and validates openraft's configuration.
pub(crate) fn raft_config(config: &StoreConfig) -> Result<Config, openraft::ConfigError> {
    let timing = Timing::from_profile(config.profile);
    let millis = |duration: Duration| duration.as_millis() as u64;

    Config {
        cluster_name: config.cluster_id.clone(),
        heartbeat_interval: millis(timing.heartbeat),
        election_timeout_min: millis(timing.election_min),
        election_timeout_max: millis(timing.election_max),
        // `member::heartbeats` sends the heartbeats.
        enable_tick: false,
        // `member::election_timer` switches this.
        enable_elect: false,
        // `peers::quorum_loss` does this instead.
        quorum_loss_probe_interval: None,
        enable_pre_vote: Some(true),
        // A restarted leader stands for election again: its old leadership ended with its process.
        enable_leader_restore: Some(false),
        // A member that lost its disk returns under the same ID; see `member::bootstrap` for why that is safe.
        allow_log_reversion: Some(true),
        max_payload_entries: 512,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_every),
        // openraft must not purge: it accounts neither for bytes nor for snapshots in transit; see
        // `member::compact_log`.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: config.snapshot_every * 4,
        purge_batch_size: (config.snapshot_every / 16).max(1),
        backoff: Some("20ms 40ms ...80ms".into()),
        ..Config::default()
    }
    .validate()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_campaign_allows_for_the_idle_interval() {
        for (profile, expected) in [(Profile::Lan, [90, 60, 300]), (Profile::Wan, [450, 300, 2100])] {
            let timing = Timing::from_profile(profile);
            let derived = [timing.idle_heartbeat(), timing.idle_extension(), timing.first_campaign()];

            assert_eq!(derived, expected.map(Duration::from_millis), "{profile:?}");
        }
    }
}
