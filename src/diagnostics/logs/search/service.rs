//! The gRPC service with which a host searches its own store.

use super::host::{LogHost, Messages};
use super::lines::LOOKBEHIND;
use super::query::{Instance, Query, QueryError, StreamFilter};
use super::ranges::Ranges;
use super::scan::Scan;
use crate::model::{LogReader, StoredStream, StreamId};
use futures::StreamExt as _;
use prost::Message as _;
use raftsman_proto::v1::log_search_server::{LogSearch, LogSearchServer};
use raftsman_proto::v1::{
    ListLogStreamsRequest, ListedLogStream, LogLineBatch, LogOffsetRange, LogStreamListing, ReadLogLinesRequest,
};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::{Semaphore, broadcast, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status};

/// Searches use at most this many threads of a host.
const SCAN_THREADS: usize = 2;
const LISTING_MESSAGE_BYTES: usize = 256 << 10;
const MAX_REQUEST_BYTES: usize = 32 << 20;
/// After a listing, changes accumulate for this long.
const FOLLOW_BATCH_DELAY: Duration = Duration::from_millis(100);

/// The service, for a host's gRPC server. `masters_only` must reject every caller except a master.
///
/// Searches run on the runtime of this call, whichever runtime serves the connection.
pub fn server<F: Interceptor>(
    reader: Arc<dyn LogReader>,
    masters_only: F,
) -> InterceptedService<LogSearchServer<LogSearchService>, F> {
    let server = LogSearchServer::new(LogSearchService::new(reader)).max_decoding_message_size(MAX_REQUEST_BYTES);
    InterceptedService::new(server, masters_only)
}

#[derive(Clone)]
pub struct LogSearchService {
    reader: Arc<dyn LogReader>,
    runtime: Handle,
    threads: Arc<Semaphore>,
}

type Sender<T> = mpsc::Sender<Result<T, Status>>;

impl LogSearchService {
    /// Must be called on a Tokio runtime, which then runs the searches.
    pub fn new(reader: Arc<dyn LogReader>) -> Self {
        Self { reader, runtime: Handle::current(), threads: Arc::new(Semaphore::new(SCAN_THREADS)) }
    }

    /// Runs `produce` until it ends or the response is dropped.
    fn respond<T, F>(&self, produce: impl FnOnce(Sender<T>) -> F) -> Messages<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let (sender, receiver) = mpsc::channel(1);
        let work = produce(sender.clone());

        self.runtime.spawn(async move {
            let result = tokio::select! {
                result = work => result,
                () = sender.closed() => return,
            };
            if let Err(status) = result {
                let _ = sender.send(Err(status)).await;
            }
        });

        ReceiverStream::new(receiver).boxed()
    }

    async fn send_lines(self, request: ReadLogLinesRequest, sender: Sender<LogLineBatch>) -> Result<(), Status> {
        let reader = self.reader;
        let mut scan = blocking(move || Scan::new(reader, &request)).await?.map_err(invalid)?;

        while !scan.is_finished() {
            let permit = self.threads.clone().acquire_owned().await;
            let (batch, rest) = blocking(move || {
                let _permit = permit;
                (scan.next_batch(), scan)
            })
            .await?;
            scan = rest;
            send(&sender, batch).await?;
        }
        Ok(())
    }

    async fn send_listings(
        self,
        request: ListLogStreamsRequest,
        sender: Sender<LogStreamListing>,
    ) -> Result<(), Status> {
        let query = Query::decode(&request.query).map_err(invalid)?;
        let filter = StreamFilter::new(&query).map_err(invalid)?;

        // Subscribing first misses no change.
        let mut changes = query.follow.then(|| self.reader.subscribe());
        let mut lister = Lister { reader: self.reader, query, filter, listed: HashMap::new() };
        let mut changed = None;
        let mut is_first = true;
        loop {
            let (messages, rest) = blocking(move || (lister.list(changed), lister)).await?;
            lister = rest;

            for message in messages {
                if is_first || !message.streams.is_empty() {
                    send(&sender, message).await?;
                }
            }

            let Some(changes) = changes.as_mut() else { return Ok(()) };
            tokio::time::sleep(FOLLOW_BATCH_DELAY).await;
            changed = next_changes(changes).await?;
            is_first = false;
        }
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Status::internal(format!("the search failed: {error}")))
}

async fn send<T>(sender: &Sender<T>, message: T) -> Result<(), Status> {
    sender.send(Ok(message)).await.map_err(|_| Status::cancelled("the caller disconnected"))
}

