//! Validation of Services and Service updates.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use crate::kinds::check::text;
use crate::kinds::ip_format;
use crate::meta_validation;
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use serde_json::json;
use std::collections::HashSet;

pub(super) const TOPOLOGY_MODE_ANNOTATION: &str = "service.kubernetes.io/topology-mode";
pub(super) const TOPOLOGY_HINTS_ANNOTATION: &str = "service.kubernetes.io/topology-aware-hints";
const SOURCE_RANGES_ANNOTATION: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

const ONLY_FOR_LOAD_BALANCERS: &str = "may only be used when `type` is 'LoadBalancer'";

const TRAFFIC_DISTRIBUTIONS: &[&str] = &["PreferClose", "PreferSameNode", "PreferSameZone"];
const FAMILIES: &[&str] = &["IPv4", "IPv6"];
const IP_MODES: &[&str] = &["Proxy", "VIP"];
const IP_FAMILY_POLICIES: &[&str] = &["PreferDualStack", "RequireDualStack", "SingleStack"];
const TYPES: &[&str] = &["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];

fn is_headless(spec: &ServiceSpec) -> bool {
    text(&spec.cluster_ip) == "None"
}

fn annotation<'a>(object: &'a Service, key: &str) -> Option<&'a str> {
    object.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

pub fn validate(object: &Service) -> Vec<Cause> {
    let Some(spec) = &object.spec else {
        return vec![Cause::required("spec.ports", "")];
    };

    let kind = text(&spec.type_);
    let mut causes = Vec::new();
    if !TYPES.contains(&kind) {
        causes.push(Cause::not_supported("spec.type", kind, TYPES));
    }

    if !["ClientIP", "None"].contains(&text(&spec.session_affinity)) {
        let affinity = text(&spec.session_affinity);
        causes.push(Cause::not_supported("spec.sessionAffinity", affinity, &["ClientIP", "None"]));
    }
    if spec.ports.as_ref().is_none_or(Vec::is_empty) && !is_headless(spec) && kind != "ExternalName" {
        causes.push(Cause::required("spec.ports", ""));
    }

    causes.extend(meta_validation::validate_labels(&json!(spec.selector), "spec.selector"));
    causes.extend(validate_addresses(spec, kind));
    causes.extend(validate_ports(spec, kind));

    for (field, value, known) in [
        ("internalTrafficPolicy", &spec.internal_traffic_policy, &["Cluster", "Local"]),
        ("externalTrafficPolicy", &spec.external_traffic_policy, &["Cluster", "Local"]),
    ] {
        if let Some(value) = value
            && !known.contains(&value.as_str())
        {
            causes.push(Cause::not_supported(format!("spec.{field}"), value, known));
        }
    }

    let is_external = match kind {
        "ClusterIP" => spec.external_ips.as_ref().is_some_and(|ips| !ips.is_empty()),
        kind => matches!(kind, "NodePort" | "LoadBalancer"),
    };
    if spec.external_traffic_policy.is_some() && !is_external {
        let detail = "may only be set for externally-accessible services";
        let value = text(&spec.external_traffic_policy);
        causes.push(Cause::invalid("spec.externalTrafficPolicy", value, detail));
    }

    causes.extend(validate_load_balancer(spec, kind));
    causes.extend(validate_source_ranges(object, spec));
    causes.extend(validate_topology_annotations(object));

    if let Some(distribution) = &spec.traffic_distribution
        && !TRAFFIC_DISTRIBUTIONS.contains(&distribution.as_str())
    {
        causes.push(Cause::not_supported("spec.trafficDistribution", distribution, TRAFFIC_DISTRIBUTIONS));
    }

    let timeout = spec.session_affinity_config.as_ref().and_then(|config| config.client_ip.as_ref());
    if let Some(seconds) = timeout.and_then(|client| client.timeout_seconds)
        && text(&spec.session_affinity) == "ClientIP"
        && !(1..=86400).contains(&seconds)
    {
        let at = "spec.sessionAffinityConfig.clientIP.timeoutSeconds";
        causes.push(Cause::invalid(at, seconds, "must be greater than 0 and less than 86400"));
    }

    causes
}

fn validate_topology_annotations(object: &Service) -> Option<Cause> {
    let mode = annotation(object, TOPOLOGY_MODE_ANNOTATION)?;
    let hints = annotation(object, TOPOLOGY_HINTS_ANNOTATION)?;

    (mode != hints).then(|| {
        let detail = format!("must match annotations[{TOPOLOGY_HINTS_ANNOTATION}] when both are specified");
        Cause::invalid(format!("metadata.annotations[{TOPOLOGY_MODE_ANNOTATION}]"), mode, detail)
    })
}

