//! Validation of a device in a ResourceSlice.
//!
//! Mirrors Kubernetes' `pkg/apis/resource/validation/validation.go`.

use super::slice::{NodeSelection, validate_counters};
use super::{capacity, names, request, validate_items, validate_set};
use crate::kinds::check::text;
use crate::kinds::resource_list::{is_native, parse_quantity};
use k8s_openapi::api::resource::v1 as resource;
use raftsman_apimachinery::status::Cause;
use serde_json::{Value, json};

const MAX_ATTRIBUTES_AND_CAPACITIES: usize = 32;
const MAX_ATTRIBUTE_VALUES: usize = 48;
const MAX_VALUE_LEN: usize = 64;
const MAX_TAINTS: usize = 16;
const MAX_COUNTER_CONSUMPTIONS: usize = 2;

/// Whether the device has list attributes, taints or shared counters, which lower the limit of devices per slice.
pub fn uses_advanced_features(device: &resource::Device) -> bool {
    let has_lists = device.attributes.iter().flatten().any(|(_, attribute)| list_len(attribute).is_some());
    let is_nonzero = |count: Option<usize>| count.is_some_and(|count| count > 0);
    has_lists
        || is_nonzero(device.taints.as_ref().map(Vec::len))
        || is_nonzero(device.consumes_counters.as_ref().map(Vec::len))
}

/// Returns the number of values of a list attribute; `None` for a scalar.
fn list_len(attribute: &resource::DeviceAttribute) -> Option<usize> {
    let bools = attribute.bools.as_ref().map(Vec::len);
    let ints = attribute.ints.as_ref().map(Vec::len);
    let strings = attribute.strings.as_ref().map(Vec::len);
    let versions = attribute.versions.as_ref().map(Vec::len);
    [bools, ints, strings, versions].into_iter().flatten().reduce(|sum, count| sum + count)
}

/// Validates a device. With `per_device_node_selection` the device, not its slice, selects the nodes.
pub fn validate(device: &resource::Device, path: &str, per_device_node_selection: bool) -> Vec<Cause> {
    let mut causes = names::label(&device.name, &format!("{path}.name"));

    let attributes = device.attributes.iter().flatten();
    let capacities = device.capacity.iter().flatten();
    let count = attributes.clone().count() + capacities.clone().count();
    if count > MAX_ATTRIBUTES_AND_CAPACITIES {
        let detail =
            format!("the total number of attributes and capacities must not exceed {MAX_ATTRIBUTES_AND_CAPACITIES}");
        causes.push(Cause::invalid(path, count, detail));
    }

    let count: usize = attributes.clone().map(|(_, attribute)| list_len(attribute).unwrap_or(0).max(1)).sum();
    if count > MAX_ATTRIBUTE_VALUES {
        let detail = format!("the total number of attribute values must not exceed {MAX_ATTRIBUTE_VALUES}");
        causes.push(Cause::invalid(path, count, detail));
    }

    let at = format!("{path}.attributes");
    for (name, attribute) in attributes {
        causes.extend(names::qualified(name, &at));
        causes.extend(validate_attribute(attribute, &names::entry_path(&at, name)));
    }

    let at = format!("{path}.capacity");
    for (name, device_capacity) in capacities {
        causes.extend(names::qualified(name, &at));
        let shared = device.allow_multiple_allocations == Some(true);
        causes.extend(capacity::validate(
            device_capacity,
            &format!("{}.requestPolicy", names::entry_path(&at, name)),
            shared,
        ));
    }

    let taints = device.taints.as_deref().unwrap_or_default();
    causes.extend(validate_items(taints, MAX_TAINTS, &format!("{path}.taints"), request::validate_taint));

    let consumed = device.consumes_counters.as_deref().unwrap_or_default();
    let at = format!("{path}.consumesCounters");
    causes.extend(validate_set(
        consumed,
        MAX_COUNTER_CONSUMPTIONS,
        &at,
        |consumption| consumption.counter_set.as_str(),
        |consumption, at| {
            let mut causes = names::label(&consumption.counter_set, &format!("{at}.counterSet"));
            causes.extend(validate_counters(consumption.counters.keys(), &format!("{at}.counters")));
            causes
        },
    ));

    causes.extend(validate_node_selection(device, path, per_device_node_selection));

    let or_empty = |names: &Option<Vec<String>>| names.clone().unwrap_or_default();
    causes.extend(names::binding_conditions(
        &or_empty(&device.binding_conditions),
        &or_empty(&device.binding_failure_conditions),
        path,
    ));

    causes.extend(validate_resource_mappings(device, &format!("{path}.nodeAllocatableResourceMappings")));
    causes
}

