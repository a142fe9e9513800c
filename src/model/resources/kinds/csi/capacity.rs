//! `CSIStorageCapacity`: the capacity that a CSI driver has available for a storage class.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/storage/csistoragecapacity/strategy.go`
//! - validation: `pkg/apis/storage/validation/validation.go`

use super::info;
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, NAME, text};
use crate::kinds::labels::deprecation_warning;
use crate::kinds::resource_list::parse_quantity;
use crate::kinds::template::label_selector;
use crate::kinds::volume::or_unset;
use k8s_openapi::api::storage::v1 as storage;
use raftsman_apimachinery::cause::{immutable, invalid_each};
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub struct CsiStorageCapacity;

impl Kind for CsiStorageCapacity {
    type Object = storage::CSIStorageCapacity;

    const INFO: KindInfo =
        KindInfo { namespaced: true, ..info("CSIStorageCapacity", "csistoragecapacities", "csistoragecapacity") };

    const UNCONDITIONAL_UPDATE: bool = false;

    const COLUMNS: &'static [Column] = &[
        NAME,
        text(
            "StorageClassName",
            "storageClassName represents the name of the StorageClass that the reported capacity applies to.",
        ),
        text("Capacity", "capacity is the value reported by the CSI driver in its GetCapacityResponse."),
    ];

    fn validate(object: &storage::CSIStorageCapacity) -> Vec<Cause> {
        let topology = object.node_topology.iter();
        let mut causes: Vec<Cause> = topology.flat_map(|selector| label_selector(selector, "nodeTopology")).collect();

        let class = &object.storage_class_name;
        causes.extend(invalid_each("storageClassName", class, format::dns_subdomain(class)));

        if let Some(capacity) = object.capacity.as_ref().filter(|capacity| parse_quantity(capacity).is_negative()) {
            let detail = "must be greater than or equal to 0";
            causes.push(Cause::invalid("capacity", capacity.0.as_str(), detail));
        }

        causes
    }

    fn validate_update(
        new: &storage::CSIStorageCapacity,
        old: &storage::CSIStorageCapacity,
        _: Option<Subresource>,
    ) -> Vec<Cause> {
        let mut causes = immutable("nodeTopology", &new.node_topology, &old.node_topology);
        causes.extend(immutable("storageClassName", &new.storage_class_name, &old.storage_class_name));
        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        selector_warnings(object.at("nodeTopology"), "nodeTopology")
    }

    fn cells(object: &Value, _: &str) -> Vec<Value> {
        vec![columns::name(object), object.text("storageClassName").into(), or_unset(object.text("capacity"))]
    }
}

/// Returns warnings for deprecated node labels in the selector at `path`.
fn selector_warnings(selector: &Value, path: &str) -> Vec<String> {
    let expressions = selector.list("matchExpressions").iter().enumerate();
    let expression_warnings = expressions.filter_map(|(index, expression)| {
        let key = expression.text("key");
        deprecation_warning(key).map(|warning| format!("{path}.matchExpressions[{index}].key: {key} is {warning}"))
    });
    let labels = selector.map("matchLabels").into_iter().flat_map(serde_json::Map::keys);
    let labels =
        labels.filter_map(|key| deprecation_warning(key).map(|warning| format!("{path}.matchLabels.{key}: {warning}")));
    expression_warnings.chain(labels).collect()
}
