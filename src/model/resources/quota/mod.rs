//! ResourceQuota evaluation, without I/O. Used by admission, which charges a write to its quotas in the same
//! transaction, and by the quota controller, which recalculates usage after deletions.

mod charge;
mod claims;
mod devices;
mod evaluator;
mod pods;
mod priority;
mod rules;
mod services;
#[cfg(test)]
mod tests;

pub use charge::{Quota, Write, charge};
pub use claims::claims_of_class;
pub use evaluator::Evaluator;
pub use pods::{affinity_terms, foreign_affinity_terms};
pub use priority::{default_priority, names_priority_class};
pub use rules::Rules;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use raftsman_api::pod::Resources;
use raftsman_apimachinery::quantity::Quantity;
use std::collections::BTreeMap;

/// Parses the resource list of a typed object.
pub fn parse_resources(amounts: &Option<BTreeMap<String, ApiQuantity>>) -> Resources {
    amounts.iter().flatten().map(|(name, text)| (name.clone(), text.0.parse().unwrap_or_default())).collect()
}

/// The inverse of [`parse_resources`].
pub fn to_resource_list(amounts: &Resources) -> BTreeMap<String, ApiQuantity> {
    amounts.iter().map(|(name, quantity)| (name.clone(), ApiQuantity(quantity.to_string()))).collect()
}

pub fn add(total: &mut Resources, extra: &Resources) {
    for (name, quantity) in extra {
        *total.entry(name.clone()).or_default() += *quantity;
    }
}

/// Parses a JSON quantity. A missing or invalid value is zero.
fn parse_quantity(text: Option<&serde_json::Value>) -> Quantity {
    text.and_then(serde_json::Value::as_str).and_then(|text| text.parse().ok()).unwrap_or_default()
}
