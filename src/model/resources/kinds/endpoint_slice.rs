//! `discovery.k8s.io/v1 EndpointSlice`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/discovery/endpointslice/strategy.go`
//! - defaults: `pkg/apis/discovery/v1/defaults.go`
//! - validation: `pkg/apis/discovery/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, NAME, text};
use crate::kinds::endpoints::{validate_app_protocol, validate_node_name};
use crate::kinds::{ip_format, ip_warnings};
use k8s_openapi::api::discovery::v1 as discovery;
use raftsman_apimachinery::cause::{immutable, invalid_each};
use raftsman_apimachinery::format;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, list_mut, remove, set, set_default};
use serde_json::Value;
use std::collections::HashSet;

const MAX_PRINTED: usize = 3;
const MAX_ENDPOINTS: usize = 1000;
const MAX_ADDRESSES: usize = 100;
const MAX_PORTS: usize = 20_000;
const MAX_HINTS: usize = 8;

pub struct EndpointSlice;

impl Kind for EndpointSlice {
    type Object = discovery::EndpointSlice;

    const INFO: KindInfo = KindInfo {
        group: "discovery.k8s.io",
        version: "v1",
        kind: "EndpointSlice",
        plural: "endpointslices",
        singular: "endpointslice",
        short_names: &[],
        categories: &[],
        namespaced: true,
        subresources: &[],
        counts_generations: true,
    };

    const COLUMNS: &'static [Column] = &[
        NAME,
        text(
            "AddressType",
            "addressType specifies the type of address carried by this EndpointSlice. All addresses in this slice must be the same type.",
        ),
        text(
            "Ports",
            "ports specifies the list of network ports exposed by each endpoint in this slice. Each port must have a unique name.",
        ),
        text(
            "Endpoints",
            "endpoints is a list of unique endpoints in this slice. Each slice may include a maximum of 1000 endpoints.",
        ),
        AGE,
    ];

    fn default(object: &mut Value) {
        for port in list_mut(object, "ports") {
            set_default(port, "name", "");
            set_default(port, "protocol", "TCP");
        }
    }

    fn prepare_create(object: &mut Value) {
        drop_deprecated_topology(object);
    }

    fn prepare_update(object: &mut Value, old: &Value, _: Option<Subresource>) {
        if object.at("endpoints") != old.at("endpoints") {
            // As upstream, a change counts even if it is then dropped.
            set(object, "metadata.generation", meta::generation(old).saturating_add(1));
            drop_deprecated_topology(object);
        }
    }

    fn increments_generation(object: &Value, old: &Value) -> bool {
        ["endpoints", "ports"].iter().any(|path| object.list(path) != old.list(path))
            || ["addressType", "metadata.labels"].iter().any(|path| object.at(path) != old.at(path))
    }

    fn validate(object: &discovery::EndpointSlice) -> Vec<Cause> {
        let mut causes = Vec::new();
        let address_type = object.address_type.as_str();
        match address_type {
            "" => causes.push(Cause::required("addressType", "")),
            "IPv4" | "IPv6" | "FQDN" => {}
            other => causes.push(Cause::not_supported("addressType", other, &["FQDN", "IPv4", "IPv6"])),
        }

        let endpoints = object.endpoints.as_deref().unwrap_or_default();
        if endpoints.len() > MAX_ENDPOINTS {
            causes.push(Cause::too_many("endpoints", endpoints.len(), MAX_ENDPOINTS));
        } else {
            for (index, endpoint) in endpoints.iter().enumerate() {
                causes.extend(validate_endpoint(endpoint, address_type, &format!("endpoints[{index}]")));
            }
        }

        causes.extend(validate_ports(object.ports.as_deref().unwrap_or_default()));
        causes
    }

    fn validate_update(
        new: &discovery::EndpointSlice,
        old: &discovery::EndpointSlice,
        _: Option<Subresource>,
    ) -> Vec<Cause> {
        immutable("addressType", &new.address_type, &old.address_type)
    }

    fn warnings(object: &Value) -> Vec<String> {
        let mut warnings = address_warnings(object);
        if object.text("addressType") == "FQDN" {
            warnings.push("addressType: FQDN endpoints are deprecated".to_owned());
        }

        warnings
    }

    fn update_warnings(object: &Value, _: &Value, _: Option<Subresource>) -> Vec<String> {
        address_warnings(object)
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let ports = object.list("ports").iter().map(|port| match (port.int("port"), port.text("name")) {
            (Some(number), _) => number.to_string(),
            (None, "") => "*".to_owned(),
            (None, name) => name.to_owned(),
        });
        let addresses = object.list("endpoints").iter().flat_map(|endpoint| endpoint.list("addresses"));
        let addresses = addresses.filter_map(Value::as_str).map(str::to_owned);

        vec![
            columns::name(object),
            object.text("addressType").into(),
            format_list(ports.collect()).into(),
            format_list(addresses.collect()).into(),
            columns::age(object, now),
        ]
    }
}

/// The field is not writable through the v1 API.
fn drop_deprecated_topology(object: &mut Value) {
    for endpoint in list_mut(object, "endpoints") {
        remove(endpoint, "deprecatedTopology");
    }
}

