//! Warnings for DRA fields that pass validation but are not implemented.

use super::alpha_fields::has_lists;
use crate::kinds::unimplemented::{UnimplementedField, is_set, warn_unimplemented};
use raftsman_apimachinery::value::At;
use serde_json::Value;

const NEVER_ALLOCATED: &str = "the device is never allocated";

const DEVICE_FIELDS: &[UnimplementedField] = &[
    ("consumesCounters", is_set, NEVER_ALLOCATED),
    ("allowMultipleAllocations", |value| *value == true, NEVER_ALLOCATED),
    ("bindingConditions", is_set, NEVER_ALLOCATED),
    ("taints", has_no_execute, "pods that use the device are not evicted"),
    ("nodeAllocatableResourceMappings", is_set, "the device does not count against the node's resources"),
    ("attributes", has_lists, "constraints treat list-valued attributes as absent"),
];

const CLASS_FIELDS: &[UnimplementedField] =
    &[("spec.extendedResourceName", is_set, "pods can request its devices only through claims")];

fn has_no_execute(taints: &Value) -> bool {
    taints.as_array().into_iter().flatten().any(|taint| taint.text("effect") == "NoExecute")
}

/// Returns a slice's warnings. Each field is reported only for the first device, since devices are usually alike.
pub fn slice(slice: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    for field in DEVICE_FIELDS {
        let mut devices = slice.list("spec.devices").iter().enumerate();
        if let Some((at, device)) = devices.find(|(_, device)| field.1(device.at(field.0))) {
            warn_unimplemented(device, &format!("spec.devices[{at}]"), &[*field], &mut warnings);
        }
    }
    warnings
}

/// Returns a DeviceClass's warnings.
pub fn class(class: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    warn_unimplemented(class, "", CLASS_FIELDS, &mut warnings);
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn warns_only_about_unimplemented_fields() {
        let taint = |effect: &str| json!({"taints": [{"key": "k", "effect": effect}]});
        let partitioned = json!({"consumesCounters": [{"counterSet": "s"}]});
        let devices = json!([taint("NoSchedule"), partitioned, partitioned, taint("NoExecute"), {"allowMultipleAllocations": false}]);
        assert_eq!(
            super::slice(&json!({"spec": {"devices": devices}})),
            [
                "spec.devices[1].consumesCounters: accepted but not implemented: the device is never allocated",
                "spec.devices[3].taints: accepted but not implemented: pods that use the device are not evicted",
            ]
        );
    }
}
