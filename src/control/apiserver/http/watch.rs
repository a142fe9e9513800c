//! Watch streams: each is a cursor over the store's history, woken by changes that may concern it.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/endpoints/handlers/watch.go`.

use super::body::streamed;
use super::chunk_queue::Throttle;
use super::feeds::Subscription;
use super::handler::{Handler, RequestContext};
use super::negotiate::{Encoding, Shape};
use super::params::Params;
use super::render::{self, Bookmark, RenderOptions};
use super::response::HttpResponse;
use super::table::Columns;
use crate::fairness::{Seat, StreamingSeat};
use crate::read::{Cursor, Event, EventKind, Filter, SentObjects, wait_for_revision};
use crate::shares::{self, Permit, STALL_TIMEOUT};
use crate::stream::EventSocket;
use crate::write::{Api, Target, store_error};
use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Response};
use raftsman_apimachinery::status::Status;
use raftsman_resources::{cbor, protobuf};
use raftsman_state::View;
use raftsman_state::store::Health;
use raftsman_util::task;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);
/// A watch without `timeoutSeconds` lasts between one and two times this long, so that watches do not all end at once.
const MIN_DEFAULT_TIMEOUT: Duration = Duration::from_secs(1800);
/// Upper bound of `timeoutSeconds`: one year, longer than any connection lasts.
const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);
/// Size of a batch of events, in bytes.
const CHUNK_SIZE: usize = 32 * 1024;

/// Where a watch starts.
enum Start {
    /// With an `ADDED` event for each existing object.
    Initial(View),
    /// After a revision.
    After(u64),
}

/// Where events come from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EventSource {
    /// The objects that exist when the watch starts.
    InitialList,
    History,
}

struct Options {
    bookmarks: bool,
    initial_end: bool,
    timeout: Duration,
    /// Events are batched up to this many bytes.
    chunk_size: usize,
}

struct Watch {
    target: Target,
    form: RenderOptions,
    options: Options,
    cursor: Cursor,
    /// The objects that the client knows of, tracked if later event types depend on it.
    sent_objects: Option<SentObjects>,
    /// Whether the next event includes a table's column definitions.
    next_columns: Columns,
    /// All events up to the cursor are queued for the client.
    caught_up: bool,
    api: Arc<Api>,
    subscription: Subscription,
    health: watch::Receiver<Health>,
    shutdown: CancellationToken,
    sender: mpsc::Sender<Bytes>,
    /// The seat, held until the initial events are queued.
    sending: Option<StreamingSeat>,
    /// Set if the watch counts against a tenant.
    permit: Option<Arc<Permit>>,
}

/// Starts a watch and returns its streaming response.
///
/// # Errors
///
/// 400 for a malformed parameter, 504 for a revision that this master has not reached.
pub(super) async fn watch(
    handler: &Arc<Handler>,
    target: &Target,
    ctx: &RequestContext,
    filter: Filter,
    rendering: RenderOptions,
    seat: Option<Seat>,
    socket: Option<EventSocket>,
) -> Result<HttpResponse, Status> {
    let api = handler.api.clone();
    let params = &ctx.params;
    let store = api.store().clone();
    let subscription = handler.feeds.subscribe(&store, &target.resource(), filter.scope(&target.namespace));

    let initial_events = params.flag("sendInitialEvents")?;
    let start = start(&api, params, initial_events).await?;

    let timeout = lifetime(params)?;
    let options = Options {
        bookmarks: params.flag("allowWatchBookmarks")?.unwrap_or(false),
        initial_end: initial_events == Some(true),
        timeout,
        chunk_size: if socket.is_some() { 1 } else { CHUNK_SIZE },
    };

    // Deliberately small: the store's history is the queue.
    let (sender, receiver) = mpsc::channel(4);
    let watch = Watch {
        target: target.clone(),
        form: rendering,
        options,
        sent_objects: SentObjects::new(&filter),
        cursor: Cursor::new(target, filter, 0),
        next_columns: if rendering.format.shape == Shape::Table { Columns::Included } else { Columns::Omitted },
        caught_up: false,
        subscription,
        health: store.health(),
        shutdown: handler.shutdown.clone(),
        api,
        sender,
        sending: seat.and_then(Seat::hold_while_streaming),
        permit: shares::current(),
    };

    let metrics_owner = handler.clone();
    let run = async move {
        let _watch_guard = metrics_owner.metrics.track_watch();
        watch.run(start).await;
    };
    let task = task::spawn(run.in_current_span());

    let events = ReceiverStream::new(receiver).chain(propagate_panic(task));
    let encoding = rendering.format.encoding;

    Ok(match socket {
        // A WebSocket message carries its own length.
        Some(socket) if encoding == Encoding::Protobuf => {
            socket.send(events.map(protobuf::unframed), encoding.is_binary())
        }
        Some(socket) => socket.send(events, encoding.is_binary()),
        None => streaming(events, encoding),
    })
}

