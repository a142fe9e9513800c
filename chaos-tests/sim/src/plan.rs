//! The parameters of a run, derived from its seed.

use raftsman_store::sim::{NetworkFaults, SimRng};
use std::time::Duration;

#[derive(Debug, Clone)]
pub struct Plan {
    /// Number of members.
    pub size: u64,
    /// How long faults are injected.
    pub fault_period: Duration,
    pub max_fault_interval: Duration,
    /// Number of concurrent clients.
    pub clients: u64,
    /// Number of keys that the clients use.
    pub keys: u64,
    pub watchers: u64,
    /// See `StoreConfig::snapshot_every`.
    pub snapshot_every: u64,
    /// See `StoreConfig::snapshot_bytes`.
    pub snapshot_bytes: u64,
    /// See `StoreConfig::log_bytes`.
    pub log_bytes: u64,
    /// See `StoreConfig::snapshot_rate`.
    pub snapshot_rate: u64,
    /// Bytes of log entries in memory.
    pub log_cache: usize,
    /// Whether log entries are read back from slow disks, so that any member, even the leader, may be the last to apply one.
    pub slow_apply: bool,
    /// Number of changes kept in the history.
    pub history: usize,
    /// Whether the leader serves lease reads. If so, clock faults stay within the lease's assumptions.
    pub leases: bool,
    /// See `StoreConfig::max_proposals`.
    pub max_proposals: usize,
    /// Whether to use the timing profile for masters that are far apart.
    pub wan: bool,
    /// The baseline network conditions.
    pub weather: NetworkFaults,
    /// Relative weight of each fault kind.
    pub weights: [u64; super::faults::KINDS],
}

impl Plan {
    pub fn from_seed(seed: u64) -> Self {
        let mut rng = SimRng::new(seed ^ 0x5eed_0000_0000_0001);
        let mut one_of = |values: &[u64]| rng.pick(values).copied().unwrap_or(1);
        let size = one_of(&[1, 2, 3, 3, 3, 3, 3, 4, 5, 5, 7]);
        let snapshot_every = one_of(&[16, 32, 64, 256, 20_000]);
        let history = one_of(&[100, 100_000, 100_000]) as usize;
        let log_cache = one_of(&[1_000, 1 << 20]) as usize;
        let slow_apply = seed % 4 == 2;

        let wan = one_of(&[0, 0, 0, 0, 1]) == 1;
        let max_latency = if wan { one_of(&[40, 100]) } else { one_of(&[1, 3, 10, 40]) };
        let weather = NetworkFaults {
            min_delay_ms: 0,
            max_delay_ms: max_latency,
            loss_ppm: one_of(&[0, 0, 2_000, 20_000]),
            duplicate_ppm: one_of(&[0, 10_000, 100_000]),
            reset_ppm: one_of(&[0, 1_000, 10_000]),
        };

        let leases = one_of(&[0, 1, 1, 1]) == 1;
        // A duplicated request gets only one response, so "full" would not mean that nothing was done.
        let max_proposals = if weather.duplicate_ppm == 0 { one_of(&[1, 3, 4_096]) } else { 4_096 } as usize;

        // Some runs use only a few fault kinds, so that those overlap often.
        let weights = std::array::from_fn(|_| one_of(&[0, 1, 1, 4]));
        let fault_period = Duration::from_millis(rng.range(5_000..25_000));
        let max_fault_interval = Duration::from_millis(rng.range(100..1_500));
        let clients = rng.range(2..7);
        let keys = rng.range(1..5);
        let watchers = rng.range(1..4);

        let mut one_of = |values: &[u64]| rng.pick(values).copied().unwrap_or(1);
        // A log segment is 64 KiB, so with the small values every purgeable segment is purged.
        let snapshot_bytes = one_of(&[20_000, 200_000, 64 << 20, 64 << 20]);
        let log_bytes = snapshot_bytes * one_of(&[1, 4, 16]);
        let snapshot_rate = one_of(&[100_000, 1_000_000, 64 << 20, 64 << 20]);

        Self {
            size,
            fault_period,
            max_fault_interval,
            clients,
            keys,
            watchers,
            snapshot_every,
            snapshot_bytes,
            log_bytes,
            snapshot_rate,
            log_cache: if slow_apply { 1 } else { log_cache },
            slow_apply,
            history,
            leases,
            max_proposals,
            wan,
            weather,
            weights,
        }
    }
}
