//! Quota usage of a ResourceClaim: devices per device class.
//!
//! Mirrors Kubernetes' `pkg/quota/v1/evaluator/core/resource_claims.go`.

use raftsman_api::pod::Resources;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::value::At;
use serde_json::Value;

const DEVICE_CLASS_SUFFIX: &str = ".deviceclass.resource.k8s.io/devices";
/// The most devices that one claim can be allocated. Charged for `allocationMode: All`.
const MAX_DEVICES_PER_CLAIM: i64 = 32;

pub(super) fn covers(name: &str) -> bool {
    name.ends_with(DEVICE_CLASS_SUFFIX)
}

pub(super) fn usage(claim: &Value) -> Resources {
    let mut used = Resources::new();
    for request in claim.list("spec.devices.requests") {
        let alternatives = request.list("firstAvailable");
        let exactly = Some(request.at("exactly")).filter(|exactly| !exactly.is_null());

        let mut requested = Resources::new();
        // For alternatives, charge the maximum of each class.
        for option in alternatives.iter().chain(exactly.filter(|_| alternatives.is_empty())) {
            let max = requested.entry(format!("{}{DEVICE_CLASS_SUFFIX}", option.text("deviceClassName"))).or_default();
            *max = device_count(option).max(*max);
        }

        super::add(&mut used, &requested);
    }

    used
}

fn device_count(request: &Value) -> Quantity {
    Quantity::from_units(match request.text("allocationMode") {
        "ExactCount" => request.int("count").unwrap_or(0),
        "All" => MAX_DEVICES_PER_CLAIM,
        _ => 0,
    })
}
