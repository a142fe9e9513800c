//! Validation of a pod's host name, host aliases and resolver configuration.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use crate::kinds::check::{one_of, text};
use k8s_openapi::api::core::v1::PodSpec;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;

const DNS_POLICIES: &[&str] = &["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"];

/// The kernel's limit.
const MAX_HOSTNAME_LEN: usize = 64;
const MAX_NAMESERVERS: usize = 3;
const MAX_SEARCHES: usize = 32;
const MAX_SEARCH_LIST_LEN: usize = 2048;

pub fn validate(spec: &PodSpec, path: &str) -> Vec<Cause> {
    let mut causes = one_of(&format!("{path}.dnsPolicy"), &spec.dns_policy, DNS_POLICIES);
    causes.extend(validate_dns_config(spec, &format!("{path}.dnsConfig")));

    for (field, name) in [("hostname", text(&spec.hostname)), ("subdomain", text(&spec.subdomain))] {
        if !name.is_empty() {
            causes.extend(invalid_each(&format!("{path}.{field}"), name, format::dns_label(name)));
        }
    }
    if let Some(name) = &spec.hostname_override {
        causes.extend(validate_override(name, spec, &format!("{path}.hostnameOverride")));
    }

    for (index, alias) in spec.host_aliases.iter().flatten().enumerate() {
        let at = format!("{path}.hostAliases[{index}]");
        causes.extend(validate_ip(&alias.ip, &format!("{at}.ip")));

        for (index, name) in alias.hostnames.iter().flatten().enumerate() {
            causes.extend(invalid_each(&format!("{at}.hostnames[{index}]"), name, format::dns_subdomain(name)));
        }
    }
    causes
}

/// Validates an IP address, which must not be an IPv4-mapped IPv6 address.
pub(super) fn validate_ip(address: &str, path: &str) -> Vec<Cause> {
    invalid_each(path, address, format::strict_ip(address))
}

fn validate_override(name: &str, spec: &PodSpec, path: &str) -> Vec<Cause> {
    let mut causes = invalid_each(path, name, format::dns_subdomain(name));
    if name.len() > MAX_HOSTNAME_LEN {
        causes.push(Cause::too_long(path, MAX_HOSTNAME_LEN));
    }

    for (field, enabled) in [("hostNetwork", spec.host_network), ("setHostnameAsFQDN", spec.set_hostname_as_fqdn)] {
        if enabled == Some(true) {
            causes.push(Cause::forbidden(path, format!("may not be specified when {field} is true")));
        }
    }
    causes
}

fn validate_dns_config(spec: &PodSpec, path: &str) -> Vec<Cause> {
    let is_required = text(&spec.dns_policy) == "None";
    let Some(config) = &spec.dns_config else {
        let detail = "must provide `dnsConfig` when `dnsPolicy` is None";
        return Vec::from_iter(is_required.then(|| Cause::required(path, detail)));
    };

    let servers = config.nameservers.as_deref().unwrap_or_default();
    let at = format!("{path}.nameservers");
    if is_required && servers.is_empty() {
        return vec![Cause::required(at, "must provide at least one DNS nameserver when `dnsPolicy` is None")];
    }

    let mut causes = Vec::new();
    if servers.len() > MAX_NAMESERVERS {
        causes.push(Cause::invalid(&at, servers, format!("must not have more than {MAX_NAMESERVERS} nameservers")));
    }
    for (index, server) in servers.iter().enumerate() {
        causes.extend(validate_ip(server, &format!("{at}[{index}]")));
    }

    causes.extend(validate_searches(config.searches.as_deref().unwrap_or_default(), &format!("{path}.searches")));

    for (index, option) in config.options.iter().flatten().enumerate() {
        if text(&option.name).is_empty() {
            causes.push(Cause::required(format!("{path}.options[{index}]"), "must not be empty"));
        }
    }
    causes
}

fn validate_searches(searches: &[String], path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if searches.len() > MAX_SEARCHES {
        causes.push(Cause::invalid(path, searches, format!("must not have more than {MAX_SEARCHES} search paths")));
    }
    if searches.join(" ").len() > MAX_SEARCH_LIST_LEN {
        let detail =
            format!("must not have more than {MAX_SEARCH_LIST_LEN} characters (including spaces) in the search list");
        causes.push(Cause::invalid(path, searches, detail));
    }

    for (index, search) in searches.iter().enumerate() {
        if search != "." {
            causes.extend(validate_search_domain(search, &format!("{path}[{index}]")));
        }
    }
    causes
}

/// A search domain is a DNS subdomain whose labels may start with an underscore and contain more.
fn validate_search_domain(search: &str, path: &str) -> Vec<Cause> {
    let domain = search.strip_suffix('.').unwrap_or(search);

    let labels: Vec<String> = domain.split('.').map(without_underscores).collect();
    invalid_each(path, search, format::dns_subdomain(&labels.join(".")))
}

/// A label of the same length that is valid if `label` is, with its underscores.
fn without_underscores(label: &str) -> String {
    match label.strip_prefix('_') {
        Some(rest) if rest.starts_with(|first: char| first.is_ascii_alphanumeric()) => {
            format!("a{}", rest.replace('_', "-"))
        }
        _ => label.replace('_', "-"),
    }
}
