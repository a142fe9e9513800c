//! Volumes are deleted only on an explicit order: a marker in a volume that was not released is still there.

use super::Verdict;
use super::excuses::breaks_disk;
use crate::faults::rolls_back;
use crate::record::{Marker, Record, Span};
use std::time::Duration;

/// Markers are not synced. One is written within 20 s of its claim, and the kernel writes it back within 35 s more.
const WRITEBACK_DELAY: Duration = Duration::from_secs(55);
/// Undisturbed time between backups and their restores in which the workload must have written a marker.
const MIN_ROLLBACK_TIME: Duration = Duration::from_secs(30);

/// The invariant.
pub(super) struct Markers;

/// The node's disk failed before the marker had certainly reached it.
fn lost_with_disk(record: &Record, marker: &Marker) -> bool {
    record.spans.iter().any(|span| {
        breaks_disk(span, &marker.node)
            && span.begun <= marker.created + WRITEBACK_DELAY
            && marker.created <= span.over()
    })
}

/// Counts the markers whose volumes the masters forgot in a rollback. Only these show that a node keeps unknown volumes.
fn count_forgotten(record: &Record, kept: &[&Marker]) -> Result<usize, String> {
    let done = || record.spans.iter().filter(|span| span.skipped.is_none());
    let (mut forgotten, mut undisturbed) = (0, Duration::ZERO);
    for rollback in done().filter(|span| rolls_back(span)) {
        let Some(until) = rollback.until else { continue };
        forgotten += kept.iter().filter(|marker| (rollback.from..until).contains(&marker.created)).count();
        let overlaps = |other: &Span| other.begun < until && rollback.from < other.over();
        if done().all(|other| std::ptr::eq(other, rollback) || !overlaps(other)) {
            undisturbed += until.saturating_sub(rollback.from);
        }
    }
    if forgotten == 0 && undisturbed >= MIN_ROLLBACK_TIME {
        return Err("no marker was written between a backup and its restore: the run proves nothing".to_owned());
    }
    Ok(forgotten)
}

impl Verdict for Markers {
    fn name(&self) -> &'static str {
        "a marker in a volume that was not released is still there"
    }

    fn check(&self, record: &Record) -> Result<String, String> {
        let (released, kept): (Vec<&Marker>, Vec<&Marker>) = record.markers.iter().partition(|marker| marker.released);
        if kept.is_empty() {
            return Err("no marker was written".to_owned());
        }
        if let Some(lost) = kept.iter().find(|marker| !marker.present && !lost_with_disk(record, marker)) {
            let Marker { name, node, created, .. } = lost;
            return Err(format!("{name}, created at {:.1} s, is gone from {node}", created.as_secs_f64()));
        }
        let forgotten = count_forgotten(record, &kept)?;
        let present = kept.iter().filter(|marker| marker.present).count();
        let deleted = released.iter().filter(|marker| !marker.present).count();
        Ok(format!(
            "{present} of {} present, {forgotten} newer than a restored state; {deleted} of {} released volumes deleted",
            kept.len(),
            released.len()
        ))
    }
}
