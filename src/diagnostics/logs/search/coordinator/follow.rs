//! Continues a search with the records that hosts list later.

use super::Search;
use crate::model::StreamId;
use crate::search::merge::Merge;
use crate::search::order::Order;
use crate::search::output::Output;
use crate::search::query::Query;
use futures::{FutureExt as _, StreamExt as _};
use raftsman_proto::v1::LogStreamListing;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

/// While following, access is checked again and hosts without a connection are tried at this interval.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

impl Search {
    /// Sends new lines until the user loses access. Returns the reason.
    pub(super) async fn follow(&mut self, output: &mut Output) -> String {
        self.catalog.skip_existing(std::mem::take(&mut self.archived));

        // With `tail` or `limit`, a host that responds late must not send all of its history.
        let since = self.query.since.max(self.query.is_newest_first().then_some(self.started));
        self.query.tail = None;
        self.query.limit = None;
        let query = self.query.encode();
        let late_query = Query { since, ..self.query.clone() }.encode();

        let mut recheck = Instant::now() + RECHECK_INTERVAL;
        loop {
            let mut next = tokio::select! {
                Some(listing) = self.listings.next() => Some(listing),
                () = tokio::time::sleep_until(recheck) => None,
            };
            if let Err(reason) = self.access.check() {
                return reason;
            }

            // One round takes what all hosts have ready, so that their lines are merged.
            let mut changed = BTreeSet::new();
            let mut late = BTreeSet::new();
            let mut allowance = self.hosts.len();
            while let Some((host, listing)) = next.take() {
                let streams = if self.listed.contains(&host) { &mut changed } else { &mut late };
                streams.extend(self.update(&host, listing));
                allowance = allowance.saturating_sub(1);
                if allowance > 0 {
                    next = self.listings.next().now_or_never().flatten();
                }
            }

            if Instant::now() >= recheck {
                recheck = Instant::now() + RECHECK_INTERVAL;
                for (host, listings) in self.connect() {
                    self.keep(host, listings);
                }
            }

            let mut merge = Merge::new(Order::OldestFirst, 0);
            self.request(&mut merge, &late, &late_query);
            self.request(&mut merge, &changed, &query);
            self.send_all(output, merge).await;
        }
    }

    /// Returns the streams that may have new records.
    fn update(&mut self, name: &Arc<str>, listing: Result<LogStreamListing, Status>) -> Vec<StreamId> {
        match listing {
            Ok(listing) => {
                self.failed.remove(name);
                if !listing.more {
                    self.listed.insert(name.clone());
                }

                let Some(host) = self.hosts.get(name) else { return Vec::new() };
                self.catalog.add(host, &self.filter, listing.streams)
            }
            Err(status) => {
                self.fail(name, &status);
                Vec::new()
            }
        }
    }
}
