//! Routes store changes to node streams, waking only those of the affected nodes.

use crate::feed::{BROADCAST, POD_NODE, ROUTED, has_changed, node_key};
use crate::policies::{Policies, PolicyUpdates};
use crate::shared::{BATCHED, SharedObjects};
use parking_lot::Mutex;
use raftsman_api::volumes::VOLUME_NODE_INDEX;
use raftsman_state::level::{LEVEL, cluster_level};
use raftsman_state::store::Store;
use raftsman_state::{Change, Key, Resource, View};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Notify, Semaphore, watch};

/// Sentinel revision: no change is pending.
const NO_CHANGE: u64 = u64::MAX;
const MAX_CONCURRENT_SYNCS: usize = 8;
const MAX_CONCURRENT_REGISTRATIONS: usize = 32;

/// Maps changes to the streams that they must wake.
pub struct Router {
    routes: Mutex<Routes>,
    pub(crate) shared: SharedObjects,
    /// Held while a first sync is computed and sent, so that mass reconnects leave the runtime free for other work, and
    /// few syncs are in memory at once.
    pub(crate) sync_permits: Semaphore,
    /// Held while a Node is created, so that many new nodes do not delay the heartbeats on all streams.
    pub(crate) registration_permits: Semaphore,
    /// Held while the NetworkPolicy index is built.
    policy_indexing: tokio::sync::Mutex<()>,
    /// The cluster level.
    pub(crate) level: watch::Sender<u32>,
}

impl Default for Router {
    fn default() -> Self {
        Self {
            routes: Mutex::default(),
            shared: SharedObjects::default(),
            sync_permits: Semaphore::new(MAX_CONCURRENT_SYNCS),
            registration_permits: Semaphore::new(MAX_CONCURRENT_REGISTRATIONS),
            policy_indexing: tokio::sync::Mutex::default(),
            level: watch::Sender::default(),
        }
    }
}

#[derive(Default)]
struct Routes {
    /// Changes up to this revision have been routed.
    cursor: u64,
    last_id: u64,
    streams: BTreeMap<u64, Arc<Wakeup>>,
    /// Streams by node. After a reconnect a node may briefly have two.
    nodes: HashMap<String, HashSet<u64>>,
    /// Streams by the Secrets, ConfigMaps, claims and volumes that their node uses.
    keys: HashMap<Key, HashSet<u64>>,
    /// NetworkPolicy state of the streams.
    policies: Policies,
}

/// Wakes a stream and holds the revision of its first unprocessed change.
struct Wakeup {
    first_revision: AtomicU64,
    notify: Notify,
}

impl Wakeup {
    fn wake(&self, revision: u64) {
        self.first_revision.fetch_min(revision, Ordering::AcqRel);
        self.notify.notify_one();
    }
}

impl Routes {
    /// Returns whether a [`BATCHED`] resource has changed.
    fn apply_changes(&mut self, view: &View) -> bool {
        let after = std::mem::replace(&mut self.cursor, view.revision());
        let is_changed = |resource: &&Resource| has_changed(view, resource, after);

        // If history was compacted, wake every stream: each catches up from the view, or reconnects.
        let first_change = |resource: &Resource| {
            view.changes_after(resource, after).map_or(Some(after + 1), |mut all| Some(all.next()?.revision))
        };
        let shared = BROADCAST.iter().filter(is_changed).filter_map(first_change).min();

        let mut first_revisions: HashMap<u64, u64> = HashMap::new();
        let mut compacted = None;
        for resource in ROUTED.iter().filter(is_changed) {
            match view.changes_after(resource, after) {
                Ok(changes) => changes.for_each(|change| self.route(change, &mut first_revisions)),
                Err(_) => compacted = Some(after + 1),
            }
        }

        // Wake each stream once, with its earliest revision: it skips everything before that.
        if let Some(for_all) = shared.into_iter().chain(compacted).min() {
            for (id, wakeup) in &self.streams {
                wakeup.wake(first_revisions.get(id).map_or(for_all, |first_revision| for_all.min(*first_revision)));
            }
        } else {
            first_revisions
                .iter()
                .filter_map(|(id, first_revision)| Some((self.streams.get(id)?, first_revision)))
                .for_each(|(wakeup, first_revision)| wakeup.wake(*first_revision));
        }

        BATCHED.iter().filter(is_changed).any(|resource| first_change(resource).is_some())
    }

