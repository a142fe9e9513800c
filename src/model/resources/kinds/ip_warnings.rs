//! Warnings for IP addresses and CIDRs in non-canonical form, with upstream's wording.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/util/validation/ip.go`.

use crate::kinds::ip_format;
use raftsman_apimachinery::value::At;
use serde_json::Value;

/// The warning for the IP address at `path`, if any.
pub fn for_ip(text: &str, path: &str) -> Option<String> {
    let address = ip_format::parse_sloppy(text)?.to_canonical();
    if address.is_ipv4() && address.to_string() != text {
        return Some(format!("{path}: non-standard IP address \"{text}\" is invalid: use \"{address}\""));
    }

    let canonical = address.to_string();
    let warning =
        || format!("{path}: IPv6 address \"{text}\" should be in RFC 5952 canonical format (\"{canonical}\")");
    (canonical != text).then(warning)
}

/// The warnings for the addresses in the status of a Service or an Ingress.
pub fn for_load_balancer(object: &Value) -> Vec<String> {
    let path = "status.loadBalancer.ingress";
    let ingress_points = object.list(path).iter().enumerate();

    ingress_points.filter_map(|(index, point)| for_ip(point.text("ip"), &format!("{path}[{index}]"))).collect()
}

/// The warning for the CIDR at `path`, if any.
pub fn cidr(text: &str, path: &str) -> Option<String> {
    let cidr: ipnet::IpNet = text.parse().ok()?;
    if cidr.trunc() != cidr {
        let single = format!("{}/{}", cidr.addr(), cidr.max_prefix_len());
        let network = cidr.trunc();
        return Some(format!(
            "{path}: CIDR value \"{text}\" is ambiguous in this context (should be \"{network}\" or \"{single}\"?)"
        ));
    }

    let canonical = cidr.to_string();
    let warning =
        || format!("{path}: IPv6 CIDR value \"{text}\" should be in RFC 5952 canonical format (\"{canonical}\")");
    (canonical != text).then(warning)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_about_non_canonical_forms() {
        assert_eq!(for_ip("10.0.0.1", "a"), None);
        assert!(for_ip("::ffff:10.0.0.1", "a").is_some_and(|warning| warning.ends_with("use \"10.0.0.1\"")));
        assert!(for_ip("FD00::1", "a").is_some_and(|warning| warning.ends_with("canonical format (\"fd00::1\")")));
        assert!(
            cidr("10.0.0.1/8", "a")
                .is_some_and(|warning| warning.ends_with("(should be \"10.0.0.0/8\" or \"10.0.0.1/32\"?)"))
        );
        assert_eq!(cidr("fd00::/8", "a"), None);
    }
}
