//! The records of volume backups. They are stored with the cluster's objects, so every backup file says which copies of
//! volumes existed when it was written. The data itself is in one restic repository per volume.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// The store's table of [`Run`]s, by ID.
pub const RUNS: &str = "raftsman/volume-backups";
/// The store's table of [`VolumeCopy`]s, by [`VolumeCopy::name`].
pub const COPIES: &str = "raftsman/volume-copies";

/// `GET` returns a [`Listing`], below it of one run. `POST` requests a [`Run`].
pub const BACKUPS_PATH: &str = "/raftsman/v1/volume-backups";
/// `GET` returns a list of [`VolumeRestore`]s.
pub const RESTORES_PATH: &str = "/raftsman/v1/volume-restores";

/// Annotation of a claim or namespace: `false` leaves its data out of backups. A claim's value takes precedence.
pub const BACKUP_ANNOTATION: &str = "raftsman.io/backup";
/// Annotation of a volume: the name of the copy to restore into it. Unlike a claim, a volume is beyond a tenant's reach.
pub const RESTORE_ORDER: &str = "raftsman.io/restore-from";
/// Annotation of a volume: the [`RestoreStatus`] of its last restore, as JSON.
pub const RESTORE_STATUS: &str = "raftsman.io/restore-status";

/// Annotation of a volume: the journal of the unfinished move from it, as JSON. Its field `claim` names the user's claim.
pub const MOVE_JOURNAL: &str = "raftsman.io/volume-move-journal";
/// Annotation of a volume: the UIDs of the volumes that its data was moved from, separated by commas, the latest first.
pub const MOVED_FROM: &str = "raftsman.io/moved-from";

/// The format of a [`Run`]'s ID.
pub const RUN_ID_FORMAT: &str = "%Y%m%dT%H%M%SZ";

/// A restore gives up at most this much recent data for a consistent copy.
const MAX_CONSISTENT_LAG: SignedDuration = SignedDuration::from_hours(24);

/// The time in a [`Run`]'s ID.
pub fn run_time(id: &str) -> Option<Timestamp> {
    Some(DateTime::strptime(RUN_ID_FORMAT, id).ok()?.to_zoned(TimeZone::UTC).ok()?.timestamp())
}

/// One backup of all volumes. Times are in Unix seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Run {
    /// A time such as `20260131T235959Z`. IDs ascend even if the clock does not.
    pub id: String,
    pub epoch: u64,
    pub requested: i64,
    /// Once it is set, every claim with data has a [`VolumeCopy`] or is in `uncovered`.
    pub finished: Option<i64>,
    pub uncovered: Vec<Uncovered>,
}

/// A claim that backups leave out by design.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uncovered {
    /// Empty for a volume that names no claim. `claim` is then the volume's own name.
    pub namespace: String,
    pub claim: String,
    pub reason: Exclusion,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Exclusion {
    OptedOut,
    OtherClass,
    Ephemeral,
    NeverMounted,
    BeingRestored,
    Released,
}

impl Exclusion {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::OptedOut => "it has opted out",
            Self::OtherClass => "it is neither a local-path nor a replicated volume",
            Self::Ephemeral => "it is an ephemeral volume",
            Self::NeverMounted => "no pod has mounted it yet",
            Self::BeingRestored => "it is being restored",
            Self::Released => "its volume was released before its first backup",
        }
    }
}

/// What a copy is worth, in ascending order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Quality {
    #[default]
    Missing,
    /// Some files could not be read.
    Partial,
    /// It has all files, but not as of one instant, or a hook failed.
    Inconsistent,
    Consistent,
}

impl Quality {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Partial => "partial",
            Self::Inconsistent => "not consistent",
            Self::Consistent => "consistent",
        }
    }

    pub fn has_all_files(self) -> bool {
        self >= Self::Inconsistent
    }
}

/// A volume and its claim, with all that is needed to create them again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClaimedVolume {
    pub namespace: String,
    pub claim: String,
    pub name: String,
    pub uid: String,
    /// That of its directory, or the one that is to read a replicated volume.
    pub node: String,
    pub class: String,
    pub capacity: String,
    pub access_modes: Vec<String>,
    pub reclaim_policy: String,
    /// The volume has outlived the claim, whose name another claim may have now.
    #[serde(default)]
    pub is_released: bool,
    /// `None` unless it is a replicated volume. It changes whenever the file system is attached or detached.
    #[serde(default)]
    pub attachment: Option<String>,
}

