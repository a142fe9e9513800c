//! What a claim asks for.

use super::{CONFIGS_MOST, REQUESTS_MOST, SELECTORS_MOST, items, names, set};
use crate::cause::invalid_each;
use crate::cel::Environment;
use crate::format;
use crate::kinds::check::{maybe_one_of, one_of, subdomain, text};
use crate::kinds::csi::driver_name;
use crate::kinds::expressions;
use crate::status::Cause;
use crate::value::{At, list_mut, set as put, set_default, size_within};
use k8s_openapi::api::resource::v1 as resource;
use serde_json::Value;
use std::collections::BTreeMap;

const CONSTRAINTS_MOST: usize = 32;
const CHOICES_MOST: usize = 8;
const EXPRESSION_MOST: usize = 10 * 1024;
const PARAMETERS_MOST: usize = 10 * 1024;
const EFFECTS: &[&str] = &["NoExecute", "NoSchedule", "None"];

/// Names of requests, each with those of its choices.
pub struct Names<'a>(BTreeMap<&'a str, Vec<&'a str>>);

impl<'a> Names<'a> {
    pub fn of(spec: &'a resource::ResourceClaimSpec) -> Self {
        let requests = spec.devices.iter().flat_map(|devices| devices.requests.iter().flatten());
        let choices = |request: &'a resource::DeviceRequest| {
            request.first_available.iter().flatten().map(|choice| choice.name.as_str()).collect()
        };
        Self(requests.map(|request| (request.name.as_str(), choices(request))).collect())
    }

    /// What is wrong with `REQUEST` or `REQUEST/CHOICE`.
    pub fn check(&self, name: &str, path: &str) -> Vec<Cause> {
        let (request, choice) = name.split_once('/').map_or((name, None), |(request, choice)| (request, Some(choice)));
        let there = self.0.get(request).is_some_and(|choices| choice.is_none_or(|choice| choices.contains(&choice)));
        let mut causes = names::label(request, path);
        causes
            .extend(choice.filter(|choice| !choice.contains('/')).iter().flat_map(|choice| names::label(choice, path)));
        if !there {
            let detail =
                "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";
            causes.push(Cause::invalid(path, name, detail));
        }
        causes
    }

    /// What is wrong with a list of them.
    pub fn check_all(&self, names: &Option<Vec<String>>, path: &str) -> Vec<Cause> {
        let names = names.as_deref().unwrap_or_default();
        set(names, REQUESTS_MOST, path, |name| name.as_str(), |name, at| self.check(name, at))
    }
}

/// Defaults of a claim's spec that stands at `path`.
pub fn default(object: &mut Value, path: &str) {
    fn one(request: &mut Value) {
        if request.text("allocationMode").is_empty() {
            put(request, "allocationMode", "ExactCount");
        }
        if request.text("allocationMode") == "ExactCount" && request.int("count").unwrap_or(0) == 0 {
            put(request, "count", 1);
        }
        for toleration in list_mut(request, "tolerations") {
            set_default(toleration, "operator", "Equal");
        }
    }
    set_default(object, &format!("{path}.devices"), Value::Object(serde_json::Map::new()));
    for request in list_mut(object, &format!("{path}.devices.requests")) {
        request.get_mut("exactly").into_iter().for_each(one);
        list_mut(request, "firstAvailable").iter_mut().for_each(one);
    }
}

/// What is wrong with a claim's spec.
pub fn validate(spec: &resource::ResourceClaimSpec, path: &str) -> Vec<Cause> {
    let devices = spec.devices.clone().unwrap_or_default();
    let (known, path) = (Names::of(spec), format!("{path}.devices"));
    let requests = devices.requests.as_deref().unwrap_or_default();
    let mut causes = set(requests, REQUESTS_MOST, &format!("{path}.requests"), |found| found.name.as_str(), request);
    let constraints = devices.constraints.as_deref().unwrap_or_default();
    causes.extend(items(constraints, CONSTRAINTS_MOST, &format!("{path}.constraints"), |found, at| {
        let mut causes = known.check_all(&found.requests, &format!("{at}.requests"));
        causes.extend(match (&found.match_attribute, &found.distinct_attribute) {
            (Some(name), _) => names::full(name, &format!("{at}.matchAttribute")),
            (None, Some(name)) => names::full(name, &format!("{at}.distinctAttribute")),
            (None, None) => {
                let detail = "exactly one of \"matchAttribute\" or \"distinctAttribute\" is required, but multiple fields are set";
                vec![Cause::required(at, detail)]
            }
        });
        causes
    }));
    let configs = devices.config.as_deref().unwrap_or_default();
    causes.extend(items(configs, CONFIGS_MOST, &format!("{path}.config"), |found, at| {
        let mut causes = known.check_all(&found.requests, &format!("{at}.requests"));
        causes.extend(opaque(&found.opaque, at));
        causes
    }));
    causes
}

