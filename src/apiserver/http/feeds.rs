//! State shared by the watches of a resource: they are woken together when it changes, and an event that several of
//! them see in the same form is serialized once.

use super::render::{self, RenderOptions};
use crate::read::{Event, EventKind};
use bytes::Bytes;
use parking_lot::Mutex;
use raftsman_registry::kind::Strategy;
use raftsman_state::store::Store;
use raftsman_state::{Resource, View};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::sync::watch;

/// Serialized events are cached for watches that reach them a moment later.
const MAX_CACHED_EVENTS: usize = 64;
/// Larger events are serialized for each watch, because caching many of them would use too much memory.
const MAX_CACHED_EVENT_BYTES: usize = 64 * 1024;

/// Identifies a serialized event. The revision also identifies the object; a kind may be served in several groups and
/// versions.
type EventCacheKey = (u64, EventKind, RenderOptions, [&'static str; 2]);

/// The change notifications and event cache of one resource.
#[derive(Default)]
pub(super) struct Feed {
    changed: watch::Sender<u64>,
    lines: Mutex<VecDeque<(EventCacheKey, Bytes)>>,
}

impl Feed {
    /// Is notified after each change to the resource.
    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Serializes an event. A table event omits the column definitions.
    pub(super) fn line(&self, kind: &dyn Strategy, event: &Event, options: RenderOptions) -> Bytes {
        let info = kind.info();
        let key = (event.object.revision, event.kind, options, [info.group, info.version]);
        if let Some((_, line)) = self.lines.lock().iter().rev().find(|(cached, _)| *cached == key) {
            return line.clone();
        }
        let line = render::event_line(kind, event, options, &options.now(), false);
        if line.len() <= MAX_CACHED_EVENT_BYTES {
            let mut lines = self.lines.lock();
            if lines.len() >= MAX_CACHED_EVENTS {
                lines.pop_front();
            }
            lines.push_back((key, line.clone()));
        }
        line
    }
}

/// The feeds of all watched resources.
#[derive(Default)]
pub(crate) struct Feeds(Mutex<BTreeMap<Resource, Arc<Feed>>>);

impl Feeds {
    /// The number of watches on a resource.
    pub(super) fn watch_count(&self, resource: &Resource) -> usize {
        self.0.lock().get(resource).map_or(0, |feed| Arc::strong_count(feed) - 1)
    }

    /// The feed of a resource. Every change after this call notifies those who hold its [`Feed::changes`] by then.
    pub(super) fn feed_for(self: &Arc<Self>, store: &Arc<dyn Store>, resource: &Resource) -> Arc<Feed> {
        let mut feeds = self.0.lock();
        let feed = feeds.get(resource).cloned().unwrap_or_default();
        if feeds.is_empty() {
            tokio::spawn(notify_feeds(self.clone(), store.clone(), store.revisions(), store.view().revision()));
        }
        feeds.insert(resource.clone(), feed.clone());
        feed
    }
}

/// Notifies the feeds of changes after revision `seen`, as long as any watch exists.
async fn notify_feeds(feeds: Arc<Feeds>, store: Arc<dyn Store>, mut revisions: watch::Receiver<u64>, mut seen: u64) {
    loop {
        revisions.borrow_and_update();
        let view = store.view();
        {
            let mut feeds = feeds.0.lock();
            feeds.retain(|_, feed| Arc::strong_count(feed) > 1);
            if feeds.is_empty() {
                return;
            }
            for (resource, feed) in &*feeds {
                if has_changed(&view, resource, seen) {
                    feed.changed.send_replace(view.revision());
                }
            }
        }
        seen = view.revision();
        if revisions.changed().await.is_err() {
            // The store is gone. Its health channel closes too, which ends all watches.
            feeds.0.lock().clear();
            return;
        }
    }
}

fn has_changed(view: &View, resource: &Resource, since: u64) -> bool {
    // Compacted history may have contained a change.
    view.changes_after(resource, since).map_or(true, |mut changes| changes.next().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::client::client;
    use crate::write::Target;

    #[tokio::test]
    async fn wakes_only_watches_of_the_changed_resource() {
        let c = client().await;
        let store = c.handler.api.store.clone();
        let feeds = Arc::new(Feeds::default());
        let [maps, secrets] = ["configmaps", "secrets"].map(|resource| feeds.feed_for(&store, &resource.into()));
        let (maps, mut secrets) = (maps.changes(), secrets.changes());
        let body = r#"{"metadata":{"name":"s"}}"#;
        assert_eq!(c.send("POST", "/api/v1/namespaces/default/secrets", &[], body).await.code, 201);
        secrets.changed().await.unwrap();
        // Feeds are notified in order, so the ConfigMap feed would have fired first.
        assert!(!maps.has_changed().unwrap());
    }

    #[tokio::test]
    async fn identical_events_are_serialized_once() {
        let c = client().await;
        c.create_config_map("a", "x").await;
        let target = Target::named("", "v1", "configmaps", "default", "a").unwrap();
        let object = c.handler.api.store.view().get(&target.key()).unwrap().clone();
        let event = |kind| Event { kind, object: object.clone() };
        let feed = Feed::default();
        let line = |kind| feed.line(&*target.kind, &event(kind), RenderOptions::default());
        let first = line(EventKind::Added);
        assert!(first.starts_with(b"{\"type\":\"ADDED\",\"object\":{") && first.ends_with(b"}\n"));
        assert_eq!(first.as_ptr(), line(EventKind::Added).as_ptr());
        assert!(line(EventKind::Modified).starts_with(b"{\"type\":\"MODIFIED\""));
    }
}
