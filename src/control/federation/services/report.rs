//! A member's report on one exported Service, and its validation by the hub.

use crate::membership::Member;
use ipnet::IpNet;
use raftsman_apimachinery::format;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Most reports for one Service of one cluster.
pub(super) const MAX_SHARDS: u32 = 32;
pub(super) const MAX_ENDPOINTS_PER_SHARD: usize = 500;
const MAX_PORTS: usize = 100;
/// Each group becomes an EndpointSlice in every importing cluster.
const MAX_GROUPS_PER_SHARD: usize = 64;
/// Limit on the exported labels and annotations together.
const MAX_METADATA_BYTES: usize = 16 << 10;
const MAX_REPORT_BYTES: usize = 512 << 10;
const MAX_AFFINITY_SECONDS: u32 = 86_400;

/// One shard of an exported Service. Shard 0 decides the properties; every shard has a part of the endpoints.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExportReport {
    pub namespace: String,
    pub name: String,
    pub shard: u32,
    /// The ServiceExport's creation time in Unix seconds. The oldest export wins a conflict.
    pub created: i64,
    pub properties: Properties,
    pub groups: Vec<EndpointGroup>,
}

/// The parts of a Service and its ServiceExport that all exporting clusters should agree on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Properties {
    pub headless: bool,
    pub ports: Vec<Port>,
    pub ip_families: Vec<IpFamily>,
    /// The timeout of `ClientIP` session affinity, if that is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affinity_seconds: Option<u32>,
    /// `internalTrafficPolicy: Local`.
    pub node_local: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traffic_distribution: Option<TrafficDistribution>,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum IpFamily {
    #[serde(rename = "IPv4")]
    V4,
    #[serde(rename = "IPv6")]
    V6,
}

