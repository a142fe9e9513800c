//! Decides which runs and copies have expired.

use super::catalog::Catalog;
use raftsman_backup::volumes::{Quality, Run, VolumeCopy};
use std::collections::BTreeSet;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Expired<'a> {
    pub(super) runs: Vec<&'a Run>,
    pub(super) copies: Vec<&'a VolumeCopy>,
}

/// Only a backup of objects leads a restore to the copies. Runs that finished after the newest one, which is from the Unix time
/// `objects_saved`, therefore displace nothing.
///
/// The last `keep` runs before it stay with their copies. Of older copies, these stay too:
///
/// - each volume's newest consistent one and its newest with all files, even if the volume was deleted;
/// - as many as an existing volume needs to have `keep` with all files, so that failures displace nothing;
/// - those that are being restored.
pub(super) fn plan<'a>(
    catalog: &'a Catalog,
    keep: usize,
    objects_saved: i64,
    existing_volumes: &BTreeSet<String>,
    being_restored: &BTreeSet<String>,
) -> Expired<'a> {
    let is_saved = |run: &&Run| run.finished.is_some_and(|finished| finished <= objects_saved);
    let saved: Vec<&String> = catalog.runs.iter().rev().filter(is_saved).map(|run| &run.id).take(keep).collect();
    let (Some(&newest_saved), Some(&oldest_kept)) = (saved.first(), saved.get(keep.saturating_sub(1))) else {
        return Expired::default();
    };

    let mut expired =
        Expired { runs: catalog.runs.iter().filter(|run| run.id < *oldest_kept).collect(), copies: Vec::new() };
    for (volume, copies) in &catalog.copies {
        let wanted = if existing_volumes.contains(volume) { keep } else { 1 };
        let newest_first = || copies.iter().rev().filter(|copy| copy.run <= *newest_saved);
        let whole = newest_first().filter(|copy| copy.quality.has_all_files()).take(wanted);
        let consistent = newest_first().find(|copy| copy.quality == Quality::Consistent);
        let spared: BTreeSet<&String> = whole.chain(consistent).map(|copy| &copy.run).collect();

        let is_expired = |copy: &&VolumeCopy| {
            copy.run < *oldest_kept && !spared.contains(&copy.run) && !being_restored.contains(&copy.name())
        };
        expired.copies.extend(copies.iter().filter(is_expired));
    }

    expired
}
