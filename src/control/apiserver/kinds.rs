//! The served kinds: the built-in ones and those of CustomResourceDefinitions.

use parking_lot::Mutex;
use raftsman_resources::crd::{CRDS, served_kinds};
use raftsman_resources::kind::Strategy;
use raftsman_resources::registry::Kinds;
use raftsman_state::{Resource, Table, View};
use std::collections::HashMap;
use std::sync::Arc;

/// Caches the kinds built from CRDs until a CRD changes.
#[derive(Default)]
pub(crate) struct ServedKinds(Mutex<Option<Cached>>);

struct Cached {
    /// Revision of the newest change to any CRD.
    newest: u64,
    kinds: Arc<Kinds>,
    /// The kinds of each CRD, by name and revision.
    by_crd: HashMap<(String, u64), Vec<Arc<dyn Strategy>>>,
}

impl ServedKinds {
    /// Returns the kinds served as of `view`.
    pub(crate) fn at(&self, view: &View) -> Arc<Kinds> {
        let crds = view.table(&Resource::from(CRDS));
        let newest = crds.map_or(0, Table::newest_revision);

        let mut cached = self.0.lock();
        if let Some(cached) = cached.as_ref().filter(|cached| cached.newest == newest) {
            return cached.kinds.clone();
        }

        let mut previous = cached.take().map(|cached| cached.by_crd).unwrap_or_default();
        let mut by_crd = HashMap::new();
        for object in crds.into_iter().flat_map(|table| table.list(None, None)) {
            let key = (object.key.name().to_owned(), object.revision);
            let kinds = previous.remove(&key).unwrap_or_else(|| {
                let crd = serde_json::from_slice(&object.json()).unwrap_or_default();
                served_kinds(&crd, object.revision)
            });
            by_crd.insert(key, kinds);
        }

        // Sort by name, so that the order does not depend on the hash map.
        let mut names: Vec<_> = by_crd.keys().collect();
        names.sort_unstable();
        let custom: Vec<Arc<dyn Strategy>> =
            names.into_iter().flat_map(|name| by_crd.get(name)).flatten().cloned().collect();

        let kinds = Arc::new(Kinds::built_in().with(custom));
        *cached = Some(Cached { newest, kinds: kinds.clone(), by_crd });
        kinds
    }
}
