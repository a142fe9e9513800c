//! The other clusters of a federation, and which of their endpoints this node's Services use. No I/O.

use ipnet::IpNet;
use raftsman_api::clusterset::is_derived_name;
use raftsman_config::{HostConfig, PerFamily};
use raftsman_network::interface::{
    Endpoint, ExternalDnsConfig, RemoteCluster, RemoteClusters, RemoteHealth, ServiceEntry,
};
use raftsman_node_objects::cache::ObjectCache;
use std::net::SocketAddr;
use std::sync::Arc;

pub fn remote_clusters(cache: &ObjectCache, config: &HostConfig, dns: &ExternalDnsConfig) -> RemoteClusters {
    let networks = cache.cluster_networks();
    let clusters = networks.map(|(name, network)| RemoteCluster { name: name.clone(), network: Arc::clone(network) });
    let masters = config.masters.iter().map(|master| master.address).chain(config.vip);
    let name_servers = dns.upstreams.iter().chain(dns.stub_domains.values().flatten()).map(SocketAddr::ip);
    RemoteClusters { clusters: clusters.collect(), reserved_ips: masters.chain(name_servers).collect() }
}

/// Returns whether the Service has remote endpoints, so that its entry depends on `health`.
pub fn remove_unreachable_endpoints(
    service: &mut ServiceEntry,
    own_pods: &PerFamily<IpNet>,
    health: &RemoteHealth,
) -> bool {
    // An import may have endpoints of a cluster that this node has refused, or does not know yet.
    let is_import = is_derived_name(&service.name);
    let is_remote =
        |endpoint: &Endpoint| health.is_remote(endpoint.ip) || (is_import && !own_pods.contains(&endpoint.ip));

    let mut has_remote = false;
    for port in &mut service.ports {
        if !port.endpoints.iter().any(is_remote) {
            continue;
        }

        has_remote = true;
        port.endpoints.retain(|endpoint| !is_remote(endpoint) || health.is_reachable(endpoint.ip));

        // If all preferred endpoints of an IP family are gone, the others take their place.
        for is_ipv4 in [true, false] {
            let is_candidate = |endpoint: &Endpoint| endpoint.ready && endpoint.ip.is_ipv4() == is_ipv4;
            if !port.endpoints.iter().any(|endpoint| is_candidate(endpoint) && !endpoint.far) {
                for endpoint in port.endpoints.iter_mut().filter(|endpoint| is_candidate(endpoint)) {
                    endpoint.far = false;
                }
            }
        }
    }

    has_remote
}

#[cfg(test)]
mod tests {
    use super::super::services::service_entry;
    use super::*;
    use raftsman_api::clusterset::derived_name;
    use serde_json::json;

    const LOCAL: &str = "10.244.1.2";
    const REACHABLE: &str = "10.1.1.2";
    const UNREACHABLE: &str = "10.1.2.2";

    /// Takes each endpoint's address and the node that it is hinted for. Returns the endpoints that `n1` uses.
    fn used(endpoints: &[(&str, &str)]) -> (bool, Vec<String>) {
        used_by("web", endpoints)
    }

    fn used_by(service_name: &str, endpoints: &[(&str, &str)]) -> (bool, Vec<String>) {
        let mut cache = ObjectCache::default();
        let name = ("ns".to_owned(), service_name.to_owned());
        let service = json!({ "spec": { "clusterIP": "10.96.0.5", "ports": [{ "port": 80 }] } });
        let endpoints: Vec<_> = endpoints
            .iter()
            .map(|(ip, node)| json!({ "addresses": [ip], "hints": { "forNodes": [{ "name": node }] } }))
            .collect();

        let slice = json!({
            "metadata": { "labels": { "kubernetes.io/service-name": service_name } },
            "addressType": "IPv4",
            "endpoints": endpoints,
            "ports": [{ "port": 8080 }],
        });
        cache.put("services", &name, service.to_string().as_bytes()).unwrap();
        cache.put("discovery.k8s.io/endpointslices", &name, slice.to_string().as_bytes()).unwrap();

        let health = RemoteHealth {
            cluster_cidrs: ["10.1.0.0/16".parse().unwrap()].into(),
            reachable_cidrs: ["10.1.1.0/24".parse().unwrap()].into(),
        };
        let mut entry = service_entry(&cache, &name, "n1").unwrap();
        let own_pods = "10.244.0.0/16".parse::<IpNet>().unwrap().into();
        let has_remote = remove_unreachable_endpoints(&mut entry, &own_pods, &health);

        let used = entry.ports[0].endpoints.iter().filter(|endpoint| !endpoint.far);
        (has_remote, used.map(|endpoint| endpoint.ip.to_string()).collect())
    }

    #[test]
    fn removes_only_endpoints_on_unreachable_remote_nodes() {
        assert_eq!(used(&[(LOCAL, "n1")]), (false, vec![LOCAL.to_owned()]));
        assert_eq!(used(&[(LOCAL, "n1"), (REACHABLE, "n1"), (UNREACHABLE, "n1")]).1, [REACHABLE, LOCAL]);
        assert_eq!(used(&[(UNREACHABLE, "n1")]), (true, Vec::new()));
    }

    #[test]
    fn import_uses_no_endpoint_outside_the_known_clusters() {
        let endpoints = [(LOCAL, "n1"), ("10.89.0.11", "n1")];
        assert_eq!(used_by(&derived_name("web"), &endpoints), (true, vec![LOCAL.to_owned()]));
        assert_eq!(used(&endpoints).1.len(), 2);
    }

    #[test]
    fn other_endpoints_replace_unreachable_preferred_ones() {
        assert_eq!(used(&[(LOCAL, "n1"), (REACHABLE, "n2"), (UNREACHABLE, "n1")]).1, [LOCAL]);
        assert_eq!(used(&[(REACHABLE, "n2"), (UNREACHABLE, "n1")]).1, [REACHABLE]);
    }
}
