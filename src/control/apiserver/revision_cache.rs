//! A cache of values derived from a resource's objects, invalidated when any of them changes.

use parking_lot::Mutex;
use raftsman_state::{Object, Resource, Table, View};
use serde_json::Value;
use std::sync::Arc;

pub(crate) struct RevisionCache<T> {
    resource: &'static str,
    cached: Mutex<Option<(u64, Arc<Vec<T>>)>>,
}

impl<T> RevisionCache<T> {
    pub fn new(resource: &'static str) -> Self {
        Self { resource, cached: Mutex::default() }
    }

    /// Returns the values that `derive` yields for each object, ordered by object name.
    pub fn get(&self, view: &View, derive: impl Fn(&Object, &Value) -> Vec<T>) -> Arc<Vec<T>> {
        let table = view.table(&Resource::from(self.resource));
        let newest = table.map_or(0, Table::newest_revision);

        let mut cached = self.cached.lock();
        if let Some((_, cached)) = cached.as_ref().filter(|(revision, _)| *revision == newest) {
            return cached.clone();
        }

        let objects = table.into_iter().flat_map(|table| table.list(None, None));
        let values = objects.flat_map(|object| {
            let json: Value = serde_json::from_slice(&object.json()).unwrap_or_default();
            derive(object, &json)
        });
        let values = Arc::new(values.collect::<Vec<T>>());

        *cached = Some((newest, values.clone()));
        values
    }
}
