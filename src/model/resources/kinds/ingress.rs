//! `networking.k8s.io/v1 Ingress`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/networking/ingress/strategy.go`
//! - validation: `pkg/apis/networking/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::check::{path_segment, port, text as text_of};
use crate::kinds::columns::{self, AGE, NAME, or_none, text};
use crate::kinds::{ip_format, ip_warnings, ratchet};
use k8s_openapi::api::networking::v1 as networking;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set, set_default};
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub struct Ingress;

/// Deprecated annotation that predates `spec.ingressClassName`.
const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
const MAX_PRINTED_HOSTS: usize = 3;

impl Kind for Ingress {
    type Object = networking::Ingress;

    const INFO: KindInfo = KindInfo {
        group: "networking.k8s.io",
        version: "v1",
        kind: "Ingress",
        plural: "ingresses",
        singular: "ingress",
        short_names: &["ing"],
        categories: &[],
        namespaced: true,
        subresources: &[Subresource::Status],
        counts_generations: true,
    };

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("Class", "The name of the IngressClass resource that should be used for additional configuration"),
        text("Hosts", "Hosts that incoming requests are matched against before the ingress rule"),
        text("Address", "Address is a list containing ingress points for the load-balancer"),
        text("Ports", "Ports of TLS configurations that open"),
        AGE,
    ];

    fn default(object: &mut Value) {
        set_default(object, "spec", json!({}));
        set_default(object, "status.loadBalancer", json!({}));
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({ "loadBalancer": {} }));
    }

    fn validate(object: &networking::Ingress) -> Vec<Cause> {
        let spec = object.spec.clone().unwrap_or_default();
        let mut causes = Vec::new();

        let rules = spec.rules.as_deref().unwrap_or_default();
        if rules.is_empty() && spec.default_backend.is_none() {
            let detail = "either `defaultBackend` or `rules` must be specified";
            causes.push(Cause::invalid("spec", json!(spec.rules), detail));
        }
        causes.extend(spec.default_backend.iter().flat_map(|backend| validate_backend(backend, "spec.defaultBackend")));

        for (index, rule) in rules.iter().enumerate() {
            causes.extend(validate_rule(rule, &format!("spec.rules[{index}]")));
        }
        for (index, tls_entry) in spec.tls.iter().flatten().enumerate() {
            causes.extend(validate_tls(tls_entry, &format!("spec.tls[{index}]")));
        }

        if let Some(class) = &spec.ingress_class_name {
            causes.extend(invalid_each("spec.ingressClassName", class, format::dns_subdomain(class)));
        }
        causes.extend(object.status.iter().flat_map(validate_status));

        // The annotation and the field may diverge later, so compare them only on create.
        let annotation = object.metadata.annotations.as_ref().and_then(|annotations| annotations.get(CLASS_ANNOTATION));
        if let (Some(annotation), Some(class)) = (annotation, &spec.ingress_class_name)
            && ratchet::is_new(&object.metadata)
            && annotation != class
        {
            let detail = "must match `ingressClassName` when both are specified";
            causes.push(Cause::invalid(format!("annotations.{CLASS_ANNOTATION}"), annotation.as_str(), detail));
        }

        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        let is_deprecated =
            meta::annotation(object, CLASS_ANNOTATION).is_some() && !object.has("spec.ingressClassName");
        let warning =
            || format!("annotation \"{CLASS_ANNOTATION}\" is deprecated, please use 'spec.ingressClassName' instead");
        is_deprecated.then(warning).into_iter().collect()
    }

    fn update_warnings(object: &Value, _: &Value, subresource: Option<Subresource>) -> Vec<String> {
        if subresource == Some(Subresource::Status) { ip_warnings::for_load_balancer(object) } else { Vec::new() }
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let ports = if object.list("spec.tls").is_empty() { "80" } else { "80, 443" };
        vec![
            columns::name(object),
            or_none(object.text("spec.ingressClassName")),
            format_hosts(object.list("spec.rules")).into(),
            format_addresses(object.list("status.loadBalancer.ingress")).into(),
            ports.into(),
            columns::age(object, now),
        ]
    }
}

fn format_hosts(rules: &[Value]) -> String {
    let mut hosts = Vec::new();
    let mut truncated = false;
    for host in rules.iter().map(|rule| rule.text("host")) {
        truncated |= hosts.len() == MAX_PRINTED_HOSTS;
        if !truncated && !host.is_empty() {
            hosts.push(host);
        }
    }

    let listed = hosts.join(",");
    match (hosts.len(), truncated) {
        (0, _) => "*".to_owned(),
        (_, false) => listed,
        (_, true) => format!("{listed} + {} more...", rules.len() - MAX_PRINTED_HOSTS),
    }
}

fn format_addresses(ingresses: &[Value]) -> String {
    let address_of = |ingress: &Value| match ingress.text("ip") {
        "" => ingress.text("hostname").to_owned(),
        ip => ip.to_owned(),
    };
    let all: BTreeSet<String> = ingresses.iter().map(address_of).filter(|address| !address.is_empty()).collect();
    all.into_iter().collect::<Vec<_>>().join(",")
}

fn is_ip(host: &str) -> bool {
    ip_format::parse_sloppy(host).is_some()
}

