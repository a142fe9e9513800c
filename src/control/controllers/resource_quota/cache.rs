//! Caches the usage of all quotas at one revision and updates it from changes, so that the cost does not grow with the
//! number of objects.

use super::usage::QuotaUsage;
use jiff::Timestamp;
use raftsman_api::pod::Resources;
use raftsman_resources::quota::{Evaluator, Rules};
use raftsman_state::{Key, View};
use std::collections::HashMap;
use std::sync::Arc;

/// Usage by namespace and quota.
#[derive(Default)]
pub(super) struct UsageCache {
    revision: u64,
    usages: HashMap<Arc<str>, HashMap<Key, QuotaUsage>>,
}

impl UsageCache {
    /// A quota's usage in this View, and when it next drops without a write.
    pub fn count(&mut self, view: &View, key: &Key, rules: &Rules, now: Timestamp) -> (Resources, Option<Timestamp>) {
        self.catch_up(view);
        let usages = self.usages.entry(key.object.namespace.clone()).or_default();
        let cached = usages.remove(key).filter(|usage| usage.rules == *rules && usage.is_exact());
        let usage = cached.unwrap_or_else(|| QuotaUsage::from_view(view, key.namespace(), rules));
        let result = usage.at(now);
        usages.insert(key.clone(), usage);
        result
    }

    pub fn remove(&mut self, key: &Key) {
        if let Some(usages) = self.usages.get_mut(key.namespace()) {
            usages.remove(key);
            if usages.is_empty() {
                self.usages.remove(key.namespace());
            }
        }
    }

    /// Applies the changes up to the View.
    fn catch_up(&mut self, view: &View) {
        let since = std::mem::replace(&mut self.revision, view.revision());
        if view.revision() < since {
            self.usages.clear();
        }
        if self.usages.is_empty() || view.revision() == since {
            return;
        }

        for (resource, _) in view.tables_after(since) {
            let Some(evaluator) = Evaluator::for_resource(resource.group(), resource.plural()) else { continue };
            let Ok(changes) = view.changes_after(resource, since) else {
                // The changes were compacted: quotas that track this kind are recounted.
                for usages in self.usages.values_mut() {
                    usages.retain(|_, usage| !usage.rules.tracks_kind(&evaluator));
                }
                continue;
            };

            for change in changes {
                let usages = self.usages.get_mut(change.key().namespace());
                usages.into_iter().flat_map(HashMap::values_mut).for_each(|usage| usage.apply(&evaluator, change));
            }
        }
    }
}
