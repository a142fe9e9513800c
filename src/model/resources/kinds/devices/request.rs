//! Defaulting and validation of a ResourceClaim's spec.
//!
//! Mirrors these files of Kubernetes:
//! - `pkg/apis/resource/validation/validation.go`
//! - `pkg/apis/resource/v1/defaults.go`

use super::{MAX_CONFIGS, MAX_REQUESTS, MAX_SELECTORS, names, validate_items, validate_set};
use crate::kinds::check::{maybe_one_of, one_of, subdomain, text};
use crate::kinds::csi::validate_driver_name;
use crate::kinds::expressions;
use k8s_openapi::api::resource::v1 as resource;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, list_mut, set as put, set_default, size_within};
use raftsman_cel::Environment;
use serde_json::Value;
use std::collections::BTreeMap;

const MAX_CONSTRAINTS: usize = 32;
const MAX_SUBREQUESTS: usize = 8;
const MAX_EXPRESSION_LEN: usize = 10 * 1024;
const MAX_PARAMETERS_SIZE: usize = 10 * 1024;
const EFFECTS: &[&str] = &["NoExecute", "NoSchedule", "None"];

/// The request names of a claim, each with the names of its subrequests.
pub struct RequestNames<'a>(BTreeMap<&'a str, Vec<&'a str>>);

impl<'a> RequestNames<'a> {
    pub fn from_spec(spec: &'a resource::ResourceClaimSpec) -> Self {
        let requests = spec.devices.iter().flat_map(|devices| devices.requests.iter().flatten());
        let subrequests = |request: &'a resource::DeviceRequest| {
            request.first_available.iter().flatten().map(|subrequest| subrequest.name.as_str()).collect()
        };
        Self(requests.map(|request| (request.name.as_str(), subrequests(request))).collect())
    }

    /// Validates a reference of the form `REQUEST` or `REQUEST/SUBREQUEST`.
    pub fn check(&self, name: &str, path: &str) -> Vec<Cause> {
        let (request, subrequest) =
            name.split_once('/').map_or((name, None), |(request, subrequest)| (request, Some(subrequest)));
        let exists = self
            .0
            .get(request)
            .is_some_and(|subrequests| subrequest.is_none_or(|subrequest| subrequests.contains(&subrequest)));

        let mut causes = names::label(request, path);
        causes.extend(
            subrequest
                .filter(|subrequest| !subrequest.contains('/'))
                .iter()
                .flat_map(|subrequest| names::label(subrequest, path)),
        );

        if !exists {
            let detail =
                "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";
            causes.push(Cause::invalid(path, name, detail));
        }

        causes
    }

    /// Validates a list of references.
    pub fn check_all(&self, names: &Option<Vec<String>>, path: &str) -> Vec<Cause> {
        let names = names.as_deref().unwrap_or_default();
        validate_set(names, MAX_REQUESTS, path, |name| name.as_str(), |name, at| self.check(name, at))
    }
}

/// Applies defaults to the tolerations of a request or an allocation result.
pub fn default_tolerations(request: &mut Value) {
    for toleration in list_mut(request, "tolerations") {
        set_default(toleration, "operator", "Equal");
    }
}

fn default_exact_request(request: &mut Value) {
    if request.text("allocationMode").is_empty() {
        put(request, "allocationMode", "ExactCount");
    }
    if request.text("allocationMode") == "ExactCount" && request.int("count").unwrap_or(0) == 0 {
        put(request, "count", 1);
    }
    default_tolerations(request);
}

/// Applies defaults to the claim spec at `path`.
pub fn default(object: &mut Value, path: &str) {
    set_default(object, &format!("{path}.devices"), Value::Object(serde_json::Map::new()));

    for request in list_mut(object, &format!("{path}.devices.requests")) {
        request.get_mut("exactly").into_iter().for_each(default_exact_request);
        list_mut(request, "firstAvailable").iter_mut().for_each(default_exact_request);
    }
}

