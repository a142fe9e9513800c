//! Runs a search across the cluster, on the master that received it.

mod follow;
mod hosts;
mod read;
mod respond;

use super::api::{Histogram, Warning, format_time, unix_nanos};
use super::archive::Archive;
use super::catalog::Catalog;
use super::counts::Counter;
use super::host::{Host, HostDirectory, Messages};
use super::output::Output;
use super::query::{Instance, Query, QueryError, StreamFilter};
use crate::model::{StreamId, StreamInfo, UnixNanos};
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use jiff::Timestamp;
use parking_lot::Mutex;
use raftsman_proto::v1::LogStreamListing;
use raftsman_util::task;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::StreamMap;
use tokio_stream::wrappers::ReceiverStream;

const MAX_SEARCHES: usize = 64;
const MAX_SEARCHES_PER_USER: usize = 16;
const DEFAULT_BUCKETS: u32 = 60;

/// The rights of the user who searches, as they are at the time of the call.
pub trait Access: Send + Sync + 'static {
    /// # Errors
    /// Why the user may read nothing that the query selects.
    fn check(&self) -> Result<(), String>;

    fn may_read(&self, stream: &StreamInfo) -> bool;
}

#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    #[error(transparent)]
    Invalid(#[from] QueryError),
    #[error("too many log searches are running on this master; end one, or try again later")]
    Busy,
    #[error("no host of this cluster keeps logs")]
    Unsupported,
}

pub struct Coordinator {
    directory: Arc<dyn HostDirectory>,
    archive: Option<Arc<Archive>>,
    /// The user of each running search.
    running: Arc<Mutex<Vec<String>>>,
}

struct Permit {
    running: Arc<Mutex<Vec<String>>>,
    user: String,
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut running = self.running.lock();
        if let Some(index) = running.iter().position(|user| *user == self.user) {
            running.swap_remove(index);
        }
    }
}

impl Coordinator {
    pub fn new(directory: Arc<dyn HostDirectory>, archive: Option<Archive>) -> Self {
        Self { directory, archive: archive.map(Arc::new), running: Arc::default() }
    }

    /// Starts a search for lines.
    ///
    /// # Errors
    /// The search cannot begin. A host that fails is only a warning in the results.
    pub async fn search(
        &self,
        query: Query,
        user: &str,
        access: Arc<dyn Access>,
    ) -> Result<BoxStream<'static, Bytes>, SearchError> {
        if query.buckets.is_some() {
            return Err(QueryError("buckets applies only to a histogram".to_owned()).into());
        }

        let search = self.start(query, user, access).await?;
        let (sender, receiver) = mpsc::channel(1);
        let work = search.run(Output::new(sender.clone())).boxed();
        task::spawn(async move {
            tokio::select! {
                () = work => {}
                () = sender.closed() => {}
            }
        });

        Ok(ReceiverStream::new(receiver).boxed())
    }

    /// Counts the matches over time.
    ///
    /// # Errors
    /// As for [`Coordinator::search`].
    pub async fn histogram(&self, query: Query, user: &str, access: Arc<dyn Access>) -> Result<Histogram, SearchError> {
        let now = unix_nanos(Timestamp::now());
        let query = query.resolve(now);
        let since = query.since.ok_or_else(|| QueryError("a histogram requires since or sinceSeconds".to_owned()))?;
        let until = query.until.unwrap_or(now);
        let buckets = query.buckets.unwrap_or(DEFAULT_BUCKETS);

        let query = Query {
            until: Some(until),
            buckets: Some(buckets),
            context: 0,
            tail: None,
            limit: None,
            follow: false,
            ..query
        };

        let mut search = self.start(query, user, access).await?;
        let mut merge = search.read_existing();
        while let Some(archived) = search.next_lines(&mut merge).await {
            for hit in archived.iter().filter(|hit| !hit.line.context) {
                if let Some(bucket) = search.query.bucket(hit.line.time, merge.counts.len()) {
                    merge.counts[bucket] += 1;
                }
            }
        }

        Ok(Histogram {
            since: format_time(since),
            until: format_time(until),
            counts: merge.counts,
            warnings: search.warnings,
        })
    }

    fn admit(&self, user: &str) -> Result<Permit, SearchError> {
        let mut running = self.running.lock();
        if running.len() >= MAX_SEARCHES
            || running.iter().filter(|other| *other == user).count() >= MAX_SEARCHES_PER_USER
        {
            return Err(SearchError::Busy);
        }
        running.push(user.to_owned());
        Ok(Permit { running: self.running.clone(), user: user.to_owned() })
    }

    async fn start(&self, query: Query, user: &str, access: Arc<dyn Access>) -> Result<Search, SearchError> {
        let started = unix_nanos(Timestamp::now());
        let query = query.resolve(started);

        let permit = self.admit(user)?;
        // Compiling a large regular expression takes long. The permit counts it even if the client disconnects.
        let validation = tokio::task::spawn_blocking(move || query.validate().map(|()| (query, permit)));
        let (mut query, permit) = validation.await.map_err(|error| QueryError(error.to_string()))??;

        let mut search = Search {
            _permit: permit,
            counter: query.count_by.take().map(Counter::new),
            filter: StreamFilter::new(&query)?,
            query,
            started,
            access,
            directory: self.directory.clone(),
            archive: self.archive.clone(),
            hosts: BTreeMap::new(),
            listings: StreamMap::new(),
            catalog: Catalog::default(),
            selected: BTreeSet::new(),
            archived: BTreeMap::new(),
            listed: BTreeSet::new(),
            failed: BTreeSet::new(),
            warnings: Vec::new(),
        };

        search.list_hosts().await;
        if search.hosts.is_empty() && search.warnings.iter().any(|warning| warning.unsupported) {
            return Err(SearchError::Unsupported);
        }

        if let Some(workload) = &search.filter.workload
            && !search.query.follow
            && search.catalog.select(Instance::All, |info| search.access.may_read(info)).is_empty()
        {
            workload.check_kind_without_pods()?;
        }
        Ok(search)
    }
}

struct Search {
    _permit: Permit,
    query: Query,
    counter: Option<Counter>,
    filter: StreamFilter,
    started: UnixNanos,
    access: Arc<dyn Access>,
    directory: Arc<dyn HostDirectory>,
    archive: Option<Arc<Archive>>,
    /// The hosts that have not failed.
    hosts: BTreeMap<Arc<str>, Host>,
    /// While following, their further listings.
    listings: StreamMap<Arc<str>, Messages<LogStreamListing>>,
    catalog: Catalog,
    /// The streams whose existing lines are read.
    selected: BTreeSet<StreamId>,
    /// While following: the end of the archive's lines, which a host that returns would send again.
    archived: BTreeMap<StreamId, u64>,
    /// The hosts that have sent a complete listing.
    listed: BTreeSet<Arc<str>>,
    /// The hosts whose failure was reported, and that have not responded since.
    failed: BTreeSet<Arc<str>>,
    /// Not yet sent.
    warnings: Vec<Warning>,
}