/// The outcome of one [`Run`] for one volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeCopy {
    pub run: String,
    pub epoch: u64,
    pub volume: ClaimedVolume,
    pub quality: Quality,
    /// Why it is not consistent.
    pub reason: String,
    /// That reason is the concern of the workload's owner, not of the administrator.
    #[serde(default)]
    pub concerns_workload: bool,
    /// `None` if it is missing.
    pub snapshot: Option<Snapshot>,
}

impl VolumeCopy {
    pub fn name(&self) -> String {
        format!("{}.{}", self.run, self.volume.uid)
    }
}

/// A restic snapshot, which has the volume's files below `/volume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Snapshot {
    pub id: String,
    /// The ID of the repository's record.
    pub repository: String,
    /// The repository's directory or `s3://` URL.
    pub location: String,
    pub bytes: u64,
    /// The space that a restore needs.
    #[serde(default)]
    pub disk_bytes: u64,
    pub has_sparse_files: bool,
}

/// The copy to restore unless someone names another: the newest with all files, or a consistent one of the day before it.
///
/// A volume whose freeze always runs out keeps its last consistent copy for ever. That may be months old.
pub fn best_copy<'a>(copies: impl IntoIterator<Item = &'a VolumeCopy>) -> Option<&'a VolumeCopy> {
    let whole: Vec<&VolumeCopy> = copies.into_iter().filter(|copy| copy.quality.has_all_files()).collect();
    let newest = whole.iter().filter_map(|copy| run_time(&copy.run)).max();
    let is_recent = |copy: &&VolumeCopy| {
        newest.zip(run_time(&copy.run)).is_none_or(|(newest, time)| newest.duration_since(time) <= MAX_CONSISTENT_LAG)
    };

    whole.into_iter().filter(is_recent).max_by_key(|&copy| (copy.quality, &copy.run))
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Listing {
    /// Oldest first.
    pub runs: Vec<Run>,
    pub copies: Vec<VolumeCopy>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestorePhase {
    #[default]
    Waiting,
    Running,
    /// The last attempt failed, and another follows.
    Retrying,
    Restored,
    /// The volume has data, which was left alone.
    Kept,
    /// It is not restored, and no attempt follows.
    Refused,
}

impl RestorePhase {
    pub fn is_final(self) -> bool {
        matches!(self, Self::Restored | Self::Kept | Self::Refused)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RestoreStatus {
    pub epoch: u64,
    /// The [`VolumeCopy::name`].
    pub copy: String,
    /// The time of the first attempt, in Unix milliseconds.
    pub started: i64,
    pub phase: RestorePhase,
    pub message: String,
    /// Compressed, and in the current attempt.
    pub transferred_bytes: u64,
}

/// A restore of the current epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeRestore {
    pub volume: ClaimedVolume,
    pub status: RestoreStatus,
    /// `None` if there is no such copy.
    pub copy: Option<VolumeCopy>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_copy_is_consistent_if_possible_and_never_partial() {
        let best = |qualities: &[Quality]| {
            let copy = |(run, quality): (usize, &Quality)| VolumeCopy {
                run: run.to_string(),
                quality: *quality,
                ..VolumeCopy::default()
            };
            let copies: Vec<VolumeCopy> = qualities.iter().enumerate().map(copy).collect();
            best_copy(&copies).map(|copy| copy.run.clone())
        };

        assert_eq!(best(&[Quality::Consistent, Quality::Consistent, Quality::Inconsistent]).unwrap(), "1");
        assert_eq!(best(&[Quality::Inconsistent, Quality::Inconsistent, Quality::Partial]).unwrap(), "1");
        assert_eq!(best(&[Quality::Partial, Quality::Missing]), None);
    }

    #[test]
    fn a_consistent_copy_is_preferred_only_for_a_day() {
        let copy = |run: &str, quality| VolumeCopy { run: run.into(), quality, ..VolumeCopy::default() };
        let best = |newest: &str| {
            let copies = [copy("20260501T060000Z", Quality::Consistent), copy(newest, Quality::Inconsistent)];
            best_copy(&copies).unwrap().quality
        };

        assert_eq!(best("20260502T060000Z"), Quality::Consistent);
        assert_eq!(best("20260502T060001Z"), Quality::Inconsistent);
    }
}
