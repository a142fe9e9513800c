//! Decides which runs and copies have expired.

use super::catalog::Catalog;
use raftsman_backup::volumes::{Run, VolumeCopy, best_copy};
use std::collections::BTreeSet;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Expired<'a> {
    pub(super) runs: Vec<&'a Run>,
    pub(super) copies: Vec<&'a VolumeCopy>,
}

/// The last `keep` runs stay with their copies. Of older copies, these stay too:
///
/// - the best and the newest one of each volume that have all files, even if the volume was deleted;
/// - as many as an existing volume needs to have `keep` with all files, so that failures displace nothing;
/// - those that are being restored.
pub(super) fn plan<'a>(
    catalog: &'a Catalog,
    keep: usize,
    existing_volumes: &BTreeSet<String>,
    being_restored: &BTreeSet<String>,
) -> Expired<'a> {
    let oldest_kept = catalog.runs.iter().rev().filter(|run| run.finished.is_some()).nth(keep.saturating_sub(1));
    let Some(oldest_kept) = oldest_kept.map(|run| &run.id) else { return Expired::default() };

    let mut expired =
        Expired { runs: catalog.runs.iter().filter(|run| run.id < *oldest_kept).collect(), copies: Vec::new() };
    for (volume, copies) in &catalog.copies {
        let wanted = if existing_volumes.contains(volume) { keep } else { 1 };
        let newest = copies.iter().rev().filter(|copy| copy.quality.has_all_files()).take(wanted);
        let spared: BTreeSet<&String> = newest.chain(best_copy(copies)).map(|copy| &copy.run).collect();

        let is_expired = |copy: &&VolumeCopy| {
            copy.run < *oldest_kept && !spared.contains(&copy.run) && !being_restored.contains(&copy.name())
        };
        expired.copies.extend(copies.iter().filter(is_expired));
    }

    expired
}
