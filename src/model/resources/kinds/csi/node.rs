//! `CSINode`: the CSI drivers installed on a node.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/storage/csinode/strategy.go`
//! - validation: `pkg/apis/storage/validation/validation.go`

use super::{info, validate_driver_name};
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, NAME, integer};
use crate::kinds::template::nonnegative;
use k8s_openapi::api::storage::v1 as storage;
use raftsman_apimachinery::cause::{immutable, invalid_each};
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::collections::HashSet;

pub struct CsiNode;

const MAX_NODE_ID_LEN: usize = 256;

impl Kind for CsiNode {
    type Object = storage::CSINode;

    const INFO: KindInfo = info("CSINode", "csinodes", "csinode");

    const RETURNS_DELETED: bool = true;
    const UNCONDITIONAL_UPDATE: bool = false;

    const COLUMNS: &'static [Column] =
        &[NAME, integer("Drivers", "Drivers indicates the number of CSI drivers registered on the node"), AGE];

    fn validate(object: &storage::CSINode) -> Vec<Cause> {
        let mut causes = Vec::new();
        let mut names = HashSet::new();
        for (index, driver) in object.spec.drivers.iter().enumerate() {
            let at = format!("spec.drivers[{index}]");
            causes.extend(validate_driver_name(&driver.name, &format!("{at}.name")));

            let id = &driver.node_id;
            if id.is_empty() {
                causes.push(Cause::required(format!("{at}.nodeID"), ""));
            } else if id.len() > MAX_NODE_ID_LEN {
                let detail = format!("must be {MAX_NODE_ID_LEN} characters or less");
                causes.push(Cause::invalid(format!("{at}.nodeID"), id.as_str(), detail));
            }

            let count = driver.allocatable.as_ref().and_then(|resources| resources.count);
            causes.extend(nonnegative(&format!("{at}.allocatable.count"), count));

            if !names.insert(&driver.name) {
                causes.push(Cause::duplicate(format!("{at}.name"), driver.name.as_str()));
            }
            causes.extend(validate_topology_keys(driver.topology_keys.as_deref().unwrap_or_default(), &at));
        }

        causes
    }

    /// A driver's entry is immutable except for `allocatable`.
    fn validate_update(new: &storage::CSINode, old: &storage::CSINode, _: Option<Subresource>) -> Vec<Cause> {
        let immutable_fields = |driver: &storage::CSINodeDriver| storage::CSINodeDriver {
            allocatable: None,
            topology_keys: driver.topology_keys.clone().filter(|keys| !keys.is_empty()),
            ..driver.clone()
        };

        let mut causes = Vec::new();
        for old_driver in &old.spec.drivers {
            for new_driver in new.spec.drivers.iter().filter(|new_driver| new_driver.name == old_driver.name) {
                causes.extend(immutable("spec.drivers", &immutable_fields(new_driver), &immutable_fields(old_driver)));
            }
        }

        causes
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        vec![columns::name(object), object.list("spec.drivers").len().into(), columns::age(object, now)]
    }
}

fn validate_topology_keys(keys: &[String], path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut seen = HashSet::new();
    for key in keys {
        if key.is_empty() {
            causes.push(Cause::required(path, ""));
        }
        if !seen.insert(key) {
            causes.push(Cause::duplicate(path, key.as_str()));
        }
        causes.extend(invalid_each(path, key, format::qualified_name(key)));
    }

    causes
}
