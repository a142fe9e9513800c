//! All addresses at which hosts can be reached, including those that the cluster does not use.

use k8s_openapi::api::core::v1::Node;
use raftsman_api::backend::HOST_ADDRESSES_ANNOTATION;
use raftsman_node_objects::cache::ObjectCache;
use std::collections::BTreeSet;
use std::net::IpAddr;

const MAX_ADDRESSES: usize = 64;

/// This host's addresses, except loopback and link-local ones.
pub fn own() -> BTreeSet<IpAddr> {
    let addresses = nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|entry| {
        let address = entry.address?;
        let v4 = address.as_sockaddr_in().map(|v4| v4.ip()).filter(|ip| !ip.is_link_local());
        let v6 = address.as_sockaddr_in6().map(|v6| v6.ip()).filter(|ip| !ip.is_unicast_link_local());

        v4.map(IpAddr::V4).or(v6.map(IpAddr::V6))
    });

    addresses.filter(|ip| !ip.is_loopback()).collect()
}

pub fn annotate(node: &mut Node) {
    let addresses: Vec<String> = own().iter().take(MAX_ADDRESSES).map(IpAddr::to_string).collect();

    if !addresses.is_empty() {
        node.metadata
            .annotations
            .get_or_insert_default()
            .insert(HOST_ADDRESSES_ANNOTATION.to_owned(), addresses.join(","));
    }
}

/// The addresses that masters, nodes or their cloud report.
pub fn reported(cache: &ObjectCache) -> BTreeSet<IpAddr> {
    let mut ips: BTreeSet<IpAddr> = cache.master_addresses.values().flatten().copied().collect();

    for (_, node) in cache.nodes() {
        let in_status = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        ips.extend(in_status.filter_map(|entry| entry.address.parse::<IpAddr>().ok()));

        if let Some(list) = node.metadata.annotations.as_ref().and_then(|all| all.get(HOST_ADDRESSES_ANNOTATION)) {
            ips.extend(list.split(',').take(MAX_ADDRESSES).filter_map(|text| text.parse::<IpAddr>().ok()));
        }
    }

    ips
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_network::MASTER_ADDRESSES;
    use raftsman_node_objects::cache::Change;

    #[test]
    fn a_masters_addresses_count_while_it_reports_them() {
        let mut cache = ObjectCache::default();
        let name = (String::new(), "1".to_owned());

        assert_eq!(cache.put(MASTER_ADDRESSES, &name, br#"["192.0.2.1"]"#).unwrap(), [Change::Backend]);
        assert!(reported(&cache).contains(&IpAddr::from([192, 0, 2, 1])));

        assert_eq!(cache.delete(MASTER_ADDRESSES, &name), [Change::Backend]);
        assert!(reported(&cache).is_empty());
    }
}
