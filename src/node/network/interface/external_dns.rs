//! Resolver configuration for names outside the cluster.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// How names outside the cluster are resolved.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalDnsConfig {
    /// Upstream servers, in order of preference. If empty, queries get SERVFAIL.
    pub upstreams: Vec<SocketAddr>,
    /// Query all upstreams concurrently and use the first usable response.
    pub race: bool,
    /// Name servers for specific domains.
    pub stub_domains: BTreeMap<String, Vec<SocketAddr>>,
    /// Static host entries.
    pub hosts: BTreeMap<String, Vec<IpAddr>>,
    pub cache: CacheLimits,
}

/// TTL and size limits of the DNS cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheLimits {
    /// Minimum TTL, in seconds.
    pub min: u32,
    /// Maximum TTL, in seconds.
    pub max: u32,
    /// Maximum TTL of negative responses, in seconds.
    pub max_negative: u32,
    /// How long an expired response may be served while no upstream responds.
    pub stale: Duration,
    /// Total memory limit, in bytes.
    pub bytes: usize,
}

impl Default for CacheLimits {
    fn default() -> Self {
        Self { min: 0, max: 30, max_negative: 30, stale: Duration::from_secs(3600), bytes: 16 << 20 }
    }
}
