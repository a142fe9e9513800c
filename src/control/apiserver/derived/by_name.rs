//! The index that parses each object on its own.

use super::{Derived, Difference, Index, PersistentMap};
use raftsman_state::Object;
use serde_json::Value;
use std::sync::Arc;

type Parse<T> = dyn Fn(&Object, &Value) -> Option<T> + Send + Sync;

/// The parsed objects of a cluster-scoped resource.
pub(crate) struct ByName<T> {
    parse: Arc<Parse<T>>,
    values: PersistentMap<Arc<str>, T>,
}

// Not derived, because `T` need not be `Clone`.
impl<T> Clone for ByName<T> {
    fn clone(&self) -> Self {
        Self { parse: self.parse.clone(), values: self.values.clone() }
    }
}

impl<T> Derived<ByName<T>> {
    /// An object for which `parse` returns `None` is left out.
    pub(crate) fn by_name(
        resource: &str,
        parse: impl Fn(&Object, &Value) -> Option<T> + Send + Sync + 'static,
    ) -> Self {
        Self::new(&[resource], ByName { parse: Arc::new(parse), values: PersistentMap::default() })
    }
}

impl<T> ByName<T> {
    pub(crate) fn get(&self, name: &str) -> Option<&T> {
        self.values.get(name)
    }

    /// In the order of the objects' names.
    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.values.values()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }
}

impl<T> Index for ByName<T> {
    fn apply(&mut self, differences: &[Difference<'_>]) {
        for Difference { key, new, .. } in differences {
            let value = new.and_then(|object| {
                let json: Value = serde_json::from_slice(&object.json()).unwrap_or_default();
                (self.parse)(object, &json)
            });

            match value {
                Some(value) => self.values.insert_mut(key.object.name.clone(), value),
                None => {
                    self.values.remove_mut(key.name());
                }
            }
        }
    }
}
