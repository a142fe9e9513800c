//! `ResourceSlice`: a subset of the devices that a driver publishes.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/resource/resourceslice/strategy.go`
//! - defaults: `pkg/apis/resource/v1/defaults.go`
//! - validation: `pkg/apis/resource/validation/validation.go`

use super::{alpha_fields, device, info, names, validate_items, validate_set, warnings};
use crate::kind::{Column, Kind, KindInfo, RequestTime, Subresource};
use crate::kinds::columns::{self, AGE, NAME, text};
use crate::kinds::csi::validate_driver_name;
use crate::kinds::pod::node_selector;
use k8s_openapi::api::core::v1::NodeSelector;
use k8s_openapi::api::resource::v1 as resource;
use raftsman_apimachinery::cause::{immutable, invalid_each};
use raftsman_apimachinery::format;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, list_mut, set, set_default};
use serde_json::{Value, json};

pub struct ResourceSlice;

const MAX_DEVICES: usize = 128;
/// Applies if any device has taints, shared counters or list attributes, which make devices larger.
const MAX_DEVICES_WITH_ADVANCED_FEATURES: usize = 64;
const MAX_COUNTER_SETS: usize = 8;
const MAX_COUNTERS: usize = 32;

impl Kind for ResourceSlice {
    type Object = resource::ResourceSlice;

    const INFO: KindInfo =
        KindInfo { counts_generations: true, ..info("ResourceSlice", "resourceslices", "resourceslice") };
    const RETURNS_DELETED: bool = true;
    const SELECTABLE: &'static [&'static str] = &["spec.nodeName", "spec.driver"];

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("Node", "NodeName identifies the node which provides the resources in this pool."),
        text("Driver", "Driver identifies the DRA driver providing the capacity information."),
        text("Pool", "Name is used to identify the pool."),
        AGE,
    ];

    fn default(object: &mut Value) {
        for device in list_mut(object, "spec.devices") {
            let mappings = device.get_mut("nodeAllocatableResourceMappings").and_then(Value::as_object_mut);
            for mapping in mappings.into_iter().flat_map(serde_json::Map::values_mut) {
                set_default(mapping, "allocationMultiplier", "1");
            }
        }
    }

    fn prepare_create(object: &mut Value) {
        alpha_fields::drop_unless_stored(object, &Value::Null);

        let now = object.text("metadata.creationTimestamp").to_owned();
        default_taint_times(object, &now);
    }

    fn prepare_update(object: &mut Value, old: &Value, _: Option<Subresource>) {
        // Upstream compares the specs before it drops fields.
        if Self::increments_generation(object, old) {
            set(object, "metadata.generation", meta::generation(old).saturating_add(1));
        }

        alpha_fields::drop_unless_stored(object, old);
    }

    fn set_update_times(object: &mut Value, _: &Value, time: &RequestTime) {
        default_taint_times(object, &time.now);
    }

    fn validate(object: &resource::ResourceSlice) -> Vec<Cause> {
        let spec = &object.spec;
        let mut causes = validate_driver_name(&spec.driver, "spec.driver");
        causes.extend(names::pool(&spec.pool.name, "spec.pool.name"));
        if spec.pool.resource_slice_count <= 0 {
            let count = spec.pool.resource_slice_count;
            causes.push(Cause::invalid("spec.pool.resourceSliceCount", count, "must be greater than zero"));
        }
        if spec.pool.generation < 0 {
            let detail = "must be greater than or equal to zero";
            causes.push(Cause::invalid("spec.pool.generation", spec.pool.generation, detail));
        }

        causes.extend(validate_node_selection(spec));
        if spec.shared_counters.is_some() && spec.devices.is_some() {
            causes.push(Cause::invalid("spec", "", "only one of `sharedCounters` or `devices` is allowed"));
        }

        let devices = spec.devices.as_deref().unwrap_or_default();
        let limit = if devices.iter().any(device::uses_advanced_features) {
            MAX_DEVICES_WITH_ADVANCED_FEATURES
        } else {
            MAX_DEVICES
        };
        let per_device = spec.per_device_node_selection == Some(true);
        let check = |device: &resource::Device, at: &str| device::validate(device, at, per_device);
        causes.extend(validate_set(devices, limit, "spec.devices", |device| device.name.as_str(), check));

        let counters = spec.shared_counters.as_deref().unwrap_or_default();
        causes.extend(validate_set(
            counters,
            MAX_COUNTER_SETS,
            "spec.sharedCounters",
            |counter_set| counter_set.name.as_str(),
            |counter_set, at| {
                let mut causes = names::label(&counter_set.name, &format!("{at}.name"));
                causes.extend(self::validate_counters(counter_set.counters.keys(), &format!("{at}.counters")));
                causes
            },
        ));

        causes
    }

    fn validate_update(
        new: &resource::ResourceSlice,
        old: &resource::ResourceSlice,
        _: Option<Subresource>,
    ) -> Vec<Cause> {
        let new = &new.spec;
        let old = &old.spec;
        let mut causes = immutable("spec.pool.name", &new.pool.name, &old.pool.name);
        causes.extend(immutable("spec.driver", &new.driver, &old.driver));
        causes.extend(immutable("spec.nodeName", &new.node_name, &old.node_name));
        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        driver_name_warning(object).into_iter().chain(warnings::slice(object)).collect()
    }

    fn update_warnings(object: &Value, old: &Value, _: Option<Subresource>) -> Vec<String> {
        if object.at("spec") == old.at("spec") {
            return driver_name_warning(object).into_iter().collect();
        }
        Self::warnings(object)
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let spec = object.at("spec");
        vec![
            columns::name(object),
            spec.text("nodeName").into(),
            spec.text("driver").into(),
            spec.text("pool.name").into(),
            columns::age(object, now),
        ]
    }
}