fn invalid(error: QueryError) -> Status {
    Status::invalid_argument(error.to_string())
}

/// Waits for changes. `None` if some were missed.
async fn next_changes(changes: &mut broadcast::Receiver<StreamId>) -> Result<Option<HashSet<StreamId>>, Status> {
    let mut changed = match changes.recv().await {
        Ok(id) => HashSet::from([id]),
        Err(RecvError::Lagged(_)) => return Ok(None),
        Err(RecvError::Closed) => return Err(Status::unavailable("the log store was closed")),
    };
    for _ in 0..changes.len() {
        match changes.try_recv() {
            Ok(id) => changed.insert(id),
            Err(TryRecvError::Lagged(_)) => return Ok(None),
            Err(TryRecvError::Empty | TryRecvError::Closed) => break,
        };
    }
    Ok(Some(changed))
}

struct Lister {
    reader: Arc<dyn LogReader>,
    query: Query,
    filter: StreamFilter,
    /// Where the previous listing of each stream ended.
    listed: HashMap<StreamId, u64>,
}

impl Lister {
    /// Lists the new records of the `changed` streams, or of all. Returns at least one message.
    fn list(&mut self, changed: Option<HashSet<StreamId>>) -> Vec<LogStreamListing> {
        let mut streams = Vec::new();
        match changed {
            None => streams = self.reader.streams(),
            Some(changed) => {
                for id in changed {
                    match self.reader.stream(&id) {
                        Some(stream) => streams.push(stream),
                        None => {
                            self.listed.remove(&id);
                        }
                    }
                }
            }
        }

        let mut messages = Vec::new();
        let mut current = Vec::new();
        let mut bytes = 0;
        for listed in streams.iter().filter_map(|stream| self.describe(stream)) {
            if bytes >= LISTING_MESSAGE_BYTES {
                messages.push(LogStreamListing { streams: std::mem::take(&mut current), more: true });
                bytes = 0;
            }
            bytes += listed.encoded_len();
            current.push(listed);
        }

        messages.push(LogStreamListing { streams: current, more: false });
        messages
    }

    /// A stream without records in the time range is listed only if that helps to tell instances apart.
    fn describe(&mut self, stream: &StoredStream) -> Option<ListedLogStream> {
        if !self.filter.selects(&stream.info) {
            return None;
        }

        let id = &stream.info.id;
        let query = &self.query;
        let margin = query.context as u64 + LOOKBEHIND;
        let wanted =
            query.offset.map_or(0..u64::MAX, |offset| offset.saturating_sub(margin)..offset.saturating_add(margin));

        let mut ranges = Ranges::default();
        if query.overlaps(&stream.extent) {
            let from = self.listed.get(id).copied().unwrap_or(wanted.start);
            for block in self.reader.blocks(id, from).iter().filter(|block| query.overlaps(block)) {
                ranges.insert(block.first_offset.max(from)..block.end_offset.min(wanted.end));
            }
        }

        match ranges.end() {
            Some(end) if query.follow => {
                self.listed.insert(id.clone(), end);
            }
            None if query.instance == Instance::All => return None,
            _ => {}
        }

        Some(ListedLogStream {
            info: serde_json::to_vec(&*stream.info).ok()?.into(),
            ranges: ranges.iter().map(|range| LogOffsetRange { start: range.start, end: range.end }).collect(),
            min_time: stream.extent.min_time,
        })
    }
}

impl LogHost for LogSearchService {
    fn list(&self, request: ListLogStreamsRequest) -> Messages<LogStreamListing> {
        self.respond(|sender| self.clone().send_listings(request, sender))
    }

    fn read(&self, request: ReadLogLinesRequest) -> Messages<LogLineBatch> {
        self.respond(|sender| self.clone().send_lines(request, sender))
    }
}

#[tonic::async_trait]
impl LogSearch for LogSearchService {
    type ListStreamsStream = Messages<LogStreamListing>;
    type ReadLinesStream = Messages<LogLineBatch>;

    async fn list_streams(
        &self,
        request: Request<ListLogStreamsRequest>,
    ) -> Result<Response<Self::ListStreamsStream>, Status> {
        Ok(Response::new(self.list(request.into_inner())))
    }

    async fn read_lines(
        &self,
        request: Request<ReadLogLinesRequest>,
    ) -> Result<Response<Self::ReadLinesStream>, Status> {
        Ok(Response::new(self.read(request.into_inner())))
    }
}
