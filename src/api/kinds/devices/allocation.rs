//! The status of a claim: the devices that it has, who uses them, and what their drivers say.

use super::request::{self, Names};
use super::{CONFIGS_MOST, REQUESTS_MOST, items, names, set};
use crate::cause::immutable;
use crate::devices::USERS_MOST;
use crate::kinds::check::{conditions, one_of, text};
use crate::kinds::csi::driver_name;
use crate::kinds::pod::node_selector;
use crate::status::Cause;
use crate::value::{At, remove, set as put};
use k8s_openapi::api::resource::v1 as resource;
use serde_json::Value;

const CONDITIONS_MOST: usize = 8;
const DATA_MOST: usize = 10 * 1024;
const INTERFACE_MOST: usize = 256;
const HARDWARE_MOST: usize = 128;
const ADDRESSES_MOST: usize = 16;

/// `DRIVER/POOL/DEVICE[/SHARE]`.
fn id(driver: &str, pool: &str, device: &str, share: &str) -> String {
    let share = if share.is_empty() { String::new() } else { format!("/{share}") };
    format!("{driver}/{pool}/{device}{share}")
}

/// What is said of devices that the claim has no longer goes with them.
pub fn drop_freed(object: &mut Value, old: &Value) {
    let id =
        |device: &Value| id(device.text("driver"), device.text("pool"), device.text("device"), device.text("shareID"));
    let of =
        |claim: &Value| -> Vec<String> { claim.list("status.allocation.devices.results").iter().map(id).collect() };
    let (had, has) = (of(old), of(object));
    let freed = |device: &Value| had.contains(&id(device)) && !has.contains(&id(device));
    let kept: Vec<Value> = object.list("status.devices").iter().filter(|device| !freed(device)).cloned().collect();
    if kept.is_empty() {
        remove(object, "status.devices");
    } else {
        put(object, "status.devices", kept);
    }
}

pub fn validate(status: &resource::ResourceClaimStatus, known: &Names<'_>) -> Vec<Cause> {
    let users = status.reserved_for.as_deref().unwrap_or_default();
    let path = "status.reservedFor";
    let mut causes = set(
        users,
        USERS_MOST,
        path,
        |user| user.uid.as_str(),
        |user, at| {
            let fields = [("resource", &user.resource), ("name", &user.name), ("uid", &user.uid)];
            let missing = fields.into_iter().filter(|(_, value)| value.is_empty());
            missing.map(|(field, _)| Cause::required(format!("{at}.{field}"), "")).collect()
        },
    );
    if !users.is_empty() && status.allocation.is_none() {
        causes.push(Cause::forbidden(path, "may not be specified when `allocated` is not set"));
    }
    causes.extend(status.allocation.iter().flat_map(|found| allocation(found, "status.allocation", known)));
    let results =
        status.allocation.iter().flat_map(|found| &found.devices).flat_map(|found| found.results.iter().flatten());
    let allocated: Vec<String> =
        results.map(|result| id(&result.driver, &result.pool, &result.device, text(&result.share_id))).collect();
    let devices = status.devices.as_deref().unwrap_or_default();
    let of = |device: &resource::AllocatedDeviceStatus| {
        id(&device.driver, &device.pool, &device.device, text(&device.share_id))
    };
    causes.extend(set(devices, usize::MAX, "status.devices", of, |device, at| {
        let mut causes = self::device(device, at);
        let id = of(device);
        if !allocated.contains(&id) {
            causes.push(Cause::invalid(at, id, "must be an allocated device in the claim"));
        }
        causes
    }));
    causes
}

