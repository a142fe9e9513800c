//! In-memory index from log entries to the groups that hold them.

use crate::log::frame::Stamp;
use crate::log::group::GroupHeader;
use crate::log::segment::Segment;
use std::collections::VecDeque;
use std::sync::Arc;

/// The location of a group on disk.
#[derive(Clone)]
pub(crate) struct GroupLocation {
    pub(crate) segment: Arc<Segment>,
    pub(crate) offset: u64,
    pub(crate) length: usize,
    pub(crate) stamp: Stamp,
}

/// A group and the range of its entries that are still live.
#[derive(Clone)]
pub(crate) struct IndexedGroup {
    pub(crate) location: GroupLocation,
    /// Index of the first entry written in the group, even if since purged.
    pub(crate) base: u64,
    pub(crate) first: u64,
    pub(crate) last: u64,
}

/// The groups with live entries, which are consecutive.
#[derive(Default)]
pub(crate) struct Index {
    groups: VecDeque<IndexedGroup>,
    /// Their total size on disk.
    bytes: u64,
}

impl Index {
    /// Records a written group.
    pub(crate) fn add(&mut self, header: &GroupHeader, location: GroupLocation) {
        if let Some(after) = header.truncate {
            self.truncate(after);
        }
        if header.count > 0 {
            let last = header.first + header.count - 1;
            self.bytes += location.length as u64;
            self.groups.push_back(IndexedGroup { location, base: header.first, first: header.first, last });
        }
        if let Some(purged) = &header.hard_state.purged {
            self.purge(purged.index());
        }
    }

    fn truncate(&mut self, after: Option<u64>) {
        while self.groups.back().is_some_and(|group| after.is_none_or(|after| group.first > after)) {
            self.bytes -= self.groups.pop_back().map_or(0, |group| group.location.length as u64);
        }
        if let (Some(group), Some(after)) = (self.groups.back_mut(), after) {
            group.last = group.last.min(after);
        }
    }

    fn purge(&mut self, upto: u64) {
        while self.groups.front().is_some_and(|group| group.last <= upto) {
            self.bytes -= self.groups.pop_front().map_or(0, |group| group.location.length as u64);
        }
        if let Some(group) = self.groups.front_mut() {
            group.first = group.first.max(upto + 1);
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The last entry of the newest group that does not fit into `retained_bytes`, together with all later groups.
    pub(crate) fn purge_point(&self, retained_bytes: u64) -> Option<u64> {
        let mut bytes = 0;
        let excess = self.groups.iter().rev().find(|group| {
            bytes += group.location.length as u64;
            bytes > retained_bytes
        });
        excess.map(|group| group.last)
    }

    /// The oldest group with an entry above this index.
    pub(crate) fn oldest_above(&self, index: Option<u64>) -> Option<&IndexedGroup> {
        let at = self.groups.partition_point(|group| index.is_some_and(|index| group.last <= index));
        self.groups.get(at)
    }

    /// The newest group with entries.
    pub(crate) fn newest(&self) -> Option<&IndexedGroup> {
        self.groups.back()
    }

    /// Returns the groups with entries in `start..end`, stopping once they exceed `limit` bytes on disk.
    pub(crate) fn range(&self, start: u64, end: u64, limit: usize) -> Vec<IndexedGroup> {
        let from = self.groups.partition_point(|group| group.last < start);
        let mut bytes = 0;
        let wanted = self.groups.range(from..).take_while(|group| {
            let wanted = group.first < end && bytes <= limit;
            bytes = bytes.saturating_add(group.location.length);
            wanted
        });
        wanted.cloned().collect()
    }
}