fn request(found: &resource::DeviceRequest, path: &str) -> Vec<Cause> {
    let mut causes = names::label(&found.name, &format!("{path}.name"));
    let choices = found.first_available.as_deref().unwrap_or_default();
    match (&found.exactly, choices.is_empty()) {
        (None, true) => {
            causes.push(Cause::required(path, "exactly one of `exactly` or `firstAvailable` is required"));
        }
        (Some(_), false) => {
            let detail = "exactly one of `exactly` or `firstAvailable` is required, but multiple fields are set";
            causes.push(Cause::invalid(path, Value::Null, detail));
        }
        (Some(exactly), true) => causes.extend(one(exactly, &format!("{path}.exactly"))),
        (None, false) => {
            let at = format!("{path}.firstAvailable");
            causes.extend(set(
                choices,
                CHOICES_MOST,
                &at,
                |choice| choice.name.as_str(),
                |choice, at| {
                    let mut causes = names::label(&choice.name, &format!("{at}.name"));
                    causes.extend(one(&exact(choice), at));
                    causes
                },
            ));
        }
    }
    causes
}

/// A choice is asked for as the only one would be.
fn exact(choice: &resource::DeviceSubRequest) -> resource::ExactDeviceRequest {
    let choice = choice.clone();
    resource::ExactDeviceRequest {
        admin_access: None,
        allocation_mode: choice.allocation_mode,
        capacity: choice.capacity,
        count: choice.count,
        device_class_name: choice.device_class_name,
        selectors: choice.selectors,
        tolerations: choice.tolerations,
    }
}

fn one(request: &resource::ExactDeviceRequest, path: &str) -> Vec<Cause> {
    let mut causes = subdomain(&format!("{path}.deviceClassName"), &request.device_class_name);
    let selectors = request.selectors.as_deref().unwrap_or_default();
    causes.extend(items(selectors, SELECTORS_MOST, &format!("{path}.selectors"), selector));
    let (count, at) = (request.count.unwrap_or(0), format!("{path}.count"));
    match text(&request.allocation_mode) {
        "All" if count != 0 => {
            causes.push(Cause::invalid(at, count, "must not be specified when allocationMode is 'All'"));
        }
        "ExactCount" if count <= 0 => causes.push(Cause::invalid(at, count, "must be greater than zero")),
        "All" | "ExactCount" => {}
        other => causes.push(Cause::not_supported(format!("{path}.allocationMode"), other, &["All", "ExactCount"])),
    }
    for (index, found) in request.tolerations.iter().flatten().enumerate() {
        causes.extend(toleration(found, &format!("{path}.tolerations[{index}]")));
    }
    causes
}

fn toleration(found: &resource::DeviceToleration, path: &str) -> Vec<Cause> {
    let (key, value) = (text(&found.key), text(&found.value));
    let mut causes = Vec::new();
    if !key.is_empty() {
        causes.extend(invalid_each(&format!("{path}.key"), key, format::qualified_name(key)));
    }
    let at = format!("{path}.value");
    match text(&found.operator) {
        "Exists" if !value.is_empty() => {
            causes.push(Cause::invalid(at, value, "must be empty for operator `Exists`"));
        }
        "Equal" => causes.extend(invalid_each(&at, value, format::label_value(value))),
        _ => causes.extend(one_of(&format!("{path}.operator"), &found.operator, &["Equal", "Exists"])),
    }
    causes.extend(maybe_one_of(&format!("{path}.effect"), &found.effect, EFFECTS));
    causes
}

/// A taint of a device.
pub fn taint(found: &resource::DeviceTaint, path: &str) -> Vec<Cause> {
    let mut causes = invalid_each(&format!("{path}.key"), &found.key, format::qualified_name(&found.key));
    let value = text(&found.value);
    causes.extend(invalid_each(&format!("{path}.value"), value, format::label_value(value)));
    causes.extend(one_of(&format!("{path}.effect"), &Some(found.effect.clone()), EFFECTS));
    causes
}

/// An expression that chooses devices.
pub fn selector(found: &resource::DeviceSelector, path: &str) -> Vec<Cause> {
    match &found.cel {
        None => vec![Cause::required(format!("{path}.cel"), "")],
        Some(cel) if cel.expression.len() > EXPRESSION_MOST => {
            vec![Cause::too_long(format!("{path}.cel.expression"), EXPRESSION_MOST)]
        }
        Some(cel) => {
            let environment = Environment::for_devices();
            // An attribute may be one that says yes or no.
            let results = ["bool", "dyn"];
            let at = format!("{path}.cel.expression");
            expressions::check(&environment, &cel.expression, &results, &at).into_iter().collect()
        }
    }
}

/// Parameters that a driver alone understands.
pub fn opaque(found: &Option<resource::OpaqueDeviceConfiguration>, path: &str) -> Vec<Cause> {
    let at = format!("{path}.opaque");
    let Some(found) = found else {
        return vec![Cause::required(at, "")];
    };
    let mut causes = driver_name(&found.driver, &format!("{at}.driver"));
    causes.extend(raw(&found.parameters.0, &format!("{at}.parameters"), PARAMETERS_MOST));
    causes
}

/// An object of no known type.
pub fn raw(found: &Value, path: &str, most: usize) -> Vec<Cause> {
    if found.is_null() {
        return vec![Cause::required(path, "")];
    }
    if size_within(found, most).is_none() {
        return vec![Cause::too_long(path, most)];
    }
    if found.is_object() {
        return Vec::new();
    }
    vec![Cause::invalid(path, "<value omitted>", "must be a valid JSON object")]
}
