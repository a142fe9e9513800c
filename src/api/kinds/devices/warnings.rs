//! What of devices is valid and not carried out: whoever writes it is told so.

use crate::kinds::unserved::{Rule, is_given, judge};
use crate::value::At;
use serde_json::Value;

const NEVER: &str = "the device is never allocated";

const DEVICE: &[Rule] = &[
    ("consumesCounters", is_given, NEVER),
    ("allowMultipleAllocations", |value| *value == true, NEVER),
    ("bindingConditions", is_given, NEVER),
    ("taints", evicts, "pods that have the device go on running"),
    ("nodeAllocatableResourceMappings", is_given, "the device takes nothing of its node's resources"),
    ("attributes", has_lists, "constraints take an attribute with a list of values for absent"),
];

const CLASS: &[Rule] = &[("spec.extendedResourceName", is_given, "pods get its devices by claims only")];

fn evicts(taints: &Value) -> bool {
    taints.as_array().into_iter().flatten().any(|taint| taint.text("effect") == "NoExecute")
}

fn has_lists(attributes: &Value) -> bool {
    let mut all = attributes.as_object().into_iter().flat_map(serde_json::Map::values);
    all.any(|attribute| ["bools", "ints", "strings", "versions"].iter().any(|list| attribute.has(list)))
}

/// Those of a slice: of each kind the first, for its devices are mostly alike.
pub fn slice(slice: &Value) -> Vec<String> {
    let mut out = Vec::new();
    for rule in DEVICE {
        let mut devices = slice.list("spec.devices").iter().enumerate();
        if let Some((at, device)) = devices.find(|(_, device)| rule.1(device.at(rule.0))) {
            judge(device, &format!("spec.devices[{at}]"), &[*rule], &mut out);
        }
    }
    out
}

/// Those of a class.
pub fn class(class: &Value) -> Vec<String> {
    let mut out = Vec::new();
    judge(class, "", CLASS, &mut out);
    out
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn only_what_is_not_carried_out_is_warned_of() {
        let taint = |effect: &str| json!({"taints": [{"key": "k", "effect": effect}]});
        let part = json!({"consumesCounters": [{"counterSet": "s"}]});
        let devices = json!([taint("NoSchedule"), part, part, taint("NoExecute"), {"allowMultipleAllocations": false}]);
        assert_eq!(
            super::slice(&json!({"spec": {"devices": devices}})),
            [
                "spec.devices[1].consumesCounters: accepted but not carried out: the device is never allocated",
                "spec.devices[3].taints: accepted but not carried out: pods that have the device go on running",
            ]
        );
    }
}
