//! The newest watch events of a resource in serialized form, shared by the watches that see them in the same form.

use super::render::{self, RenderOptions};
use super::table::Columns;
use crate::read::{Event, EventKind};
use bytes::Bytes;
use parking_lot::Mutex;
use raftsman_resources::kind::Strategy;
use std::collections::BTreeMap;
use std::sync::Arc;

const MAX_BYTES: usize = 1 << 20;

struct Entry {
    /// Compared by identity: a resource has one for each version, and a new one whenever its CRD changes.
    kind: Arc<dyn Strategy>,
    event: EventKind,
    options: RenderOptions,
    /// The time that a table's ages refer to.
    now: String,
    line: Bytes,
}

#[derive(Default)]
struct Entries {
    /// The revision also identifies the object.
    by_revision: BTreeMap<u64, Vec<Entry>>,
    bytes: usize,
}

#[derive(Default)]
pub(super) struct EventCache(Mutex<Entries>);

impl EventCache {
    /// Serializes an event. A table event omits the column definitions.
    pub(super) fn line(&self, kind: &Arc<dyn Strategy>, event: &Event, options: RenderOptions, now: &str) -> Bytes {
        let revision = event.object.revision;
        let matches = |entry: &&Entry| {
            Arc::ptr_eq(&entry.kind, kind) && entry.event == event.kind && entry.options == options && entry.now == now
        };
        if let Some(entry) = self.0.lock().by_revision.get(&revision).and_then(|forms| forms.iter().find(matches)) {
            return entry.line.clone();
        }

        let line = render::event_line(&**kind, event, options, now, Columns::Omitted);
        let entry = Entry { kind: kind.clone(), event: event.kind, options, now: now.to_owned(), line: line.clone() };

        let mut entries = self.0.lock();
        entries.bytes += line.len();
        entries.by_revision.entry(revision).or_default().push(entry);
        while entries.bytes > MAX_BYTES
            && let Some((_, oldest)) = entries.by_revision.pop_first()
        {
            entries.bytes -= oldest.iter().map(|entry| entry.line.len()).sum::<usize>();
        }

        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::client::client;
    use crate::write::Target;

    #[tokio::test]
    async fn identical_events_are_serialized_once_and_the_oldest_are_dropped() {
        let c = client().await;
        c.create_config_map("a", "x").await;
        let target = Target::named("", "v1", "configmaps", "default", "a").unwrap();
        let object = c.handler.api.store().view().get(&target.key()).unwrap().clone();

        let cache = EventCache::default();
        let line = |kind, revision| {
            let event = Event { kind, object: Arc::new(object.with_revision(revision)) };
            cache.line(&target.kind, &event, RenderOptions::default(), "")
        };

        let first = line(EventKind::Added, 1);
        assert!(first.starts_with(b"{\"type\":\"ADDED\",\"object\":{") && first.ends_with(b"}\n"));
        assert_eq!(first.as_ptr(), line(EventKind::Added, 1).as_ptr());
        assert!(line(EventKind::Modified, 1).starts_with(b"{\"type\":\"MODIFIED\""));

        for revision in 2..3 + (MAX_BYTES / first.len()) as u64 {
            line(EventKind::Added, revision);
        }
        assert!(cache.0.lock().bytes <= MAX_BYTES);
        assert_ne!(first.as_ptr(), line(EventKind::Added, 1).as_ptr());
    }
}