/// Validation leaves other spellings of an IP address only in a slice of DNS names.
fn address_warnings(object: &Value) -> Vec<String> {
    if object.text("addressType") != "FQDN" {
        return Vec::new();
    }

    let mut warnings = Vec::new();
    for (endpoint_index, endpoint) in object.list("endpoints").iter().enumerate() {
        for (index, address) in endpoint.list("addresses").iter().filter_map(Value::as_str).enumerate() {
            warnings.extend(ip_warnings::for_ip(address, &format!("endpoints[{endpoint_index}].addresses[{index}]")));
        }
    }

    warnings
}

fn validate_endpoint(endpoint: &discovery::Endpoint, address_type: &str, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();

    let addresses_path = format!("{path}.addresses");
    match endpoint.addresses.len() {
        0 => causes.push(Cause::required(&addresses_path, "must contain at least 1 address")),
        count if count > MAX_ADDRESSES => causes.push(Cause::too_many(&addresses_path, count, MAX_ADDRESSES)),
        _ => {}
    }
    for (index, address) in endpoint.addresses.iter().enumerate() {
        causes.extend(validate_address(address_type, address, &addresses_path, index));
    }

    causes.extend(validate_node_name(path, endpoint.node_name.as_deref()));
    if let Some(name) = endpoint.hostname.as_deref() {
        causes.extend(invalid_each(&format!("{path}.hostname"), name, format::dns_label(name)));
    }

    if let Some(hints) = &endpoint.hints {
        let zones: Vec<&str> = hints.for_zones.iter().flatten().map(|zone| zone.name.as_str()).collect();
        causes.extend(validate_hints(&format!("{path}.hints.forZones"), &zones, format::label_value));

        if zones.len() <= MAX_HINTS {
            let nodes: Vec<&str> = hints.for_nodes.iter().flatten().map(|node| node.name.as_str()).collect();
            causes.extend(validate_hints(&format!("{path}.hints.forNodes"), &nodes, format::dns_subdomain));
        }
    }

    causes
}

/// As upstream, any port number is accepted. Proxies skip one that is out of range.
fn validate_ports(ports: &[discovery::EndpointPort]) -> Vec<Cause> {
    if ports.len() > MAX_PORTS {
        return vec![Cause::too_many("ports", ports.len(), MAX_PORTS)];
    }

    let mut causes = Vec::new();
    let mut names = HashSet::new();
    for (index, port) in ports.iter().enumerate() {
        let path = format!("ports[{index}]");

        let name = port.name.as_deref().unwrap_or("");
        if !name.is_empty() {
            causes.extend(invalid_each(&format!("{path}.name"), name, format::dns_label(name)));
        }
        if !names.insert(name) {
            causes.push(Cause::duplicate(format!("{path}.name"), name));
        }

        causes.extend(validate_app_protocol(&path, port.app_protocol.as_deref()));

        let protocol = port.protocol.as_deref().unwrap_or("");
        if !["TCP", "UDP", "SCTP"].contains(&protocol) {
            causes.push(Cause::not_supported(format!("{path}.protocol"), protocol, &["TCP", "UDP", "SCTP"]));
        }
    }

    causes
}

fn validate_hints(path: &str, names: &[&str], check: fn(&str) -> Vec<String>) -> Vec<Cause> {
    if names.len() > MAX_HINTS {
        return vec![Cause::too_many(path, names.len(), MAX_HINTS)];
    }

    let mut causes = Vec::new();
    let mut seen = HashSet::new();
    for (index, &name) in names.iter().enumerate() {
        let at = format!("{path}[{index}].name");
        causes.extend(invalid_each(&at, name, check(name)));
        if !seen.insert(name) {
            causes.push(Cause::duplicate(at, name));
        }
    }
    causes
}

fn validate_address(address_type: &str, address: &str, list_path: &str, index: usize) -> Vec<Cause> {
    let path = format!("{list_path}[{index}]");
    let errors = match address_type {
        "IPv4" => format::strict_ip(address),
        "IPv6" => ip_format::canonical(address),
        "FQDN" => return invalid_each(&path, address, fully_qualified_name(address)),
        _ => return Vec::new(),
    };
    if !errors.is_empty() {
        return invalid_each(&path, address, errors);
    }

    // Masters and nodes connect to endpoints, so an endpoint must not direct them to a loopback or link-local address.
    let mut causes = invalid_each(&path, address, format::non_special_ip(address));
    if address.contains(':') != (address_type == "IPv6") {
        causes.push(Cause::invalid(list_path, address, format!("must be an {address_type} address")));
    }

    causes
}

fn fully_qualified_name(text: &str) -> Vec<String> {
    let name = text.strip_suffix('.').unwrap_or(text);

    let errors = format::dns_subdomain(name);
    if !errors.is_empty() {
        return errors;
    }
    if !name.contains('.') {
        return vec!["should be a domain with at least two segments separated by dots".to_owned()];
    }

    name.split('.').flat_map(format::dns_label).collect()
}

fn format_list(mut all: Vec<String>) -> String {
    if all.is_empty() {
        return "<unset>".to_owned();
    }
    let hidden = all.len().saturating_sub(MAX_PRINTED);
    all.truncate(MAX_PRINTED);
    let listed = all.join(",");
    if hidden == 0 { listed } else { format!("{listed} + {hidden} more...") }
}
