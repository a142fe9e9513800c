//! DNS forwarding and caching for names outside the cluster.

use raftsman_apimachinery::format;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

/// Namespace and name of the ConfigMap that holds these settings in a running cluster.
pub const DNS_CONFIG_MAP: (&str, &str) = ("kube-system", "cluster-dns");
/// Key in [`DNS_CONFIG_MAP`] that holds a [`DnsConfig`] as YAML.
pub const DNS_CONFIG_KEY: &str = "dns.yaml";

/// `network.dns`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct DnsConfig {
    /// Upstream servers, tried in order. If empty, each host's own resolvers are used.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub upstreams: Vec<NameServer>,
    /// Query all upstreams at once and use the first useful response. Only for upstreams that all serve the same names.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub race: bool,
    /// Domains that are forwarded to specific servers.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub stub_domains: BTreeMap<String, Vec<NameServer>>,
    /// Static host entries, as in `/etc/hosts`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub hosts: BTreeMap<String, Vec<IpAddr>>,
    /// Cache TTLs and size.
    #[serde(skip_serializing_if = "DnsCacheConfig::is_default")]
    pub cache: DnsCacheConfig,
}

/// `network.dns.cache`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct DnsCacheConfig {
    /// Minimum TTL; overrides lower TTLs in responses.
    pub min_seconds: u32,
    /// Maximum TTL.
    pub max_seconds: u32,
    /// Maximum TTL of negative responses.
    pub max_negative_seconds: u32,
    /// How long expired responses are served while no upstream responds.
    pub stale_seconds: u32,
    /// Cache size on each node.
    pub megabytes: u16,
}

impl Default for DnsCacheConfig {
    fn default() -> Self {
        // Matches `cache 30` in the standard CoreDNS configuration.
        Self { min_seconds: 0, max_seconds: 30, max_negative_seconds: 30, stale_seconds: 3600, megabytes: 16 }
    }
}

impl DnsCacheConfig {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A name server address. The port defaults to 53.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NameServer(pub SocketAddr);

impl FromStr for NameServer {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let default_port = text.parse().map(|ip: IpAddr| SocketAddr::new(ip, 53));
        default_port
            .or_else(|_| text.parse())
            .map(Self)
            .map_err(|_| format!("{text:?} is not a name server address such as 10.0.0.1 or 10.0.0.1:5353"))
    }
}

impl Serialize for NameServer {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0.port() {
            53 => serializer.collect_str(&self.0.ip()),
            _ => serializer.collect_str(&self.0),
        }
    }
}

impl<'de> Deserialize<'de> for NameServer {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// Why the value of the DNS ConfigMap was rejected.
#[derive(Debug, thiserror::Error)]
pub enum DnsConfigError {
    #[error(transparent)]
    Yaml(#[from] serde_yaml::Error),
    #[error("{}", .problems.join("; "))]
    Invalid { problems: Vec<String> },
}

impl DnsConfig {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Parses and validates the ConfigMap's value.
    pub fn from_yaml(text: &str) -> Result<Self, DnsConfigError> {
        // An empty value means the defaults.
        let config = serde_yaml::from_str::<Option<Self>>(text)?.unwrap_or_default();

        let problems = config.validate("");
        if problems.is_empty() { Ok(config) } else { Err(DnsConfigError::Invalid { problems }) }
    }

    /// Returns validation errors, with `prefix` before each field name.
    pub fn validate(&self, prefix: &str) -> Vec<String> {
        let mut problems = Vec::new();

        let mut name = |field: &str, name: &str| {
            let normalized = name.trim_end_matches('.').to_ascii_lowercase().replace('_', "x");
            if !format::dns_subdomain(&normalized).is_empty() {
                problems.push(format!("{prefix}{field}: {name:?} is not a valid domain name"));
            }
        };
        self.stub_domains.keys().for_each(|domain| name("stubDomains", domain));
        self.hosts.keys().for_each(|host| name("hosts", host));

        for (domain, _) in self.stub_domains.iter().filter(|(_, servers)| servers.is_empty()) {
            problems.push(format!("{prefix}stubDomains: {domain} has no name server"));
        }
        for (host, _) in self.hosts.iter().filter(|(_, addresses)| addresses.is_empty()) {
            problems.push(format!("{prefix}hosts: {host} has no address"));
        }

        let cache = &self.cache;
        if cache.min_seconds > cache.max_seconds {
            let min = cache.min_seconds;
            let max = cache.max_seconds;
            problems.push(format!("{prefix}cache: minSeconds {min} exceeds maxSeconds {max}"));
        }

        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dns_config_round_trips() {
        let text = "upstreams: [10.0.0.1, '10.0.0.2:5353', 'fd00::1', '[fd00::2]:54']\n\
                    stubDomains: { corp.example: [10.1.0.1] }\nhosts: { db.example: [10.2.0.1] }\n";
        let config = DnsConfig::from_yaml(text).unwrap();
        let servers: Vec<String> = config.upstreams.iter().map(|server| server.0.to_string()).collect();
        assert_eq!(servers, ["10.0.0.1:53", "10.0.0.2:5353", "[fd00::1]:53", "[fd00::2]:54"]);
        assert_eq!(DnsConfig::from_yaml(&serde_yaml::to_string(&config).unwrap()).unwrap(), config);
        assert!(serde_yaml::to_string(&config).unwrap().contains("- 10.0.0.1\n"));
        assert!(DnsConfig::from_yaml("").unwrap().is_empty());
    }

    #[test]
    fn rejects_invalid_dns_config() {
        for (text, expected) in [
            ("upstreams: [dns.example]", "dns.example"),
            ("upstream: [10.0.0.1]", "unknown field `upstream`"),
            ("stubDomains: { corp.example: [] }", "stubDomains: corp.example has no name server"),
            ("stubDomains: { 'a b': [10.0.0.1] }", "\"a b\" is not a valid domain name"),
            ("hosts: { a.example: [] }", "hosts: a.example has no address"),
            ("cache: { minSeconds: 60 }", "minSeconds 60"),
        ] {
            let error = DnsConfig::from_yaml(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
