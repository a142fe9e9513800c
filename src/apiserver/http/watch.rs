//! Watches: a cursor, woken by the store's revisions.

use super::answer::Answer;
use super::body::pieces;
use super::feeds::Feed;
use super::front::Front;
use super::negotiate::{Encoding, Shape};
use super::params::Params;
use super::render::{self, Form};
use crate::fairness::{Seat, Sending};
use crate::read::{Cursor, Event, EventKind, Filter, Told, wait_for};
use crate::stream::EventSocket;
use crate::write::{Api, Target, store_error};
use crate::{cbor, protobuf};
use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt as _};
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Response};
use raftsman_api::status::{Cause, Status};
use raftsman_state::View;
use raftsman_store::border::Health;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

/// Between bookmarks.
const BOOKMARKS: Duration = Duration::from_secs(60);
/// A watch without `timeoutSeconds` lives between one and two of these, so that not all end at once.
const LIFE: Duration = Duration::from_secs(1800);
/// Most that `timeoutSeconds` may ask for: a year, which no connection lasts.
const LONGEST: Duration = Duration::from_secs(365 * 24 * 3600);
/// Events that are sent together, in bytes.
const PIECE: usize = 32 * 1024;

/// How a watch begins.
enum Start {
    /// With what is there.
    Initial(View),
    /// After a revision.
    After(u64),
}

struct Options {
    bookmarks: bool,
    initial_end: bool,
    life: Duration,
    /// Events are put together until they have so many bytes.
    piece: usize,
}

struct Watch {
    target: Target,
    form: Form,
    options: Options,
    cursor: Cursor,
    /// What the client has been told of, if that decides on what it is told next.
    told: Option<Told>,
    /// The next line names a table's columns.
    columns: bool,
    /// Everything up to the cursor is on its way to the client.
    level: bool,
    api: Arc<Api>,
    feed: Arc<Feed>,
    changes: watch::Receiver<u64>,
    health: watch::Receiver<Health>,
    shutdown: CancellationToken,
    lines: mpsc::Sender<Bytes>,
    /// Until what it begins with is on its way.
    sending: Option<Sending>,
}

/// Answers a watch.
///
/// # Errors
/// 400 and 422 for a query that contradicts itself, 504 above this master's revision.
pub(super) async fn watch(
    front: &Arc<Front>,
    target: &Target,
    params: &Params,
    filter: Filter,
    form: Form,
    seat: Option<Seat>,
    socket: Option<EventSocket>,
) -> Result<Answer, Status> {
    let api = front.api.clone();
    let store = api.store.clone();
    let feed = front.feeds.of(&store, &target.resource());
    let initial_events = params.flag("sendInitialEvents")?;
    let start = start(&api, params, initial_events).await?;
    let life = match params.number("timeoutSeconds")? {
        Some(seconds) if seconds > 0 => Duration::from_secs(seconds.unsigned_abs()).min(LONGEST),
        _ => LIFE + Duration::from_secs(rand::random_range(0..LIFE.as_secs())),
    };
    let options = Options {
        bookmarks: params.flag("allowWatchBookmarks")?.unwrap_or(false),
        initial_end: initial_events == Some(true),
        life,
        piece: if socket.is_some() { 1 } else { PIECE },
    };
    // Small on purpose: history is the queue.
    let (lines, receiver) = mpsc::channel(4);
    let watch = Watch {
        target: target.clone(),
        form,
        options,
        told: Told::new(&filter),
        cursor: Cursor::new(target, filter, 0),
        columns: form.format.shape == Shape::Table,
        level: false,
        changes: feed.changes(),
        feed,
        health: store.health(),
        shutdown: front.shutdown.clone(),
        api,
        lines,
        sending: seat.and_then(Seat::for_sending),
    };
    let counted = front.clone();
    let task = tokio::spawn(async move {
        let _held = counted.metrics.watching();
        watch.run(start).await;
    });
    let events = ReceiverStream::new(receiver).chain(ending(task));
    Ok(match socket {
        // A message has its length with it.
        Some(socket) if form.format.encoding == Encoding::Protobuf => socket.send(events.map(protobuf::unframed), true),
        Some(socket) => socket.send(events, form.format.encoding.is_binary()),
        None => streaming(events, form.format.encoding),
    })
}

