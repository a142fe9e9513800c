//! The second phase of a search: reads each record from one holder, or from the archive.

use super::Search;
use crate::model::StreamId;
use crate::search::catalog::Assignment;
use crate::search::merge::{Found, Merge, Responses};
use crate::search::query::{Instance, Query};
use raftsman_proto::v1::{LogReadRange, ReadLogLinesRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl Search {
    /// Requests the unclaimed records of those of `streams` that the user may read.
    pub(super) fn request(&mut self, merge: &mut Merge, streams: &BTreeSet<StreamId>, query: &str) {
        let mut by_host: BTreeMap<Arc<str>, Vec<Assignment>> = BTreeMap::new();
        for id in streams {
            if self.catalog.info(id).is_some_and(|info| self.access.may_read(info)) {
                for assignment in self.catalog.claim(id) {
                    by_host.entry(assignment.host.clone()).or_default().push(assignment);
                }
            }
        }
        for (name, assignments) in by_host {
            let Some(host) = self.hosts.get(&name) else { continue };
            let ranges = assignments.iter().map(|Assignment { info, range, .. }| LogReadRange {
                host: info.id.host.to_string(),
                key: info.id.key.to_string(),
                start: range.start,
                end: range.end,
            });
            let buckets = self.query.buckets.unwrap_or_default();
            let request = ReadLogLinesRequest { query: query.to_owned(), ranges: ranges.collect(), buckets };

            let batches = host.client.read(request);
            merge.add(name, Responses::Host(batches), assignments);
        }
    }

    pub(super) fn read_existing(&mut self) -> Merge {
        let mut merge = Merge::new(self.query.order(), self.query.buckets.unwrap_or_default() as usize);
        let selected = self.catalog.select(self.query.instance, |info| self.access.may_read(info));
        self.request(&mut merge, &selected, &self.query.encode());
        self.selected = selected;
        if let Some(archive) = self.archive.as_ref().filter(|_| self.query.tail != Some(0)) {
            let until = self.query.until.map_or(self.started, |until| until.min(self.started));
            let retained = self.catalog.retained(self.query.since);
            let pages = archive.search(&Query { until: Some(until), ..self.query.clone() }, &retained);
            merge.add(archive.name(), Responses::Archive(pages), Vec::new());
        }
        merge
    }

    /// The next lines in order, possibly none; `None` at the end. Other holders take over from a host that fails.
    pub(super) async fn next_lines(&mut self, merge: &mut Merge) -> Option<Vec<Found>> {
        let failures = merge.fill().await;
        self.warnings.append(&mut merge.warnings);

        if failures.is_empty() {
            let mut lines = Some(merge.take()).filter(|lines| !lines.is_empty())?;
            lines.retain(|hit| !hit.is_archived || self.wants_archived(hit));
            for hit in lines.iter().filter(|hit| hit.is_archived && self.query.follow) {
                let end = self.archived.entry(hit.info.id.clone()).or_default();
                *end = hit.line.position.saturating_add(1).max(*end);
            }
            return Some(lines);
        }

        let mut streams = BTreeSet::new();
        for failure in failures {
            self.fail(&failure.name, &failure.status);
            for assignment in failure.unread {
                self.catalog.release(&assignment);
                streams.insert(assignment.info.id.clone());
            }
        }

        self.request(merge, &streams, &self.query.encode());
        Some(Vec::new())
    }

    fn wants_archived(&self, hit: &Found) -> bool {
        let id = &hit.info.id;
        // Without a retained stream, the instances cannot be told apart.
        let is_instance = match self.query.instance {
            Instance::All => true,
            Instance::Latest => self.selected.is_empty() || self.selected.contains(id),
            Instance::Previous => self.selected.contains(id),
        };

        is_instance
            && self.catalog.is_missing(id, hit.line.offset)
            && self.filter.selects(&hit.info)
            && self.access.may_read(&hit.info)
    }
}
