//! Log recovery on open: scans the segments, finds the end of the log and verifies its integrity.
//!
//! Groups have consecutive numbers, and each is synced before the next is written. So only one group, the one after the
//! last complete one, can be torn; it was never acknowledged and is ignored. Any other missing or corrupt data is an
//! error:
//!
//! - a sector that is neither valid nor empty where a group is expected, even in the last group (see
//!   [`crate::log::frame`]);
//! - a missing group, if any sector of a later one exists;
//! - a missing group that the manifest records as synced (the disk lost an acknowledged write);
//! - a missing segment that the manifest or the newest group needs.

use crate::codec::decode;
use crate::files::Files;
use crate::log::corruption::Corruption;
use crate::log::frame::{self, Decoded, Stamp};
use crate::log::group::{self, HardState};
use crate::log::index::{GroupLocation, Index};
use crate::log::manifest::{self, Contents};
use crate::log::segment::{self, DATA_OFFSET, Opened, Segment, Spare};
use crate::types::{Entry, LogId};
use openraft::entry::RaftEntry;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

/// The state of the log after recovery.
#[derive(Default)]
pub(crate) struct Recovered {
    pub(crate) index: Index,
    pub(crate) hard_state: HardState,
    /// The newest entry.
    pub(crate) last: Option<LogId>,
    pub(crate) next_group: u64,
    /// Oldest first. The last group is in the segment just before those of `prepared`.
    pub(crate) segments: VecDeque<Arc<Segment>>,
    /// Offset of the next group in the last of `segments`.
    pub(crate) end: u64,
    /// Segments without groups, to be used next.
    pub(crate) prepared: VecDeque<Arc<Segment>>,
    pub(crate) spares: Vec<Spare>,
}

/// Scans the whole log and makes the recovered data durable.
pub(crate) fn recover(files: &dyn Files, contents: &Contents) -> io::Result<Recovered> {
    let directory = files.display_path();
    let (segments, spares) = open_segments(files, &directory, contents)?;

    let mut scan = Scan { directory: &directory, recovered: Recovered { spares, ..Recovered::default() }, tail: None };
    let mut buffer = Vec::new();
    for segment in &segments {
        scan.read(segment, &mut buffer)?;
    }
    let Scan { mut recovered, tail, .. } = scan;

    let last = recovered.next_group.saturating_sub(1);
    if last < contents.durable {
        let reason = format!("synced group {} is missing; the last group is {last}", contents.durable);
        let (name, at) =
            tail.as_ref().map_or((manifest::NAME, 0), |tail| (tail.location.segment.name.as_str(), tail.end));
        return Err(Corruption::error(&directory, name, at, reason));
    }

    let first = segments.first().map_or(0, |segment| segment.number);
    let Some(tail) = tail else {
        recovered.next_group = contents.durable + 1;
        recovered.prepared = segments.into();
        return Ok(recovered);
    };
    if recovered.hard_state.first_segment < first {
        return Err(missing(&directory, recovered.hard_state.first_segment, contents.newest));
    }

    tail.rewrite()?;
    recovered.last = last_entry(&directory, &recovered)?;
    recovered.end = tail.end;

    let newest = tail.location.segment.number;
    let (used, ahead): (Vec<_>, Vec<_>) = segments.into_iter().partition(|segment| segment.number <= newest);
    recovered.prepared = ahead.into();
    recovered.segments = used.into();
    Ok(recovered)
}

/// Returns the segments that may hold data, consecutively numbered, and the unused files.
fn open_segments(
    files: &dyn Files,
    directory: &str,
    contents: &Contents,
) -> io::Result<(Vec<Arc<Segment>>, Vec<Spare>)> {
    let mut by_number = BTreeMap::new();
    let mut spares = Vec::new();
    let mut damaged = Vec::new();

    for name in files.list()? {
        if segment::is_unfinished(&name) {
            files.remove(&name)?;
        } else if Segment::is_name(&name) {
            match Segment::open(files, &name, &contents.owner)? {
                Opened::Unused(spare) => spares.push(spare),
                Opened::Corrupt(name, at) => damaged.push((name, at)),
                // Prepared but not yet recorded in the manifest, so it is empty. It must be the next file to be used, or
                // another would get its number too.
                Opened::Segment(segment) if segment.number > contents.newest => spares.insert(0, segment.into_spare()),
                Opened::Segment(segment) => {
                    let segment = match by_number.remove(&segment.number) {
                        Some(other) => resolve_duplicate(files, directory, segment, other)?,
                        None => segment,
                    };
                    by_number.insert(segment.number, segment);
                }
            }
        }
    }

    if let Some((name, at)) = damaged.into_iter().next() {
        return Err(Corruption::error(directory, &name, at, "checksum mismatch in the first block"));
    }

    let mut segments = VecDeque::new();
    for number in (1..=contents.newest).rev() {
        match by_number.remove(&number) {
            Some(segment) => segments.push_front(Arc::new(segment)),
            None if number == contents.newest => return Err(missing(directory, number, contents.newest)),
            None => break,
        }
    }

    // Segments before a gap are unused: if any were needed, the newest group would say so.
    spares.extend(by_number.into_values().map(Segment::into_spare));
    Ok((segments.into(), spares))
}

/// A number is given out again only if a crash kept the manifest from recording it. So of two files that claim it, the one
/// from the earlier incarnation is empty, and is removed.
fn resolve_duplicate(files: &dyn Files, directory: &str, one: Segment, other: Segment) -> io::Result<Segment> {
    if one.incarnation == other.incarnation {
        let reason = format!("another file also claims to be segment {}", other.number);
        return Err(Corruption::error(directory, &other.name, 0, reason));
    }

    let (earlier, later) = if one.incarnation < other.incarnation { (one, other) } else { (other, one) };
    files.remove(&earlier.name)?;
    Ok(later)
}

