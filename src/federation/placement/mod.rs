//! Places the hub's objects on members, and moves replicas away from a failed one.

use serde_json::Value;

/// The CRDs of PlacementPolicy and Work.
pub fn crds() -> Vec<Value> {
    let definitions = [include_str!("placementpolicy.yaml"), include_str!("work.yaml")];
    definitions.into_iter().filter_map(|text| raftsman_apimachinery::yaml::read(text).ok()).collect()
}
