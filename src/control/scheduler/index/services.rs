//! Services, indexed for lookup by pod.

use super::terms::{pod_buckets, selector_bucket};
use crate::PodInfo;
use k8s_openapi::api::core::v1::Service;
use raftsman_apimachinery::selector::Selector;
use raftsman_state::Key;
use std::collections::HashMap;

/// All Services with a selector.
#[derive(Default)]
pub struct Services {
    buckets: HashMap<Key, u64>,
    selectors: HashMap<u64, Vec<(Key, Selector)>>,
}

impl Services {
    /// Adds or updates a Service; `None` removes it.
    pub fn put(&mut self, key: &Key, service: Option<&Service>) {
        if let Some(bucket) = self.buckets.remove(key)
            && let Some(entries) = self.selectors.get_mut(&bucket)
        {
            entries.retain(|(existing, _)| existing != key);
            if entries.is_empty() {
                self.selectors.remove(&bucket);
            }
        }

        let labels = service.and_then(|service| service.spec.as_ref()?.selector.as_ref());
        if let Some(selector) = labels.map(Selector::from_map) {
            let bucket = selector_bucket(key.namespace(), Some(&selector));
            self.buckets.insert(key.clone(), bucket);
            self.selectors.entry(bucket).or_default().push((key.clone(), selector));
        }
    }

    /// The selectors of the Services that a pod belongs to.
    pub fn selecting<'a>(&'a self, pod: &'a PodInfo) -> impl Iterator<Item = &'a Selector> {
        let candidates =
            pod_buckets(pod, pod.key.namespace()).filter_map(|bucket| self.selectors.get(&bucket)).flatten();
        candidates
            .filter(|(key, selector)| {
                key.namespace() == pod.key.namespace() && selector.matches(|label| pod.label(label))
            })
            .map(|(_, selector)| selector)
    }
}