fn missing(directory: &str, number: u64, newest: u64) -> io::Error {
    let reason = format!("segment {number} is missing (the newest is {newest})");
    Corruption::error(directory, manifest::NAME, 0, reason)
}

/// The last complete group.
struct Tail {
    location: GroupLocation,
    end: u64,
}

impl Tail {
    /// Rewrites and syncs the group. If an earlier process failed to sync it, the kernel may consider its pages clean,
    /// so only writing it again makes it durable.
    fn rewrite(&self) -> io::Result<()> {
        let GroupLocation { segment, offset, length, .. } = &self.location;
        let mut bytes = vec![0; *length];
        segment.file.read_at(&mut bytes, *offset)?;
        segment.file.write_at(&bytes, *offset)?;
        segment.file.sync_data()
    }
}

struct Scan<'a> {
    directory: &'a str,
    recovered: Recovered,
    tail: Option<Tail>,
}

impl Scan<'_> {
    fn read(&mut self, segment: &Arc<Segment>, buffer: &mut Vec<u8>) -> io::Result<()> {
        let bytes = segment.read_all(buffer)?;
        let mut at = DATA_OFFSET as usize;
        // The number of the very first group is not known in advance.
        let mut expected = self.tail.as_ref().map_or(segment.floor, |_| self.recovered.next_group);

        while at < bytes.len() {
            match frame::decode(&bytes[at..]) {
                Decoded::Corrupt(relative) => {
                    let reason = "checksum mismatch";
                    return Err(Corruption::error(self.directory, &segment.name, (at + relative) as u64, reason));
                }
                Decoded::Complete { stamp, contents, length }
                    if stamp.number == expected || self.tail.is_none() && stamp.number > expected =>
                {
                    self.add_group(segment, at, stamp, &contents, length)?;
                    expected = self.recovered.next_group;
                    at += length;
                }
                Decoded::Complete { .. } | Decoded::Torn(_) | Decoded::Absent(_) => break,
            }
        }

        match frame::newest_number(&bytes[at.min(bytes.len())..]) {
            Some((later, relative)) if later > expected => {
                let reason = format!("group {expected} is missing, but group {later} exists at byte {}", at + relative);
                Err(Corruption::error(self.directory, &segment.name, at as u64, reason))
            }
            _ => Ok(()),
        }
    }

    fn add_group(
        &mut self,
        segment: &Arc<Segment>,
        at: usize,
        stamp: Stamp,
        contents: &[u8],
        length: usize,
    ) -> io::Result<()> {
        let offset = at as u64;
        let (header, _) = group::split(contents)
            .map_err(|error| Corruption::error(self.directory, &segment.name, offset, error.to_string()))?;

        let location = GroupLocation { segment: segment.clone(), offset, length, stamp };
        self.recovered.index.add(&header, location.clone());
        self.recovered.hard_state = header.hard_state;
        self.recovered.next_group = stamp.number + 1;
        self.tail = Some(Tail { location, end: offset + length as u64 });
        Ok(())
    }
}

/// The id of the newest entry, or of the newest purged one.
fn last_entry(directory: &str, recovered: &Recovered) -> io::Result<Option<LogId>> {
    let Some(newest) = recovered.index.newest() else {
        return Ok(recovered.hard_state.purged);
    };
    let GroupLocation { segment, offset, length, stamp } = &newest.location;
    let contents = segment.read_group(directory, *offset, *length, *stamp)?;
    let corrupt = |reason: String| Corruption::error(directory, &segment.name, *offset, reason);
    let (_, entries) = group::split(&contents).map_err(|error| corrupt(error.to_string()))?;
    let at = usize::try_from(newest.last - newest.base).unwrap_or(usize::MAX);
    let bytes = entries.get(at).ok_or_else(|| corrupt(format!("entry {} is not in its group", newest.last)))?;
    let entry: Entry = decode(bytes).map_err(|error| corrupt(error.to_string()))?;
    Ok(Some(entry.log_id()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::RealFiles;
    use crate::log::manifest::Manifest;
    use crate::log::{LogOptions, OpenLog};
    use crate::rt::Runner;
    use crate::types::Vote;

    const SEGMENT_BYTES: u64 = 16 << 10;

    #[tokio::test]
    async fn only_an_earlier_incarnation_may_have_claimed_a_segments_number() {
        let directory = tempfile::tempdir().unwrap();
        let files = Arc::new(RealFiles::open(directory.path()).unwrap());
        let options = LogOptions::new(Arc::new(Runner::current()), SEGMENT_BYTES, "");
        let open = || OpenLog::open(files.clone(), "cluster", 1, options.clone());

        let mut appender = open().unwrap().appender;
        appender.set_vote(Vote::new(7, 1));
        appender.close().unwrap();

        let owner = Manifest::open(&*files, "cluster", 1).unwrap().contents().owner.clone();
        let claim = |incarnation| {
            let spare = Spare::create(&*files, 99, SEGMENT_BYTES).unwrap();
            spare.into_segment(&owner, Stamp { number: 1, incarnation }, 1).unwrap().name
        };

        let abandoned = claim(0);
        assert_eq!(open().unwrap().vote, Some(Vote::new(7, 1)));
        assert!(!files.list().unwrap().contains(&abandoned));

        claim(1);
        assert!(open().is_err_and(|error| error.to_string().contains("also claims to be segment 1")));
    }
}