/// Validates `loadBalancerSourceRanges` or, if that is empty, the annotation that it replaced.
fn validate_source_ranges(object: &Service, spec: &ServiceSpec) -> Vec<Cause> {
    let ranges = spec.load_balancer_source_ranges.as_deref().unwrap_or_default();
    let validate_range = |path: &str, range: &str| invalid_each(path, range, ip_format::cidr(range.trim()));

    let mut causes = Vec::new();
    let path = if !ranges.is_empty() {
        // Upstream capitalizes this field in errors.
        let path = "spec.LoadBalancerSourceRanges".to_owned();
        for (index, range) in ranges.iter().enumerate() {
            causes.extend(validate_range(&format!("{path}[{index}]"), range));
        }

        path
    } else if let Some(list) = annotation(object, SOURCE_RANGES_ANNOTATION) {
        let path = format!("metadata.annotations[{SOURCE_RANGES_ANNOTATION}]");
        if !list.trim().is_empty() {
            causes.extend(list.split(',').flat_map(|range| validate_range(&path, range)));
        }

        path
    } else {
        return causes;
    };

    if text(&spec.type_) != "LoadBalancer" {
        causes.push(Cause::forbidden(path, ONLY_FOR_LOAD_BALANCERS));
    }

    causes
}

/// Validates the other fields specific to type `LoadBalancer`.
fn validate_load_balancer(spec: &ServiceSpec, kind: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if kind != "LoadBalancer" {
        for (field, is_set) in [
            ("allocateLoadBalancerNodePorts", spec.allocate_load_balancer_node_ports.is_some()),
            ("loadBalancerClass", spec.load_balancer_class.is_some()),
        ] {
            if is_set {
                causes.push(Cause::forbidden(format!("spec.{field}"), ONLY_FOR_LOAD_BALANCERS));
            }
        }
    }

    if let Some(class) = &spec.load_balancer_class {
        causes.extend(invalid_each("spec.loadBalancerClass", class, format::qualified_name(class)));
    }

    let needs_health_check = kind == "LoadBalancer" && text(&spec.external_traffic_policy) == "Local";
    if let Some(port) = spec.health_check_node_port.filter(|port| *port != 0 && !needs_health_check) {
        let detail = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
        causes.push(Cause::invalid("spec.healthCheckNodePort", port, detail));
    }

    causes
}

fn validate_addresses(spec: &ServiceSpec, kind: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let primary = text(&spec.cluster_ip);
    let all = spec.cluster_ips.as_deref().unwrap_or(&[]);
    if kind == "ExternalName" {
        for (field, is_set) in [
            ("clusterIPs", !primary.is_empty() || !all.is_empty()),
            ("ipFamilies", spec.ip_families.as_ref().is_some_and(|families| !families.is_empty())),
            ("ipFamilyPolicy", spec.ip_family_policy.is_some()),
        ] {
            if is_set {
                causes.push(Cause::forbidden(format!("spec.{field}"), "may not be set for ExternalName services"));
            }
        }
        let name = text(&spec.external_name);
        if name.is_empty() {
            causes.push(Cause::required("spec.externalName", ""));
        } else {
            let trimmed = name.strip_suffix('.').unwrap_or(name);
            causes.extend(invalid_each("spec.externalName", name, format::dns_subdomain(trimmed)));
        }
    } else {
        causes.extend(validate_ip_fields(spec));
    }

    if primary == "None" && matches!(kind, "NodePort" | "LoadBalancer") {
        let detail = format!("may not be set to 'None' for {kind} services");
        causes.push(Cause::invalid("spec.clusterIPs[0]", "None", detail));
    }
    for (index, ip) in spec.external_ips.iter().flatten().enumerate() {
        causes.extend(invalid_each(&format!("spec.externalIPs[{index}]"), ip, ip_format::endpoint(ip)));
    }
    causes
}

/// Validates the cluster IPs and their families (upstream `ValidateServiceClusterIPsRelatedFields`).
pub fn validate_ip_fields(spec: &ServiceSpec) -> Vec<Cause> {
    let all = spec.cluster_ips.as_deref().unwrap_or_default();

    let mut causes = Vec::new();
    if spec.cluster_ip.is_none() && !all.is_empty() {
        causes.push(Cause::invalid("spec.clusterIPs", json!(all), "must be empty when `clusterIP` is not specified"));
    } else if all.first() != spec.cluster_ip.as_ref() {
        causes.push(Cause::invalid("spec.clusterIPs", json!(all), "first value must match `clusterIP`"));
    }

    causes.extend(validate_families(spec));
    causes.extend(validate_cluster_ips(all, spec.ip_families.as_deref().unwrap_or_default()));

    causes
}