/// An allocation stays as it is until it ends, and nobody new gets a claim that is going.
pub fn validate_update(
    new: &Option<resource::ResourceClaimStatus>,
    old: &Option<resource::ResourceClaimStatus>,
    deleting: bool,
) -> Vec<Cause> {
    let (new, old) = (new.clone().unwrap_or_default(), old.clone().unwrap_or_default());
    let mut causes = Vec::new();
    if new.allocation.is_some() && old.allocation.is_some() {
        causes.extend(immutable("status.allocation", &new.allocation, &old.allocation));
    }
    let had = old.reserved_for.unwrap_or_default();
    if deleting && new.allocation.is_some() && new.reserved_for.iter().flatten().any(|user| !had.contains(user)) {
        let detail = "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set";
        causes.push(Cause::forbidden("status.reservedFor", detail));
    }
    causes
}

fn allocation(found: &resource::AllocationResult, path: &str, known: &Names<'_>) -> Vec<Cause> {
    let devices = found.devices.clone().unwrap_or_default();
    let results = devices.results.as_deref().unwrap_or_default();
    let mut causes = items(results, REQUESTS_MOST, &format!("{path}.devices.results"), |result, at| {
        let mut causes = known.check(&result.request, &format!("{at}.request"));
        causes.extend(place(&result.driver, &result.pool, &result.device, &result.share_id, at));
        let of = |names: &Option<Vec<String>>| names.clone().unwrap_or_default();
        causes.extend(names::bindings(&of(&result.binding_conditions), &of(&result.binding_failure_conditions), at));
        causes
    });
    let configs = devices.config.as_deref().unwrap_or_default();
    // Those of the class, and those of the claim.
    causes.extend(items(configs, 2 * CONFIGS_MOST, &format!("{path}.devices.config"), |config, at| {
        let source = Some(config.source.clone());
        let mut causes = one_of(&format!("{at}.source"), &source, &["FromClaim", "FromClass"]);
        causes.extend(known.check_all(&config.requests, &format!("{at}.requests")));
        causes.extend(request::opaque(&config.opaque, at));
        causes
    }));
    let selector = found.node_selector.iter();
    causes.extend(selector.flat_map(|selector| node_selector(selector, &format!("{path}.nodeSelector"))));
    causes
}

/// Which device is meant.
fn place(driver: &str, pool: &str, device: &str, share: &Option<String>, path: &str) -> Vec<Cause> {
    let mut causes = driver_name(driver, &format!("{path}.driver"));
    causes.extend(names::pool(pool, &format!("{path}.pool")));
    causes.extend(names::label(device, &format!("{path}.device")));
    causes.extend(share.iter().flat_map(|share| names::uid(share, &format!("{path}.shareID"))));
    causes
}

fn device(found: &resource::AllocatedDeviceStatus, path: &str) -> Vec<Cause> {
    let mut causes = place(&found.driver, &found.pool, &found.device, &found.share_id, path);
    let (said, at) = (found.conditions.as_deref(), format!("{path}.conditions"));
    let count = said.map_or(0, <[_]>::len);
    if count > CONDITIONS_MOST {
        causes.push(Cause::too_many(&at, count, CONDITIONS_MOST));
    }
    causes.extend(conditions(&at, said));
    causes.extend(found.data.iter().flat_map(|data| request::raw(&data.0, &format!("{path}.data"), DATA_MOST)));
    let Some(network) = &found.network_data else {
        return causes;
    };
    let path = format!("{path}.networkData");
    for (field, value, most) in [
        ("interfaceName", &network.interface_name, INTERFACE_MOST),
        ("hardwareAddress", &network.hardware_address, HARDWARE_MOST),
    ] {
        if text(value).len() > most {
            causes.push(Cause::too_long(format!("{path}.{field}"), most));
        }
    }
    let addresses = network.ips.as_deref().unwrap_or_default();
    causes.extend(set(
        addresses,
        ADDRESSES_MOST,
        &format!("{path}.ips"),
        |ip| ip.as_str(),
        |ip, at| {
            let detail = match ip.parse::<ipnet::IpNet>() {
                Err(_) => "must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)".to_owned(),
                Ok(found) if found.to_string() != *ip => format!("must be in canonical form (\"{found}\")"),
                Ok(_) => return Vec::new(),
            };
            vec![Cause::invalid(at, ip.as_str(), detail)]
        },
    ));
    causes
}