/// Validates the claim spec at `path`.
pub fn validate(spec: &resource::ResourceClaimSpec, path: &str) -> Vec<Cause> {
    let devices = spec.devices.clone().unwrap_or_default();
    let request_names = RequestNames::from_spec(spec);
    let path = format!("{path}.devices");

    let requests = devices.requests.as_deref().unwrap_or_default();
    let mut causes = validate_set(
        requests,
        MAX_REQUESTS,
        &format!("{path}.requests"),
        |request| request.name.as_str(),
        validate_request,
    );

    let constraints = devices.constraints.as_deref().unwrap_or_default();
    causes.extend(validate_items(constraints, MAX_CONSTRAINTS, &format!("{path}.constraints"), |constraint, at| {
        let mut causes = request_names.check_all(&constraint.requests, &format!("{at}.requests"));
        causes.extend(match (&constraint.match_attribute, &constraint.distinct_attribute) {
            (Some(name), _) => names::fully_qualified(name, &format!("{at}.matchAttribute")),
            (None, Some(name)) => names::fully_qualified(name, &format!("{at}.distinctAttribute")),
            (None, None) => {
                let detail = "exactly one of \"matchAttribute\" or \"distinctAttribute\" is required, but multiple fields are set";
                vec![Cause::required(at, detail)]
            }
        });
        causes
    }));

    let configs = devices.config.as_deref().unwrap_or_default();
    causes.extend(validate_items(configs, MAX_CONFIGS, &format!("{path}.config"), |config, at| {
        let mut causes = request_names.check_all(&config.requests, &format!("{at}.requests"));
        causes.extend(validate_opaque(&config.opaque, at));
        causes
    }));

    causes
}

fn validate_request(request: &resource::DeviceRequest, path: &str) -> Vec<Cause> {
    let mut causes = names::label(&request.name, &format!("{path}.name"));

    let subrequests = request.first_available.as_deref().unwrap_or_default();
    match (&request.exactly, subrequests.is_empty()) {
        (None, true) => {
            causes.push(Cause::required(path, "exactly one of `exactly` or `firstAvailable` is required"));
        }
        (Some(_), false) => {
            let detail = "exactly one of `exactly` or `firstAvailable` is required, but multiple fields are set";
            causes.push(Cause::invalid(path, Value::Null, detail));
        }
        (Some(exactly), true) => causes.extend(validate_exact_request(exactly, &format!("{path}.exactly"))),
        (None, false) => {
            let at = format!("{path}.firstAvailable");
            causes.extend(validate_set(
                subrequests,
                MAX_SUBREQUESTS,
                &at,
                |subrequest| subrequest.name.as_str(),
                |subrequest, at| {
                    let mut causes = names::label(&subrequest.name, &format!("{at}.name"));
                    causes.extend(validate_exact_request(&to_exact_request(subrequest), at));
                    causes
                },
            ));
        }
    }

    causes
}

/// Converts a subrequest, so that it can be validated like an exact request.
fn to_exact_request(subrequest: &resource::DeviceSubRequest) -> resource::ExactDeviceRequest {
    let subrequest = subrequest.clone();
    resource::ExactDeviceRequest {
        admin_access: None,
        allocation_mode: subrequest.allocation_mode,
        capacity: subrequest.capacity,
        count: subrequest.count,
        device_class_name: subrequest.device_class_name,
        selectors: subrequest.selectors,
        tolerations: subrequest.tolerations,
    }
}

