//! openraft's configuration and the timing profiles.

use crate::config::{Profile, StoreConfig};
use openraft::{Config, SnapshotPolicy};
use std::time::Duration;

/// The timeouts and intervals of a profile; plain numbers are milliseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timing {
    pub(crate) heartbeat: u64,
    pub(crate) election: (u64, u64),
    /// Timeout for one connection attempt.
    pub(crate) connect: Duration,
    /// A silent connection with open requests is probed after this time, and closed after the same time again.
    pub(crate) keepalive: Duration,
    /// Timeout for one ReadIndex request.
    pub(crate) read: Duration,
}

impl Timing {
    /// The heartbeat interval while every member responds promptly; see `member::heartbeats`.
    pub(crate) fn idle_heartbeat(self) -> Duration {
        Duration::from_millis(self.heartbeat * 3)
    }

    /// How long after hearing from a leader that may be alive the first follower campaigns. It is later than the shortest
    /// election timeout requires, so that the idle interval does not shorten the pause that a leader survives.
    pub(crate) fn first_campaign(self) -> Duration {
        self.lease() + Duration::from_millis(self.election.0 - self.heartbeat) + self.idle_heartbeat()
    }

    /// How long after hearing from a leader every ordinary voter has campaigned.
    pub(crate) fn last_campaign(self) -> Duration {
        self.lease() + Duration::from_millis(self.election.1)
    }

    /// The time within which a live member responds to a heartbeat.
    pub(crate) fn heartbeat_round(self) -> Duration {
        Duration::from_millis(self.heartbeat * 5)
    }

    /// A member counts as unresponsive after this long without a heartbeat response.
    pub(crate) fn unresponsive_after(self) -> Duration {
        Duration::from_millis(self.election.1 * 6)
    }

    /// How long after hearing from its leader a member neither votes nor campaigns; openraft's `leader_lease`.
    pub(crate) fn lease(&self) -> Duration {
        Duration::from_millis(self.election.1)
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

    /// By how much Raft may overestimate the time at which a member last followed; see `peers::in_flight`.
    pub(crate) fn max_redating(&self) -> Duration {
        self.lease() / 8
    }

    pub(crate) fn from_profile(profile: Profile) -> Self {
        match profile {
            Profile::Lan => Self {
                heartbeat: 30,
                election: (80, 160),
                connect: Duration::from_millis(250),
                keepalive: Duration::from_millis(500),
                read: Duration::from_millis(500),
            },
            Profile::Wan => Self {
                heartbeat: 150,
                election: (600, 1200),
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
    Config {
        cluster_name: config.cluster_id.clone(),
        heartbeat_interval: timing.heartbeat,
        election_timeout_min: timing.election.0,
        election_timeout_max: timing.election.1,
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
        backoff: "20ms 40ms ...80ms".into(),
        ..Config::default()
    }
    .validate()
}
