//! Indexes pod selections by one required label, so that a pod is matched against only a few selectors.

use super::facts::Label;
use raftsman_apimachinery::selector::{Operator, Selector};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Selection names by label key and value.
#[derive(Debug, Default)]
pub struct SelectorIndex {
    by_label: HashMap<String, HashMap<String, BTreeSet<Arc<str>>>>,
    /// Selections whose selector requires no specific label value.
    unindexed: BTreeSet<Arc<str>>,
}

/// Returns a label key that matching pods must have, and its allowed values.
fn required_label(selector: &Selector) -> Option<(&String, &Vec<String>)> {
    let requirement = selector.requirements().iter().find(|requirement| requirement.operator == Operator::In)?;
    Some((&requirement.key, &requirement.values))
}

impl SelectorIndex {
    pub fn add(&mut self, selector: &Selector, name: &Arc<str>) {
        let Some((key, values)) = required_label(selector) else {
            self.unindexed.insert(name.clone());
            return;
        };
        let by_value = self.by_label.entry(key.clone()).or_default();
        for value in values {
            by_value.entry(value.clone()).or_default().insert(name.clone());
        }
    }

    pub fn remove(&mut self, selector: &Selector, name: &Arc<str>) {
        let Some((key, values)) = required_label(selector) else {
            self.unindexed.remove(name);
            return;
        };

        let Some(by_value) = self.by_label.get_mut(key) else { return };
        for value in values {
            if let Some(names) = by_value.get_mut(value) {
                names.remove(name);
                if names.is_empty() {
                    by_value.remove(value);
                }
            }
        }

        if by_value.is_empty() {
            self.by_label.remove(key);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.by_label.is_empty() && self.unindexed.is_empty()
    }

    /// Returns a superset of the selections that match a pod with these labels.
    pub fn candidates<'a>(&'a self, labels: &'a [Label]) -> impl Iterator<Item = &'a Arc<str>> {
        let by_label = labels.iter().filter_map(move |(key, value)| self.by_label.get(&**key)?.get(&**value));
        self.unindexed.iter().chain(by_label.flatten())
    }
}
