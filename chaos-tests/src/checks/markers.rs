//! Volumes are deleted only on an explicit order: a marker in a volume that was not released is still there.

use super::fault_windows::breaks_disk;
use super::{Check, NOT_EXERCISED};
use crate::faults::rolls_back;
use crate::record::{FaultSpan, RunRecord, VolumeMarker};
use std::time::Duration;

/// Markers are not synced. One is written within 20 s of its claim, and the kernel writes it back within 35 s more.
const WRITEBACK_DELAY: Duration = Duration::from_secs(55);
/// Undisturbed time between backups and their restores in which the workload must have written a marker.
const MIN_ROLLBACK_TIME: Duration = Duration::from_secs(30);

pub(super) struct Markers;

/// The node's disk failed before the marker had certainly reached it.
fn lost_with_disk(record: &RunRecord, marker: &VolumeMarker) -> bool {
    record.faults.iter().any(|span| {
        breaks_disk(span, &marker.node)
            && span.started <= marker.created + WRITEBACK_DELAY
            && marker.created <= span.recovered_at()
    })
}

/// Counts the markers whose volumes the masters forgot in a rollback. Only these show that a node keeps unknown volumes.
fn count_forgotten(record: &RunRecord, kept: &[&VolumeMarker]) -> Result<usize, String> {
    let done = || record.faults.iter().filter(|span| span.skipped.is_none());

    let mut forgotten = 0;
    let mut undisturbed = Duration::ZERO;
    for rollback in done().filter(|span| rolls_back(span)) {
        let Some(until) = rollback.healed else { continue };
        forgotten += kept.iter().filter(|marker| (rollback.injected..until).contains(&marker.created)).count();
        let overlaps = |other: &FaultSpan| other.started < until && rollback.injected < other.recovered_at();
        if done().all(|other| std::ptr::eq(other, rollback) || !overlaps(other)) {
            undisturbed += until.saturating_sub(rollback.injected);
        }
    }

    if forgotten == 0 && undisturbed >= MIN_ROLLBACK_TIME {
        return Err("no marker was written between a backup and its restore: the run proves nothing".to_owned());
    }

    Ok(forgotten)
}

impl Check for Markers {
    fn name(&self) -> &'static str {
        "a marker in a volume that was not released is still there"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let (released, kept): (Vec<&VolumeMarker>, Vec<&VolumeMarker>) =
            record.markers.iter().partition(|marker| marker.released);
        if kept.is_empty() {
            return Err("no marker was written".to_owned());
        }

        if let Some(lost) = kept.iter().find(|marker| !marker.present && !lost_with_disk(record, marker)) {
            let VolumeMarker { name, node, created, .. } = lost;
            return Err(format!("{name}, created at {:.1} s, is gone from {node}", created.as_secs_f64()));
        }

        let rollbacks = match count_forgotten(record, &kept)? {
            0 => format!("restore {NOT_EXERCISED}"),
            forgotten => format!("{forgotten} newer than a restored state"),
        };
        let present = kept.iter().filter(|marker| marker.present).count();
        let deleted = released.iter().filter(|marker| !marker.present).count();
        Ok(format!(
            "{present} of {} present, {rollbacks}; {deleted} of {} released volumes deleted",
            kept.len(),
            released.len()
        ))
    }
}
