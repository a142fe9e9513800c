//! Reflector: lists the objects of one kind, then watches them until the process exits.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/client-go/tools/cache/reflector.go`.
//!
//! `kube::runtime::watcher` hides bookmarks and the end of a watch from its caller. It would therefore reconnect without
//! a delay to a master that has no quorum, and a stalled watch would look like a quiet one. It also decodes a whole page
//! at once, before a tenant's quota can drop any of it.

use crate::watch::quota::{ObjectQuota, WatchId};
use crate::watch::stall::StallDetector;
use anyhow::Context as _;
use futures::TryStreamExt as _;
use http::Request;
use kube::Client;
use kube::core::WatchEvent;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// An object of any kind can have a megabyte.
const PAGE_SIZE: usize = 50;
/// Watches restart this often, so that the client's read timeout can tell a quiet one from one on a master that hangs.
const WATCH_TIMEOUT_SECONDS: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_secs(1);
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

#[derive(Deserialize)]
struct List {
    metadata: ListMetadata,
    /// Parsed one at a time, because a `Value` is many times larger than its text.
    #[serde(default)]
    items: Vec<Box<RawValue>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListMetadata {
    #[serde(default)]
    resource_version: String,
    #[serde(default, rename = "continue")]
    next: String,
}

/// Calls `on_change` with the initial list and with every later change.
pub async fn reflect(client: Client, source: ListWatch, quota: Arc<ObjectQuota>, on_change: impl Fn(Change)) {
    let stall = StallDetector::default();

    tokio::join!(stall.report(source.path), list_and_watch_forever(&client, source, &quota, &stall, on_change));
}

async fn list_and_watch_forever(
    client: &Client,
    source: ListWatch,
    quota: &ObjectQuota,
    stall: &StallDetector,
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
    stall: &StallDetector,
    on_change: &impl Fn(Change),
) -> anyhow::Result<()> {
    quota.begin_list(source.id());

    let mut items = Vec::new();
    let mut next = String::new();
    let mut version = loop {
        let query =
            query(&[("limit", &PAGE_SIZE.to_string()), ("continue", &next), ("fieldSelector", source.field_selector)]);
        let list: List = client.request(get(source.path, &query)?).await.context("list")?;
        for item in list.items {
            let mut object: Value = serde_json::from_str(item.get()).context("list")?;
            if source.admit(&mut object, quota) {
                items.push(object);
            }
        }

        if list.metadata.next.is_empty() {
            break list.metadata.resource_version;
        }
        next = list.metadata.next;
    };
    on_change(Change::Replace(items));

    loop {
        let started = Instant::now();
        match watch(client, source, quota, stall, &mut version, on_change).await {
            Ok(can_resume) => {
                // Every watch can end at once, as on a master without a quorum.
                tokio::time::sleep_until(started + RETRY_DELAY).await;

                if !can_resume || quota.needs_list(source.id()) {
                    return Ok(());
                }
            }
            Err(error) => {
                tracing::debug!("{}: {error:#}", source.path);
                stall.record_error(&error);
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Runs one watch request. Returns `false` if the resource version is too old and a new list is needed.
async fn watch(
    client: &Client,
    source: ListWatch,
    quota: &ObjectQuota,
    stall: &StallDetector,
    version: &mut String,
    on_change: &impl Fn(Change),
) -> anyhow::Result<bool> {
    let query = query(&[
        ("watch", "true"),
        ("allowWatchBookmarks", "true"),
        ("timeoutSeconds", &WATCH_TIMEOUT_SECONDS.to_string()),
        ("resourceVersion", version),
        ("fieldSelector", source.field_selector),
    ]);

    let events = match client.request_events::<Value>(get(source.path, &query)?).await {
        Err(kube::Error::Api(status)) if status.code == 410 => return Ok(false),
        events => events.context("watch")?,
    };

    let mut events = pin!(events);
    while let Some(event) = events.try_next().await.context("watch")? {
        let object =
            match event {
                WatchEvent::Added(mut object) | WatchEvent::Modified(mut object) => {
                    if source.admit(&mut object, quota) { Change::Put(object) } else { Change::Delete(object) }
                }
                WatchEvent::Deleted(object) => {
                    quota.release(source.id(), &object);
                    Change::Delete(object)
                }
                WatchEvent::Bookmark(bookmark) => {
                    *version = bookmark.metadata.resource_version;
                    stall.record_progress();
                    continue;
                }
                WatchEvent::Error(status) if status.code == 410 => return Ok(false),
                WatchEvent::Error(status) => anyhow::bail!("{}", status.message),
            };

        if let Change::Put(object) | Change::Delete(object) = &object
            && let Some(new) = object["metadata"]["resourceVersion"].as_str()
        {
            new.clone_into(version);
        }
        on_change(object);
    }

    Ok(true)
}

fn query(pairs: &[(&str, &str)]) -> String {
    let non_empty = pairs.iter().filter(|(_, value)| !value.is_empty());
    url::form_urlencoded::Serializer::new(String::new()).extend_pairs(non_empty).finish()
}

fn get(path: &str, query: &str) -> Result<Request<Vec<u8>>, http::Error> {
    Request::get(format!("{path}?{query}")).body(Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Response;
    use kube::client::Body;
    use std::convert::Infallible;
    use tokio::sync::mpsc;

    /// The time between the first two watches, if the server responds to each with `events` and ends it.
    async fn watch_interval(events: &'static str) -> Duration {
        let (sender, mut watch_starts) = mpsc::unbounded_channel();
        let server = tower::service_fn(move |request: Request<Body>| {
            let is_watch = request.uri().query().is_some_and(|query| query.contains("watch=true"));
            if is_watch {
                sender.send(Instant::now()).unwrap();
            }

            let body = if is_watch { events } else { r#"{"metadata":{"resourceVersion":"1"}}"# };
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
}
