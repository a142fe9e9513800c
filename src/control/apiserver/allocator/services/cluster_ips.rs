//! Cluster IP allocation. Each IP is reserved by an `IPAddress` object.
//!
//! Mirrors Kubernetes' `pkg/registry/core/service/ipallocator/ipallocator.go`.

use super::probe_order;
use super::service_cidrs::{ServiceRange, ranges};
use crate::config::ApiConfig;
use crate::write::{Effects, Target, reservation};
use ipnet::IpNet;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set};
use raftsman_resources::kind::RequestTime;
use raftsman_state::{Key, Resource, View};
use serde_json::{Value, json};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const RESOURCE: &str = "networking.k8s.io/ipaddresses";
const NONE: &str = "None";

fn key(ip: &str) -> Key {
    Key::new(&Resource::from(RESOURCE), "", ip)
}

/// The keys of a Service's cluster IPs.
pub(super) fn reserved_keys(service: &Value) -> Vec<Key> {
    let mut ips = ips(service);
    if ips.is_empty() {
        ips.push(service.text("spec.clusterIP").to_owned());
    }
    ips.iter().filter(|ip| !ip.is_empty() && *ip != NONE).map(|ip| key(ip)).collect()
}

fn ips(service: &Value) -> Vec<String> {
    service.list("spec.clusterIPs").iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Assigns a cluster IP for each of the Service's IP families, and returns reservations for the new ones.
pub(super) fn allocate(
    view: &View,
    config: &ApiConfig,
    target: &Target,
    old: Option<&Value>,
    service: &mut Value,
    moment: &RequestTime,
) -> Result<Effects, Cause> {
    let mut requested = ips(service);
    if requested.is_empty() {
        requested.extend(Some(service.text("spec.clusterIP")).filter(|ip| !ip.is_empty()).map(str::to_owned));
    }

    if requested.first().is_some_and(|ip| ip == NONE) {
        set(service, "spec.clusterIP", NONE);
        set(service, "spec.clusterIPs", vec![Value::from(NONE)]);
        return Ok(Effects::default());
    }

    let before = old.map(ips).unwrap_or_default();
    let mut assigned = Vec::new();
    let mut reserved = Effects::default();
    for (index, family) in service.list("spec.ipFamilies").iter().enumerate() {
        let is_ipv4 = family.as_str() != Some("IPv6");
        let (ip, range) = match requested.get(index) {
            // Validation rejects a change to an assigned IP.
            Some(ip) if index < before.len() => {
                assigned.push(ip.clone());
                continue;
            }
            Some(ip) => check_requested(view, config, ip, &requested)?,
            None => {
                let all = ranges(view, config, is_ipv4);
                let pick = |range: &ServiceRange| {
                    let ip = pick_free(view, &range.cidr, &config.reserved_ips, rand::random())?;
                    Some((ip, range.clone()))
                };
                all.iter().find_map(pick).ok_or_else(|| {
                    let all: Vec<String> = all.iter().map(|range| range.cidr.to_string()).collect();
                    let message = format!("failed to allocate a serviceIP: range {} is full", all.join(","));
                    Cause::invalid("spec.clusterIPs", json!(requested), message)
                })?
            }
        };

        assigned.push(ip.to_string());
        let reservation = reservation(&ip_address_object(ip, target), moment);
        let reservation =
            reservation.map_err(|error| Cause::invalid("spec.clusterIPs", json!([ip.to_string()]), error.message))?;
        reserved.extend(vec![reservation].into());
        reserved.compares.extend(range.precondition());
    }

    set(service, "spec.clusterIP", assigned.first().cloned().unwrap_or_default());
    set(service, "spec.clusterIPs", json!(assigned));
    Ok(reserved)
}

/// Checks that a requested IP is in range and free.
fn check_requested(
    view: &View,
    config: &ApiConfig,
    requested: &str,
    all: &[String],
) -> Result<(IpAddr, ServiceRange), Cause> {
    let invalid = |message: String| {
        Cause::invalid("spec.clusterIPs", json!(all), format!("failed to allocate IP {requested}: {message}"))
    };

    let ip: IpAddr = requested.parse().map_err(|_| invalid("not a valid IP address".to_owned()))?;
    let Some(range) = ranges(view, config, ip.is_ipv4()).into_iter().find(|range| range.cidr.contains(&ip)) else {
        let range = config.service_cidr.for_family_of(ip).unwrap_or(config.service_cidr.first);
        return Err(invalid(format!(
            "the provided IP ({requested}) is not in the valid range. The range of valid IPs is {range}"
        )));
    };

    if view.get(&key(&ip.to_string())).is_some() {
        return Err(invalid("provided IP is already allocated".to_owned()));
    }

    Ok((ip, range))
}

fn pick_free(view: &View, range: &IpNet, reserved: &[IpAddr], random: u64) -> Option<IpAddr> {
    // Host addresses only: excludes the network and broadcast addresses.
    let size = host_count(range);
    let low = (size / 16).clamp(16, 256).min(size / 2);
    probe_order(size, low, random)
        .filter_map(|index| host(range, index))
        .find(|ip| !reserved.contains(ip) && view.get(&key(&ip.to_string())).is_none())
}

fn host_count(range: &IpNet) -> u64 {
    let bits = u32::from(range.max_prefix_len() - range.prefix_len()).min(32);
    (1_u64 << bits).saturating_sub(2)
}

fn host(range: &IpNet, index: u64) -> Option<IpAddr> {
    match range.network() {
        IpAddr::V4(ip) => {
            let offset = u32::try_from(index + 1).ok()?;
            Some(Ipv4Addr::from(u32::from(ip).checked_add(offset)?).into())
        }
        IpAddr::V6(ip) => Some(Ipv6Addr::from(u128::from(ip).checked_add(u128::from(index) + 1)?).into()),
    }
}

/// The `networking.k8s.io/v1 IPAddress` that reserves an address for a Service.
fn ip_address_object(ip: IpAddr, target: &Target) -> Value {
    json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "IPAddress",
        "metadata": { "name": ip.to_string(), "labels": {
            "ipaddress.kubernetes.io/ip-family": if ip.is_ipv4() { "IPv4" } else { "IPv6" },
            "ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io",
        }},
        "spec": { "parentRef": {
            "group": "", "resource": "services", "namespace": target.namespace, "name": target.name,
        }},
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_ips_avoid_the_static_band_and_the_dns_ip() {
        let config = ApiConfig::default();
        let view = View::default();
        let range = config.service_cidr.first;
        for random in [0, 1, 77, u64::MAX, 65_000] {
            let ip = pick_free(&view, &range, &config.reserved_ips, random);
            let Some(IpAddr::V4(ip)) = ip else { unreachable!("no address") };
            assert!(range.contains(&IpAddr::V4(ip)));
            assert!(u32::from(ip) - u32::from(Ipv4Addr::new(10, 96, 0, 0)) > 256, "{ip}");
        }
    }

    #[test]
    fn exhausted_range_yields_no_ip() {
        for range in ["10.0.0.0/30", "fd00::/126"] {
            let range: IpNet = range.parse().unwrap_or_default();
            let both: Vec<_> = (0..2).filter_map(|index| host(&range, index)).collect();
            assert!(pick_free(&View::default(), &range, &[], 3).is_some());
            assert_eq!(pick_free(&View::default(), &range, &both, 3), None);
        }
    }
}