fn validate_node_selection(device: &resource::Device, path: &str, per_device_node_selection: bool) -> Vec<Cause> {
    let selection = NodeSelection { name: &device.node_name, selector: &device.node_selector, all: device.all_nodes };
    if !per_device_node_selection {
        let set_fields = device.node_name.is_some() || device.node_selector.is_some() || device.all_nodes.is_some();
        let detail = "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` is set to true in the ResourceSlice spec";
        return set_fields.then(|| Cause::invalid(path, Value::Null, detail)).into_iter().collect();
    }

    let (set_fields, mut causes) = selection.check(path, "must not be empty");
    let detail = "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when `perDeviceNodeSelection` is set to true in the ResourceSlice spec";
    match set_fields.len() {
        0 => causes.push(Cause::required(path, detail)),
        1 => {}
        _ => causes.push(Cause::invalid(path, format!("{{{}}}", set_fields.join(", ")), detail)),
    }

    causes
}

fn validate_attribute(attribute: &resource::DeviceAttribute, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();

    let serialized = json!(attribute);
    let fields = serialized.as_object().into_iter().flatten();
    for (field, _) in fields.clone().filter(|(_, value)| value.as_array().is_some_and(Vec::is_empty)) {
        causes.push(Cause::invalid(format!("{path}.{field}"), json!([]), "must not be empty if specified"));
    }

    let list_entries = |field: &str, values: &Option<Vec<String>>| -> Vec<(String, String)> {
        let values = values.iter().flatten().enumerate();
        values.map(|(index, value)| (format!("{path}.{field}[{index}]"), value.clone())).collect()
    };
    let scalar_entry =
        |field: &str, value: &Option<String>| value.clone().map(|value| (format!("{path}.{field}"), value));

    for (at, value) in
        scalar_entry("string", &attribute.string).into_iter().chain(list_entries("strings", &attribute.strings))
    {
        causes.extend(too_long(&value, &at));
    }

    for (at, value) in
        scalar_entry("version", &attribute.version).into_iter().chain(list_entries("versions", &attribute.versions))
    {
        if semver::Version::parse(&value).is_err() {
            let detail = "must be a string compatible with semver.org spec 2.0.0";
            causes.push(Cause::invalid(&at, value.as_str(), detail));
        }
        causes.extend(too_long(&value, &at));
    }

    if fields.count() != 1 {
        causes.push(Cause::invalid(path, serialized.clone(), "exactly one value must be specified"));
    }

    causes
}

fn too_long(value: &str, path: &str) -> Option<Cause> {
    (value.len() > MAX_VALUE_LEN).then(|| Cause::too_long(path, MAX_VALUE_LEN))
}

/// Validates how the device maps to its node's allocatable resources.
fn validate_resource_mappings(device: &resource::Device, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (name, mapping) in device.node_allocatable_resource_mappings.iter().flatten() {
        let at = format!("{path}[{name}]");
        if !is_native(name) {
            causes.push(Cause::invalid(&at, name.as_str(), "must be a node allocatable resource name"));
        }

        if let Some(multiplier) = &mapping.allocation_multiplier {
            let multiplier = parse_quantity(multiplier);
            if multiplier.is_negative() || multiplier.is_zero() {
                causes.push(Cause::invalid(
                    format!("{at}.allocationMultiplier"),
                    multiplier.to_string(),
                    "must be positive",
                ));
            }
        }

        let key = text(&mapping.capacity_key);
        let at = format!("{at}.capacityKey");
        if mapping.capacity_key.is_some() && key.is_empty() {
            causes.push(Cause::invalid(at, "", "capacityKey must not be an empty string"));
        } else if !key.is_empty() && !device.capacity.as_ref().is_some_and(|capacity| capacity.contains_key(key)) {
            causes.push(Cause::not_found(at, key));
        }
    }

    causes
}
