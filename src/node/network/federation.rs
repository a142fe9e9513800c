//! Leaves the endpoints of other clusters that this node cannot reach out of its Services. No I/O.

use raftsman_network::interface::{Endpoint, RemoteHealth, ServiceEntry};

/// Returns whether the Service has remote endpoints, so that its entry depends on `health`.
pub fn remove_unreachable_endpoints(service: &mut ServiceEntry, health: &RemoteHealth) -> bool {
    let mut has_remote = false;
    for port in &mut service.ports {
        if !port.endpoints.iter().any(|endpoint| health.is_remote(endpoint.ip)) {
            continue;
        }
        has_remote = true;
        port.endpoints.retain(|endpoint| !health.is_remote(endpoint.ip) || health.is_reachable(endpoint.ip));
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
    use crate::object_cache::ObjectCache;
    use serde_json::json;

    const LOCAL: &str = "10.244.1.2";
    const REACHABLE: &str = "10.1.1.2";
    const UNREACHABLE: &str = "10.1.2.2";

    /// Takes each endpoint's address and the node that it is hinted for. Returns the endpoints that `n1` uses.
    fn used(endpoints: &[(&str, &str)]) -> (bool, Vec<String>) {
        let (mut cache, name) = (ObjectCache::default(), ("ns".to_owned(), "web".to_owned()));
        let service = json!({ "spec": { "clusterIP": "10.96.0.5", "ports": [{ "port": 80 }] } });
        let endpoints: Vec<_> = endpoints
            .iter()
            .map(|(ip, node)| json!({ "addresses": [ip], "hints": { "forNodes": [{ "name": node }] } }))
            .collect();
        let slice = json!({
            "metadata": { "labels": { "kubernetes.io/service-name": "web" } },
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
        let has_remote = remove_unreachable_endpoints(&mut entry, &health);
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
    fn other_endpoints_replace_unreachable_preferred_ones() {
        assert_eq!(used(&[(LOCAL, "n1"), (REACHABLE, "n2"), (UNREACHABLE, "n1")]).1, [LOCAL]);
        assert_eq!(used(&[(REACHABLE, "n2"), (UNREACHABLE, "n1")]).1, [REACHABLE]);
    }
}
