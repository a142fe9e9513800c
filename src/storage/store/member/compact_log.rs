//! Log compaction: triggers snapshots by the bytes that a restart would replay, and decides which entries to purge.
//!
//! openraft's own purging is not used. It only counts entries, and would purge those that a member needs after the
//! snapshot being sent to it, so a slow transfer under writes would never finish.

use crate::files::Tree;
use crate::member::{Core, Schedule, Sizes};
use crate::raft::types::{LogId, Raft};
use crate::rt::{self, Instant};
use openraft::async_runtime::watch::WatchReceiver;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The files are measured this often even if the [`LogExtent`] is unchanged, because RocksDB changes them in the background.
const MAX_SIZES_AGE: Duration = Duration::from_secs(5);

/// Once the newest snapshot has this age, a fraction of the usual bytes is enough for the next. A restart then replays
/// only that fraction or the writes of this period, and only a very busy cluster needs the full amount.
const EARLY_SNAPSHOT_AGE: Duration = Duration::from_secs(10);
const EARLY_SNAPSHOT_DIVISOR: u64 = 8;

/// Segments that may be empty: the current one, a prepared one, and the spares.
const EMPTY_SEGMENTS: u64 = 4;

/// The state of a member's log. Indexes start at 0, and ends are exclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LogStats {
    /// Entries before this are purged.
    begin: u64,
    /// Entries before this are in the newest snapshot.
    snapshot: u64,
    /// The time since that snapshot was taken, or since the member started.
    snapshot_age: Duration,
    /// Entries before this are applied.
    applied: u64,
    /// Entries before this are appended.
    end: u64,
    /// Bytes of files that hold entries.
    bytes: u64,
    /// Every other member has acknowledged the entries before this. Known only on the leader.
    replicated: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Limits {
    /// Number of entries kept below a snapshot, unless they exceed half of `snapshot_bytes`.
    keep: u64,
    snapshot_bytes: u64,
    log_bytes: u64,
}