fn validate_exact_request(request: &resource::ExactDeviceRequest, path: &str) -> Vec<Cause> {
    let mut causes = subdomain(&format!("{path}.deviceClassName"), &request.device_class_name);

    let selectors = request.selectors.as_deref().unwrap_or_default();
    causes.extend(validate_items(selectors, MAX_SELECTORS, &format!("{path}.selectors"), validate_selector));

    let count = request.count.unwrap_or(0);
    let at = format!("{path}.count");
    match text(&request.allocation_mode) {
        "All" if count != 0 => {
            causes.push(Cause::invalid(at, count, "must not be specified when allocationMode is 'All'"));
        }
        "ExactCount" if count <= 0 => causes.push(Cause::invalid(at, count, "must be greater than zero")),
        "All" | "ExactCount" => {}
        other => causes.push(Cause::not_supported(format!("{path}.allocationMode"), other, &["All", "ExactCount"])),
    }

    for (index, toleration) in request.tolerations.iter().flatten().enumerate() {
        causes.extend(validate_toleration(toleration, &format!("{path}.tolerations[{index}]")));
    }

    causes
}

fn validate_toleration(toleration: &resource::DeviceToleration, path: &str) -> Vec<Cause> {
    let key = text(&toleration.key);
    let value = text(&toleration.value);

    let mut causes = Vec::new();
    if !key.is_empty() {
        causes.extend(invalid_each(&format!("{path}.key"), key, format::qualified_name(key)));
    }

    let at = format!("{path}.value");
    match text(&toleration.operator) {
        "Exists" if !value.is_empty() => {
            causes.push(Cause::invalid(at, value, "must be empty for operator `Exists`"));
        }
        "Equal" => causes.extend(invalid_each(&at, value, format::label_value(value))),
        _ => causes.extend(one_of(&format!("{path}.operator"), &toleration.operator, &["Equal", "Exists"])),
    }

    causes.extend(maybe_one_of(&format!("{path}.effect"), &toleration.effect, EFFECTS));
    causes
}

pub fn validate_taint(taint: &resource::DeviceTaint, path: &str) -> Vec<Cause> {
    let mut causes = invalid_each(&format!("{path}.key"), &taint.key, format::qualified_name(&taint.key));
    let value = text(&taint.value);
    causes.extend(invalid_each(&format!("{path}.value"), value, format::label_value(value)));
    causes.extend(one_of(&format!("{path}.effect"), &Some(taint.effect.clone()), EFFECTS));
    causes
}

/// Validates a CEL device selector.
pub fn validate_selector(selector: &resource::DeviceSelector, path: &str) -> Vec<Cause> {
    match &selector.cel {
        None => vec![Cause::required(format!("{path}.cel"), "")],
        Some(cel) if cel.expression.len() > MAX_EXPRESSION_LEN => {
            vec![Cause::too_long(format!("{path}.cel.expression"), MAX_EXPRESSION_LEN)]
        }
        Some(cel) => {
            // An attribute has type `dyn` and may be a boolean.
            let result_types = ["bool", "dyn"];
            let at = format!("{path}.cel.expression");
            Vec::from_iter(expressions::check(&Environment::for_typed_devices(), &cel.expression, &result_types, &at))
        }
    }
}

/// Validates driver-specific configuration.
pub fn validate_opaque(config: &Option<resource::OpaqueDeviceConfiguration>, path: &str) -> Vec<Cause> {
    let at = format!("{path}.opaque");
    let Some(config) = config else {
        return vec![Cause::required(at, "")];
    };
    let mut causes = validate_driver_name(&config.driver, &format!("{at}.driver"));
    causes.extend(validate_raw_extension(&config.parameters.0, &format!("{at}.parameters"), MAX_PARAMETERS_SIZE));
    causes
}

/// Validates a required JSON object of at most `limit` bytes.
pub fn validate_raw_extension(value: &Value, path: &str, limit: usize) -> Vec<Cause> {
    if value.is_null() {
        return vec![Cause::required(path, "")];
    }
    if size_within(value, limit).is_none() {
        return vec![Cause::too_long(path, limit)];
    }
    if value.is_object() {
        return Vec::new();
    }
    vec![Cause::invalid(path, "<value omitted>", "must be a valid JSON object")]
}
