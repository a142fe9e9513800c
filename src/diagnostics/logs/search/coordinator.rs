//! Runs a search across the cluster, on the master that received it.

use super::api::{Frame, Histogram, SourceKind, Warning, format_time, unix_nanos};
use super::archive::Archive;
use super::catalog::{Assignment, Catalog};
use super::counts::Counter;
use super::host::{Host, HostDirectory, Messages};
use super::listing::{first_listing, listing_request};
use super::merge::{Found, Merge, Responses};
use super::order::Order;
use super::output::Output;
use super::query::{Instance, Query, QueryError, StreamFilter};
use super::scan::Quota;
use super::window::footprint;
use crate::model::{StreamId, StreamInfo, UnixNanos};
use bytes::Bytes;
use futures::future::join_all;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use jiff::Timestamp;
use parking_lot::Mutex;
use raftsman_proto::v1::{LogReadRange, LogStreamListing, ReadLogLinesRequest};
use raftsman_util::task;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::StreamMap;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

const MAX_SEARCHES: usize = 64;
const MAX_SEARCHES_PER_USER: usize = 16;
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// For a host that is known to be down.
const SHORT_LIST_TIMEOUT: Duration = Duration::from_millis(250);
/// With `tail` or `limit`, lines are found newest first and held until they can be sent in order.
const MAX_HELD_BYTES: usize = 16 << 20;
/// While following, access is checked again and hosts without a connection are tried at this interval.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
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

impl Search {
    /// Requests listings from the hosts that may hold selected streams and are not in use yet.
    fn connect(&self) -> Vec<(Host, Messages<LogStreamListing>)> {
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

    async fn list_hosts(&mut self) {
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

    fn keep(&mut self, host: Host, listings: Messages<LogStreamListing>) {
        if self.query.follow {
            self.listings.insert(host.name.clone(), listings);
        }
        self.hosts.insert(host.name.clone(), host);
    }

    fn fail(&mut self, host: &Arc<str>, status: &Status) {
        self.hosts.remove(host);
        self.listings.remove(host);
        self.catalog.forget_host(host);
        if self.failed.insert(host.clone()) {
            let unsupported = status.code() == tonic::Code::Unimplemented;
            let message = if unsupported { "it keeps no logs" } else { status.message() };

            self.warnings.push(Warning { host: host.to_string(), message: message.to_owned(), unsupported });
        }
    }

    /// Requests the unclaimed records of those of `streams` that the user may read.
    fn request(&mut self, merge: &mut Merge, streams: &BTreeSet<StreamId>, query: &str) {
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

    fn read_existing(&mut self) -> Merge {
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
    async fn next_lines(&mut self, merge: &mut Merge) -> Option<Vec<Found>> {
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

    async fn run(mut self, mut output: Output) {
        self.send(&mut output, Vec::new()).await;

        let mut merge = self.read_existing();
        let mut truncated = false;
        if let Some(mut counter) = self.counter.take() {
            while let Some(lines) = self.next_lines(&mut merge).await {
                lines.iter().for_each(|hit| counter.add(hit));
            }
            self.send(&mut output, Vec::new()).await;
            output.push(&Frame::Counts(counter.finish()));
        } else if self.query.is_newest_first() {
            let (lines, has_more) = self.newest(merge).await;
            truncated = has_more;
            self.send(&mut output, lines).await;
        } else {
            self.send_all(&mut output, merge).await;
        }

        output.push(&Frame::End { truncated });
        output.flush().await;

        if self.query.follow {
            let message = self.follow(&mut output).await;
            output.push(&Frame::Error { message });
            output.flush().await;
        }
    }

    async fn send(&mut self, output: &mut Output, lines: Vec<Found>) {
        for warning in std::mem::take(&mut self.warnings) {
            output.push(&Frame::Warning(warning));
        }
        output.send_lines(lines).await;
    }

    async fn send_all(&mut self, output: &mut Output, mut merge: Merge) {
        while let Some(lines) = self.next_lines(&mut merge).await {
            self.send(output, lines).await;
        }
        self.send(output, Vec::new()).await;
    }

    /// Applies `tail` and `limit`. Returns the lines, oldest first, and whether they are truncated.
    async fn newest(&mut self, mut merge: Merge) -> (Vec<Found>, bool) {
        let tail = Quota::new(self.query.tail, self.query.context);
        let mut limit = Quota::new(self.query.limit, self.query.context);
        let mut tails: HashMap<StreamId, Quota> = HashMap::new();
        let mut held = Vec::new();
        let mut bytes = 0;
        let mut truncated = false;

        while !truncated && let Some(lines) = self.next_lines(&mut merge).await {
            for mut hit in lines {
                let is_context = hit.line.context;
                if !tails.entry(hit.info.id.clone()).or_insert(tail).admit(is_context) {
                    continue;
                }

                if bytes < MAX_HELD_BYTES && limit.admit(is_context) {
                    bytes += footprint(&hit.line);
                    // A copy, because the text shares the buffer of its whole batch.
                    hit.line.text = Bytes::copy_from_slice(&hit.line.text);
                    held.push(hit);
                } else if !is_context {
                    truncated = true;
                    break;
                }
            }
        }

        held.reverse();
        (held, truncated)
    }

    /// Sends new lines until the user loses access. Returns the reason.
    async fn follow(&mut self, output: &mut Output) -> String {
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
