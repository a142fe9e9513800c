//! `v1 Endpoints`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/core/endpoint/strategy.go`
//! - defaults: `pkg/apis/core/v1/defaults.go`
//! - validation: `pkg/apis/core/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo};
use crate::kinds::columns::{self, AGE, NAME, text};
use crate::kinds::{ip_format, ip_warnings};
use k8s_openapi::api::core::v1 as core;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, list_mut, set_default};
use serde_json::Value;

const MAX_PRINTED: usize = 3;

pub struct Endpoints;

impl Kind for Endpoints {
    type Object = core::Endpoints;

    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "Endpoints",
        plural: "endpoints",
        singular: "endpoints",
        short_names: &["ep"],
        categories: &[],
        namespaced: true,
        subresources: &[],
        counts_generations: false,
    };

    const CREATES_ON_UPDATE: bool = true;

    const DEPRECATION: Option<&'static str> =
        Some("v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice");

    const COLUMNS: &'static [Column] =
        &[NAME, text("Endpoints", "The set of all endpoints is the union of all subsets."), AGE];

    fn default(object: &mut Value) {
        for subset in list_mut(object, "subsets") {
            for port in list_mut(subset, "ports") {
                set_default(port, "protocol", "TCP");
            }
        }
    }

    fn validate(object: &core::Endpoints) -> Vec<Cause> {
        let mut causes = Vec::new();
        for (index, subset) in object.subsets.iter().flatten().enumerate() {
            let at = format!("subsets[{index}]");

            let ready = &subset.addresses;
            let not_ready = &subset.not_ready_addresses;
            if ready.as_ref().is_none_or(Vec::is_empty) && not_ready.as_ref().is_none_or(Vec::is_empty) {
                causes.push(Cause::required(&at, "must specify `addresses` or `notReadyAddresses`"));
            }
            for (list, field) in [(ready, "addresses"), (not_ready, "notReadyAddresses")] {
                for (index, address) in list.iter().flatten().enumerate() {
                    causes.extend(validate_address(address, &format!("{at}.{field}[{index}]")));
                }
            }

            let ports = subset.ports.as_deref().unwrap_or(&[]);
            for (index, port) in ports.iter().enumerate() {
                let at = format!("{at}.ports[{index}]");
                let name = port.name.as_deref().unwrap_or("");
                if !name.is_empty() {
                    causes.extend(invalid_each(&format!("{at}.name"), name, format::dns_label(name)));
                } else if ports.len() > 1 {
                    causes.push(Cause::required(format!("{at}.name"), ""));
                }

                for detail in format::port_number(port.port) {
                    causes.push(Cause::invalid(format!("{at}.port"), port.port, detail));
                }
                causes.extend(validate_app_protocol(&at, port.app_protocol.as_deref()));

                let protocol = port.protocol.as_deref().unwrap_or("");
                if !["TCP", "UDP", "SCTP"].contains(&protocol) {
                    causes.push(Cause::not_supported(format!("{at}.protocol"), protocol, &["TCP", "UDP", "SCTP"]));
                }
            }
        }

        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        if meta::label(object, "endpoints.kubernetes.io/managed-by") == Some("endpoint-controller") {
            return Vec::new();
        }

        let mut warnings = Vec::new();
        for (subset_index, subset) in object.list("subsets").iter().enumerate() {
            for list in ["addresses", "notReadyAddresses"] {
                // Only IPv6 has other spellings, and this runs for each address of each write.
                let addresses = subset.list(list).iter().map(|address| address.text("ip")).enumerate();
                for (index, ip) in addresses.filter(|(_, ip)| ip.contains(':')) {
                    warnings.extend(ip_warnings::for_ip(ip, &format!("subsets[{subset_index}].{list}[{index}].ip")));
                }
            }
        }
        warnings
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        vec![columns::name(object), format_endpoints(object).into(), columns::age(object, now)]
    }
}

fn validate_address(address: &core::EndpointAddress, path: &str) -> Vec<Cause> {
    let mut causes = invalid_each(&format!("{path}.ip"), &address.ip, ip_format::endpoint(&address.ip));
    if let Some(name) = address.hostname.as_deref().filter(|name| !name.is_empty()) {
        causes.extend(invalid_each(&format!("{path}.hostname"), name, format::dns_label(name)));
    }
    causes.extend(validate_node_name(path, address.node_name.as_deref()));
    causes
}

/// Validates the `nodeName` of the endpoint at `path`.
pub(super) fn validate_node_name(path: &str, name: Option<&str>) -> Vec<Cause> {
    name.map(|name| invalid_each(&format!("{path}.nodeName"), name, format::dns_subdomain(name))).unwrap_or_default()
}

/// Validates the `appProtocol` of the port at `path`.
pub(super) fn validate_app_protocol(path: &str, name: Option<&str>) -> Vec<Cause> {
    name.map(|name| invalid_each(&format!("{path}.appProtocol"), name, format::qualified_name(name)))
        .unwrap_or_default()
}

/// Formats up to three ready addresses with their ports.
fn format_endpoints(object: &Value) -> String {
    let subsets = object.list("subsets");
    if subsets.is_empty() {
        return columns::NONE.to_owned();
    }

    let mut all = Vec::new();
    for subset in subsets {
        let addresses: Vec<&str> = subset.list("addresses").iter().map(|address| address.text("ip")).collect();
        let ports = subset.list("ports");
        if ports.is_empty() {
            all.extend(addresses.iter().map(|ip| (*ip).to_owned()));
        }
        for port in ports {
            let port = port.int("port").unwrap_or(0);
            all.extend(
                addresses.iter().map(
                    |ip| {
                        if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") }
                    },
                ),
            );
        }
    }

    let hidden = all.len().saturating_sub(MAX_PRINTED);
    all.truncate(MAX_PRINTED);
    let listed = all.join(",");
    if hidden == 0 { listed } else { format!("{listed} + {hidden} more...") }
}
