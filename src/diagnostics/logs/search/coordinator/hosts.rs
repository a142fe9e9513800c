//! The first phase of a search: asks the hosts what they hold, and tracks those that fail.

use super::Search;
use crate::search::api::{SourceKind, Warning};
use crate::search::host::{Host, Messages};
use crate::search::listing::{first_listing, listing_request};
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream;
use raftsman_proto::v1::LogStreamListing;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;
use tonic::Status;

const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// For a host that is known to be down.
const SHORT_LIST_TIMEOUT: Duration = Duration::from_millis(250);

impl Search {
    /// Requests listings from the hosts that may hold selected streams and are not in use yet.
    pub(super) fn connect(&self) -> Vec<(Host, Messages<LogStreamListing>)> {
        let origin = self.query.node.as_deref().or(self.query.stream.as_ref().map(|id| &*id.host));
        let request = listing_request(&self.query, &self.filter);

        let mut connections = Vec::new();
        for host in self.directory.hosts() {
            let is_holder = host.is_master
                || (self.query.source != SourceKind::Events && origin.is_none_or(|name| name == &*host.name));
            if is_holder && !self.hosts.contains_key(&host.name) {
                let ended = stream::iter([Err(Status::unavailable("the host ended its response"))]);
                let listings = host.client.list(request.clone()).chain(ended).boxed();
                connections.push((host, listings));
            }
        }

        connections
    }

    pub(super) async fn list_hosts(&mut self) {
        let mut connections = self.connect();
        let bytes = AtomicUsize::new(0);
        let mut pending = Vec::new();
        for (host, listings) in &mut connections {
            let limit = if host.client.is_down() { SHORT_LIST_TIMEOUT } else { LIST_TIMEOUT };
            pending.push(first_listing(listings, limit, &bytes));
        }

        let results = join_all(pending).await;
        for ((host, listings), result) in connections.into_iter().zip(results) {
            match result {
                Ok(streams) => {
                    self.catalog.add(&host, &self.filter, streams);
                    self.listed.insert(host.name.clone());
                    self.keep(host, listings);
                    tokio::task::yield_now().await;
                }
                Err(status) => self.fail(&host.name, &status),
            }
        }
    }

    pub(super) fn keep(&mut self, host: Host, listings: Messages<LogStreamListing>) {
        if self.query.follow {
            self.listings.insert(host.name.clone(), listings);
        }
        self.hosts.insert(host.name.clone(), host);
    }

    pub(super) fn fail(&mut self, host: &Arc<str>, status: &Status) {
        self.hosts.remove(host);
        self.listings.remove(host);
        self.catalog.forget_host(host);
        if self.failed.insert(host.clone()) {
            let unsupported = status.code() == tonic::Code::Unimplemented;
            let message = if unsupported { "it keeps no logs" } else { status.message() };

            self.warnings.push(Warning { host: host.to_string(), message: message.to_owned(), unsupported });
        }
    }
}