fn driver_name_warning(slice: &Value) -> Option<String> {
    let driver = slice.text("spec.driver");
    let has_uppercase = driver.to_lowercase() != driver;
    has_uppercase
        .then(|| format!("spec.driver: driver names should be lowercase; \"{driver}\" contains uppercase characters"))
}

fn default_taint_times(slice: &mut Value, now: &str) {
    for device in list_mut(slice, "spec.devices") {
        for taint in list_mut(device, "taints") {
            set_default(taint, "timeAdded", now);
        }
    }
}

/// Validates counter names; at least one is required.
pub fn validate_counters<'a>(counters: impl Iterator<Item = &'a String>, path: &str) -> Vec<Cause> {
    let counters: Vec<&String> = counters.collect();
    if counters.is_empty() {
        return vec![Cause::required(path, "")];
    }
    validate_items(&counters, MAX_COUNTERS, path, |name, _| names::label(name, path))
}

/// The mutually exclusive fields that select the nodes with access to a device.
pub struct NodeSelection<'a> {
    pub name: &'a Option<String>,
    pub selector: &'a Option<NodeSelector>,
    pub all: Option<bool>,
}

impl NodeSelection<'_> {
    /// Returns the names of the fields that are set, and their validation errors.
    pub fn check(&self, path: &str, empty_detail: &str) -> (Vec<&'static str>, Vec<Cause>) {
        let mut set_fields = Vec::new();
        let mut causes = Vec::new();

        match self.name.as_deref() {
            None => {}
            Some("") => causes.push(Cause::invalid(format!("{path}.nodeName"), "", empty_detail)),
            Some(name) => {
                set_fields.push("`nodeName`");
                causes.extend(invalid_each(&format!("{path}.nodeName"), name, format::dns_subdomain(name)));
            }
        }

        if let Some(selector) = self.selector {
            set_fields.push("`nodeSelector`");
            causes.extend(node_selector(selector, &format!("{path}.nodeSelector")));
        }

        match self.all {
            None => {}
            Some(true) => set_fields.push("`allNodes`"),
            Some(false) => {
                let detail = "must be either unset or set to true";
                causes.push(Cause::invalid(format!("{path}.allNodes"), false, detail));
            }
        }

        (set_fields, causes)
    }
}

fn validate_node_selection(spec: &resource::ResourceSliceSpec) -> Vec<Cause> {
    let selection = NodeSelection { name: &spec.node_name, selector: &spec.node_selector, all: spec.all_nodes };
    let (mut set_fields, mut causes) = selection.check("spec", "must be either unset or set to a non-empty string");

    if let Some(selector) = spec.node_selector.as_ref().filter(|selector| selector.node_selector_terms.len() != 1) {
        let terms = json!(selector.node_selector_terms);
        let detail = "must have exactly one node selector term";
        causes.push(Cause::invalid("spec.nodeSelector.nodeSelectorTerms", terms, detail));
    }

    match spec.per_device_node_selection {
        None => {}
        Some(true) => set_fields.push("`perDeviceNodeSelection`"),
        Some(false) => {
            let detail = "must be either unset or set to true";
            causes.push(Cause::invalid("spec.perDeviceNodeSelection", false, detail));
        }
    }

    let detail = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
    match set_fields.len() {
        0 => causes.push(Cause::required("spec", detail)),
        1 => {}
        _ => {
            let set_fields = format!("{{{}}}", set_fields.join(", "));
            causes.push(Cause::invalid("spec", set_fields, format!("{detail}, but multiple fields are set")));
        }
    }

    causes
}
