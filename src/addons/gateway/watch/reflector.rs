//! Reflector: lists the objects of one kind, then watches them until the process exits.

use crate::watch::observed_client;
use crate::watch::quota::{ObjectQuota, WatchId};
use crate::watch::raw_object::RawObject;
use crate::watch::stall::StallDetector;
use anyhow::Context as _;
use futures::StreamExt as _;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client};
use serde_json::Value;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// An object of any kind can have a megabyte.
const PAGE_SIZE: u32 = 50;
/// Watches restart this often, so that the client's read timeout can tell a quiet one from one on a master that hangs.
const WATCH_TIMEOUT_SECONDS: u32 = 20;
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A kind that the cluster does not serve is polled with exponential backoff. The first delays are short because a
/// proxy can start before the CRDs of its own manifest are established.
const MISSING_KIND_MIN_DELAY: Duration = Duration::from_millis(100);
const MISSING_KIND_MAX_DELAY: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub enum Change {
    /// The complete result of a list.
    Replace(Vec<Value>),
    /// An object was added or modified.
    Put(Value),
    Delete(Value),
}

#[derive(Debug, Clone, Copy)]
pub struct ListWatch {
    /// `/apis/GROUP/VERSION/PLURAL`.
    pub path: &'static str,
    /// Empty selects every object.
    pub field_selector: &'static str,
    /// Objects that fail this test count as absent, and are dropped as soon as they arrive.
    pub filter: fn(&Value) -> bool,
}

impl ListWatch {
    pub const fn all(path: &'static str) -> Self {
        Self { path, field_selector: "", filter: |_| true }
    }

    pub fn id(&self) -> WatchId {
        WatchId { path: self.path, field_selector: self.field_selector }
    }

    /// Drops the object's unused metadata, and returns whether to cache the rest.
    fn admit(&self, object: &mut Value, quota: &ObjectQuota) -> bool {
        if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.remove("managedFields");
        }

        if !(self.filter)(object) {
            quota.release(self.id(), object);
            return false;
        }
        quota.admit(self.id(), object)
    }
}

/// Calls `on_change` with the initial list and with every later change.
pub async fn reflect(client: Client, source: ListWatch, quota: Arc<ObjectQuota>, on_change: impl Fn(Change)) {
    let stall = Arc::new(StallDetector::default());

    tokio::join!(stall.report(source.path), list_and_watch_forever(&client, source, &quota, &stall, on_change));
}

async fn list_and_watch_forever(
    client: &Client,
    source: ListWatch,
    quota: &ObjectQuota,
    stall: &Arc<StallDetector>,
    on_change: impl Fn(Change),
) {
    let mut missing_kind_delay = Duration::ZERO;
    let has_listed = AtomicBool::new(false);
    let on_listed_change = |change: Change| {
        has_listed.store(true, Ordering::Relaxed);
        stall.record_progress();
        on_change(change);
    };

    let mut is_reported_missing = false;
    loop {
        let result = list_and_watch(client, source, quota, stall, &on_listed_change).await;

        let was_listed = has_listed.load(Ordering::Relaxed);
        let delay = match result {
            Ok(()) => Duration::ZERO,
            Err(error) if code(&error) == Some(404) => {
                if was_listed || !is_reported_missing {
                    on_change(Change::Replace(Vec::new()));
                }

                stall.record_progress();
                is_reported_missing = true;
                has_listed.store(false, Ordering::Relaxed);
                missing_kind_delay =
                    missing_kind_delay.saturating_mul(2).clamp(MISSING_KIND_MIN_DELAY, MISSING_KIND_MAX_DELAY);
                missing_kind_delay
            }
            Err(error) => {
                tracing::warn!("{}: {error:#}", source.path);
                stall.record_error(&error);
                RETRY_DELAY
            }
        };

        tokio::time::sleep(delay).await;
    }
}

fn code(error: &anyhow::Error) -> Option<u16> {
    match error.downcast_ref() {
        Some(kube::Error::Api(status)) => Some(status.code),
        _ => None,
    }
}

