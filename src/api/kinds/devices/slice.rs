//! `ResourceSlice`: a part of the devices that a driver offers.

use super::{device, info, items, names, set, warnings};
use crate::cause::{immutable, invalid_each};
use crate::format;
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, NAME, text};
use crate::kinds::csi::driver_name;
use crate::kinds::pod::node_selector;
use crate::status::Cause;
use crate::value::{At, list_mut, set_default};
use k8s_openapi::api::core::v1::NodeSelector;
use k8s_openapi::api::resource::v1 as resource;
use serde_json::{Value, json};

/// Slices of devices.
pub struct ResourceSlice;

const DEVICES_MOST: usize = 128;
/// With taints, shared counters or lists of attributes, which make devices larger.
const LARGE_DEVICES_MOST: usize = 64;
const COUNTER_SETS_MOST: usize = 8;
const COUNTERS_MOST: usize = 32;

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
        let now = object.at("metadata.creationTimestamp").clone();
        for device in list_mut(object, "spec.devices") {
            list_mut(device, "taints").iter_mut().for_each(|taint| set_default(taint, "timeAdded", now.clone()));
        }
    }

    fn validate(object: &resource::ResourceSlice) -> Vec<Cause> {
        let spec = &object.spec;
        let mut causes = driver_name(&spec.driver, "spec.driver");
        causes.extend(names::pool(&spec.pool.name, "spec.pool.name"));
        if spec.pool.resource_slice_count <= 0 {
            let count = spec.pool.resource_slice_count;
            causes.push(Cause::invalid("spec.pool.resourceSliceCount", count, "must be greater than zero"));
        }
        if spec.pool.generation < 0 {
            let detail = "must be greater than or equal to zero";
            causes.push(Cause::invalid("spec.pool.generation", spec.pool.generation, detail));
        }
        causes.extend(nodes(spec));
        if spec.shared_counters.is_some() && spec.devices.is_some() {
            causes.push(Cause::invalid("spec", "", "only one of `sharedCounters` or `devices` is allowed"));
        }
        let devices = spec.devices.as_deref().unwrap_or_default();
        let most = if devices.iter().any(device::is_large) { LARGE_DEVICES_MOST } else { DEVICES_MOST };
        let by_device = spec.per_device_node_selection == Some(true);
        let check = |found: &resource::Device, at: &str| device::validate(found, at, by_device);
        causes.extend(set(devices, most, "spec.devices", |found| found.name.as_str(), check));
        let counters = spec.shared_counters.as_deref().unwrap_or_default();
        causes.extend(set(
            counters,
            COUNTER_SETS_MOST,
            "spec.sharedCounters",
            |found| found.name.as_str(),
            |found, at| {
                let mut causes = names::label(&found.name, &format!("{at}.name"));
                causes.extend(self::counters(found.counters.keys(), &format!("{at}.counters")));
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
        let (new, old) = (&new.spec, &old.spec);
        let mut causes = immutable("spec.pool.name", &new.pool.name, &old.pool.name);
        causes.extend(immutable("spec.driver", &new.driver, &old.driver));
        causes.extend(immutable("spec.nodeName", &new.node_name, &old.node_name));
        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        let driver = object.text("spec.driver");
        let told =
            || format!("spec.driver: driver names should be lowercase; \"{driver}\" contains uppercase characters");
        (driver.to_lowercase() != driver).then(told).into_iter().chain(warnings::slice(object)).collect()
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

/// Names of counters: some, and not too many.
pub fn counters<'a>(counters: impl Iterator<Item = &'a String>, path: &str) -> Vec<Cause> {
    let counters: Vec<&String> = counters.collect();
    if counters.is_empty() {
        return vec![Cause::required(path, "")];
    }
    items(&counters, COUNTERS_MOST, path, |name, _| names::label(name, path))
}

/// The ways to say which nodes have the devices, and which of them are used.
pub struct Places<'a> {
    pub name: &'a Option<String>,
    pub selector: &'a Option<NodeSelector>,
    pub all: Option<bool>,
}

impl Places<'_> {
    /// The fields that say something, and what is wrong with them.
    pub fn check(&self, path: &str, empty: &str) -> (Vec<&'static str>, Vec<Cause>) {
        let (mut given, mut causes) = (Vec::new(), Vec::new());
        match self.name.as_deref() {
            None => {}
            Some("") => causes.push(Cause::invalid(format!("{path}.nodeName"), "", empty)),
            Some(name) => {
                given.push("`nodeName`");
                causes.extend(invalid_each(&format!("{path}.nodeName"), name, format::dns_subdomain(name)));
            }
        }
        if let Some(selector) = self.selector {
            given.push("`nodeSelector`");
            causes.extend(node_selector(selector, &format!("{path}.nodeSelector")));
        }
        match self.all {
            None => {}
            Some(true) => given.push("`allNodes`"),
            Some(false) => {
                let detail = "must be either unset or set to true";
                causes.push(Cause::invalid(format!("{path}.allNodes"), false, detail));
            }
        }
        (given, causes)
    }
}

fn nodes(spec: &resource::ResourceSliceSpec) -> Vec<Cause> {
    let places = Places { name: &spec.node_name, selector: &spec.node_selector, all: spec.all_nodes };
    let (mut given, mut causes) = places.check("spec", "must be either unset or set to a non-empty string");
    if let Some(selector) = spec.node_selector.as_ref().filter(|selector| selector.node_selector_terms.len() != 1) {
        let terms = json!(selector.node_selector_terms);
        let detail = "must have exactly one node selector term";
        causes.push(Cause::invalid("spec.nodeSelector.nodeSelectorTerms", terms, detail));
    }
    match spec.per_device_node_selection {
        None => {}
        Some(true) => given.push("`perDeviceNodeSelection`"),
        Some(false) => {
            let detail = "must be either unset or set to true";
            causes.push(Cause::invalid("spec.perDeviceNodeSelection", false, detail));
        }
    }
    let detail = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
    match given.len() {
        0 => causes.push(Cause::required("spec", detail)),
        1 => {}
        _ => {
            let given = format!("{{{}}}", given.join(", "));
            causes.push(Cause::invalid("spec", given, format!("{detail}, but multiple fields are set")));
        }
    }
    causes
}
