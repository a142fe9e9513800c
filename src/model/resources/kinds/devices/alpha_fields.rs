//! The fields of a ResourceSlice that need a feature gate in Kubernetes. Mirrors `dropDisabledFields` in
//! `pkg/registry/resource/resourceslice/strategy.go`.

use raftsman_apimachinery::value::{At, list_mut, remove};
use serde_json::{Map, Value};

const RESOURCE_MAPPINGS: &str = "nodeAllocatableResourceMappings";
const LIST_VALUES: [&str; 4] = ["bools", "ints", "strings", "versions"];

/// Whether any of a device's attributes is a list.
pub fn has_lists(attributes: &Value) -> bool {
    let mut attributes = attributes.as_object().into_iter().flat_map(Map::values);
    attributes.any(|attribute| LIST_VALUES.iter().any(|field| attribute.has(field)))
}

/// Drops each field that the stored slice does not use. `old` is null on create.
pub fn drop_unless_stored(slice: &mut Value, old: &Value) {
    let old_devices = old.list("spec.devices");
    let keeps_mappings = old_devices.iter().any(|device| device.has(RESOURCE_MAPPINGS));
    let keeps_lists = old_devices.iter().any(|device| has_lists(device.at("attributes")));

    for device in list_mut(slice, "spec.devices") {
        if !keeps_mappings {
            remove(device, RESOURCE_MAPPINGS);
        }
        if !keeps_lists {
            drop_lists(device);
        }
    }
}

fn drop_lists(device: &mut Value) {
    let attributes = device.get_mut("attributes").and_then(Value::as_object_mut);
    for attribute in attributes.into_iter().flat_map(Map::values_mut) {
        for field in LIST_VALUES {
            remove(attribute, field);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_stored_slice_keeps_the_fields_that_it_uses() {
        let device = json!({ "attributes": { "a": { "ints": [1] } }, RESOURCE_MAPPINGS: { "cpu": {} } });
        let stored = json!({ "spec": { "devices": [device] } });

        let mut slice = stored.clone();
        drop_unless_stored(&mut slice, &stored);
        assert_eq!(slice, stored);

        drop_unless_stored(&mut slice, &Value::Null);
        assert_eq!(slice.list("spec.devices"), [json!({ "attributes": { "a": {} } })]);
    }
}
