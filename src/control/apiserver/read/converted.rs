//! Field selectors on fields that exist only in the requested version: objects are converted first and then matched.

use super::{Event, EventKind, Filter};
use raftsman_resources::kind::Strategy;
use raftsman_state::{Object, ObjectName};
use std::collections::HashSet;
use std::sync::Arc;

/// The objects that a watch has sent. History records only their stored form, not whether they matched after
/// conversion.
pub(crate) struct SentObjects {
    filter: Filter,
    names: HashSet<ObjectName>,
}

impl SentObjects {
    /// Returns `None` if the filter needs no conversion, so that history suffices.
    pub(crate) fn new(filter: &Filter) -> Option<Self> {
        filter.needs_conversion().then(|| Self { filter: filter.clone(), names: HashSet::new() })
    }

    pub(crate) fn filter(&self) -> &Filter {
        &self.filter
    }

    /// Records objects that the client already knows.
    pub(crate) fn mark_sent(&mut self, objects: &[Arc<Object>]) {
        self.names.extend(objects.iter().map(|object| object.key.object.clone()));
    }

    /// Maps an event of a converted object to the event that the client should see, if any.
    pub(crate) fn translate(&mut self, kind: &dyn Strategy, event: Event) -> Option<Event> {
        let name = event.object.key.object.clone();
        let selected = event.kind != EventKind::Deleted && self.filter.matches_converted(kind, &event.object);
        let was_sent = if selected { !self.names.insert(name) } else { self.names.remove(&name) };
        let kind = match (was_sent, selected) {
            (false, false) => return None,
            (false, true) => EventKind::Added,
            (true, true) => EventKind::Modified,
            (true, false) => EventKind::Deleted,
        };
        Some(Event { kind, ..event })
    }
}
