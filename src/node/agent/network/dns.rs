//! Upstream DNS configuration for names outside the cluster: from the cluster's ConfigMap, or else from this host.

use crate::resolv_conf::host_resolv_conf;
use crate::spec::nameservers;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use raftsman_api::fencing::RULES_ANNOTATION;
use raftsman_config::{DNS_CONFIG_KEY, DNS_CONFIG_MAP, DnsConfig, NameServer, NetworkConfig};
use raftsman_network::interface::{CacheLimits, DnsPort, ExternalDnsConfig};
use raftsman_node_objects::cache::{Change, ObjectCache};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The last valid DNS configuration of the cluster.
#[derive(Default)]
pub struct UpstreamDns {
    last_seen: Option<Arc<ConfigMap>>,
    config: DnsConfig,
}

/// Whether the change is to the DNS ConfigMap.
pub fn is_dns_config(change: &Change) -> bool {
    matches!(change, Change::ConfigMap((namespace, name)) if (namespace.as_str(), name.as_str()) == DNS_CONFIG_MAP)
}

/// The resolver leaves port 53 to the host, unless a rollback is still possible or the kernel refuses the mapping, as recent
/// ones do in a user namespace.
pub fn port(own_node: Option<&Node>, in_user_namespace: bool) -> DnsPort {
    let annotations = own_node.and_then(|node| node.metadata.annotations.as_ref());
    let can_roll_back = !annotations.is_some_and(|all| all.contains_key(RULES_ANNOTATION));

    if can_roll_back || in_user_namespace { DnsPort::Direct } else { DnsPort::Mapped }
}

impl UpstreamDns {
    /// Reads the DNS ConfigMap. An invalid one changes nothing and is returned with the reason.
    pub fn update(&mut self, cache: &ObjectCache) -> Result<(), (Arc<ConfigMap>, String)> {
        let (namespace, name) = DNS_CONFIG_MAP;
        let map = cache.config_map(namespace, name).cloned();
        if self.last_seen == map {
            return Ok(());
        }

        self.last_seen.clone_from(&map);
        let Some(map) = map else {
            self.config = DnsConfig::default();
            return Ok(());
        };

        let text = map.data.as_ref().and_then(|data| data.get(DNS_CONFIG_KEY)).map(String::as_str);
        match DnsConfig::from_yaml(text.unwrap_or_default()) {
            Ok(config) => {
                self.config = config;
                Ok(())
            }
            Err(problem) => Err((map, format!("{DNS_CONFIG_KEY}: {problem}; keeping the previous configuration"))),
        }
    }

    /// The resolver's configuration. Upstream servers come from the cluster, else the host configuration, else the
    /// host's resolv.conf.
    pub fn resolver_config(&self, host: &NetworkConfig) -> ExternalDnsConfig {
        let DnsConfig { upstreams, race, stub_domains, hosts, cache } = self.config.clone();
        let addresses =
            |servers: Vec<NameServer>| servers.into_iter().map(|server| server.0).collect::<Vec<SocketAddr>>();

        let mut upstreams = addresses(upstreams);
        if upstreams.is_empty() {
            upstreams.clone_from(&host.upstream_dns);
        }
        if upstreams.is_empty() {
            upstreams = host_resolvers(&host_resolv_conf());
        }

        ExternalDnsConfig {
            upstreams,
            race,
            stub_domains: stub_domains.into_iter().map(|(domain, servers)| (domain, addresses(servers))).collect(),
            hosts,
            cache: CacheLimits {
                min: cache.min_seconds,
                max: cache.max_seconds,
                max_negative: cache.max_negative_seconds,
                stale: Duration::from_secs(cache.stale_seconds.into()),
                bytes: usize::from(cache.megabytes) << 20,
            },
        }
    }
}

/// Resolvers of the host's own `/etc/resolv.conf`.
pub fn host_resolvers(text: &str) -> Vec<SocketAddr> {
    nameservers(text).filter_map(|server| Some(SocketAddr::new(server.parse().ok()?, 53))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn port_53_is_given_up_at_level_5_outside_a_user_namespace() {
        let mut node = Node::default();
        assert_eq!(port(Some(&node), false), DnsPort::Direct);

        node.metadata.annotations = Some([(RULES_ANNOTATION.to_owned(), "5".to_owned())].into());
        assert_eq!(port(Some(&node), false), DnsPort::Mapped);
        assert_eq!(port(Some(&node), true), DnsPort::Direct);
    }

    fn put_config(cache: &mut ObjectCache, text: &str) {
        let (namespace, name) = DNS_CONFIG_MAP;
        let map = json!({ "metadata": { "namespace": namespace, "name": name }, "data": { DNS_CONFIG_KEY: text } });
        let name = (namespace.to_owned(), name.to_owned());
        let changes = cache.put("configmaps", &name, map.to_string().as_bytes()).unwrap();
        assert!(changes.iter().all(is_dns_config));
    }

    #[test]
    fn cluster_config_overrides_host_config() {
        let host = NetworkConfig { upstream_dns: vec!["10.9.9.9:53".parse().unwrap()], ..NetworkConfig::default() };
        let mut cache = ObjectCache::default();
        let mut dns = UpstreamDns::default();

        dns.update(&cache).unwrap();
        assert_eq!(dns.resolver_config(&host).upstreams, host.upstream_dns);

        put_config(
            &mut cache,
            "{ upstreams: [10.0.0.1], stubDomains: { corp.example: [10.1.0.1] }, cache: { megabytes: 1 } }",
        );
        dns.update(&cache).unwrap();
        let config = dns.resolver_config(&host);
        assert_eq!(config.upstreams, ["10.0.0.1:53".parse::<SocketAddr>().unwrap()]);
        assert_eq!(config.stub_domains["corp.example"], ["10.1.0.1:53".parse::<SocketAddr>().unwrap()]);
        assert_eq!(config.cache.bytes, 1 << 20);

        put_config(&mut cache, "upstreams: nobody");
        let (_, problem) = dns.update(&cache).unwrap_err();
        assert!(problem.starts_with("dns.yaml: upstreams"), "{problem}");
        assert_eq!(dns.resolver_config(&host), config, "the previous configuration is kept");
        dns.update(&cache).unwrap();

        let name = (DNS_CONFIG_MAP.0.to_owned(), DNS_CONFIG_MAP.1.to_owned());
        cache.delete("configmaps", &name);
        dns.update(&cache).unwrap();
        assert_eq!(dns.resolver_config(&host).upstreams, host.upstream_dns);
    }
}