    /// Wakes the streams affected by a NetworkPolicy update.
    fn wake_for_policies(&self, ids: impl IntoIterator<Item = u64>) {
        for wakeup in ids.into_iter().filter_map(|id| self.streams.get(&id)) {
            // Other changes after the cursor may not have been routed yet.
            wakeup.wake(self.cursor + 1);
        }
    }

    fn route(&self, change: &Change, first_revisions: &mut HashMap<u64, u64>) {
        let objects = change.previous.iter().chain([&change.object]);
        let index = objects.flat_map(|object| &object.meta.index);
        let nodes =
            index.filter(|(index, _)| matches!(&**index, POD_NODE | VOLUME_NODE_INDEX)).map(|(_, node)| &**node);
        let ids = nodes.filter_map(|node| self.nodes.get(node)).chain(self.keys.get(change.key()));
        for id in ids.flatten() {
            let first_revision = first_revisions.entry(*id).or_insert(change.revision);
            *first_revision = change.revision.min(*first_revision);
        }
    }
}

impl Router {
    /// Routes the store's changes until the store stops.
    pub async fn follow(&self, store: &dyn Store) {
        let mut revisions = store.revisions();

        let route = async {
            loop {
                revisions.borrow_and_update();
                let view = store.view();
                self.index_policies(&view).await;
                self.apply_changes(&view);
                self.publish_level(&view);
                drop(view);
                if revisions.changed().await.is_err() {
                    return;
                }
            }
        };

        tokio::select! {
            () = route => {}
            () = self.shared.publish(store) => {}
            () = super::digests::precompute(store) => {}
        }
    }

    /// Builds the NetworkPolicy index on another thread, if `view` is the first to need it. Otherwise it would be built
    /// under the lock of the routes, which in a large cluster blocks the runtime, and all heartbeats, for seconds.
    pub(crate) async fn index_policies(&self, view: &View) {
        let needs_index = || self.routes.lock().policies.needs_index(view);
        if !needs_index() {
            return;
        }
        let _indexing = self.policy_indexing.lock().await;
        if needs_index() {
            let view = view.clone();
            if let Ok(indexed) = tokio::task::spawn_blocking(move || Policies::from_view(&view)).await {
                self.routes.lock().policies.install(indexed);
            }
        }
    }

    fn publish_level(&self, view: &View) {
        // At this binary's level it can rise no further, which saves reading it for each revision.
        self.level.send_if_modified(|level| *level < LEVEL && std::mem::replace(level, cluster_level(view)) != *level);
    }

    fn apply_changes(&self, view: &View) {
        let mut routes = self.routes.lock();
        if routes.apply_changes(view) {
            self.shared.notify();
        }
        let affected = routes.policies.apply_changes(view);
        routes.wake_for_policies(affected);
    }

    /// Registers the stream of a node that is up to date at `seen_revision`.
    pub fn join(self: &Arc<Self>, node: &str, seen_revision: u64) -> Route {
        let mut routes = self.routes.lock();
        routes.last_id += 1;
        let id = routes.last_id;
        let wakeup = Arc::new(Wakeup { first_revision: NO_CHANGE.into(), notify: Notify::new() });
        routes.streams.insert(id, wakeup.clone());
        routes.nodes.entry(node.to_owned()).or_default().insert(id);
        if routes.cursor > seen_revision {
            wakeup.wake(seen_revision + 1);
        }
        Route { router: self.clone(), id, node: node.to_owned(), keys: HashSet::new(), wakeup }
    }

    /// Whether the node has a stream to this master.
    pub fn has_stream(&self, node: &str) -> bool {
        self.routes.lock().nodes.contains_key(node)
    }

    /// A route that wakes for later changes to a Node, and for the resources that are broadcast.
    pub(crate) fn watch_node(self: &Arc<Self>, node: &str) -> Route {
        let mut route = self.join("", NO_CHANGE);
        route.update_keys(vec![node_key(node)], Vec::new(), NO_CHANGE);
        route
    }
}

/// A stream's registration with the router; removed on drop.
pub struct Route {
    router: Arc<Router>,
    id: u64,
    node: String,
    keys: HashSet<Key>,
    wakeup: Arc<Wakeup>,
}

impl Route {
    /// Waits for a change that affects the node. Returns the last revision before that change.
    pub async fn wait_for_change(&self) -> u64 {
        loop {
            match self.wakeup.first_revision.swap(NO_CHANGE, Ordering::AcqRel) {
                NO_CHANGE => self.wakeup.notify.notified().await,
                first_revision => return first_revision - 1,
            }
        }
    }

