//! The addresses of a pod and of its host.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use crate::kinds::check::text;
use crate::kinds::ip_warnings;
use crate::kinds::pod::host_names::validate_ip;
use k8s_openapi::api::core::v1::PodStatus;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set};
use serde_json::{Value, json};

/// Makes `podIP` the first of `podIPs`. If they disagree, `podIP` wins.
pub(super) fn align(status: &mut Value) {
    let primary = status.text("podIP");
    let first = status.list("podIPs").first().map_or("", |entry| entry.text("ip"));
    if primary == first {
        return;
    }

    if primary.is_empty() {
        let first = first.to_owned();
        set(status, "podIP", first);
    } else {
        let addresses = json!([{ "ip": primary }]);
        set(status, "podIPs", addresses);
    }
}

/// Validates `podIPs` and `hostIPs`.
pub(super) fn validate(status: &PodStatus) -> Vec<Cause> {
    let mut pod_ips: Vec<&str> = status.pod_ips.iter().flatten().map(|entry| entry.ip.as_str()).collect();
    if pod_ips.is_empty() {
        // A stored status has not passed `align`, and may have `podIP` alone.
        pod_ips.extend(status.pod_ip.as_deref());
    }
    let mut causes = validate_each(&pod_ips, "status.podIPs");
    causes.extend(validate_families(&pod_ips, "status.podIPs"));

    let host_ips: Vec<&str> = status.host_ips.iter().flatten().map(|entry| entry.ip.as_str()).collect();
    causes.extend(validate_each(&host_ips, "status.hostIPs"));
    causes.extend(validate_families(&host_ips, "status.hostIPs"));

    if let Some(first) = host_ips.first().filter(|first| **first != text(&status.host_ip)) {
        causes.push(Cause::invalid("status.hostIPs[0].ip", *first, "must be equal to `hostIP`"));
    }
    causes
}

fn validate_each(addresses: &[&str], path: &str) -> Vec<Cause> {
    let all = addresses.iter().enumerate();
    all.flat_map(|(index, address)| validate_ip(address, &format!("{path}[{index}]"))).collect()
}

fn validate_families(addresses: &[&str], path: &str) -> Option<Cause> {
    let is_ipv6 = |address: &str| address.parse::<std::net::IpAddr>().ok().map(|address| address.is_ipv6());
    let is_valid = match addresses {
        [] | [_] => true,
        [first, second] => is_ipv6(first).zip(is_ipv6(second)).is_some_and(|(first, second)| first != second),
        _ => false,
    };

    (!is_valid).then(|| Cause::invalid(path, addresses.join(","), "may specify no more than one IP for each IP family"))
}

/// Warns about addresses that are not in their canonical form.
pub fn warnings(status: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    for list in ["podIPs", "hostIPs"] {
        for (index, entry) in status.list(list).iter().enumerate() {
            warnings.extend(ip_warnings::for_ip(entry.text("ip"), &format!("status.{list}[{index}].ip")));
        }
    }
    warnings
}