impl Limits {
    /// Limits for a nearly full disk: snapshot after every segment, and keep only the entries that other members lack.
    fn shortened(self, segment_bytes: u64) -> Self {
        Self {
            keep: 0,
            snapshot_bytes: self.snapshot_bytes.min(segment_bytes),
            log_bytes: (self.log_bytes / 4).min(segment_bytes * 8),
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Plan {
    snapshot: bool,
    /// Purge the entries before this index.
    purge: Option<u64>,
}

fn plan(stats: LogStats, limits: Limits) -> Plan {
    let count = stats.end.saturating_sub(stats.begin).max(1);
    // Assume entries of equal size: only file sizes are known.
    let bytes_of = |entries: u64| mul_div(stats.bytes, entries, count);

    let divisor = if stats.snapshot_age >= EARLY_SNAPSHOT_AGE { EARLY_SNAPSHOT_DIVISOR } else { 1 };
    let snapshot = bytes_of(stats.applied.saturating_sub(stats.snapshot)) >= limits.snapshot_bytes.div_ceil(divisor);

    // A restart scans the whole log, so large entries must not make the margin large.
    let keep = limits.keep.min(mul_div(count, limits.snapshot_bytes / 2, stats.bytes));
    // A member that is receiving a snapshot has acknowledged less than that snapshot, so all entries after it are kept.
    let wanted = stats.snapshot.saturating_sub(keep).min(stats.replicated.unwrap_or(u64::MAX));

    let too_long = stats.bytes > limits.log_bytes;
    // Purge to three quarters of the limit, so that this does not repeat for every entry.
    let retained = mul_div(count, limits.log_bytes / 4 * 3, stats.bytes.max(1));
    let forced = if too_long { stats.end.saturating_sub(retained).min(stats.snapshot) } else { 0 };

    let upto = wanted.max(forced);
    Plan {
        snapshot: snapshot || (too_long && stats.applied > stats.snapshot),
        purge: (upto > stats.begin).then_some(upto),
    }
}

/// Computes `value * numerator / denominator` without overflow.
fn mul_div(value: u64, numerator: u64, denominator: u64) -> u64 {
    u64::try_from(u128::from(value) * u128::from(numerator) / u128::from(denominator.max(1))).unwrap_or(u64::MAX)
}

/// The positions in the log that determine the sizes of the files. Measuring those takes another thread and a system
/// call per file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct LogExtent {
    last_index: Option<u64>,
    snapshot: Option<LogId>,
    purged: Option<LogId>,
}

impl LogExtent {
    fn of(core: &Core) -> Self {
        let Some(raft) = core.raft.get() else { return Self::default() };
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();

        Self { last_index: metrics.last_log_index, snapshot: metrics.snapshot, purged: metrics.purged }
    }
}

/// Compacts the log periodically until the store is dropped.
pub(crate) async fn compact_log(core: Weak<Core>, tree: Arc<dyn Tree>, segment_bytes: u64, schedule: Schedule) {
    let mut newest_snapshot = (0, Instant::now());
    let mut measured: Option<(LogExtent, Instant)> = None;
    loop {
        schedule.next(CHECK_INTERVAL).await;
        let Some(core) = core.upgrade() else { break };
        if core.ended.borrow().is_some() {
            break;
        }

        let extent = LogExtent::of(&core);
        let is_current = measured.is_some_and(|(before, at)| before == extent && at.elapsed() < MAX_SIZES_AGE);
        if !is_current || core.short_log.load(Ordering::Relaxed) {
            let root = tree.clone();
            match rt::blocking(move || Sizes::measure(&*root)).await {
                Ok(Ok(sizes)) => *core.sizes.lock() = sizes,
                // The writers report disk failures.
                Ok(Err(error)) | Err(error) => {
                    tracing::debug!(%error, "failed to measure the log size");
                    continue;
                }
            }
            measured = Some((extent, Instant::now()));
        }

        let sizes = *core.sizes.lock();
        let Some(raft) = core.raft.get() else { continue };
        let bytes = sizes.log().saturating_sub(segment_bytes * EMPTY_SEGMENTS);
        let every = core.config.snapshot_every;
        let limits =
            Limits { keep: every / 2, snapshot_bytes: core.config.snapshot_bytes, log_bytes: core.config.log_bytes };
        let short = core.short_log.load(Ordering::Relaxed);
        let limits = if short { limits.shortened(segment_bytes) } else { limits };
        let plan = plan(log_stats(raft, bytes, &mut newest_snapshot), limits);
        // These fail only if Raft has stopped, which is reported elsewhere.
        if plan.snapshot {
            let _ = raft.trigger().snapshot().await;
        }
        if let Some(before) = plan.purge {
            let _ = raft.trigger().purge_log(before - 1).await;
        }
        // Purged segments are otherwise removed by later writes, which may be waiting for that space.
        if let Some(log) = core.peer_handler.log().filter(|_| short && bytes > 0) {
            let _ = log.remove_old_files().await;
        }
    }
}

/// `newest_snapshot` tracks where that snapshot ends, and when it was first seen.
fn log_stats(raft: &Raft, bytes: u64, newest_snapshot: &mut (u64, Instant)) -> LogStats {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let after = |id: &Option<LogId>| id.as_ref().map_or(0, |id| id.index() + 1);
    let others = metrics.replication.as_ref().map(|all| all.iter().filter(|(id, _)| **id != metrics.id));

    let snapshot = after(&metrics.snapshot);
    if snapshot != newest_snapshot.0 {
        *newest_snapshot = (snapshot, Instant::now());
    }

    LogStats {
        begin: after(&metrics.purged),
        snapshot,
        snapshot_age: newest_snapshot.1.elapsed(),
        applied: after(&metrics.last_applied),
        end: metrics.last_log_index.map_or(0, |index| index + 1),
        bytes,
        replicated: others.and_then(|others| others.map(|(_, matched)| after(matched)).min()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits { keep: 100, snapshot_bytes: 10_000, log_bytes: 100_000 };

    /// Entries of 10 bytes.
    const STATS: LogStats = LogStats {
        begin: 1_000,
        snapshot: 1_500,
        snapshot_age: Duration::ZERO,
        applied: 2_000,
        end: 2_000,
        bytes: 10_000,
        replicated: None,
    };

    #[test]
    fn a_snapshot_is_due_by_the_bytes_since_the_last() {
        assert!(!plan(STATS, LIMITS).snapshot);
        assert!(plan(LogStats { bytes: 20_000, ..STATS }, LIMITS).snapshot);
        assert!(!plan(LogStats { bytes: 20_000, snapshot: 1_990, ..STATS }, LIMITS).snapshot);
        assert!(!plan(LogStats { begin: 0, snapshot: 0, applied: 0, end: 0, bytes: 0, ..STATS }, LIMITS).snapshot);
    }

    #[test]
    fn an_old_snapshot_is_replaced_after_fewer_bytes() {
        let old = LogStats { snapshot_age: EARLY_SNAPSHOT_AGE, ..STATS };
        assert!(plan(LogStats { snapshot: 1_875, ..old }, LIMITS).snapshot);
        assert!(!plan(LogStats { snapshot: 1_876, ..old }, LIMITS).snapshot);
        assert!(!plan(LogStats { snapshot: 2_000, ..old }, Limits { snapshot_bytes: 1, ..LIMITS }).snapshot);
    }

    #[test]
    fn keeps_entries_that_members_lack_and_a_margin() {
        assert_eq!(plan(STATS, LIMITS).purge, Some(1_400));
        assert_eq!(plan(LogStats { replicated: Some(1_999), ..STATS }, LIMITS).purge, Some(1_400));
        assert_eq!(plan(LogStats { replicated: Some(1_200), ..STATS }, LIMITS).purge, Some(1_200));
        // A member without data is sent a snapshot, so the entries after it are kept.
        assert_eq!(plan(LogStats { replicated: Some(0), ..STATS }, LIMITS).purge, None);
        assert_eq!(plan(LogStats { snapshot: 0, ..STATS }, LIMITS).purge, None);
    }

    #[test]
    fn margin_of_large_entries_is_bounded_in_bytes() {
        // 5,000 bytes are kept, at 100 bytes per entry.
        let large = LogStats { bytes: 100_000, ..STATS };
        assert_eq!(plan(large, LIMITS).purge, Some(1_450));
        assert_eq!(plan(LogStats { replicated: Some(1_200), ..large }, LIMITS).purge, Some(1_200));
        assert_eq!(plan(LogStats { bytes: 0, ..STATS }, LIMITS).purge, Some(1_400));
    }

    #[test]
    fn oversized_log_is_purged_but_never_beyond_snapshot() {
        let long = LogStats { bytes: 200_000, replicated: Some(0), snapshot: 1_990, ..STATS };
        // 75,000 bytes are kept, at 200 bytes per entry.
        assert_eq!(plan(long, LIMITS), Plan { snapshot: true, purge: Some(1_625) });
        assert_eq!(plan(LogStats { snapshot: 1_500, ..long }, LIMITS), Plan { snapshot: true, purge: Some(1_500) });
        assert_eq!(plan(LogStats { snapshot: 900, ..long }, LIMITS), Plan { snapshot: true, purge: None });
    }
}