/// Nothing more, unless the task panicked: then the answer panics too, and breaks off.
fn ending(task: JoinHandle<()>) -> impl Stream<Item = Bytes> {
    futures::stream::once(async move {
        if let Err(error) = task.await
            && let Ok(panic) = error.try_into_panic()
        {
            std::panic::resume_unwind(panic);
        }
    })
    .filter_map(|()| std::future::ready(None))
}

fn streaming(stream: impl Stream<Item = Bytes> + Send + 'static, encoding: Encoding) -> Answer {
    let content_type = match encoding {
        Encoding::Protobuf => protobuf::WATCH_CONTENT_TYPE,
        Encoding::Cbor => cbor::WATCH_CONTENT_TYPE,
        Encoding::Json | Encoding::Yaml => "application/json",
    };
    let mut answer = Response::new(pieces(stream));
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    answer.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    answer
}

async fn start(api: &Api, params: &Params, initial_events: Option<bool>) -> Result<Start, Status> {
    let invalid = |cause: Cause| Err(Status::invalid("meta.k8s.io", "ListOptions", "", vec![cause]));
    let matching = params.text("resourceVersionMatch");
    match initial_events {
        Some(_) if matching != "NotOlderThan" => {
            return invalid(Cause::forbidden(
                "resourceVersionMatch",
                "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
            ));
        }
        None if !matching.is_empty() => {
            return invalid(Cause::forbidden(
                "resourceVersionMatch",
                "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
            ));
        }
        _ => {}
    }
    let read = async || api.store.read().await.map_err(|error| store_error(&error));
    let recent = async || api.store.recent().await.map_err(|error| store_error(&error));
    let asked = params.text("resourceVersion");
    match (asked, initial_events) {
        ("", Some(false)) => Ok(Start::After(read().await?.revision())),
        ("", _) => Ok(Start::Initial(read().await?)),
        ("0", Some(false)) => Ok(Start::After(recent().await?.revision())),
        ("0", _) => Ok(Start::Initial(recent().await?)),
        (text, initial) => {
            let revision = text
                .parse()
                .map_err(|_| Status::bad_request(format!("invalid resource version {text:?}: it must be a number")))?;
            let view = wait_for(&*api.store, revision).await?;
            Ok(if initial == Some(true) { Start::Initial(view) } else { Start::After(revision) })
        }
    }
}

impl Watch {
    /// Follows until the watch's end. A client that has stopped reading does not put that off: it is waited for only
    /// beside the reasons to end.
    async fn run(mut self, start: Start) {
        let end = tokio::time::sleep_until(Instant::now() + self.options.life);
        let (shutdown, mut health, lines) = (self.shutdown.clone(), self.health.clone(), self.lines.clone());
        tokio::select! {
            _ = self.follow(start) => {}
            () = end => self.last_bookmark(),
            () = shutdown.cancelled() => {}
            () = unhealthy(&mut health) => {}
            () = lines.closed() => {}
        }
    }

    /// Sends what there is and what comes; `None` when there is no more.
    async fn follow(&mut self, start: Start) -> Option<()> {
        self.begin(start).await?;
        self.sending = None;
        let mut bookmarks = tokio::time::interval_at(Instant::now() + BOOKMARKS, BOOKMARKS);
        bookmarks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut marks = false;
        loop {
            // Marked as seen before the view is taken, so that no change falls between.
            self.changes.borrow_and_update();
            // Before a bookmark, too: it is to name what other resources' changes have come to, which wake nobody here.
            self.catch_up().await?;
            if std::mem::take(&mut marks) {
                self.bookmark(false).await?;
            }
            tokio::select! {
                changed = self.changes.changed() => changed.ok()?,
                _ = bookmarks.tick() => marks = true,
            }
        }
    }

    /// Says how far the watch came, to a client that has read so far.
    fn last_bookmark(&mut self) {
        if self.level && self.options.bookmarks {
            let sent = self.cursor.revision();
            let missed = self.cursor.advance(&self.api.store.view());
            let all = missed.is_ok_and(|events| events.is_empty());
            let revision = if all { self.cursor.revision() } else { sent };
            let line = render::bookmark(&*self.target.kind, revision, false, self.form);
            let _ = self.lines.try_send(line);
        }
    }

