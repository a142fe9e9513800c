//! Warnings for IP addresses and CIDRs in non-canonical form, with upstream's wording.

use std::net::IpAddr;

/// The warning for the IP address at `path`, if any.
pub fn for_ip(text: &str, path: &str) -> Option<String> {
    let address: IpAddr = text.parse().ok()?;
    if let IpAddr::V6(v6) = address
        && let Some(v4) = v6.to_ipv4_mapped()
    {
        return Some(format!("{path}: non-standard IP address \"{text}\" is invalid: use \"{v4}\""));
    }
    let canonical = address.to_string();
    let warning =
        || format!("{path}: IPv6 address \"{text}\" should be in RFC 5952 canonical format (\"{canonical}\")");
    (canonical != text).then(warning)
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
