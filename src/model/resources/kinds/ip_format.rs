//! IP addresses and CIDRs in API fields. A form that parsers interpret in different ways, with leading zeros or mapped
//! from IPv4, is invalid.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/util/validation/ip.go`.

use raftsman_apimachinery::format;
use std::net::{IpAddr, Ipv4Addr};

/// Parses an address as Go once did, with leading zeros in IPv4 read as decimal.
pub fn parse_sloppy(text: &str) -> Option<IpAddr> {
    if let Ok(address) = text.parse() {
        return Some(address);
    }

    let parse_octet = |octet: &str| octet.parse().ok().filter(|_| !octet.starts_with('+'));
    let octets: Vec<u8> = text.split('.').map(parse_octet).collect::<Option<_>>()?;

    <[u8; 4]>::try_from(octets).ok().map(|octets| Ipv4Addr::from(octets).into())
}

/// An address that has only this spelling.
pub fn canonical(text: &str) -> Vec<String> {
    let mut errors = format::strict_ip(text);

    if let Ok(IpAddr::V6(address)) = text.parse()
        && errors.is_empty()
        && address.to_string() != text
    {
        errors.push(format!("must be in canonical form (\"{address}\")"));
    }

    errors
}

/// An address that other machines can connect to.
pub fn endpoint(text: &str) -> Vec<String> {
    let errors = format::strict_ip(text);

    if errors.is_empty() { format::non_special_ip(text) } else { errors }
}

/// A network's CIDR, without host bits.
pub fn cidr(text: &str) -> Vec<String> {
    if let Some((address, length)) = text.split_once('/')
        && let Some(parsed) = parse_sloppy(address)
        && format::strict_cidr(&format!("{parsed}/{length}")).is_empty()
        && (address.parse::<IpAddr>().is_err() || length.len() > 1 && length.starts_with('0'))
    {
        return vec!["must not have leading 0s in IP or prefix length".to_owned()];
    }

    format::strict_cidr(text)
}