/// How long a watch lasts.
///
/// # Errors
///
/// 400 for a malformed `timeoutSeconds`.
pub(super) fn lifetime(params: &super::Params) -> Result<Duration, Status> {
    Ok(match params.number("timeoutSeconds")? {
        Some(seconds) if seconds > 0 => Duration::from_secs(seconds.unsigned_abs()).min(MAX_TIMEOUT),
        _ => MIN_DEFAULT_TIMEOUT + Duration::from_secs(rand::random_range(0..MIN_DEFAULT_TIMEOUT.as_secs())),
    })
}

/// An empty stream that ends with the task. If the task panicked, it resumes the panic, which aborts the response.
fn propagate_panic(task: JoinHandle<()>) -> impl Stream<Item = Bytes> {
    futures::stream::once(async move {
        if let Err(error) = task.await
            && let Ok(panic) = error.try_into_panic()
        {
            std::panic::resume_unwind(panic);
        }
    })
    .filter_map(|()| std::future::ready(None))
}

fn streaming(stream: impl Stream<Item = Bytes> + Send + 'static, encoding: Encoding) -> HttpResponse {
    let content_type = match encoding {
        Encoding::Protobuf => protobuf::WATCH_CONTENT_TYPE,
        Encoding::Cbor => cbor::WATCH_CONTENT_TYPE,
        Encoding::Json | Encoding::Yaml => "application/json",
    };
    let mut response = Response::new(streamed(stream));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    response
}

async fn start(api: &Api, params: &Params, initial_events: Option<bool>) -> Result<Start, Status> {
    let read = async || api.store().read().await.map_err(|error| store_error(&error));
    let recent = async || api.store().recent().await.map_err(|error| store_error(&error));
    let resource_version = params.text("resourceVersion");

    match (resource_version, initial_events) {
        ("", Some(false)) => Ok(Start::After(read().await?.revision())),
        ("", _) => Ok(Start::Initial(read().await?)),
        ("0", Some(false)) => Ok(Start::After(recent().await?.revision())),
        ("0", _) => Ok(Start::Initial(recent().await?)),
        (text, initial) => {
            let revision = text
                .parse()
                .map_err(|_| Status::bad_request(format!("invalid resource version {text:?}: it must be a number")))?;
            let view = wait_for_revision(api.store().as_ref(), revision).await?;
            Ok(if initial == Some(true) { Start::Initial(view) } else { Start::After(revision) })
        }
    }
}

impl Watch {
    /// Runs the watch until it ends. Sending races with the reasons to stop, so a client that stops reading cannot
    /// delay the end.
    async fn run(mut self, start: Start) {
        let end = tokio::time::sleep_until(Instant::now() + self.options.timeout);
        let shutdown = self.shutdown.clone();
        let mut health = self.health.clone();
        let sender = self.sender.clone();
        tokio::select! {
            _ = self.follow(start) => {}
            () = end => self.last_bookmark(),
            () = shutdown.cancelled() => {}
            () = unhealthy(&mut health) => {}
            () = sender.closed() => {}
        }
    }

    /// Sends the initial events, then changes and bookmarks. Returns `None` when the watch has ended.
    async fn follow(&mut self, start: Start) -> Option<()> {
        self.send_initial_events(start).await?;
        self.sending = None;

        let mut bookmarks = tokio::time::interval_at(Instant::now() + BOOKMARK_INTERVAL, BOOKMARK_INTERVAL);
        bookmarks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut bookmark_due = false;

        loop {
            // Also before a bookmark, which must reflect the revisions of changes that do not wake this watch.
            self.catch_up().await?;
            if std::mem::take(&mut bookmark_due) && self.options.bookmarks {
                self.bookmark(Bookmark::Progress).await?;
            }

            tokio::select! {
                () = self.subscription.changed() => {}
                _ = bookmarks.tick() => bookmark_due = true,
            }
        }
    }

    /// Sends a final bookmark, if the client has caught up and the channel has room.
    fn last_bookmark(&mut self) {
        if self.caught_up && self.options.bookmarks {
            self.subscription.skip_unrelated(&mut self.cursor);
            let sent = self.cursor.revision();
            let missed = self.cursor.advance(&self.api.store().view());
            let up_to_date = missed.is_ok_and(|events| events.is_empty());
            let revision = if up_to_date { self.cursor.revision() } else { sent };
            let line = render::bookmark(&*self.target.kind, revision, Bookmark::Progress, self.form);
            let _ = self.sender.try_send(line);
        }
    }

    async fn send_initial_events(&mut self, start: Start) -> Option<()> {
        match start {
            Start::After(revision) => {
                self.cursor.seek(revision);
                self.restore_sent_objects(revision).await?;
                self.caught_up = true;
            }
            Start::Initial(view) => {
                let objects = self.cursor.initial(&view, &self.target);
                drop(view);
                let events = objects.into_iter().map(|object| Event { kind: EventKind::Added, object });
                self.send(events.collect(), EventSource::InitialList).await?;
                if self.options.initial_end {
                    self.bookmark(Bookmark::InitialEventsEnd).await?;
                }
            }
        }

        Some(())
    }

