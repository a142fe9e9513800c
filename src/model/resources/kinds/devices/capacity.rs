//! Validation of capacity request policies: how much of a shared device's capacity a claim may request.
//!
//! Mirrors Kubernetes' `pkg/apis/resource/validation/validation.go`.

use crate::kinds::resource_list::parse_quantity;
use k8s_openapi::api::resource::v1 as resource;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::status::Cause;
use std::collections::HashSet;

const MAX_VALID_VALUES: usize = 10;

/// Validates the request policy at `path`.
pub fn validate(capacity: &resource::DeviceCapacity, path: &str, shared: bool) -> Vec<Cause> {
    let Some(policy) = &capacity.request_policy else {
        return Vec::new();
    };
    if !shared {
        return vec![Cause::forbidden(path, "allowMultipleAllocations must be true")];
    }

    let values: Vec<Quantity> = policy.valid_values.iter().flatten().map(parse_quantity).collect();
    let total = parse_quantity(&capacity.value);
    let (kind, range) = match (&policy.valid_range, values.is_empty()) {
        (None, true) => return Vec::new(),
        (Some(_), false) => {
            let detail = "exactly one policy can be specified, cannot specify \"validValues\" and \"validRange\" at the same time";
            return vec![Cause::forbidden(path, detail)];
        }
        (None, false) => ("validValues", None),
        (Some(range), true) => ("validRange", Some(range)),
    };

    let Some(default) = policy.default.as_ref().map(parse_quantity) else {
        return vec![Cause::required(format!("{path}.default"), &format!("required when {kind} is defined"))];
    };

    let at = format!("{path}.{kind}");
    range.map_or_else(
        || validate_values(&values, default, total, &at),
        |range| validate_range(range, default, total, &at),
    )
}

fn validate_values(values: &[Quantity], default: Quantity, total: Quantity, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (index, pair) in values.windows(2).enumerate() {
        if let [lower, upper] = pair
            && lower > upper
        {
            let detail = "values must be sorted in ascending order";
            causes.push(Cause::invalid(format!("{path}[{}]", index + 1), upper.to_string(), detail));
        }
    }

    if values.len() > MAX_VALID_VALUES {
        causes.push(Cause::too_many(path, values.len(), MAX_VALID_VALUES));
        return causes;
    }

    let mut seen = HashSet::new();
    for (index, value) in values.iter().enumerate() {
        let at = format!("{path}[{index}]");
        if *value > total {
            let detail = format!("option is larger than capacity value: {total}");
            causes.push(Cause::invalid(&at, value.to_string(), detail));
        }
        if !seen.insert(value.value()) {
            causes.push(Cause::duplicate(at, value.value().to_string()));
        }
    }

    if !values.contains(&default) {
        let detail = "default value is not valid according to the requestPolicy";
        causes.push(Cause::invalid(path, default.to_string(), detail));
    }

    causes
}

fn validate_range(
    range: &resource::CapacityRequestPolicyRange,
    default: Quantity,
    total: Quantity,
    path: &str,
) -> Vec<Cause> {
    if range.min.0.is_empty() {
        return vec![Cause::required(format!("{path}.min"), "required when validRange is defined")];
    }

    let min = parse_quantity(&range.min);
    let max = range.max.as_ref().map(parse_quantity);

    let mut causes = Vec::new();
    let mut invalid_if = |is_invalid: bool, field: &str, value: Quantity, detail: String| {
        if is_invalid {
            causes.push(Cause::invalid(format!("{path}.{field}"), value.to_string(), detail));
        }
    };
    invalid_if(min > total, "min", min, format!("min is larger than capacity value: {total}"));
    invalid_if(default < min, "min", default, format!("default is less than min: {min}"));
    if let Some(max) = max {
        invalid_if(min > max, "max", min, format!("min is larger than max: {max}"));
        invalid_if(max > total, "max", max, format!("max is larger than capacity value: {total}"));
        invalid_if(default > max, "max", default, format!("default is more than max: {max}"));
    }
    let Some(step) = range.step.as_ref().map(parse_quantity) else {
        return causes;
    };
    let next = min + step;
    invalid_if(next > total, "step", step, format!("one step {next} is larger than capacity value: {total}"));
    for value in [Some(default), max].into_iter().flatten() {
        let remainder = value.value().saturating_sub(min.value()).checked_rem(step.value());
        let detail = format!("value is not a multiple of a given step ({step}) from ({min})");
        invalid_if(remainder != Some(0), "step", value, detail);
    }
    causes
}
