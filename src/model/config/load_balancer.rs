//! Address pools for LoadBalancer Services.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::fmt::{self, Display, Formatter};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// `network.loadBalancer`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct LoadBalancerConfig {
    /// Unused addresses in the nodes' network. A Service gets its address from the first pool that has a free one.
    pub pools: Vec<AddressPool>,
}

/// A pool of addresses. Services can request a pool by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "AddressPoolRepr", into = "AddressPoolRepr")]
pub struct AddressPool {
    /// Empty for an unnamed pool.
    pub name: String,
    /// Ranges of one or both IP families.
    pub addresses: Vec<AddressRange>,
}

/// The file format of a pool: a single range, or a name and a list of ranges.
#[derive(Clone, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "a pool is a range of addresses, 192.0.2.200-192.0.2.250 or 192.0.2.192/26, or { name: …, addresses: [ranges] }"
)]
enum AddressPoolRepr {
    Range(AddressRange),
    Pool {
        #[serde(default, skip_serializing_if = "String::is_empty")]
        name: String,
        addresses: Vec<AddressRange>,
    },
}

impl From<AddressPoolRepr> for AddressPool {
    fn from(repr: AddressPoolRepr) -> Self {
        match repr {
            AddressPoolRepr::Range(range) => Self { name: String::new(), addresses: vec![range] },
            AddressPoolRepr::Pool { name, addresses } => Self { name, addresses },
        }
    }
}

impl From<AddressPool> for AddressPoolRepr {
    fn from(pool: AddressPool) -> Self {
        match (pool.name.as_str(), pool.addresses.as_slice()) {
            ("", [range]) => Self::Range(*range),
            _ => Self::Pool { name: pool.name, addresses: pool.addresses },
        }
    }
}

/// A contiguous range of addresses of one IP family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum AddressRange {
    /// First and last address, inclusive.
    Span(IpAddr, IpAddr),
    /// The host addresses of a CIDR, without the network and broadcast addresses.
    Block(IpNet),
}

impl AddressRange {
    fn bounds(&self) -> (u128, u128) {
        match self {
            Self::Span(first, last) => (to_u128(*first), to_u128(*last)),
            Self::Block(block) => {
                let first = to_u128(block.network());
                let last = to_u128(block.broadcast());
                // In a block of one or two addresses, all are hosts (RFC 3021, RFC 6164).
                if last - first < 2 { (first, last) } else { (first + 1, last - u128::from(block.addr().is_ipv4())) }
            }
        }
    }

    pub fn is_ipv4(&self) -> bool {
        match self {
            Self::Span(first, _) => first.is_ipv4(),
            Self::Block(block) => block.addr().is_ipv4(),
        }
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        let (first, last) = self.bounds();
        address.is_ipv4() == self.is_ipv4() && (first..=last).contains(&to_u128(address))
    }

    pub fn size(&self) -> u128 {
        let (first, last) = self.bounds();
        (last - first).saturating_add(1)
    }

    /// The address at a 0-based index.
    pub fn nth(&self, index: u128) -> Option<IpAddr> {
        let (first, last) = self.bounds();
        let value = first.checked_add(index).filter(|value| *value <= last)?;
        if self.is_ipv4() {
            return u32::try_from(value).ok().map(|value| Ipv4Addr::from(value).into());
        }
        Some(Ipv6Addr::from(value).into())
    }

    fn overlaps(&self, other: &Self) -> bool {
        let (first, last) = self.bounds();
        let (begin, end) = other.bounds();
        self.is_ipv4() == other.is_ipv4() && first <= end && begin <= last
    }
}

fn to_u128(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u32::from(address).into(),
        IpAddr::V6(address) => address.into(),
    }
}

impl Display for AddressRange {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Span(first, last) if first == last => write!(f, "{first}"),
            Self::Span(first, last) => write!(f, "{first}-{last}"),
            Self::Block(block) => write!(f, "{block}"),
        }
    }
}

impl FromStr for AddressRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let address = |part: &str| {
            part.trim().parse::<IpAddr>().map_err(|_| format!("{text:?}: {:?} is not an IP address", part.trim()))
        };

        if text.contains('/') {
            let block = text.trim().parse::<IpNet>().map_err(|_| format!("{text:?} is not a valid CIDR"))?;
            return Ok(Self::Block(block.trunc()));
        }

        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let first = address(first)?;
        let last = address(last)?;

        if first.is_ipv4() != last.is_ipv4() {
            return Err(format!("{text:?}: both addresses must have the same IP family"));
        }
        if first > last {
            return Err(format!("{text:?}: the first address must not be greater than the last"));
        }

        Ok(Self::Span(first, last))
    }
}

