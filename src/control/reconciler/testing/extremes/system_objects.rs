//! Objects other than workloads: Service CIDRs, load balancers, and objects that expire.

use super::Rng;
use crate::testing::Cluster;
use serde_json::json;

const TIMES: [&str; 3] = ["0001-01-01T00:00:00Z", "2026-01-02T03:04:05Z", "9999-12-30T00:00:00Z"];

/// A ServiceCIDR of any size, LoadBalancer Services, and manually managed Endpoints.
pub fn addresses(rng: &mut Rng, cluster: &mut Cluster) {
    let mut range = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR",
        "metadata": {"name": "more", "finalizers": ["networking.k8s.io/service-cidr-finalizer"]},
        "spec": {"cidrs": [rng.choose(&["0.0.0.0/0", "::/0", "10.97.0.0/32"])]},
    });
    if rng.next_u64().is_multiple_of(2) {
        range["metadata"]["deletionTimestamp"] = rng.choose(&TIMES).into();
    }
    cluster.put(range);

    for (name, family, ip) in [("four", "IPv4", "10.96.0.4"), ("six", "IPv6", "fd00:96::6")] {
        let port = rng.choose(&[1, 65_535]);
        cluster.put(json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "x"},
            "spec": {
                "type": "LoadBalancer", "clusterIP": ip, "clusterIPs": [ip], "ipFamilies": [family],
                "ports": [{"port": port, "protocol": "TCP", "targetPort": port}],
            },
        }));
        cluster.put(json!({
            "apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": name, "namespace": "x"},
            "subsets": [{"addresses": [{"ip": "10.0.0.9"}, {"ip": "fd00::9"}], "ports": [{"port": port}]}],
        }));
    }
}

/// An Event and a bootstrap token with extreme timestamps.
pub fn expiring(rng: &mut Rng, cluster: &mut Cluster) {
    cluster.put(json!({
        "apiVersion": "v1", "kind": "Event", "metadata": {"name": "e", "namespace": "x"},
        "involvedObject": {"kind": "Pod", "name": "p", "namespace": "x"},
        "count": i32::MAX, "lastTimestamp": rng.choose(&TIMES),
    }));
    // In base64: abcdef, 0123456789abcdef, and the first and the last of the times.
    let expiration = rng.choose(&["MDAwMS0wMS0wMVQwMDowMDowMFo=", "OTk5OS0xMi0zMFQwMDowMDowMFo="]);
    cluster.put(json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "bootstrap-token-abcdef", "namespace": "kube-system"},
        "type": "bootstrap.kubernetes.io/token",
        "data": {"token-id": "YWJjZGVm", "token-secret": "MDEyMzQ1Njc4OWFiY2RlZg==", "expiration": expiration},
    }));
}