    /// Also subscribes the node to NetworkPolicy updates.
    pub fn with_policies(self) -> Self {
        self.router.routes.lock().policies.join(self.id, &self.node);
        self
    }

    /// Returns the NetworkPolicy updates to send to the node as of `view`.
    pub fn policies(&self, view: &View) -> PolicyUpdates {
        let mut routes = self.router.routes.lock();
        let updates = routes.policies.take_updates(self.id, view);
        let mut others = routes.policies.apply_changes(view);
        others.remove(&self.id);
        routes.wake_for_policies(others);
        updates
    }

    /// Updates the set of objects that the node uses, as of `seen_revision`.
    pub fn update_keys(&mut self, gained: Vec<Key>, lost: Vec<Key>, seen_revision: u64) {
        if gained.is_empty() && lost.is_empty() {
            return;
        }

        let mut routes = self.router.routes.lock();
        for key in lost {
            remove_route(&mut routes.keys, &key, self.id);
            self.keys.remove(&key);
        }

        for key in gained {
            routes.keys.entry(key.clone()).or_default().insert(self.id);
            self.keys.insert(key);
        }

        if routes.cursor > seen_revision {
            // The objects may have changed before they were registered for this node.
            self.wakeup.wake(seen_revision + 1);
        }
    }
}

impl Drop for Route {
    fn drop(&mut self) {
        let mut routes = self.router.routes.lock();
        routes.streams.remove(&self.id);
        routes.policies.leave(self.id);
        self.keys.iter().for_each(|key| remove_route(&mut routes.keys, key, self.id));
        remove_route(&mut routes.nodes, &self.node, self.id);
    }
}

