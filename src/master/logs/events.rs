//! Appends every new or updated Event to the log store, on the leader.
//!
//! Followers advance their cursor without collecting, so a new leader continues where it last heard of the old one. The
//! two may differ by the Events that were being replicated at that moment.

use crate::current_namespace;
use raftsman_logs::collect::now;
use raftsman_logs::host::{HostLogs, blocking};
use raftsman_logs::model::{Channel, NamespaceRef, Record, Source, StreamInfo};
use raftsman_state::store::Store;
use raftsman_state::{Object, Resource, View};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_millis(200);

pub(crate) async fn run(logs: HostLogs, store: Arc<dyn Store>, member: u64) {
    // A local view could predate the replay of the Raft log, whose Events were collected before.
    let cursor = loop {
        match store.read().await {
            Ok(view) => break view.revision(),
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    };

    let mut collector = EventCollector::new(logs, cursor);
    let mut revisions = store.revisions();
    let mut leadership = store.leadership();

    loop {
        revisions.borrow_and_update();
        let view = store.view();
        let (leader, is_leading) = {
            let leadership = leadership.borrow_and_update();
            (leadership.leader, leadership.leading.is_some())
        };

        if is_leading && collector.has_work(&view) {
            collector = blocking(move || collector.collect(&view)).await;
        } else if is_leading || leader.is_some_and(|leader| leader != member) {
            if collector.streams_to_close(&view).is_empty() {
                collector.cursor = view.revision();
            } else {
                collector = blocking(move || collector.skip(&view)).await;
            }
        }

        let changed = tokio::select! {
            changed = revisions.changed() => changed,
            changed = leadership.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

pub(crate) struct EventCollector {
    logs: HostLogs,
    cursor: u64,
    resources: [Resource; 2],
    /// By the namespace's name.
    streams: BTreeMap<String, StreamInfo>,
}

impl EventCollector {
    pub fn new(logs: HostLogs, cursor: u64) -> Self {
        Self { logs, cursor, resources: ["events", "namespaces"].map(Resource::from), streams: BTreeMap::new() }
    }

    fn has_work(&self, view: &View) -> bool {
        let has_changed =
            |resource| view.changes_after(resource, self.cursor).is_ok_and(|mut all| all.next().is_some());
        self.resources.iter().any(has_changed)
    }

    /// Blocks. The store counts what it fails to write.
    pub fn collect(mut self, view: &View) -> Self {
        let [events, namespaces] = &self.resources;
        let changes = |resource| view.changes_after(resource, self.cursor).into_iter().flatten();
        let deletions: Vec<_> = changes(namespaces).filter(|change| change.deleted).collect();

        // By the namespace's name and the index of its next deletion, which tells it from a later one of that name.
        let mut by_namespace: BTreeMap<(&str, usize), Vec<&Object>> = BTreeMap::new();
        for change in changes(events).filter(|change| !change.deleted) {
            let name = change.key().namespace();
            let deletion = deletions.iter().position(|it| it.revision > change.revision && it.key().name() == name);
            by_namespace.entry((name, deletion.unwrap_or(usize::MAX))).or_default().push(&change.object);
        }

        let time = now();
        for ((namespace, deletion), events) in by_namespace {
            let source = Source::Events(match deletions.get(deletion) {
                Some(deleted) => {
                    NamespaceRef { name: namespace.to_owned(), uid: Some(deleted.object.meta.uid.to_string()) }
                }
                None => current_namespace(view, namespace),
            });

            if let Some(earlier) = self.streams.get(namespace).filter(|stream| stream.source != source) {
                let _ = self.logs.store.close(&earlier.id);
                self.streams.remove(namespace);
            }

            let create = || StreamInfo { id: self.logs.new_stream_id("events"), source };
            let stream = self.streams.entry(namespace.to_owned()).or_insert_with(create);

            let texts: Vec<_> = events.iter().map(|event| event.json()).collect();
            let records =
                texts.iter().map(|text| Record { offset: 0, time, channel: Channel::Stdout, partial: false, text });
            let _ = self.logs.store.append(stream, records);
        }

        self.skip(view)
    }

    /// Advances to `view` without collecting, and closes the streams of namespaces that were deleted meanwhile. Blocks.
    pub fn skip(mut self, view: &View) -> Self {
        for name in self.streams_to_close(view) {
            if let Some(stream) = self.streams.remove(&name) {
                let _ = self.logs.store.close(&stream.id);
            }
        }
        self.cursor = view.revision();
        self
    }

    /// The namespaces that were deleted after the cursor and whose stream is still open.
    fn streams_to_close(&self, view: &View) -> Vec<String> {
        let [_, namespaces] = &self.resources;
        let mut names: Vec<String> = match view.changes_after(namespaces, self.cursor) {
            Ok(changes) => changes.filter(|it| it.deleted).map(|it| it.key().name().to_owned()).collect(),
            // This master has caught up by a snapshot.
            Err(_) => self.streams.keys().cloned().collect(),
        };
        names.retain(|name| {
            self.streams.get(name).is_some_and(|stream| stream.source != Source::Events(current_namespace(view, name)))
        });
        names
    }
}
