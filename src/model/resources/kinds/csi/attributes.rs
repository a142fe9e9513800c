//! `VolumeAttributesClass`: volume attributes that a CSI driver can modify while the volume is in use.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/storage/volumeattributesclass/strategy.go`
//! - validation: `pkg/apis/storage/validation/validation.go`

use super::info;
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, NAME, text};
use crate::kinds::storage_class;
use k8s_openapi::api::storage::v1 as storage;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub struct VolumeAttributesClass;

impl Kind for VolumeAttributesClass {
    type Object = storage::VolumeAttributesClass;

    const INFO: KindInfo = KindInfo {
        short_names: &["vac"],
        ..info("VolumeAttributesClass", "volumeattributesclasses", "volumeattributesclass")
    };

    const RETURNS_DELETED: bool = true;

    const COLUMNS: &'static [Column] =
        &[NAME, text("DriverName", "Name of the CSI driver This field is immutable."), AGE];

    fn validate(object: &storage::VolumeAttributesClass) -> Vec<Cause> {
        let mut causes = if object.driver_name.is_empty() {
            vec![Cause::required("driverName", "")]
        } else {
            let lower = object.driver_name.to_lowercase();
            invalid_each("driverName", &lower, format::qualified_name(&lower))
        };
        causes.extend(storage_class::validate_parameters(&object.parameters));
        if object.parameters.as_ref().is_none_or(|parameters| parameters.is_empty()) {
            causes.push(Cause::required("parameters", "must contain at least one key/value pair"));
        }
        causes
    }

    fn validate_update(
        new: &storage::VolumeAttributesClass,
        old: &storage::VolumeAttributesClass,
        _: Option<Subresource>,
    ) -> Vec<Cause> {
        let fields =
            [("driverName", new.driver_name == old.driver_name), ("parameters", new.parameters == old.parameters)];
        let changed = fields.into_iter().filter(|(_, same)| !same);
        changed.map(|(field, _)| Cause::forbidden(field, format!("updates to {field} are forbidden."))).collect()
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        vec![columns::name(object), object.text("driverName").into(), columns::age(object, now)]
    }
}
