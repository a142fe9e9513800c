//! Notifies watches of changes. One task follows the store and wakes only the watches that a change may concern.

use super::event_cache::EventCache;
use super::subscribers::{Registration, Subscribers};
use crate::read::{Cursor, Dimension, Scope};
use parking_lot::Mutex;
use raftsman_state::Resource;
use raftsman_state::store::Store;
use raftsman_util::task;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// Watches are paced if at least this many have the same scope. Most of an event's cost is its system call, so it pays
/// to send several at once.
const MIN_PACED_WATCHES: usize = 16;
/// The minimum time between two wake-ups of a paced watch. A change after a longer pause is sent at once.
const PACING_INTERVAL: Duration = Duration::from_millis(25);

/// State shared by the watches of one resource.
struct Feed {
    subscribers: Mutex<Subscribers>,
    events: EventCache,
}

/// A watch's registration with the feed of its resource.
pub(super) struct Subscription {
    feed: Arc<Feed>,
    scope: Scope,
    id: u64,
    wake: Arc<Notify>,
    /// The feed knows which changes after this revision affected the scope.
    since: u64,
    is_paced: bool,
    next_wake: Instant,
}

impl Subscription {
    /// Waits for a change in the scope after the last [`Self::skip_unrelated`], which must follow even if this is
    /// cancelled.
    pub(super) async fn changed(&mut self) {
        self.wake.notified().await;
        if self.is_paced {
            if Instant::now() < self.next_wake {
                tokio::time::sleep_until(self.next_wake).await;
            }
            self.next_wake = Instant::now() + PACING_INTERVAL;
        }
    }

    /// Moves the cursor past changes outside the scope, which may have been compacted meanwhile. Call it before taking
    /// the view to read from, so that no change is missed.
    pub(super) fn skip_unrelated(&mut self, cursor: &mut Cursor) {
        let mut subscribers = self.feed.subscribers.lock();
        let progress = subscribers.take(&self.scope, self.id);
        self.is_paced = subscribers.count(self.scope.dimension, &self.scope.value) >= MIN_PACED_WATCHES;
        if (self.since..progress.unchanged_until).contains(&cursor.revision()) {
            cursor.seek(progress.unchanged_until);
        }
        self.since = progress.routed;
    }

    /// The resource's event cache, unless this is its only watch.
    pub(super) fn shared_events(&self) -> Option<&EventCache> {
        // `Feeds` holds one reference.
        (Arc::strong_count(&self.feed) > 2).then_some(&self.feed.events)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.feed.subscribers.lock().remove(&self.scope, self.id);
    }
}

/// The feeds of all watched resources.
#[derive(Default)]
pub(crate) struct Feeds(Mutex<BTreeMap<Resource, Arc<Feed>>>);

impl Feeds {
    /// The number of watches that every write in a namespace wakes. Watches of one name or node do not count.
    pub(super) fn watch_count(&self, resource: &Resource, namespace: &str) -> usize {
        self.0.lock().get(resource).map_or(0, |feed| {
            let subscribers = feed.subscribers.lock();
            subscribers.count(Dimension::All, "") + subscribers.count(Dimension::Namespace, namespace)
        })
    }

    /// Subscribes to the changes in a scope from now on.
    pub(super) fn subscribe(
        self: &Arc<Self>,
        store: &Arc<dyn Store>,
        resource: &Resource,
        scope: Scope,
    ) -> Subscription {
        let mut feeds = self.0.lock();
        if feeds.is_empty() {
            task::spawn(notify_feeds(self.clone(), store.clone(), store.revisions()));
        }

        let feed = feeds.entry(resource.clone()).or_insert_with(|| {
            let subscribers = Mutex::new(Subscribers::new(store.view().revision()));
            Arc::new(Feed { subscribers, events: EventCache::default() })
        });

        let wake = Arc::new(Notify::new());
        let Registration { id, since } = feed.subscribers.lock().insert(&scope, wake.clone());
        Subscription { feed: feed.clone(), scope, id, wake, since, is_paced: false, next_wake: Instant::now() }
    }
}

/// Routes changes to the feeds as long as any watch exists.
async fn notify_feeds(feeds: Arc<Feeds>, store: Arc<dyn Store>, mut revisions: watch::Receiver<u64>) {
    loop {
        revisions.borrow_and_update();
        {
            let view = store.view();
            let mut feeds = feeds.0.lock();
            feeds.retain(|_, feed| Arc::strong_count(feed) > 1);
            if feeds.is_empty() {
                return;
            }

            for (resource, feed) in &*feeds {
                feed.subscribers.lock().route(&view, resource);
            }
        }

        if revisions.changed().await.is_err() {
            // The store is gone. Its health channel closes too, which ends all watches.
            feeds.0.lock().clear();
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::client::client;
    use crate::read::Filter;
    use crate::write::Target;
    use futures::FutureExt as _;

    fn everything() -> Scope {
        Scope::new(Dimension::All, "")
    }

    #[tokio::test]
    async fn wakes_only_watches_of_the_changed_resource() {
        let c = client().await;
        let store = c.handler.api.store().clone();
        let feeds = Arc::new(Feeds::default());
        let [mut maps, mut secrets] =
            ["configmaps", "secrets"].map(|resource| feeds.subscribe(&store, &resource.into(), everything()));
        let body = r#"{"metadata":{"name":"s"}}"#;
        assert_eq!(c.send("POST", "/api/v1/namespaces/default/secrets", &[], body).await.code, 201);
        secrets.changed().await;
        // Feeds are notified in order, so the ConfigMap feed would have fired first.
        assert!(maps.changed().now_or_never().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn only_repeated_wake_ups_of_many_watches_are_delayed() {
        for (count, expected) in [(MIN_PACED_WATCHES - 1, [true, true]), (MIN_PACED_WATCHES, [true, false])] {
            let c = client().await;
            let store = c.handler.api.store().clone();
            let feeds = Arc::new(Feeds::default());
            let target = Target::named("", "v1", "configmaps", "default", "a").unwrap();
            let mut cursor = Cursor::new(&target, Filter::default(), 0);
            let mut all: Vec<_> =
                (0..count).map(|_| feeds.subscribe(&store, &target.resource(), everything())).collect();

            let immediate = [(); 2].map(|()| {
                all[0].skip_unrelated(&mut cursor);
                all[0].wake.notify_one();
                all[0].changed().now_or_never().is_some()
            });
            assert_eq!(immediate, expected, "{count} watches");
        }
    }
}