impl IpFamily {
    pub fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrafficDistribution {
    #[serde(rename = "PreferClose")]
    Close,
    #[serde(rename = "PreferSameZone")]
    SameZone,
    #[serde(rename = "PreferSameNode")]
    SameNode,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Protocol {
    #[default]
    Tcp,
    Udp,
    Sctp,
}

/// A port in the JSON form that Services, ServiceImports and EndpointSlices share.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Port {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(default)]
    pub protocol: Protocol,
    pub port: u16,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_protocol: Option<String>,
}

/// Endpoints with the same IP family and target ports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointGroup {
    pub family: IpFamily,
    pub ports: Vec<Port>,
    pub endpoints: Vec<Endpoint>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    pub address: IpAddr,
    pub ready: bool,
    pub serving: bool,
    pub terminating: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

/// Why the hub rejects a report.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error("malformed export report: {0}")]
    Decode(#[from] serde_json::Error),
    #[error("malformed export report: a Service that is not headless needs a port")]
    NoPorts,
    #[error("malformed export report: a Service needs one IP family, or one of each")]
    IpFamilies,
    #[error("malformed export report: a group of endpoints is empty")]
    EmptyGroup,
    #[error("{what}: {actual} is more than the limit of {limit}")]
    TooLarge { what: &'static str, actual: usize, limit: usize },
    #[error("invalid {what} {value:?}: {detail}")]
    Invalid { what: &'static str, value: String, detail: String },
    #[error("endpoint {0} is outside the cluster's pod ranges")]
    ForeignAddress(IpAddr),
}

/// Checks the content of a member's report of type `Export` against the pod ranges that the member registered.
pub fn validate(member: &Member, content: &Value) -> Result<(), ExportError> {
    check_report(content, &member.pod_cidrs)
}

pub(super) fn check_report(content: &Value, pod_ranges: &[IpNet]) -> Result<(), ExportError> {
    check_limit("report size in bytes", content.to_string().len(), MAX_REPORT_BYTES)?;
    let report = ExportReport::deserialize(content)?;
    check_format("namespace", &report.namespace, format::dns_label)?;
    check_format("Service name", &report.name, format::dns_label)?;
    check_limit("shard number", report.shard as usize, MAX_SHARDS as usize - 1)?;
    check_properties(&report.properties)?;
    let endpoints = report.groups.iter().map(|group| group.endpoints.len()).sum();
    check_limit("number of endpoints", endpoints, MAX_ENDPOINTS_PER_SHARD)?;
    check_limit("number of different sets of target ports", report.groups.len(), MAX_GROUPS_PER_SHARD)?;
    report.groups.iter().try_for_each(|group| check_group(group, pod_ranges))
}

fn check_properties(properties: &Properties) -> Result<(), ExportError> {
    check_ports(&properties.ports)?;
    if properties.ports.is_empty() && !properties.headless {
        return Err(ExportError::NoPorts);
    }
    if !matches!(properties.ip_families[..], [_] | [IpFamily::V4, IpFamily::V6] | [IpFamily::V6, IpFamily::V4]) {
        return Err(ExportError::IpFamilies);
    }
    if let Some(seconds) = properties.affinity_seconds.filter(|seconds| !(1..=MAX_AFFINITY_SECONDS).contains(seconds)) {
        return Err(invalid("session affinity timeout", seconds, "must be between 1 second and 1 day"));
    }
    check_metadata(properties)
}

pub(super) fn check_metadata(properties: &Properties) -> Result<(), ExportError> {
    let metadata = properties.labels.iter().chain(&properties.annotations);
    let bytes = metadata.map(|(key, value)| key.len() + value.len()).sum();
    check_limit("bytes of exported labels and annotations", bytes, MAX_METADATA_BYTES)?;

    for (key, value) in &properties.labels {
        check_format("exported label", key, format::qualified_name)?;
        check_format("exported label value", value, format::label_value)?;
    }

    // These control raftsman itself, for example what it prunes.
    let is_reserved = |key: &&String| {
        let key = key.to_ascii_lowercase();
        key.starts_with("raftsman.io/") || key.contains(".raftsman.io/")
    };
    if let Some(key) = properties.labels.keys().chain(properties.annotations.keys()).find(is_reserved) {
        return Err(invalid("exported label or annotation", key, "keys of raftsman.io cannot be exported"));
    }

    let mut keys = properties.annotations.keys();
    keys.try_for_each(|key| check_format("exported annotation", &key.to_ascii_lowercase(), format::qualified_name))
}

fn check_ports(ports: &[Port]) -> Result<(), ExportError> {
    check_limit("number of ports", ports.len(), MAX_PORTS)?;

    let mut names = BTreeSet::new();
    for port in ports {
        if !port.name.is_empty() {
            check_format("port name", &port.name, format::dns_label)?;
        }
        if !names.insert(&port.name) {
            return Err(invalid("port name", &port.name, "must be unique"));
        }
        if port.port == 0 {
            return Err(invalid("port", port.port, "must be between 1 and 65535"));
        }
        if let Some(protocol) = &port.app_protocol {
            check_format("appProtocol", protocol, format::qualified_name)?;
        }
    }

    Ok(())
}

fn check_group(group: &EndpointGroup, pod_ranges: &[IpNet]) -> Result<(), ExportError> {
    check_ports(&group.ports)?;
    if group.endpoints.is_empty() {
        return Err(ExportError::EmptyGroup);
    }

    for endpoint in &group.endpoints {
        if !pod_ranges.iter().any(|range| range.contains(&endpoint.address)) {
            return Err(ExportError::ForeignAddress(endpoint.address));
        }

        // A member chooses its own pod ranges.
        check_format("endpoint", &endpoint.address.to_canonical().to_string(), format::non_special_ip)?;
        if IpFamily::of(endpoint.address) != group.family {
            return Err(invalid("endpoint", endpoint.address, "must have the IP family of its group"));
        }

        endpoint.hostname.iter().try_for_each(|name| check_format("hostname", name, format::dns_label))?;
        endpoint.node.iter().try_for_each(|name| check_format("node name", name, format::dns_subdomain))?;
        endpoint.zone.iter().try_for_each(|name| check_format("zone", name, format::label_value))?;
    }

    Ok(())
}

fn check_limit(what: &'static str, actual: usize, limit: usize) -> Result<(), ExportError> {
    if actual > limit { Err(ExportError::TooLarge { what, actual, limit }) } else { Ok(()) }
}

fn check_format(what: &'static str, value: &str, problems: fn(&str) -> Vec<String>) -> Result<(), ExportError> {
    problems(value).first().map_or(Ok(()), |detail| Err(invalid(what, value, detail)))
}

fn invalid(what: &'static str, value: impl ToString, detail: &str) -> ExportError {
    // The value goes into a condition's message.
    ExportError::Invalid { what, value: value.to_string().chars().take(100).collect(), detail: detail.to_owned() }
}