fn validate_families(spec: &ServiceSpec) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut seen = HashSet::new();
    for (index, family) in spec.ip_families.iter().flatten().enumerate() {
        let at = format!("spec.ipFamilies[{index}]");
        if !FAMILIES.contains(&family.as_str()) {
            causes.push(Cause::not_supported(&at, family, FAMILIES));
        }
        if !seen.insert(family) {
            causes.push(Cause::duplicate(&at, family.as_str()));
        }
    }

    if let Some(policy) = &spec.ip_family_policy
        && !IP_FAMILY_POLICIES.contains(&policy.as_str())
    {
        causes.push(Cause::not_supported("spec.ipFamilyPolicy", policy, IP_FAMILY_POLICIES));
    }

    causes
}

fn family(ip: &str) -> &'static str {
    if ip.contains(':') { "IPv6" } else { "IPv4" }
}

/// Requires `None`, or at most one address per family in the order of `ipFamilies`.
fn validate_cluster_ips(all: &[String], families: &[String]) -> Vec<Cause> {
    let at = "spec.clusterIPs";
    let none = all.first().is_some_and(|first| first == "None");

    let mut causes = Vec::new();
    if none && all.len() > 1 {
        causes.push(Cause::invalid(at, json!(all), "'None' must be the first and only value"));
    }
    for (index, ip) in all.iter().enumerate().skip(usize::from(none)) {
        causes.extend(invalid_each(&format!("{at}[{index}]"), ip, format::strict_ip(ip)));
    }
    if all.len() > 2 {
        causes.push(Cause::invalid(at, json!(all), "may only hold up to 2 values"));
    }

    if none || !causes.is_empty() {
        return causes;
    }

    if matches!(all, [first, second] if family(first) == family(second)) {
        let detail = "may specify no more than one IP for each IP family";
        return vec![Cause::invalid(at, json!(all), detail)];
    }

    let pairs = all.iter().zip(families).enumerate().filter(|(_, (ip, expected))| family(ip) != expected.as_str());
    let known = pairs.filter(|(_, (_, expected))| FAMILIES.contains(&expected.as_str()));
    known
        .map(|(index, (ip, expected))| {
            let detail = format!("expected an {expected} value as indicated by `ipFamilies[{index}]`");
            Cause::invalid(format!("{at}[{index}]"), ip.as_str(), detail)
        })
        .collect()
}

fn validate_ports(spec: &ServiceSpec, kind: &str) -> Vec<Cause> {
    let ports = spec.ports.as_deref().unwrap_or(&[]);
    let mut causes = Vec::new();
    let mut names = HashSet::new();
    let mut numbers = HashSet::new();
    let mut node_ports = HashSet::new();

    for (index, port) in ports.iter().enumerate() {
        let at = format!("spec.ports[{index}]");
        causes.extend(validate_port(port, &at, ports.len() > 1));

        let name = text(&port.name);
        let protocol = text(&port.protocol);
        if !name.is_empty() && !names.insert(name) {
            causes.push(Cause::duplicate(format!("{at}.name"), name));
        }
        if !numbers.insert((protocol, port.port)) {
            causes.push(Cause::duplicate(&at, json!({ "protocol": protocol, "port": port.port })));
        }

        let Some(node_port) = port.node_port.filter(|port| *port != 0) else {
            continue;
        };

        // Upstream accepts it for ExternalName, but nodes must never see a port that is not reserved.
        if matches!(kind, "ClusterIP" | "ExternalName") {
            let detail = format!("may not be used when `type` is '{kind}'");
            causes.push(Cause::forbidden(format!("{at}.nodePort"), detail));
        }
        for detail in format::port_number(node_port) {
            causes.push(Cause::invalid(format!("{at}.nodePort"), node_port, detail));
        }
        if !node_ports.insert((protocol, node_port)) {
            causes.push(Cause::duplicate(format!("{at}.nodePort"), node_port));
        }
    }

    causes
}

