//! The content of a pod's `/etc/resolv.conf` (`dnsPolicy`, `dnsConfig`).
//!
//! Mirrors Kubernetes' `pkg/kubelet/network/dns/dns.go`.

use super::host_dns::{is_loopback, nameservers};
use k8s_openapi::api::core::v1::Pod;
use std::collections::HashSet;
use std::net::IpAddr;

/// The cluster and host DNS settings from which a pod's `resolv.conf` is built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsSettings {
    /// The cluster DNS address.
    pub cluster: IpAddr,
    /// The cluster domain.
    pub domain: String,
    /// The content of the host's `/etc/resolv.conf`.
    pub host: String,
}

const MAX_NAMESERVERS: usize = 3;
const MAX_SEARCH_DOMAINS: usize = 32;
const MAX_SEARCH_LINE_LEN: usize = 2048;
/// Some versions of glibc abort at a longer search domain.
const MAX_DOMAIN_LEN: usize = 253;

#[derive(Default)]
struct ResolvConf {
    servers: Vec<String>,
    searches: Vec<String>,
    options: Vec<String>,
}

impl ResolvConf {
    /// Adds `NAME` or `NAME:VALUE`, replacing an earlier option of that name.
    fn set_option(&mut self, option: String) {
        self.options.retain(|existing| existing.split(':').next() != option.split(':').next());
        self.options.push(option);
    }

    /// Drops duplicates, and what exceeds the limits of resolver libraries. Returns the kubelet's messages about the latter.
    fn fit_limits(&mut self) -> Vec<String> {
        let mut messages = Vec::new();

        dedup(&mut self.servers);
        if self.servers.len() > MAX_NAMESERVERS {
            self.servers.truncate(MAX_NAMESERVERS);
            messages.push(format!(
                "Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: {}",
                self.servers.join(" ")
            ));
        }

        dedup(&mut self.searches);
        let requested = self.searches.len();
        self.searches.truncate(MAX_SEARCH_DOMAINS);
        self.searches.retain(|domain| domain.len() <= MAX_DOMAIN_LEN);
        while self.searches.join(" ").len() > MAX_SEARCH_LINE_LEN {
            self.searches.pop();
        }
        if self.searches.len() < requested {
            messages.push(format!(
                "Search Line limits were exceeded, some search paths have been omitted, the applied search line is: {}",
                self.searches.join(" ")
            ));
        }

        messages
    }
}

/// Parses the host's `resolv.conf`.
fn parse_host_conf(text: &str) -> ResolvConf {
    let mut conf = ResolvConf { servers: nameservers(text).map(str::to_owned).collect(), ..ResolvConf::default() };

    for line in text.lines() {
        let mut fields = line.split_whitespace();
        match fields.next() {
            Some("search" | "domain") => {
                // systemd-resolved writes `search .` for an empty list, which breaks name resolution in musl.
                let domains = fields.map(|domain| domain.trim_end_matches('.')).filter(|domain| !domain.is_empty());
                conf.searches = domains.map(str::to_owned).collect();
            }
            Some("options") => fields.for_each(|option| conf.set_option(option.to_owned())),
            _ => {}
        }
    }

    conf
}

/// Adapts the host's configuration for a pod with its own loopback. If the host has only loopback servers, the cluster
/// DNS forwards to them.
fn host_conf_for_pod(dns: &DnsSettings) -> ResolvConf {
    let mut conf = parse_host_conf(&dns.host);
    conf.servers.retain(|server| !is_loopback(server));
    if conf.servers.is_empty() {
        conf.servers.push(dns.cluster.to_string());
    }
    conf
}

/// Renders the pod's `resolv.conf`.
pub fn resolv_conf(pod: &Pod, dns: &DnsSettings) -> String {
    render(requested_conf(pod, dns))
}

/// Describes the entries that [`resolv_conf`] has to leave out.
pub fn omitted_dns_entries(pod: &Pod, dns: &DnsSettings) -> Vec<String> {
    requested_conf(pod, dns).fit_limits()
}

fn requested_conf(pod: &Pod, dns: &DnsSettings) -> ResolvConf {
    let spec = pod.spec.as_ref();
    let policy = spec.and_then(|spec| spec.dns_policy.as_deref()).unwrap_or("ClusterFirst");
    let host_network = spec.and_then(|spec| spec.host_network).unwrap_or(false);

    let mut conf = match policy {
        "None" => ResolvConf::default(),
        "Default" if !host_network => host_conf_for_pod(dns),
        "Default" => parse_host_conf(&dns.host),
        "ClusterFirst" if host_network => parse_host_conf(&dns.host),
        _ => {
            let namespace = pod.metadata.namespace.as_deref().unwrap_or("default");
            let domain = &dns.domain;
            let mut searches = vec![format!("{namespace}.svc.{domain}"), format!("svc.{domain}"), domain.clone()];
            searches.extend(parse_host_conf(&dns.host).searches);
            ResolvConf { servers: vec![dns.cluster.to_string()], searches, options: vec!["ndots:5".to_owned()] }
        }
    };

    if let Some(config) = spec.and_then(|spec| spec.dns_config.as_ref()) {
        conf.servers.extend(config.nameservers.iter().flatten().cloned());
        conf.searches.extend(config.searches.iter().flatten().cloned());
        for option in config.options.iter().flatten() {
            let name = option.name.clone().unwrap_or_default();
            conf.set_option(match option.value.as_deref().filter(|value| !value.is_empty()) {
                Some(value) => format!("{name}:{value}"),
                None => name,
            });
        }
    }

    conf
}

fn dedup(list: &mut Vec<String>) {
    let mut seen = HashSet::new();
    list.retain(|entry| seen.insert(entry.clone()));
}

fn render(mut conf: ResolvConf) -> String {
    conf.fit_limits();
    let mut text = String::new();

    if !conf.searches.is_empty() {
        text.push_str(&format!("search {}\n", conf.searches.join(" ")));
    }
    for server in conf.servers {
        text.push_str(&format!("nameserver {server}\n"));
    }
    if !conf.options.is_empty() {
        text.push_str(&format!("options {}\n", conf.options.join(" ")));
    }

    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_host_file_like_the_kubelet() {
        let text = "nameserver 192.0.2.1\nsearch .\noptions ndots:1 edns0\noptions ndots:2\n";
        assert_eq!(render(parse_host_conf(text)), "nameserver 192.0.2.1\noptions edns0 ndots:2\n");
        assert_eq!(render(parse_host_conf("search corp.example. . corp.example\n")), "search corp.example\n");
    }

    #[test]
    fn entries_beyond_a_limit_are_omitted_and_reported() {
        let domains = |count: usize, length: usize| (0..count).map(|index| format!("{index:0length$}")).collect();

        for (requested, kept) in
            [(domains(32, 10), 32), (domains(33, 10), 32), (domains(9, 253), 8), (domains(1, 254), 0)]
        {
            let mut conf = ResolvConf { searches: requested, ..ResolvConf::default() };
            let is_cut = kept < conf.searches.len();

            assert_eq!(conf.fit_limits().len(), usize::from(is_cut));
            assert_eq!(conf.searches.len(), kept);
        }

        let messages = |servers: &str| {
            ResolvConf { servers: servers.split(' ').map(str::to_owned).collect(), ..ResolvConf::default() }
                .fit_limits()
        };
        assert!(messages("a b a c").is_empty());
        assert!(messages("a b c d")[0].ends_with("the applied nameserver line is: a b c"));
    }
}