    /// Reconstructs which objects a client that resumes after `revision` already knows.
    async fn restore_sent_objects(&mut self, revision: u64) -> Option<()> {
        let Some(sent_objects) = &mut self.sent_objects else { return Some(()) };
        // A compacted revision is reported by the first `catch_up`.
        let Ok(table) = self.api.store().view().table_at(&self.target.resource(), revision) else { return Some(()) };

        let namespace = (!self.target.namespace.is_empty()).then_some(self.target.namespace.as_str());
        let stored =
            table.list(namespace, None).filter(|object| sent_objects.filter().matches(object)).cloned().collect();
        let selected = self.api.converter().convert_and_filter(&self.target, sent_objects.filter(), stored).await;

        match selected {
            Ok(selected) => {
                sent_objects.mark_sent(&selected);
                Some(())
            }
            Err(status) => self.fail(&status).await,
        }
    }

    /// Ends the watch with an `ERROR` event.
    async fn fail(&mut self, status: &Status) -> Option<()> {
        let line = render::line("ERROR", status.to_json().to_string().as_bytes(), self.form.format);
        let _ = self.sender.send(line).await;
        None
    }

    /// Sends all events after the cursor. Returns `None` when the watch has ended.
    async fn catch_up(&mut self) -> Option<()> {
        self.subscription.skip_unrelated(&mut self.cursor);
        loop {
            let (events, is_last) = match self.next_batch() {
                Ok(batch) => batch,
                Err(status) => return self.fail(&status).await,
            };

            if !events.is_empty() {
                self.send(events, EventSource::History).await?;
            }
            if is_last {
                return Some(());
            }
        }
    }

    /// Returns the next events, and whether they reach the current revision. It keeps no view, which a slow client
    /// would pin in memory.
    fn next_batch(&mut self) -> Result<(Vec<Event>, bool), Status> {
        let view = self.api.store().view();
        let events = self.cursor.advance(&view).map_err(|compacted| {
            Status::expired(format!("too old resource version: {} ({})", compacted.requested, compacted.floor))
        })?;
        Ok((events, self.cursor.revision() >= view.revision()))
    }

    /// Sends events, batched into chunks. Initial events take turns with lists.
    async fn send(&mut self, mut events: Vec<Event>, source: EventSource) -> Option<()> {
        self.caught_up = false;

        if self.target.kind.conversion_webhook().is_some() {
            let objects = events.iter().map(|event| event.object.clone()).collect();
            match self.api.converter().convert(&self.target, objects).await {
                Ok(objects) => events.iter_mut().zip(objects).for_each(|(event, object)| event.object = object),
                Err(status) => return self.fail(&status).await,
            }
        }

        if let Some(sent_objects) = &mut self.sent_objects {
            events = events.into_iter().filter_map(|event| sent_objects.translate(&*self.target.kind, event)).collect();
        }

        let now = self.form.now();
        let mut events = events.into_iter();
        let mut throttle = Throttle::new();
        while !events.as_slice().is_empty() {
            if source == EventSource::InitialList {
                throttle.ready().await;
            }
            let chunk = self.next_chunk(&mut events, &now, source);
            self.queue(chunk).await?;
            if let Some(sending) = &self.sending {
                sending.record_chunk();
            }
        }

        self.caught_up = true;
        Some(())
    }

    /// Queues a chunk. A tenant's watch ends instead if the chunk exceeds its share, or the client has stopped reading.
    async fn queue(&mut self, chunk: Bytes) -> Option<()> {
        let Some(permit) = &self.permit else { return self.sender.send(chunk).await.ok() };

        match permit.reserve(chunk.len()) {
            Ok(reservation) => self.sender.send_timeout(reservation.attach(chunk), STALL_TIMEOUT).await.ok(),
            Err(status) => {
                drop(chunk);
                tokio::time::timeout(STALL_TIMEOUT, self.fail(&status)).await.ok()?
            }
        }
    }

    fn next_chunk(&mut self, events: &mut std::vec::IntoIter<Event>, now: &str, source: EventSource) -> Bytes {
        // With per-client tracking, another watch's event of the same type may carry another state of the object.
        let may_share = source == EventSource::History && self.sent_objects.is_none();
        let cache = self.subscription.shared_events().filter(|_| may_share);

        let mut lines = Vec::new();
        let mut size = 0;
        while size < self.options.chunk_size
            && let Some(event) = events.next()
        {
            let columns = std::mem::replace(&mut self.next_columns, Columns::Omitted);
            let line = match cache {
                Some(cache) if columns == Columns::Omitted => cache.line(&self.target.kind, &event, self.form, now),
                _ => render::event_line(&*self.target.kind, &event, self.form, now, columns),
            };
            size += line.len();
            lines.push(line);
        }

        if lines.len() == 1 { lines.swap_remove(0) } else { lines.concat().into() }
    }

    async fn bookmark(&mut self, bookmark: Bookmark) -> Option<()> {
        let line = render::bookmark(&*self.target.kind, self.cursor.revision(), bookmark, self.form);
        self.sender.send(line).await.ok()
    }
}

/// Waits until this master can no longer serve linearizable reads.
async fn unhealthy(health: &mut watch::Receiver<Health>) {
    // An error means that the store is gone, which also ends the watch.
    let _ = health.wait_for(|health| !health.ready).await;
}
