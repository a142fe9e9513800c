//! `resource.k8s.io/v1`: the kinds of Dynamic Resource Allocation (DRA).

mod allocation;
mod alpha_fields;
mod capacity;
mod claim;
mod class;
mod device;
mod names;
mod request;
mod slice;
#[cfg(test)]
mod tests;
mod warnings;

pub use claim::{ResourceClaim, ResourceClaimTemplate};
pub use class::DeviceClass;
pub use slice::ResourceSlice;

use crate::kind::KindInfo;
use raftsman_apimachinery::status::Cause;
use serde_json::Value;
use std::collections::HashSet;
use std::hash::Hash;

/// Limits both the requests of a claim and the devices allocated to it.
const MAX_REQUESTS: usize = 32;
const MAX_CONFIGS: usize = 32;
const MAX_SELECTORS: usize = 32;

const fn info(kind: &'static str, plural: &'static str, singular: &'static str) -> KindInfo {
    KindInfo {
        group: "resource.k8s.io",
        version: "v1",
        kind,
        plural,
        singular,
        short_names: &[],
        categories: &[],
        namespaced: false,
        subresources: &[],
        counts_generations: false,
    }
}

/// Validates a list of at most `limit` items, each with `check`.
fn validate_items<T>(list: &[T], limit: usize, path: &str, check: impl Fn(&T, &str) -> Vec<Cause>) -> Vec<Cause> {
    if list.len() > limit {
        return vec![Cause::too_many(path, list.len(), limit)];
    }
    list.iter().enumerate().flat_map(|(index, item)| check(item, &format!("{path}[{index}]"))).collect()
}

/// Like [`validate_items`], but the items must also have unique keys.
fn validate_set<'a, T, K: Eq + Hash + Clone + Into<Value>>(
    list: &'a [T],
    limit: usize,
    path: &str,
    key: impl Fn(&'a T) -> K,
    check: impl Fn(&T, &str) -> Vec<Cause>,
) -> Vec<Cause> {
    let mut causes = validate_items(list, limit, path, check);
    if list.len() > limit {
        return causes;
    }

    let mut seen = HashSet::new();
    for (index, item) in list.iter().enumerate() {
        let key = key(item);
        if !seen.insert(key.clone()) {
            causes.push(Cause::duplicate(format!("{path}[{index}]"), key));
        }
    }

    causes
}
