//! A watch cursor: a position in history and a filter. It has no queue, so a slow reader costs nothing.

use super::Filter;
use super::list::candidates;
use crate::write::Target;
use raftsman_state::{Change, Compacted, Object, Resource, View};
use std::sync::Arc;

/// The type of a watch event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EventKind {
    /// The object was created or now matches the filter.
    Added,
    /// The object changed and still matches.
    Modified,
    /// The object was deleted or no longer matches.
    Deleted,
}

impl EventKind {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Added => "ADDED",
            Self::Modified => "MODIFIED",
            Self::Deleted => "DELETED",
        }
    }
}

/// A watch event.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Event {
    pub kind: EventKind,
    /// The object after the change. If it stopped matching, its previous state at the revision of the change.
    pub object: Arc<Object>,
}

/// Maximum events per batch, which bounds the memory of a reader that is far behind.
const MAX_BATCH: usize = 512;

/// A watch's position in history.
#[derive(Debug, Clone)]
pub(crate) struct Cursor {
    resource: Resource,
    namespace: Option<String>,
    filter: Filter,
    revision: u64,
}

impl Cursor {
    /// Creates a cursor positioned after `revision`.
    pub(crate) fn new(target: &Target, filter: Filter, revision: u64) -> Self {
        let namespace = (!target.namespace.is_empty()).then(|| target.namespace.clone());
        Self { resource: target.resource(), namespace, filter, revision }
    }

    pub(crate) fn seek(&mut self, revision: u64) {
        self.revision = revision;
    }

    /// The revision up to which all events were returned.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the matching objects, for a watch's initial events, and moves the cursor to the view's revision.
    pub(crate) fn initial(&mut self, view: &View, target: &Target) -> Vec<Arc<Object>> {
        self.revision = view.revision();
        let Some(table) = view.table(&self.resource) else { return Vec::new() };
        candidates(table, Some(view), target, &self.filter, None)
            .filter(|object| self.filter.matches(object))
            .cloned()
            .collect()
    }

    /// Returns the next batch of events. If it is empty, the cursor is at the view's revision.
    ///
    /// # Errors
    ///
    /// The next changes were compacted.
    pub(crate) fn advance(&mut self, view: &View) -> Result<Vec<Event>, Compacted> {
        let mut events = Vec::new();
        let mut changes = view.changes_after(&self.resource, self.revision)?;
        for change in changes.by_ref() {
            self.revision = change.revision;
            events.extend(self.event(change));
            if events.len() >= MAX_BATCH {
                return Ok(events);
            }
        }

        // Skip over the revisions of other resources' changes.
        self.revision = self.revision.max(view.revision());
        Ok(events)
    }

    fn event(&self, change: &Change) -> Option<Event> {
        if self.namespace.as_deref().is_some_and(|namespace| namespace != change.key().namespace()) {
            return None;
        }

        let before = change.previous.as_ref().filter(|previous| self.filter.matches(previous));
        let after = !change.deleted && self.filter.matches(&change.object);
        Some(match (before, after) {
            (None, false) => return None,
            (None, true) => Event { kind: EventKind::Added, object: change.object.clone() },
            (Some(_), true) => Event { kind: EventKind::Modified, object: change.object.clone() },
            // A deletion's object carries its revision already.
            (Some(_), false) if change.deleted => Event { kind: EventKind::Deleted, object: change.object.clone() },
            (Some(previous), false) => {
                Event { kind: EventKind::Deleted, object: Arc::new(previous.with_revision(change.revision)) }
            }
        })
    }
}