fn validate_port(port: &ServicePort, path: &str, require_name: bool) -> Vec<Cause> {
    let mut causes = Vec::new();
    let name = text(&port.name);
    if !name.is_empty() {
        causes.extend(invalid_each(&format!("{path}.name"), name, format::dns_label(name)));
    } else if require_name {
        causes.push(Cause::required(format!("{path}.name"), ""));
    }

    for detail in format::port_number(port.port) {
        causes.push(Cause::invalid(format!("{path}.port"), port.port, detail));
    }

    let protocol = text(&port.protocol);
    if !["TCP", "UDP", "SCTP"].contains(&protocol) {
        causes.push(Cause::not_supported(format!("{path}.protocol"), protocol, &["SCTP", "TCP", "UDP"]));
    }
    if let Some(protocol) = &port.app_protocol {
        causes.extend(invalid_each(&format!("{path}.appProtocol"), protocol, format::qualified_name(protocol)));
    }

    let at = format!("{path}.targetPort");
    match &port.target_port {
        Some(IntOrString::Int(number)) => {
            causes.extend(format::port_number(*number).into_iter().map(|detail| Cause::invalid(&at, *number, detail)));
        }
        Some(IntOrString::String(name)) => causes.extend(invalid_each(&at, name, format::port_name(name))),
        None => {}
    }

    causes
}

/// Validates `status.loadBalancer`.
pub fn validate_status(object: &Service) -> Vec<Cause> {
    const PATH: &str = "status.loadBalancer.ingress";

    let kind = object.spec.as_ref().map_or("", |spec| text(&spec.type_));
    let balancer = object.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let ingress_points = balancer.and_then(|balancer| balancer.ingress.as_deref()).unwrap_or_default();
    if kind != "LoadBalancer" && !ingress_points.is_empty() {
        return vec![Cause::forbidden(PATH, "may only be used when `spec.type` is 'LoadBalancer'")];
    }

    let mut causes = Vec::new();
    for (index, ingress_point) in ingress_points.iter().enumerate() {
        let at = |field: &str| format!("{PATH}[{index}].{field}");
        let ip = text(&ingress_point.ip);
        let hostname = text(&ingress_point.hostname);

        if !ip.is_empty() {
            causes.extend(invalid_each(&at("ip"), ip, format::strict_ip(ip)));
        }
        match &ingress_point.ip_mode {
            None if !ip.is_empty() => causes.push(Cause::required(at("ipMode"), "must be specified when `ip` is set")),
            Some(_) if ip.is_empty() => {
                causes.push(Cause::forbidden(at("ipMode"), "may not be specified when `ip` is not set"));
            }
            Some(mode) if !IP_MODES.contains(&mode.as_str()) => {
                causes.push(Cause::not_supported(at("ipMode"), mode, IP_MODES));
            }
            _ => {}
        }

        if !hostname.is_empty() {
            causes.extend(invalid_each(&at("hostname"), hostname, format::dns_subdomain(hostname)));
            if ip_format::parse_sloppy(hostname).is_some() {
                causes.push(Cause::invalid(at("hostname"), hostname, "must be a DNS name, not an IP address"));
            }
        }
    }

    causes
}

pub fn validate_update(new: &Service, old: &Service) -> Vec<Cause> {
    let (Some(new), Some(old)) = (&new.spec, &old.spec) else {
        return Vec::new();
    };
    let types = [text(&new.type_), text(&old.type_)];
    if types.contains(&"ExternalName") {
        return Vec::new();
    }

    let mut causes = Vec::new();
    if types == ["LoadBalancer"; 2] && new.load_balancer_class != old.load_balancer_class {
        let class = text(&new.load_balancer_class);
        causes.push(Cause::invalid("spec.loadBalancerClass", class, "may not change once set"));
    }

    let health_check_port = |spec: &ServiceSpec| {
        let local = text(&spec.type_) == "LoadBalancer" && text(&spec.external_traffic_policy) == "Local";
        spec.health_check_node_port.filter(|port| local && *port != 0)
    };
    if health_check_port(old).zip(health_check_port(new)).is_some_and(|(old, new)| old != new) {
        causes.push(Cause::forbidden("spec.healthCheckNodePort", "field is immutable"));
    }

    causes.extend(validate_unchanged("spec.clusterIPs", old.cluster_ips.as_deref(), new.cluster_ips.as_deref()));
    // A headless Service has no IPs that its families must agree with.
    if !is_headless(old) && !is_headless(new) {
        causes.extend(validate_unchanged("spec.ipFamilies", old.ip_families.as_deref(), new.ip_families.as_deref()));
    }

    causes
}

/// The secondary value may be added or removed, but an existing value must not change.
fn validate_unchanged(path: &str, old: Option<&[String]>, new: Option<&[String]>) -> Vec<Cause> {
    let pairs = old.unwrap_or_default().iter().zip(new.unwrap_or_default());
    let changed = pairs.enumerate().filter(|(_, (old, new))| old != new);

    changed
        .map(|(index, _)| Cause::invalid(format!("{path}[{index}]"), json!(new), "may not change once set"))
        .collect()
}