    /// Sends what a watch begins with.
    async fn begin(&mut self, start: Start) -> Option<()> {
        match start {
            Start::After(revision) => {
                self.cursor.moved_to(revision);
                self.recall(revision).await?;
                self.level = true;
            }
            Start::Initial(view) => {
                let objects = self.cursor.initial(&view);
                let events = objects.into_iter().map(|object| Event { kind: EventKind::Added, object });
                self.send(events.collect()).await?;
                if self.options.initial_end {
                    self.bookmark(true).await?;
                }
            }
        }
        Some(())
    }

    /// Learns what a client that begins after a revision knows.
    async fn recall(&mut self, revision: u64) -> Option<()> {
        let Some(told) = &mut self.told else { return Some(()) };
        // What is compacted is refused with the first look for changes.
        let Ok(table) = self.api.store.view().table_at(&self.target.resource(), revision) else { return Some(()) };
        let namespace = (!self.target.namespace.is_empty()).then_some(self.target.namespace.as_str());
        let stored = table.list(namespace, None).filter(|object| told.filter().matches(object)).cloned().collect();
        let known = self.api.selected(&self.target, told.filter(), stored).await;
        match known {
            Ok(known) => {
                told.knows(&known);
                Some(())
            }
            Err(status) => self.fail(&status).await,
        }
    }

    /// Ends the watch with a refusal.
    async fn fail(&mut self, status: &Status) -> Option<()> {
        let line = render::line("ERROR", status.to_json().to_string().as_bytes(), self.form.format);
        let _ = self.lines.send(line).await;
        None
    }

    /// Sends what happened since; `None` when the watch has ended.
    async fn catch_up(&mut self) -> Option<()> {
        loop {
            let view = self.api.store.view();
            match self.cursor.advance(&view) {
                Ok(events) if events.is_empty() => return Some(()),
                Ok(events) => self.send(events.into()).await?,
                Err(compacted) => {
                    let status =
                        Status::expired(format!("too old resource version: {} ({})", compacted.asked, compacted.floor));
                    let object = status.to_json().to_string();
                    let _ = self.lines.send(render::line("ERROR", object.as_bytes(), self.form.format)).await;
                    return None;
                }
            }
        }
    }

    /// Sends events, several in one piece.
    async fn send(&mut self, mut events: VecDeque<Event>) -> Option<()> {
        self.level = false;
        if self.target.kind.converter().is_some() {
            let objects = events.iter().map(|event| event.object.clone()).collect();
            match self.api.in_version(&self.target, objects).await {
                Ok(objects) => events.iter_mut().zip(objects).for_each(|(event, object)| event.object = object),
                Err(status) => return self.fail(&status).await,
            }
        }
        if let Some(told) = &mut self.told {
            events = events.into_iter().filter_map(|event| told.event(&*self.target.kind, event)).collect();
        }
        // What was told of decides on the line: others may see the same change as another event.
        let shared = !self.columns && self.told.is_none();
        if let (1, Some(event), true) = (events.len(), events.front(), shared) {
            let line = self.feed.line(&*self.target.kind, event, self.form);
            self.lines.send(line).await.ok()?;
            self.level = true;
            return Some(());
        }
        let now = self.form.now();
        while !events.is_empty() {
            let mut piece = BytesMut::new();
            while piece.len() < self.options.piece {
                let Some(event) = events.pop_front() else {
                    break;
                };
                let columns = std::mem::take(&mut self.columns);
                piece.extend_from_slice(&render::event_line(&*self.target.kind, &event, self.form, &now, columns));
            }
            self.lines.send(piece.freeze()).await.ok()?;
            if let Some(sending) = &self.sending {
                sending.piece();
            }
        }
        self.level = true;
        Some(())
    }

    async fn bookmark(&mut self, initial_end: bool) -> Option<()> {
        if !self.options.bookmarks && !initial_end {
            return Some(());
        }
        let line = render::bookmark(&*self.target.kind, self.cursor.revision(), initial_end, self.form);
        self.lines.send(line).await.ok()
    }
}

/// Waits until linearizable answers are no longer possible here.
async fn unhealthy(health: &mut watch::Receiver<Health>) {
    // An error: the store is gone, which is as good a reason to end.
    let _ = health.wait_for(|health| !health.ready).await;
}
