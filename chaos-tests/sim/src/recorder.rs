//! Records the events of a run.

use crate::invariants::{Event, Observation};
use parking_lot::Mutex;
use raftsman_state::{Object, View};
use raftsman_store::sim::{self, World};
use std::sync::Arc;

/// Shared by all observers of a run.
#[derive(Clone, Default)]
pub struct Recorder(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    events: Vec<Event>,
    failures: Vec<String>,
    values: u64,
    world: Option<Arc<World>>,
}

/// What a run has recorded.
pub struct Recording {
    pub events: Vec<Event>,
    pub failures: Vec<String>,
    /// The latest network messages.
    pub messages: Vec<String>,
}

impl Recorder {
    /// Records an observation at the current simulated time.
    pub fn record(&self, observation: Observation) {
        self.0.lock().events.push(Event { at: sim::elapsed(), observation });
    }

    /// Records a failure.
    pub fn fail(&self, message: String) {
        let at = sim::elapsed();
        self.0.lock().failures.push(format!("{:.3} ms: {message}", at.as_secs_f64() * 1e3));
    }

    /// Returns a value that has never been written.
    pub fn next_value(&self) -> u64 {
        let mut inner = self.0.lock();
        inner.values += 1;
        inner.values
    }

    /// Sets the world whose latest messages `take` returns.
    pub fn set_world(&self, world: Arc<World>) {
        self.0.lock().world = Some(world);
    }

    /// Takes all that has been recorded.
    pub fn take(&self) -> Recording {
        let mut inner = self.0.lock();
        let messages = inner.world.take().map(|world| world.recent_events()).unwrap_or_default();

        Recording { events: std::mem::take(&mut inner.events), failures: std::mem::take(&mut inner.failures), messages }
    }
}

/// An object's key as it is recorded.
pub fn key(object: &Object) -> String {
    object.key.to_string()
}

/// An object's value as it is recorded: the number that a client wrote, or, for the store's own records, a number that
/// no client writes.
pub fn value(object: &Object) -> u64 {
    std::str::from_utf8(&object.json()).ok().and_then(|text| text.parse().ok()).unwrap_or((1 << 63) | object.revision)
}

/// All keys and values of a view.
pub fn content(view: &View) -> std::collections::BTreeMap<String, u64> {
    let objects = view.tables().flat_map(|(_, table)| table.list(None, None));
    objects.map(|object| (key(object), value(object))).collect()
}

/// All keys and values of a view at an earlier revision; `None` if any table is compacted past it.
pub fn content_at(view: &View, revision: u64) -> Option<std::collections::BTreeMap<String, u64>> {
    let mut content = std::collections::BTreeMap::new();
    for (resource, _) in view.tables_after(revision) {
        let table = view.table_at(resource, revision).ok()?;
        content.extend(table.list(None, None).map(|object| (key(object), value(object))));
    }
    Some(content)
}
