//! Validation of a ResourceClaim's status: its allocation, its consumers and the device status that drivers report.
//!
//! Mirrors Kubernetes' `pkg/apis/resource/validation/validation.go`.

use super::request::{self, RequestNames};
use super::{MAX_CONFIGS, MAX_REQUESTS, names, validate_items, validate_set};
use crate::kinds::check::{conditions, one_of, text};
use crate::kinds::csi::validate_driver_name;
use crate::kinds::pod::node_selector;
use k8s_openapi::api::resource::v1 as resource;
use raftsman_api::devices::MAX_CONSUMERS_PER_CLAIM;
use raftsman_apimachinery::cause::immutable;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, list_mut, remove, set as put, set_default};
use serde_json::Value;

const MAX_CONDITIONS: usize = 8;
const MAX_DATA_SIZE: usize = 10 * 1024;
const MAX_INTERFACE_NAME_LEN: usize = 256;
const MAX_HARDWARE_ADDRESS_LEN: usize = 128;
const MAX_IPS: usize = 16;

/// Formats a device ID as `DRIVER/POOL/DEVICE[/SHARE]`.
fn device_id(driver: &str, pool: &str, device: &str, share: &str) -> String {
    let share = if share.is_empty() { String::new() } else { format!("/{share}") };
    format!("{driver}/{pool}/{device}{share}")
}

/// Gives a device's conditions Go's zero time if they have none. They can then be decoded, and validation rejects that time.
pub fn fill_transition_times(claim: &mut Value) {
    for device in list_mut(claim, "status.devices") {
        for condition in list_mut(device, "conditions") {
            set_default(condition, "lastTransitionTime", "0001-01-01T00:00:00Z");
        }
    }
}

/// Drops the `status.devices` entries of devices that are no longer allocated to the claim.
pub fn drop_deallocated_status(object: &mut Value, old: &Value) {
    let id = |device: &Value| {
        device_id(device.text("driver"), device.text("pool"), device.text("device"), device.text("shareID"))
    };
    let allocated_ids =
        |claim: &Value| -> Vec<String> { claim.list("status.allocation.devices.results").iter().map(id).collect() };

    let old_ids = allocated_ids(old);
    let new_ids = allocated_ids(object);
    let freed = |device: &Value| old_ids.contains(&id(device)) && !new_ids.contains(&id(device));

    let kept: Vec<Value> = object.list("status.devices").iter().filter(|device| !freed(device)).cloned().collect();
    if kept.is_empty() {
        remove(object, "status.devices");
    } else {
        put(object, "status.devices", kept);
    }
}

pub fn validate(
    status: &resource::ResourceClaimStatus,
    old: Option<&resource::ResourceClaimStatus>,
    request_names: &RequestNames<'_>,
) -> Vec<Cause> {
    let consumers = status.reserved_for.as_deref().unwrap_or_default();
    let path = "status.reservedFor";
    let mut causes = validate_set(
        consumers,
        MAX_CONSUMERS_PER_CLAIM,
        path,
        |consumer| consumer.uid.as_str(),
        |consumer, at| {
            let fields = [("resource", &consumer.resource), ("name", &consumer.name), ("uid", &consumer.uid)];
            let missing = fields.into_iter().filter(|(_, value)| value.is_empty());
            missing.map(|(field, _)| Cause::required(format!("{at}.{field}"), "")).collect()
        },
    );

    if !consumers.is_empty() && status.allocation.is_none() {
        causes.push(Cause::forbidden(path, "may not be specified when `allocated` is not set"));
    }

    // An existing allocation is immutable, and is not validated again.
    if let Some(allocation) = &status.allocation
        && old.is_none_or(|old| old.allocation.is_none())
    {
        causes.extend(validate_allocation(allocation, "status.allocation", request_names));
    }

    let results = status
        .allocation
        .iter()
        .flat_map(|allocation| &allocation.devices)
        .flat_map(|devices| devices.results.iter().flatten());
    let allocated: Vec<String> =
        results.map(|result| device_id(&result.driver, &result.pool, &result.device, text(&result.share_id))).collect();

    let devices = status.devices.as_deref().unwrap_or_default();
    let id_of = |device: &resource::AllocatedDeviceStatus| {
        device_id(&device.driver, &device.pool, &device.device, text(&device.share_id))
    };

    causes.extend(validate_set(devices, usize::MAX, "status.devices", id_of, |device, at| {
        let mut causes = self::validate_device_status(device, at);
        let id = id_of(device);
        if !allocated.contains(&id) {
            causes.push(Cause::invalid(at, id, "must be an allocated device in the claim"));
        }
        causes
    }));

    causes
}

