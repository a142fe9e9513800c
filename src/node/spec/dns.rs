//! The content of a pod's `/etc/resolv.conf` (`dnsPolicy`, `dnsConfig`).

use super::host_dns::{is_loopback, servers};
use k8s_openapi::api::core::v1::Pod;
use std::net::IpAddr;

/// What resolvers there are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolver {
    /// The cluster's resolver.
    pub cluster: IpAddr,
    /// The cluster's domain.
    pub domain: String,
    /// The host's own `/etc/resolv.conf`.
    pub host: String,
}

const MOST_SERVERS: usize = 3;
const MOST_SEARCHES: usize = 32;

#[derive(Default)]
struct Parts {
    servers: Vec<String>,
    searches: Vec<String>,
    options: Vec<String>,
}

impl Parts {
    /// Adds `NAME` or `NAME:VALUE`, replacing an earlier option of that name.
    fn set_option(&mut self, option: String) {
        self.options.retain(|known| known.split(':').next() != option.split(':').next());
        self.options.push(option);
    }
}

/// What the host has, for a pod on its network.
fn host(text: &str) -> Parts {
    let mut parts = Parts { servers: servers(text).map(str::to_owned).collect(), ..Parts::default() };
    for line in text.lines() {
        let mut words = line.split_whitespace();
        match words.next() {
            Some("search" | "domain") => {
                // systemd-resolved writes `search .` for none, with which musl resolves nothing.
                let domains = words.map(|domain| domain.trim_end_matches('.')).filter(|domain| !domain.is_empty());
                parts.searches = domains.map(str::to_owned).collect();
            }
            Some("options") => words.for_each(|option| parts.set_option(option.to_owned())),
            _ => {}
        }
    }
    parts
}

/// The same for another pod, which has a loopback of its own: the cluster's resolver asks those whom only the host reaches.
fn from_pod(resolver: &Resolver) -> Parts {
    let mut parts = host(&resolver.host);
    parts.servers.retain(|server| !is_loopback(server));
    if parts.servers.is_empty() {
        parts.servers.push(resolver.cluster.to_string());
    }
    parts
}

/// The file that this pod's containers see.
pub fn resolv_conf(pod: &Pod, resolver: &Resolver) -> String {
    let spec = pod.spec.as_ref();
    let policy = spec.and_then(|spec| spec.dns_policy.as_deref()).unwrap_or("ClusterFirst");
    let host_network = spec.and_then(|spec| spec.host_network).unwrap_or(false);
    let mut parts = match policy {
        "None" => Parts::default(),
        "Default" if !host_network => from_pod(resolver),
        "Default" => host(&resolver.host),
        "ClusterFirst" if host_network => host(&resolver.host),
        _ => {
            let (namespace, domain) = (pod.metadata.namespace.as_deref().unwrap_or("default"), &resolver.domain);
            let mut searches = vec![format!("{namespace}.svc.{domain}"), format!("svc.{domain}"), domain.clone()];
            searches.extend(host(&resolver.host).searches);
            Parts { servers: vec![resolver.cluster.to_string()], searches, options: vec!["ndots:5".to_owned()] }
        }
    };
    if let Some(config) = spec.and_then(|spec| spec.dns_config.as_ref()) {
        parts.servers.extend(config.nameservers.iter().flatten().cloned());
        parts.searches.extend(config.searches.iter().flatten().cloned());
        for option in config.options.iter().flatten() {
            let name = option.name.clone().unwrap_or_default();
            parts.set_option(match option.value.as_deref().filter(|value| !value.is_empty()) {
                Some(value) => format!("{name}:{value}"),
                None => name,
            });
        }
    }
    render(parts)
}

fn unique(list: Vec<String>, most: usize) -> Vec<String> {
    let mut kept: Vec<String> = Vec::new();
    for entry in list {
        if !kept.contains(&entry) && kept.len() < most {
            kept.push(entry);
        }
    }
    kept
}

fn render(parts: Parts) -> String {
    let mut text = String::new();
    let searches = unique(parts.searches, MOST_SEARCHES);
    if !searches.is_empty() {
        text.push_str(&format!("search {}\n", searches.join(" ")));
    }
    for server in unique(parts.servers, MOST_SERVERS) {
        text.push_str(&format!("nameserver {server}\n"));
    }
    let options = unique(parts.options, usize::MAX);
    if !options.is_empty() {
        text.push_str(&format!("options {}\n", options.join(" ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hosts_file_is_read_as_the_kubelet_reads_it() {
        let text = "nameserver 192.0.2.1\nsearch .\noptions ndots:1 edns0\noptions ndots:2\n";
        assert_eq!(render(host(text)), "nameserver 192.0.2.1\noptions edns0 ndots:2\n");
        assert_eq!(render(host("search corp.example. . corp.example\n")), "search corp.example\n");
    }
}
