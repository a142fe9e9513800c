//! `DeviceClass`: selectors and configuration for a category of devices.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/resource/deviceclass/strategy.go`
//! - validation: `pkg/apis/resource/validation/validation.go`

use super::{MAX_CONFIGS, MAX_SELECTORS, info, request, validate_items, warnings};
use crate::kind::{Column, Kind, KindInfo};
use crate::kinds::columns::{self, AGE, NAME};
use crate::kinds::resource_list::is_extended;
use k8s_openapi::api::resource::v1 as resource;
use raftsman_apimachinery::status::Cause;
use serde_json::Value;

pub struct DeviceClass;

impl Kind for DeviceClass {
    type Object = resource::DeviceClass;

    const INFO: KindInfo = KindInfo { counts_generations: true, ..info("DeviceClass", "deviceclasses", "deviceclass") };
    const RETURNS_DELETED: bool = true;
    const COLUMNS: &'static [Column] = &[NAME, AGE];

    fn validate(object: &resource::DeviceClass) -> Vec<Cause> {
        let spec = &object.spec;
        let selectors = spec.selectors.as_deref().unwrap_or_default();
        let mut causes = validate_items(selectors, MAX_SELECTORS, "spec.selectors", request::validate_selector);

        let configs = spec.config.as_deref().unwrap_or_default();
        let check =
            |config: &resource::DeviceClassConfiguration, at: &str| request::validate_opaque(&config.opaque, at);
        causes.extend(validate_items(configs, MAX_CONFIGS, "spec.config", check));

        if let Some(name) = spec.extended_resource_name.as_ref().filter(|name| !is_extended(name)) {
            let detail = "must be a valid extended resource name";
            causes.push(Cause::invalid("spec.extendedResourceName", name.as_str(), detail));
        }

        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        warnings::class(object)
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        vec![columns::name(object), columns::age(object, now)]
    }
}
