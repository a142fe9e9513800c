//! Plans a search: which host reads which records. Pure.

use super::host::Host;
use super::query::{Instance, StreamFilter};
use super::ranges::Ranges;
use crate::model::{ContainerSource, Source, StreamId, StreamInfo, UnixNanos};
use raftsman_proto::v1::ListedLogStream;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// Records that one host is to read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Assignment {
    pub(super) host: Arc<str>,
    pub(super) info: Arc<StreamInfo>,
    pub(super) range: Range<u64>,
}

/// Records that the archive need not return.
pub(super) struct Retained {
    pub(super) id: StreamId,
    pub(super) range: Range<u64>,
    /// The search needs no other records of the stream.
    pub(super) is_complete: bool,
}

/// The streams that the hosts have listed.
#[derive(Default)]
pub(super) struct Catalog {
    streams: BTreeMap<StreamId, Entry>,
    /// While following: the offsets up to which the archive has supplied a stream.
    archived: BTreeMap<StreamId, u64>,
}

struct Entry {
    info: Arc<StreamInfo>,
    min_time: UnixNanos,
    holders: BTreeMap<Arc<str>, Ranges>,
    /// The records that were assigned or skipped.
    claimed: Ranges,
}

impl Entry {
    /// Only the origin is sure to have the newest records.
    fn has_origin(&self) -> bool {
        self.holders.contains_key(&self.info.id.host)
    }
}

/// A host may learn the UID of a stream's namespace late, or never.
fn lacks_namespace_uid(info: &StreamInfo) -> bool {
    matches!(&info.source, Source::Container(source) if source.namespace.uid.is_none())
}

impl Catalog {
    /// Records what a host holds, and returns those streams. Ignores what the host is not trusted to hold.
    pub(super) fn add(&mut self, host: &Host, filter: &StreamFilter, listing: Vec<ListedLogStream>) -> Vec<StreamId> {
        let mut added = Vec::new();
        for listed in listing {
            let Ok(info) = serde_json::from_slice::<StreamInfo>(&listed.info) else { continue };
            let is_trusted = host.is_master || (info.id.host == host.name && !matches!(info.source, Source::Events(_)));
            if !is_trusted || !filter.selects(&info) {
                continue;
            }

            added.push(info.id.clone());
            let info = Arc::new(info);
            let entry = self.streams.entry(info.id.clone()).or_insert_with(|| Entry {
                info: info.clone(),
                min_time: listed.min_time,
                holders: BTreeMap::new(),
                claimed: Ranges::default(),
            });
            if lacks_namespace_uid(&entry.info) {
                entry.info = info;
            }

            entry.min_time = entry.min_time.min(listed.min_time);
            let held = entry.holders.entry(host.name.clone()).or_default();
            listed.ranges.iter().for_each(|range| held.insert(range.start..range.end));
        }

        added
    }

    pub(super) fn forget_host(&mut self, host: &str) {
        for entry in self.streams.values_mut() {
            entry.holders.remove(host);
        }
    }

    pub(super) fn info(&self, id: &StreamId) -> Option<&StreamInfo> {
        self.streams.get(id).map(|entry| &*entry.info)
    }

    /// The readable streams of the wanted instances. Of pods with the same name, the newest counts as the latest.
    pub(super) fn select(&self, instance: Instance, may_read: impl Fn(&StreamInfo) -> bool) -> BTreeSet<StreamId> {
        let readable = self.streams.values().filter(|entry| may_read(&entry.info));
        if instance == Instance::All {
            return readable.map(|entry| entry.info.id.clone()).collect();
        }

        let mut by_container: BTreeMap<[&str; 3], Vec<(&Entry, &ContainerSource)>> = BTreeMap::new();
        for entry in readable {
            if let Source::Container(source) = &entry.info.source {
                let key = [source.namespace.name.as_str(), source.pod.as_str(), source.container.as_str()];
                by_container.entry(key).or_default().push((entry, &**source));
            }
        }

        let mut selected = BTreeSet::new();
        for mut instances in by_container.into_values() {
            let Some(&(_, newest)) = instances.iter().max_by_key(|(entry, _)| entry.min_time) else { continue };
            instances.retain(|(_, source)| source.pod_uid == newest.pod_uid);
            let latest = instances.iter().map(|(_, source)| source.restart_count).max().unwrap_or_default();
            let wanted = latest.checked_sub(u32::from(instance == Instance::Previous));
            instances.retain(|(_, source)| Some(source.restart_count) == wanted);
            selected.extend(instances.iter().map(|(entry, _)| entry.info.id.clone()));
        }

        selected
    }

    /// Assigns each unclaimed record of a stream to one holder: the origin if it has the record, or else a copy.
    pub(super) fn claim(&mut self, id: &StreamId) -> Vec<Assignment> {
        let Some(Entry { info, holders, claimed, .. }) = self.streams.get_mut(id) else { return Vec::new() };
        claimed.insert(0..self.archived.get(id).copied().unwrap_or_default());
        let mut holders: Vec<(&Arc<str>, &Ranges)> = holders.iter().collect();
        holders.sort_by_key(|(host, _)| **host != id.host);

        let mut assignments = Vec::new();
        for (host, held) in holders {
            let unclaimed = held.without(claimed);
            for range in unclaimed.iter() {
                claimed.insert(range.clone());
                assignments.push(Assignment { host: host.clone(), info: info.clone(), range });
            }
        }

        assignments
    }

    /// Lets records that were not read be claimed again.
    pub(super) fn release(&mut self, assignment: &Assignment) {
        if let Some(entry) = self.streams.get_mut(&assignment.info.id) {
            entry.claimed.remove(&assignment.range);
        }
    }

    /// Claims all records listed so far and those below the `archived` offsets, so that only later ones are assigned.
    pub(super) fn skip_existing(&mut self, archived: BTreeMap<StreamId, u64>) {
        self.archived = archived;
        for Entry { holders, claimed, .. } in self.streams.values_mut() {
            holders.values().flat_map(Ranges::iter).for_each(|range| claimed.insert(range));
        }
    }

    /// The stream ranges assigned to hosts, for a search that begins at `since`.
    pub(super) fn retained(&self, since: Option<UnixNanos>) -> Vec<Retained> {
        let mut retained = Vec::new();
        for (id, entry) in &self.streams {
            let has_rest = entry.claimed.iter().count() == 1 && entry.has_origin();
            for range in entry.claimed.iter() {
                let has_start = range.start == 0 || since.is_some_and(|since| entry.min_time < since);
                retained.push(Retained { id: id.clone(), range, is_complete: has_rest && has_start });
            }
        }
        retained
    }

    /// Whether no host supplies a record. Records newer than those that the origin listed are left to following.
    pub(super) fn is_missing(&self, id: &StreamId, offset: u64) -> bool {
        self.streams.get(id).is_none_or(|entry| {
            let is_new = entry.has_origin() && entry.claimed.end().is_some_and(|end| offset >= end);
            !is_new && !entry.claimed.contains(offset)
        })
    }
}
