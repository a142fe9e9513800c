//! `v1 LimitRange`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/core/limitrange/strategy.go`
//! - defaults: `pkg/apis/core/v1/defaults.go`
//! - validation: `pkg/apis/core/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo};
use crate::kinds::columns::{self, CREATED, NAME};
use crate::kinds::pod;
use crate::kinds::resource_list::{self, ResourceList, allows_overcommit, parse_quantity};
use k8s_openapi::api::core::v1 as core;
use raftsman_apimachinery::format;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, list_mut, set, set_default};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

pub struct LimitRange;

const TYPES: &[&str] = &["Container", "PersistentVolumeClaim", "Pod"];
const RESOURCE_LIST_FIELDS: &[&str] = &["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"];

impl Kind for LimitRange {
    type Object = core::LimitRange;

    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "LimitRange",
        plural: "limitranges",
        singular: "limitrange",
        short_names: &["limits"],
        categories: &[],
        namespaced: true,
        subresources: &[],
        counts_generations: false,
    };

    const CREATES_ON_UPDATE: bool = true;

    const COLUMNS: &'static [Column] = &[NAME, CREATED];

    fn default(object: &mut Value) {
        set_default(object, "spec", json!({}));
        for limit in list_mut(object, "spec.limits") {
            for path in RESOURCE_LIST_FIELDS {
                resource_list::round_up_to_millis(limit, path);
            }

            if limit.text("type") == "Container" {
                // The default limit falls back to `max`; the default request to the default limit, then to `min`.
                fill_missing(limit, "default", "max");
                fill_missing(limit, "defaultRequest", "default");
                fill_missing(limit, "defaultRequest", "min");
            }
        }
    }

    fn validate(object: &core::LimitRange) -> Vec<Cause> {
        let mut causes = Vec::new();
        let mut types = BTreeSet::new();
        let limits = object.spec.iter().flat_map(|spec| &spec.limits);

        for (index, limit) in limits.enumerate() {
            let at = format!("spec.limits[{index}]");
            causes.extend(validate_type(&limit.type_, &format!("{at}.type")));
            if !types.insert(limit.type_.as_str()) {
                causes.push(Cause::duplicate(format!("{at}.type"), limit.type_.as_str()));
            }
            causes.extend(validate_item(limit, &at));
        }

        causes
    }

    fn cells(object: &Value, _: &str) -> Vec<Value> {
        vec![columns::name(object), columns::created(object)]
    }
}

/// Copies to `field` the resources that only `from` has.
fn fill_missing(limit: &mut Value, field: &str, from: &str) {
    let mut amounts: Map<String, Value> = limit.map(field).cloned().unwrap_or_default();
    for (resource, amount) in limit.map(from).into_iter().flatten() {
        amounts.entry(resource.as_str()).or_insert_with(|| amount.clone());
    }
    if !amounts.is_empty() {
        set(limit, field, amounts);
    }
}

fn validate_type(kind: &str, path: &str) -> Vec<Cause> {
    let errors = format::qualified_name(kind);
    if !errors.is_empty() {
        return errors.into_iter().map(|detail| Cause::invalid(path, kind, detail)).collect();
    }
    if kind.contains('/') || TYPES.contains(&kind) {
        return Vec::new();
    }
    vec![Cause::invalid(path, kind, "must be a standard limit type or fully qualified")]
}