/// Lists, then watches until the resource version expires. Other watch errors resume without a new list, even a 404:
/// a list would empty the cache, which could lift a restriction such as a BackendTLSPolicy.
async fn list_and_watch(
    client: &Client,
    source: ListWatch,
    quota: &ObjectQuota,
    stall: &Arc<StallDetector>,
    on_change: &impl Fn(Change),
) -> anyhow::Result<()> {
    let watch_ended = Arc::new(Notify::new());
    let client = observed_client::wrap(client.clone(), stall.clone(), watch_ended.clone());

    let api = Api::<RawObject>::all_with(client, &source.path);
    let config = watcher::Config::default().fields(source.field_selector);
    let mut events = pin!(watcher(api, config.page_size(PAGE_SIZE).timeout(WATCH_TIMEOUT_SECONDS)));

    let mut listed = Vec::new();
    loop {
        let event = tokio::select! {
            event = events.next() => event.context("the watcher has ended")?,
            () = watch_ended.notified() => {
                if quota.needs_list(source.id()) {
                    tokio::time::sleep(RETRY_DELAY).await;
                    return Ok(());
                }
                continue;
            }
        };

        match event {
            Ok(Event::Init) => quota.begin_list(source.id()),
            Ok(Event::InitApply(object)) => {
                let mut object = object.parse().context("list")?;
                if source.admit(&mut object, quota) {
                    listed.push(object);
                }
            }
            Ok(Event::InitDone) => on_change(Change::Replace(std::mem::take(&mut listed))),
            Ok(Event::Apply(object)) => {
                let mut object = object.parse().context("watch")?;
                on_change(if source.admit(&mut object, quota) { Change::Put(object) } else { Change::Delete(object) });
            }
            Ok(Event::Delete(object)) => {
                let object = object.parse().context("watch")?;
                quota.release(source.id(), &object);
                on_change(Change::Delete(object));
            }
            Err(watcher::Error::InitialListFailed(error)) => return Err(error).context("list"),
            Err(error @ watcher::Error::NoResourceVersion) => return Err(error.into()),
            Err(error) => {
                let has_expired = has_expired(&error);
                tracing::debug!("{}: {error}", source.path);
                stall.record_error(&error.into());

                tokio::time::sleep(RETRY_DELAY).await;
                if has_expired {
                    return Ok(());
                }
            }
        }
    }
}

/// The watcher lists again by itself only if an event says so, not if the response's status does.
fn has_expired(error: &watcher::Error) -> bool {
    match error {
        watcher::Error::WatchError(status)
        | watcher::Error::WatchStartFailed(kube::Error::Api(status))
        | watcher::Error::WatchFailed(kube::Error::Api(status)) => status.code == 410,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{Request, Response};
    use kube::client::Body;
    use std::convert::Infallible;
    use tokio::sync::mpsc;
    use tokio::time::Instant;

    /// The time between the first two watches, if the server responds to each with `events` and ends it.
    async fn watch_interval(events: &'static str) -> Duration {
        let (sender, mut watch_starts) = mpsc::unbounded_channel();
        let server = tower::service_fn(move |request: Request<Body>| {
            let is_watch = request.uri().query().is_some_and(|query| query.contains("watch=true"));
            if is_watch {
                sender.send(Instant::now()).unwrap();
            }

            let body = if is_watch { events } else { r#"{"metadata":{"resourceVersion":"1"},"items":[]}"# };
            std::future::ready(Ok::<_, Infallible>(Response::new(Body::from(body.as_bytes().to_vec()))))
        });

        let client = Client::new(server, "default");
        let quota = Arc::new(ObjectQuota::new(1 << 20));
        tokio::spawn(reflect(client, ListWatch::all("/api/v1/services"), quota, drop));

        let first = watch_starts.recv().await.unwrap();
        let second = watch_starts.recv().await.unwrap();
        second - first
    }

    #[tokio::test(start_paused = true)]
    async fn a_watch_that_ends_at_once_is_repeated_after_a_delay() {
        let expired = r#"{"type":"ERROR","object":{"status":"Failure","reason":"Expired","code":410}}"#;

        assert_eq!(watch_interval("").await, RETRY_DELAY);
        assert_eq!(watch_interval(expired).await, RETRY_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn pages_and_events_arrive_in_order_and_an_expired_watch_lists_again() {
        let server = tower::service_fn(|request: Request<Body>| {
            let query = request.uri().query().unwrap();
            let object = |name, version| format!(r#"{{"metadata":{{"name":"{name}","resourceVersion":"{version}"}}}}"#);
            let event = |kind, object| format!("{{\"type\":\"{kind}\",\"object\":{object}}}\n");
            let page = |metadata, object| format!(r#"{{"metadata":{{{metadata}}},"items":[{object}]}}"#);

            let (status, body) = if query.contains("resourceVersion=4") {
                (410, r#"{"status":"Failure","reason":"Expired","code":410}"#.to_owned())
            } else if query.contains("watch=true") {
                (200, event("ADDED", object("c", 3)) + &event("DELETED", object("a", 4)))
            } else if query.contains("continue=next") {
                (200, page(r#""resourceVersion":"2""#, object("b", 2)))
            } else {
                (200, page(r#""resourceVersion":"2","continue":"next""#, object("a", 1)))
            };
            std::future::ready(Response::builder().status(status).body(Body::from(body.into_bytes())))
        });

        let (sender, mut changes) = mpsc::unbounded_channel();
        let name = |object: &Value| object["metadata"]["name"].as_str().unwrap().to_owned();
        let describe = move |change| match change {
            Change::Replace(objects) => objects.iter().map(name).collect(),
            Change::Put(object) => format!("+{}", name(&object)),
            Change::Delete(object) => format!("-{}", name(&object)),
        };

        let quota = Arc::new(ObjectQuota::new(1 << 20));
        let on_change = move |change| sender.send(describe(change)).unwrap();
        tokio::spawn(reflect(Client::new(server, "default"), ListWatch::all("/api/v1/services"), quota, on_change));

        for expected in ["ab", "+c", "-a", "ab"] {
            let change = tokio::time::timeout(Duration::from_secs(60), changes.recv()).await.unwrap();
            assert_eq!(change.as_deref(), Some(expected));
        }
    }
}
