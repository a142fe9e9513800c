//! `resource.k8s.io/v1`: devices that nodes have, and who asks for them.

mod allocation;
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
use crate::status::Cause;
use serde_json::Value;
use std::collections::HashSet;
use std::hash::Hash;

/// Requests of one claim, and devices that one gets.
const REQUESTS_MOST: usize = 32;
const CONFIGS_MOST: usize = 32;
const SELECTORS_MOST: usize = 32;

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

/// At most so many, and each right in itself.
fn items<T>(found: &[T], most: usize, path: &str, check: impl Fn(&T, &str) -> Vec<Cause>) -> Vec<Cause> {
    if found.len() > most {
        return vec![Cause::too_many(path, found.len(), most)];
    }
    found.iter().enumerate().flat_map(|(index, item)| check(item, &format!("{path}[{index}]"))).collect()
}

/// [`items`] of which no two have the same key.
fn set<'a, T, K: Eq + Hash + Clone + Into<Value>>(
    found: &'a [T],
    most: usize,
    path: &str,
    key: impl Fn(&'a T) -> K,
    check: impl Fn(&T, &str) -> Vec<Cause>,
) -> Vec<Cause> {
    let mut causes = items(found, most, path, check);
    if found.len() > most {
        return causes;
    }
    let mut seen = HashSet::new();
    for (index, item) in found.iter().enumerate() {
        let key = key(item);
        if !seen.insert(key.clone()) {
            causes.push(Cause::duplicate(format!("{path}[{index}]"), key));
        }
    }
    causes
}