/// Validates a host name, which may be a wildcard.
fn validate_host(host: &str, path: &str) -> Vec<Cause> {
    let errors = if host.contains('*') { format::wildcard_subdomain(host) } else { format::dns_subdomain(host) };
    invalid_each(path, host, errors)
}

fn validate_rule(rule: &networking::IngressRule, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let name = text_of(&rule.host);
    let at = format!("{path}.host");
    if !name.is_empty() {
        if is_ip(name) {
            causes.push(Cause::invalid(&at, name, "must be a DNS name, not an IP address"));
        }
        causes.extend(validate_host(name, &at));
    }

    let Some(http) = &rule.http else {
        return causes;
    };

    if http.paths.is_empty() {
        causes.push(Cause::required(format!("{path}.http.paths"), ""));
    }
    for (index, http_path) in http.paths.iter().enumerate() {
        causes.extend(validate_path(http_path, &format!("{path}.http.paths[{index}]")));
    }

    causes
}

fn validate_path(http_path: &networking::HTTPIngressPath, path: &str) -> Vec<Cause> {
    let text = text_of(&http_path.path);
    let at = format!("{path}.path");
    let mut errors = Vec::new();
    match http_path.path_type.as_str() {
        "" => return vec![Cause::required(format!("{path}.pathType"), "pathType must be specified")],
        "Exact" | "Prefix" => {
            if !text.starts_with('/') {
                errors.push("must be an absolute path".to_owned());
            }

            let bad_sequences = ["//", "/./", "/../", "%2f", "%2F"].into_iter().filter(|bad| text.contains(bad));
            errors.extend(bad_sequences.map(|bad| format!("must not contain '{bad}'")));
            let bad_suffixes = ["/..", "/."].into_iter().filter(|bad| text.ends_with(bad));
            errors.extend(bad_suffixes.map(|bad| format!("cannot end with '{bad}'")));
        }
        "ImplementationSpecific" => {
            if !text.is_empty() && !text.starts_with('/') {
                errors.push("must be an absolute path".to_owned());
            }
        }
        other => {
            let supported_values = ["Exact", "ImplementationSpecific", "Prefix"];
            let mut causes = vec![Cause::not_supported(format!("{path}.pathType"), other, &supported_values)];
            causes.extend(validate_backend(&http_path.backend, &format!("{path}.backend")));
            return causes;
        }
    }

    let mut causes = invalid_each(&at, text, errors);
    causes.extend(validate_backend(&http_path.backend, &format!("{path}.backend")));
    causes
}

fn validate_backend(backend: &networking::IngressBackend, path: &str) -> Vec<Cause> {
    let service = match (&backend.resource, &backend.service) {
        (Some(_), Some(_)) => {
            return vec![Cause::invalid(path, "", "cannot set both resource and service backends")];
        }
        (None, None) => return vec![Cause::invalid(path, "", "resource or service backend is required")],
        (Some(resource), None) => {
            let at = format!("{path}.resource");
            let mut causes = Vec::new();
            if let Some(group) = &resource.api_group {
                causes.extend(invalid_each(&format!("{at}.apiGroup"), group, format::dns_subdomain(group)));
            }
            causes.extend(path_segment(&format!("{at}.kind"), &resource.kind));
            causes.extend(path_segment(&format!("{at}.name"), &resource.name));
            return causes;
        }
        (None, Some(service)) => service,
    };

    let at = format!("{path}.service");
    let mut causes = if service.name.is_empty() {
        vec![Cause::required(format!("{at}.name"), "")]
    } else {
        invalid_each(&format!("{at}.name"), &service.name, format::dns_label(&service.name))
    };

    let service_port = service.port.clone().unwrap_or_default();
    match (text_of(&service_port.name), service_port.number.unwrap_or(0)) {
        ("", 0) => causes.push(Cause::required(path, "port name or number is required")),
        ("", number) => causes.extend(port(&format!("{at}.port.number"), number)),
        (name, 0) => causes.extend(invalid_each(&format!("{at}.port.name"), name, format::port_name(name))),
        _ => causes.push(Cause::invalid(path, "", "cannot set both port name & port number")),
    }

    causes
}

fn validate_tls(tls: &networking::IngressTLS, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (index, name) in tls.hosts.iter().flatten().enumerate() {
        causes.extend(validate_host(name, &format!("{path}.hosts[{index}]")));
    }
    let secret = text_of(&tls.secret_name);
    if !secret.is_empty() {
        causes.extend(invalid_each(&format!("{path}.secretName"), secret, format::dns_subdomain(secret)));
    }
    causes
}

fn validate_status(status: &networking::IngressStatus) -> Vec<Cause> {
    let ingresses = status.load_balancer.iter().flat_map(|balancer| balancer.ingress.iter().flatten());
    let mut causes = Vec::new();
    for (index, ingress) in ingresses.enumerate() {
        let at = format!("status.loadBalancer.ingress[{index}]");
        let ip = text_of(&ingress.ip);
        let name = text_of(&ingress.hostname);

        if !ip.is_empty() {
            causes.extend(invalid_each(&format!("{at}.ip"), ip, format::strict_ip(ip)));
        }
        if !name.is_empty() {
            let at = format!("{at}.hostname");
            causes.extend(invalid_each(&at, name, format::dns_subdomain(name)));
            if is_ip(name) {
                causes.push(Cause::invalid(at, name, "must be a DNS name, not an IP address"));
            }
        }
    }

    causes
}
