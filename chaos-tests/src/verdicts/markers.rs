//! Volumes are deleted only on an explicit order: a marker in a volume that was not released is still there.

use super::Verdict;
use super::excuses::breaks_disk;
use crate::record::{Marker, Record};
use std::time::Duration;

/// Markers are not synced. One is written within 20 s of its claim, and the kernel writes it back within 35 s more.
const WRITEBACK_DELAY: Duration = Duration::from_secs(55);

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
        let present = kept.iter().filter(|marker| marker.present).count();
        let deleted = released.iter().filter(|marker| !marker.present).count();
        Ok(format!("{present} of {} present; {deleted} of {} released volumes deleted", kept.len(), released.len()))
    }
}
