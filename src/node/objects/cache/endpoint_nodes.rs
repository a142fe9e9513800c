//! Finds the EndpointSlices that have an endpoint on a node.

use super::Name;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A slice's nodes share one copy of its name.
#[derive(Debug, Default)]
pub(super) struct SlicesByNode(BTreeMap<String, BTreeSet<Arc<Name>>>);

impl SlicesByNode {
    pub fn insert(&mut self, name: &Name, slice: &EndpointSlice) {
        let name = Arc::new(name.clone());

        for node in nodes(slice) {
            self.0.entry(node.clone()).or_default().insert(Arc::clone(&name));
        }
    }

    pub fn remove(&mut self, name: &Name, slice: &EndpointSlice) {
        for node in nodes(slice) {
            let Some(names) = self.0.get_mut(node) else { continue };

            names.remove(name);
            if names.is_empty() {
                self.0.remove(node);
            }
        }
    }

    pub fn on(&self, node: &str) -> impl Iterator<Item = &Name> {
        self.0.get(node).into_iter().flatten().map(Arc::as_ref)
    }
}

fn nodes(slice: &EndpointSlice) -> impl Iterator<Item = &String> {
    slice.endpoints.iter().flatten().filter_map(|endpoint| endpoint.node_name.as_ref())
}