fn validate_item(limit: &core::LimitRangeItem, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let is_pod_or_container = matches!(limit.type_.as_str(), "Pod" | "Container");
    let mut names = BTreeSet::new();

    for (field, amounts) in [
        ("max", &limit.max),
        ("min", &limit.min),
        ("default", &limit.default),
        ("defaultRequest", &limit.default_request),
        ("maxLimitRequestRatio", &limit.max_limit_request_ratio),
    ] {
        let at = format!("{path}.{field}");
        if limit.type_ == "Pod" && field.starts_with("default") {
            if amounts.as_ref().is_some_and(|amounts| !amounts.is_empty()) {
                causes.push(Cause::forbidden(at, "may not be specified when `type` is 'Pod'"));
            }
            continue;
        }

        for resource in amounts.iter().flat_map(|amounts| amounts.keys()) {
            let at = format!("{at}[{resource}]");
            causes.extend(if is_pod_or_container {
                pod::resource_name(resource, &at)
            } else {
                resource_list::validate_name(resource, &at)
            });
            names.insert(resource.as_str());
        }
    }

    let storage =
        |amounts: &Option<ResourceList>| amounts.as_ref().is_some_and(|amounts| amounts.contains_key("storage"));
    if limit.type_ == "PersistentVolumeClaim" && !storage(&limit.min) && !storage(&limit.max) {
        let detail = "either minimum or maximum storage value is required, but neither was provided";
        causes.push(Cause::required(format!("{path}.limits"), detail));
    }

    for resource in names {
        causes.extend(validate_ordering(limit, resource, path));
    }

    causes
}

/// Validates the order of one resource's `min`, `defaultRequest`, `default` and `max`.
fn validate_ordering(limit: &core::LimitRangeItem, resource: &str, path: &str) -> Vec<Cause> {
    let get =
        |amounts: &Option<ResourceList>| amounts.as_ref().and_then(|amounts| amounts.get(resource)).map(parse_quantity);
    let get_default = |amounts| if limit.type_ == "Pod" { None } else { get(amounts) };

    let min = get(&limit.min);
    let max = get(&limit.max);
    let default = get_default(&limit.default);
    let request = get_default(&limit.default_request);

    let mut causes = Vec::new();
    for (field, lower, upper, value) in [
        ("min", ("min", min), ("max", max), min),
        ("defaultRequest", ("min", min), ("default request", request), request),
        ("defaultRequest", ("default request", request), ("max", max), request),
        ("defaultRequest", ("default request", request), ("default limit", default), request),
        ("default", ("min", min), ("default", default), min),
        ("default", ("default", default), ("max", max), max),
    ] {
        if let ((lower_name, Some(lower)), (upper_name, Some(upper)), Some(value)) = (lower, upper, value)
            && lower > upper
        {
            let detail = format!("{lower_name} value {lower} is greater than {upper_name} value {upper}");
            causes.push(Cause::invalid(format!("{path}.{field}[{resource}]"), value.to_string(), detail));
        }
    }

    if let Some(ratio) = get(&limit.max_limit_request_ratio) {
        causes.extend(validate_ratio(ratio, min.zip(max), &format!("{path}.maxLimitRequestRatio[{resource}]")));
    }

    if let (Some(default), Some(request)) = (default, request)
        && !allows_overcommit(resource)
        && default != request
    {
        let detail = format!("default value {default} must equal to defaultRequest value {request} in {resource}");
        causes.push(Cause::invalid(format!("{path}.defaultRequest[{resource}]"), request.to_string(), detail));
    }

    causes
}

/// Validates `maxLimitRequestRatio`, which must be between 1 and `max / min`.
fn validate_ratio(ratio: Quantity, bounds: Option<(Quantity, Quantity)>, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if ratio < Quantity::from_units(1) {
        causes.push(Cause::invalid(path, ratio.to_string(), format!("ratio {ratio} is less than 1")));
    }

    let to_f64 = |amount: Quantity| {
        let milli = amount.milli_value();
        if milli == i64::MAX { amount.value() as f64 } else { milli as f64 / 1000.0 }
    };
    if let Some((min, max)) = bounds {
        let max_ratio = to_f64(max) / to_f64(min);
        if to_f64(ratio) > max_ratio {
            let detail = format!("ratio {ratio} is greater than max/min = {max_ratio:.6}");
            causes.push(Cause::invalid(path, ratio.to_string(), detail));
        }
    }

    causes
}