/// An allocation is immutable until it is cleared, and a claim that is being deleted accepts no new consumers.
pub fn validate_update(
    new: &Option<resource::ResourceClaimStatus>,
    old: &Option<resource::ResourceClaimStatus>,
    deleting: bool,
) -> Vec<Cause> {
    let new = new.clone().unwrap_or_default();
    let old = old.clone().unwrap_or_default();

    let mut causes = Vec::new();
    if new.allocation.is_some() && old.allocation.is_some() {
        causes.extend(immutable("status.allocation", &new.allocation, &old.allocation));
    }

    let old_consumers = old.reserved_for.unwrap_or_default();
    if deleting
        && new.allocation.is_some()
        && new.reserved_for.iter().flatten().any(|consumer| !old_consumers.contains(consumer))
    {
        let detail = "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set";
        causes.push(Cause::forbidden("status.reservedFor", detail));
    }

    causes
}

fn validate_allocation(
    allocation: &resource::AllocationResult,
    path: &str,
    request_names: &RequestNames<'_>,
) -> Vec<Cause> {
    let devices = allocation.devices.clone().unwrap_or_default();

    let results = devices.results.as_deref().unwrap_or_default();
    let mut causes = validate_items(results, MAX_REQUESTS, &format!("{path}.devices.results"), |result, at| {
        let mut causes = request_names.check(&result.request, &format!("{at}.request"));
        causes.extend(validate_device_id(&result.driver, &result.pool, &result.device, &result.share_id, at));
        let or_empty = |names: &Option<Vec<String>>| names.clone().unwrap_or_default();
        causes.extend(names::binding_conditions(
            &or_empty(&result.binding_conditions),
            &or_empty(&result.binding_failure_conditions),
            at,
        ));
        causes
    });

    let configs = devices.config.as_deref().unwrap_or_default();
    // Holds the configs of both the class and the claim.
    causes.extend(validate_items(configs, 2 * MAX_CONFIGS, &format!("{path}.devices.config"), |config, at| {
        let source = Some(config.source.clone());
        let mut causes = one_of(&format!("{at}.source"), &source, &["FromClaim", "FromClass"]);
        causes.extend(request_names.check_all(&config.requests, &format!("{at}.requests")));
        causes.extend(request::validate_opaque(&config.opaque, at));
        causes
    }));

    let selector = allocation.node_selector.iter();
    causes.extend(selector.flat_map(|selector| node_selector(selector, &format!("{path}.nodeSelector"))));

    causes
}

/// Validates the fields that identify a device.
fn validate_device_id(driver: &str, pool: &str, device: &str, share: &Option<String>, path: &str) -> Vec<Cause> {
    let mut causes = validate_driver_name(driver, &format!("{path}.driver"));
    causes.extend(names::pool(pool, &format!("{path}.pool")));
    causes.extend(names::label(device, &format!("{path}.device")));
    causes.extend(share.iter().flat_map(|share| names::uid(share, &format!("{path}.shareID"))));
    causes
}

fn validate_device_status(device: &resource::AllocatedDeviceStatus, path: &str) -> Vec<Cause> {
    let mut causes = validate_device_id(&device.driver, &device.pool, &device.device, &device.share_id, path);

    let reported = device.conditions.as_deref();
    let at = format!("{path}.conditions");
    let count = reported.map_or(0, <[_]>::len);
    if count > MAX_CONDITIONS {
        causes.push(Cause::too_many(&at, count, MAX_CONDITIONS));
    }
    causes.extend(conditions(&at, reported));

    causes.extend(
        device
            .data
            .iter()
            .flat_map(|data| request::validate_raw_extension(&data.0, &format!("{path}.data"), MAX_DATA_SIZE)),
    );

    let Some(network) = &device.network_data else {
        return causes;
    };

    let path = format!("{path}.networkData");
    for (field, value, limit) in [
        ("interfaceName", &network.interface_name, MAX_INTERFACE_NAME_LEN),
        ("hardwareAddress", &network.hardware_address, MAX_HARDWARE_ADDRESS_LEN),
    ] {
        if text(value).len() > limit {
            causes.push(Cause::too_long(format!("{path}.{field}"), limit));
        }
    }

    let addresses = network.ips.as_deref().unwrap_or_default();
    causes.extend(validate_set(
        addresses,
        MAX_IPS,
        &format!("{path}.ips"),
        |ip| ip.as_str(),
        |ip, at| {
            let detail = match ip.parse::<ipnet::IpNet>() {
                Err(_) => "must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)".to_owned(),
                Ok(cidr) if cidr.to_string() != *ip => format!("must be in canonical form (\"{cidr}\")"),
                Ok(_) => return Vec::new(),
            };
            vec![Cause::invalid(at, ip.as_str(), detail)]
        },
    ));

    causes
}
