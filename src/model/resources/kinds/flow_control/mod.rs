//! `flowcontrol.apiserver.k8s.io/v1`: the kinds of API Priority and Fairness.

mod level;
mod rules;
mod schema;
#[cfg(test)]
mod tests;

pub use level::PriorityLevelConfiguration;
pub use schema::FlowSchema;

use crate::kind::{KindInfo, Subresource};
use raftsman_apimachinery::status::Cause;
use std::collections::HashSet;

/// Fields that a write to `/status` preserves.
const STATUS_PRESERVED_FIELDS: &[&str] = crate::kinds::check::ALL_BUT_STATUS;

const fn info(kind: &'static str, plural: &'static str, singular: &'static str) -> KindInfo {
    KindInfo {
        group: raftsman_api::flow_control::GROUP,
        version: "v1",
        kind,
        plural,
        singular,
        short_names: &[],
        categories: &[],
        namespaced: false,
        subresources: &[Subresource::Status],
        counts_generations: true,
    }
}

/// Checks that the types in `status.conditions` are set and unique.
fn validate_condition_types<'a>(types: impl Iterator<Item = &'a Option<String>>) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut seen = HashSet::new();
    for (index, kind) in types.enumerate() {
        let kind = kind.as_deref().unwrap_or("");
        let at = format!("status.conditions[{index}].type");
        if !seen.insert(kind) {
            causes.push(Cause::duplicate(&at, kind));
        }
        if kind.is_empty() {
            causes.push(Cause::required(at, ""));
        }
    }

    causes
}