fn remove_route<K: std::hash::Hash + Eq>(all: &mut HashMap<K, HashSet<u64>>, key: &K, id: u64) {
    if let Some(ids) = all.get_mut(key) {
        ids.remove(&id);
        if ids.is_empty() {
            all.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use raftsman_state::{Body, Meta, Op, State, Txn};

    fn put(state: &mut State, resource: &str, name: &str, node: &str) -> u64 {
        let index = (!node.is_empty()).then(|| (POD_NODE.into(), node.into())).into_iter().collect();
        let key = Key::new(&Resource::from(resource), "x", name);
        let op = Op::Put { key, meta: Arc::new(Meta { index, ..Meta::default() }), body: Body::plain("{}") };
        state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
        state.revision()
    }

    #[test]
    fn change_wakes_only_affected_nodes() {
        let mut state = State::default();
        let router = Arc::new(Router::default());
        let mut routes = [router.join("n1", 0), router.join("n2", 0)];
        let woken = |state: &State, routes: &[Route; 2]| {
            router.routes.lock().apply_changes(&state.view());
            routes.each_ref().map(|route| route.wait_for_change().now_or_never())
        };

        let first = put(&mut state, "pods", "a", "n1");
        put(&mut state, "pods", "a", "n1");
        assert_eq!(woken(&state, &routes), [Some(first - 1), None]);

        let moved = put(&mut state, "pods", "a", "n2");
        assert_eq!(
            woken(&state, &routes),
            [Some(moved - 1), Some(moved - 1)],
            "the pod moved from one node to the other"
        );

        put(&mut state, "services", "s", "");
        assert_eq!(woken(&state, &routes), [None, None], "Services travel in batches");
        let broadcast = put(&mut state, "storage.k8s.io/csidrivers", "d", "");
        assert_eq!(woken(&state, &routes), [Some(broadcast - 1), Some(broadcast - 1)]);

        let secret = Key::new(&Resource::from("secrets"), "x", "s");
        put(&mut state, "secrets", "s", "");
        assert_eq!(woken(&state, &routes), [None, None]);

        routes[1].update_keys(vec![secret.clone()], vec![], state.revision());
        let changed = put(&mut state, "secrets", "s", "");
        assert_eq!(woken(&state, &routes), [None, Some(changed - 1)]);

        routes[1].update_keys(vec![], vec![secret.clone()], state.revision());
        put(&mut state, "secrets", "s", "");
        assert_eq!(woken(&state, &routes), [None, None]);

        // A change made before the key was registered also wakes the stream.
        routes[0].update_keys(vec![secret], vec![], changed);
        assert_eq!(woken(&state, &routes), [Some(changed), None]);

        drop(routes);
        let left = router.routes.lock();
        assert!(left.streams.is_empty() && left.nodes.is_empty() && left.keys.is_empty());
    }

    #[tokio::test]
    async fn first_policy_is_indexed_ahead_and_reaches_existing_streams() {
        let mut state = State::default();
        let router = Arc::new(Router::default());
        let routes = ["n1", "n2"].map(|node| router.join(node, 0).with_policies());

        let policy = r#"{"spec": {"podSelector": {}, "policyTypes": ["Ingress"]}}"#;
        let objects = [("pods", r#"{"spec": {"nodeName": "n1"}}"#), ("networking.k8s.io/networkpolicies", policy)];
        for (resource, json) in objects {
            let key = Key::new(&Resource::from(resource), "x", "a");
            let op = Op::Put { key, meta: Arc::default(), body: Body::plain(json) };
            state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
        }

        let view = state.view();
        assert!(router.routes.lock().policies.needs_index(&view));
        router.index_policies(&view).await;
        assert!(!router.routes.lock().policies.needs_index(&view));

        router.apply_changes(&view);
        assert!(routes[0].wait_for_change().now_or_never().is_some());
        assert_eq!(routes.each_ref().map(|route| route.policies(&view).puts.len()), [1, 0]);
    }

    #[test]
    fn a_node_is_woken_by_the_peers_of_its_pods_policies() {
        let mut state = State::default();
        let router = Arc::new(Router::default());

        let put = |state: &mut State, key: (&str, &str, &str), app: &str, json: serde_json::Value| {
            let index = json["spec"]["nodeName"].as_str().map(|node| (POD_NODE.into(), node.into()));
            let labels = vec![("app".into(), app.into())];
            let meta = Arc::new(Meta { labels, index: index.into_iter().collect(), ..Meta::default() });
            let key = Key::new(&Resource::from(key.0), key.1, key.2);
            let op = Op::Put { key, meta, body: Body::plain(json.to_string()) };
            state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
        };

        let spec = serde_json::json!({ "podSelector": {}, "policyTypes": ["Ingress"], "ingress": [
            { "from": [{ "podSelector": { "matchLabels": { "app": "web" } } }] },
        ] });
        put(&mut state, ("namespaces", "", "x"), "", serde_json::json!({}));
        put(&mut state, ("networking.k8s.io/networkpolicies", "x", "few"), "", serde_json::json!({ "spec": spec }));
        put(&mut state, ("pods", "x", "db"), "db", serde_json::json!({ "spec": { "nodeName": "n1" } }));

        let routes = ["n1", "n2", "n3"].map(|node| router.join(node, 0).with_policies());
        let counts = routes.each_ref().map(|route| route.policies(&state.view()).puts.len());
        assert_eq!(counts, [2, 0, 0], "the policy and its address set");

        router.apply_changes(&state.view());
        for route in &routes {
            let _ = route.wait_for_change().now_or_never();
        }

        let before = state.revision();
        let web = serde_json::json!({ "spec": { "nodeName": "n2" }, "status": { "podIP": "10.244.2.7" } });
        put(&mut state, ("pods", "x", "web"), "web", web);
        router.apply_changes(&state.view());
        let woken = routes.each_ref().map(|route| route.wait_for_change().now_or_never());
        assert_eq!(woken, [Some(before + 1), Some(before), None], "n1 is woken by its policy, n2 by its pod");

        let updates = routes[0].policies(&state.view());
        assert!(
            updates.puts.len() == 1 && updates.puts[0].json.ends_with(b"\"pods\":[\"10.244.2.7\"]}"),
            "{updates:?}"
        );
        // n2 now has a pod in the namespace, so it gets the same policy.
        assert_eq!(routes[1].policies(&state.view()).puts.len(), 2);

        drop(routes);
        assert!(router.routes.lock().policies.apply_changes(&state.view()).is_empty());
    }

    #[test]
    fn change_of_a_node_wakes_only_its_watch() {
        let mut state = State::default();
        let router = Arc::new(Router::default());
        let routes = ["n1", "n2"].map(|node| router.watch_node(node));
        let op = Op::Put { key: node_key("n1"), meta: Arc::default(), body: Body::plain("{}") };
        state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
        router.routes.lock().apply_changes(&state.view());
        assert_eq!(routes.each_ref().map(|route| route.wait_for_change().now_or_never().is_some()), [true, false]);
    }
}
