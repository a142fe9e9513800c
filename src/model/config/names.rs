//! Names and IDs of clusters and hosts.

use raftsman_apimachinery::format;
use std::net::IpAddr;

/// Generates a random cluster ID.
pub fn new_cluster_id() -> String {
    format!("c-{:016x}", rand::random::<u64>())
}

/// Whether `name` is a DNS label (RFC 1123).
pub fn is_dns_label(name: &str) -> bool {
    format::dns_label(name).is_empty()
}

/// Validates a host name: a DNS subdomain that fits into the label `kubernetes.io/hostname`.
///
/// # Errors
///
/// The rule that the name violates.
pub fn validate_host_name(name: &str) -> Result<(), &'static str> {
    if name.len() > 63 || !format::dns_subdomain(name).is_empty() {
        return Err("must be a DNS name of at most 63 characters (a-z, 0-9, '-' and '.')");
    }
    if name.parse::<IpAddr>().is_ok() { Err("must be a name, not an IP address") } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_name_is_a_short_dns_name() {
        assert!(validate_host_name("n1.example.org").is_ok());
        for name in ["192.0.2.100", "N1", "a..b", "", &"a".repeat(64)] {
            assert!(validate_host_name(name).is_err(), "{name}");
        }
    }
}