impl TryFrom<String> for AddressRange {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<AddressRange> for String {
    fn from(range: AddressRange) -> Self {
        range.to_string()
    }
}

impl LoadBalancerConfig {
    pub fn is_empty(&self) -> bool {
        self.pools.is_empty()
    }

    pub fn range_containing(&self, address: IpAddr) -> Option<&AddressRange> {
        self.pools.iter().flat_map(|pool| &pool.addresses).find(|range| range.contains(address))
    }

    /// Returns validation errors, including overlaps with the given pod and Service CIDRs.
    pub(super) fn validate(&self, cluster_cidrs: &[IpNet]) -> Vec<String> {
        let mut problems = Vec::new();
        let mut seen: Vec<&AddressRange> = Vec::new();

        for (at, pool) in self.pools.iter().enumerate() {
            let field = format!("network.loadBalancer.pools[{at}]");
            if pool.addresses.is_empty() {
                problems.push(format!("{field}: has no addresses"));
            }
            if !pool.name.is_empty() && self.pools[..at].iter().any(|other| other.name == pool.name) {
                problems.push(format!("{field}: the name {:?} is used twice", pool.name));
            }

            for range in &pool.addresses {
                if let Some(other) = seen.iter().find(|other| other.overlaps(range)) {
                    problems.push(format!("{field}: {range} and {other} overlap"));
                }
                if let Some(other) = cluster_cidrs.iter().find(|other| AddressRange::Block(**other).overlaps(range)) {
                    problems.push(format!(
                        "{field}: {range} overlaps the pod or Service CIDR {other}; choose addresses in the nodes' network"
                    ));
                }
                seen.push(range);
            }
        }

        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(text: &str) -> AddressRange {
        text.parse().unwrap()
    }

    #[test]
    fn parses_spans_cidrs_and_single_addresses() {
        let bounds = |text: &str| {
            let range = range(text);
            let last = range.nth(range.size() - 1).unwrap();
            assert!(range.contains(last) && range.nth(range.size()).is_none());
            format!("{} {} {last}", range.size(), range.nth(0).unwrap())
        };

        assert_eq!(bounds("192.0.2.200 - 192.0.2.250"), "51 192.0.2.200 192.0.2.250");
        assert_eq!(bounds("192.0.2.7"), "1 192.0.2.7 192.0.2.7");
        assert_eq!(bounds("192.0.2.192/29"), "6 192.0.2.193 192.0.2.198");
        assert_eq!(bounds("192.0.2.192/31"), "2 192.0.2.192 192.0.2.193");
        assert_eq!(bounds("2001:db8::/126"), "3 2001:db8::1 2001:db8::3");

        assert_eq!(range("::/0").size(), u128::MAX);
        assert!(!range("::/0").contains("192.0.2.1".parse().unwrap()));

        for invalid in ["", "192.0.2.9-192.0.2.1", "192.0.2.9-::1", "192.0.2.0/33", "a-b"] {
            assert!(invalid.parse::<AddressRange>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn pool_is_a_range_or_a_named_list() {
        let text = "pools: [192.0.2.200-192.0.2.250, { name: inner, addresses: [192.0.2.128/28, 'fd00::/120'] }]";
        let config: LoadBalancerConfig = serde_yaml::from_str(text).unwrap();
        assert_eq!((config.pools[0].name.as_str(), config.pools[1].name.as_str()), ("", "inner"));
        let reparsed: LoadBalancerConfig = serde_yaml::from_str(&serde_yaml::to_string(&config).unwrap()).unwrap();
        assert_eq!(reparsed, config);
        let error = serde_yaml::from_str::<LoadBalancerConfig>("pools: [192.0.2.x]").unwrap_err().to_string();
        assert!(error.contains("a range of addresses"), "{error}");
    }

    #[test]
    fn rejects_overlaps_and_duplicate_names() {
        let text =
            "pools: [10.0.0.0/29, { name: a, addresses: [10.0.0.6] }, { name: a, addresses: [10.96.0.1-10.96.0.2] }]";
        let config: LoadBalancerConfig = serde_yaml::from_str(text).unwrap();

        let problems = config.validate(&["10.96.0.0/16".parse().unwrap()]);
        let as_expected: Vec<bool> = ["10.0.0.6 and 10.0.0.0/29 overlap", "\"a\" is used twice", "pod or Service CIDR"]
            .iter()
            .zip(&problems)
            .map(|(expected, problem)| problem.contains(expected))
            .collect();
        assert_eq!(as_expected, [true; 3], "{problems:?}");
    }
}
