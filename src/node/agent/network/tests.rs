//! Tests for converting Services, EndpointSlices and Nodes into the network crate's input.

use super::dns::host_resolvers;
use super::node_table::NodeTable;
use super::reconnection::ReconnectionGrace;
use super::services::service_entry;
use raftsman_network::interface::{Affinity, Protocol, ServiceEntry};
use raftsman_node_objects::cache::{Change, Name, ObjectCache};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use std::collections::BTreeSet;

fn name(name: &str) -> Name {
    ("ns".to_owned(), name.to_owned())
}

fn put(cache: &mut ObjectCache, resource: &str, object: &str, mut json: Value) -> Vec<Change> {
    json["metadata"]["name"] = json!(object);
    let key = if resource == "nodes" { (String::new(), object.to_owned()) } else { name(object) };
    cache.put(resource, &key, &serde_json::to_vec(&json).unwrap()).unwrap()
}

fn slice(cache: &mut ObjectCache, object: &str, service: &str, endpoints: Value) -> Vec<Change> {
    let labels = json!({"labels": {"kubernetes.io/service-name": service}});
    let ports =
        json!([{"name": "web", "port": 8080, "protocol": "TCP"}, {"name": "dns", "port": 53, "protocol": "UDP"}]);
    let json = json!({"metadata": labels, "addressType": "IPv4", "endpoints": endpoints, "ports": ports});
    put(cache, "discovery.k8s.io/endpointslices", object, json)
}

fn endpoints(entry: &ServiceEntry, port: usize) -> Vec<String> {
    let endpoints = &entry.ports[port].endpoints;
    endpoints
        .iter()
        .map(|endpoint| {
            format!(
                "{}:{}{}{}",
                endpoint.ip,
                endpoint.port,
                if endpoint.local { " local" } else { "" },
                match (endpoint.ready, endpoint.serving && endpoint.terminating) {
                    (true, _) => "",
                    (false, true) => " ending",
                    (false, false) => " unready",
                }
            )
        })
        .collect()
}

#[test]
fn proxy_name_or_headless_label_marks_service_as_foreign() {
    let mut cache = ObjectCache::default();
    for (object, labels) in [
        ("own", json!({"app": "web"})),
        ("other", json!({"service.kubernetes.io/service-proxy-name": "mesh"})),
        ("headless", json!({"service.kubernetes.io/headless": ""})),
    ] {
        let spec = json!({"clusterIP": "10.96.0.5", "clusterIPs": ["10.96.0.5"], "ports": [{"port": 80}]});
        put(&mut cache, "services", object, json!({"metadata": {"labels": labels}, "spec": spec}));
        let entry = service_entry(&cache, &name(object), "n1").unwrap();
        assert_eq!((entry.foreign, entry.cluster_ips.len()), (object != "own", 1), "{object}");
    }
}

#[test]
fn merges_endpoints_from_all_slices() {
    let mut cache = ObjectCache::default();
    put(
        &mut cache,
        "services",
        "s",
        json!({"spec": {
        "clusterIP": "10.96.0.5", "clusterIPs": ["10.96.0.5"], "type": "NodePort", "sessionAffinity": "ClientIP",
        "externalIPs": ["192.0.2.1"], "externalTrafficPolicy": "Local",
        "ports": [{"name": "web", "port": 80, "nodePort": 30001}, {"name": "dns", "port": 53, "protocol": "UDP"}]}}),
    );

    let changes = slice(
        &mut cache,
        "s-1",
        "s",
        json!([
        {"addresses": ["10.244.2.9"], "nodeName": "n2"},
        {"addresses": ["10.244.1.3"], "nodeName": "n1", "conditions": {"ready": true}}]),
    );
    assert_eq!(changes, [Change::Service(name("s"))]);

    slice(
        &mut cache,
        "s-2",
        "s",
        json!([{"addresses": ["10.244.1.2"], "nodeName": "n1", "conditions": {"ready": false}}]),
    );
    slice(&mut cache, "other", "t", json!([{"addresses": ["10.244.1.7"]}]));

    let entry = service_entry(&cache, &name("s"), "n1").unwrap();
    assert_eq!(endpoints(&entry, 0), ["10.244.1.2:8080 local unready", "10.244.1.3:8080 local", "10.244.2.9:8080"]);
    assert_eq!(endpoints(&entry, 1).len(), 3);
    assert_eq!((entry.ports[0].node_port, entry.ports[1].protocol), (Some(30001), Protocol::Udp));
    assert_eq!((entry.affinity, entry.external_local, entry.internal_local), (Affinity::ClientIp(10_800), true, false));
    assert_eq!((entry.cluster_ips.len(), entry.external_ips.len()), (1, 1));
}

#[test]
fn terminating_endpoints_may_keep_serving() {
    let mut cache = ObjectCache::default();
    put(
        &mut cache,
        "services",
        "s",
        json!({"spec": {"clusterIP": "10.96.0.5", "ports": [{"name": "web", "port": 80}]}}),
    );
    let terminating = |address: &str, serving: bool| json!({"addresses": [address], "conditions": {"ready": false, "serving": serving, "terminating": true}});
    slice(&mut cache, "s-1", "s", json!([terminating("10.244.1.2", true), terminating("10.244.1.3", false)]));
    let entry = service_entry(&cache, &name("s"), "n1").unwrap();
    assert_eq!(endpoints(&entry, 0), ["10.244.1.2:8080 ending", "10.244.1.3:8080 unready"]);
}

#[test]
fn moved_or_deleted_slice_updates_affected_services() {
    let mut cache = ObjectCache::default();
    for service in ["s", "t"] {
        put(
            &mut cache,
            "services",
            service,
            json!({"spec": {"clusterIP": "None", "ports": [{"name": "web", "port": 80}]}}),
        );
    }
    let endpoint_count = |cache: &ObjectCache, service: &str| {
        service_entry(cache, &name(service), "n1").unwrap().ports[0].endpoints.len()
    };

    slice(&mut cache, "x", "s", json!([{"addresses": ["10.244.1.2"]}]));
    let changes = slice(&mut cache, "x", "t", json!([{"addresses": ["10.244.1.2"]}]));
    assert_eq!(changes, [Change::Service(name("s")), Change::Service(name("t"))]);
    assert_eq!((endpoint_count(&cache, "s"), endpoint_count(&cache, "t")), (0, 1));

    assert_eq!(cache.delete("discovery.k8s.io/endpointslices", &name("x")), [Change::Service(name("t"))]);
    assert_eq!(endpoint_count(&cache, "t"), 0);

    assert!(service_entry(&cache, &name("s"), "n1").unwrap().cluster_ips.is_empty());
    assert!(service_entry(&cache, &name("none"), "n1").is_none());
}

#[test]
fn headless_service_without_ports_keeps_endpoint_hostnames() {
    let mut cache = ObjectCache::default();
    put(&mut cache, "services", "h", json!({"spec": {"clusterIP": "None"}}));
    let body = json!({"metadata": {"name": "x", "namespace": "default", "labels": {"kubernetes.io/service-name": "h"}},
        "addressType": "IPv4", "endpoints": [{"addresses": ["10.244.1.2"], "hostname": "a"}]});
    put(&mut cache, "discovery.k8s.io/endpointslices", "x", body);
    let ports = service_entry(&cache, &name("h"), "n1").unwrap().ports;
    assert_eq!((ports.len(), ports[0].port, ports[0].name.as_str()), (1, 0, ""));
    assert_eq!((ports[0].endpoints[0].port, ports[0].endpoints[0].hostname.as_deref()), (0, Some("a")));
}

#[test]
fn other_nodes_become_peers_once_they_have_a_pod_cidr() {
    let mut cache = ObjectCache::default();
    let node = |cidr: Option<&str>, ip: &str| json!({"spec": {"podCIDR": cidr}, "status": {"addresses": [{"type": "Hostname", "address": "x"}, {"type": "InternalIP", "address": ip}]}});
    put(&mut cache, "nodes", "n1", node(Some("10.244.1.0/24"), "10.89.0.11"));
    put(&mut cache, "nodes", "n2", node(Some("10.244.2.0/24"), "10.89.0.12"));
    put(&mut cache, "nodes", "n3", node(None, "10.89.0.13"));

    let other_nodes = NodeTable::new(&cache, "n1").peers();
    assert_eq!(other_nodes.len(), 1);
    assert_eq!((other_nodes[0].name.as_str(), other_nodes[0].ips[0].to_string()), ("n2", "10.89.0.12".to_owned()));
}

#[test]
fn peers_have_addresses_of_both_families() {
    let mut cache = ObjectCache::default();
    let addresses =
        json!([{"type": "InternalIP", "address": "10.89.0.12"}, {"type": "InternalIP", "address": "fd00::12"}]);
    let spec = json!({"podCIDR": "10.244.2.0/24", "podCIDRs": ["10.244.2.0/24", "fd00:10:244:2::/64"]});
    put(&mut cache, "nodes", "n2", json!({"spec": spec, "status": {"addresses": addresses}}));
    let other_nodes = NodeTable::new(&cache, "n1").peers();
    assert_eq!((other_nodes[0].ips.len(), other_nodes[0].pod_cidrs.len()), (2, 2));
}

#[test]
fn parses_host_resolvers() {
    let text = "nameserver 1.1.1.1 # near\n# nameserver 2.2.2.2\nnameserver fe80::1\nnameserver x\n";
    let resolvers: Vec<String> = host_resolvers(text).iter().map(ToString::to_string).collect();
    assert_eq!(resolvers, ["1.1.1.1:53", "[fe80::1]:53"]);
}

#[test]
fn topology_hints_select_nearby_endpoints() {
    let mut cache = ObjectCache::default();
    let spec = json!({"clusterIP": "10.96.0.5", "ports": [{"name": "web", "port": 80}]});
    put(&mut cache, "services", "s", json!({ "spec": spec }));
    put(&mut cache, "nodes", "n1", json!({"metadata": {"labels": {"topology.kubernetes.io/zone": "a"}}}));

    let endpoint = |last: u8, zone: &str, node: &str| {
        let hints = json!({"forZones": [{"name": zone}], "forNodes": if node.is_empty() { json!(null) } else { json!([{"name": node}]) }});
        json!({"addresses": [format!("10.244.1.{last}")], "hints": hints})
    };
    let near = |cache: &ObjectCache| {
        let endpoints = &service_entry(cache, &name("s"), "n1").unwrap().ports[0].endpoints;
        endpoints
            .iter()
            .filter(|endpoint| !endpoint.far)
            .map(|endpoint| endpoint.ip.to_string().pop().unwrap())
            .collect::<String>()
    };

    slice(&mut cache, "x", "s", json!([endpoint(2, "a", ""), endpoint(3, "b", ""), endpoint(4, "a", "")]));
    assert_eq!(near(&cache), "24");

    slice(&mut cache, "x", "s", json!([endpoint(2, "a", "n1"), endpoint(3, "b", "n2"), endpoint(4, "a", "n3")]));
    assert_eq!(near(&cache), "2");

    // No endpoint is nearby, or one has no hints: all are used.
    slice(&mut cache, "x", "s", json!([endpoint(2, "b", "n2"), endpoint(3, "c", "n3")]));
    assert_eq!(near(&cache), "23");
    slice(&mut cache, "x", "s", json!([endpoint(2, "a", ""), {"addresses": ["10.244.1.3"]}]));
    assert_eq!(near(&cache), "23");
}

#[test]
fn avoids_endpoints_on_silent_nodes_while_others_exist() {
    let mut cache = ObjectCache::default();
    let spec = json!({"clusterIP": "10.96.0.5", "ports": [{"name": "web", "port": 80}]});
    put(&mut cache, "services", "s", json!({ "spec": spec }));
    let on = |last: u8, node: &str| json!({"addresses": [format!("10.244.1.{last}")], "nodeName": node});
    slice(&mut cache, "x", "s", json!([on(1, "n1"), on(2, "n2"), on(3, "n3")]));

    let mut silent = |node: &str| {
        let key = (String::new(), node.to_owned());
        assert_eq!(cache.put("raftsman/silent", &key, b"{}").unwrap(), [Change::Responsiveness(node.to_owned())]);
        let endpoints = &service_entry(&cache, &name("s"), "n9").unwrap().ports[0].endpoints;
        endpoints
            .iter()
            .filter(|endpoint| !endpoint.far)
            .map(|endpoint| endpoint.ip.to_string().pop().unwrap())
            .collect::<String>()
    };

    assert_eq!(silent("n2"), "13");
    assert_eq!(silent("n1"), "3");
    assert_eq!(silent("n3"), "123", "falls back to all endpoints");

    let own = &service_entry(&cache, &name("s"), "n1").unwrap().ports[0].endpoints;
    assert_eq!(own.iter().filter(|endpoint| !endpoint.far).count(), 1, "a node keeps using its local endpoints");
    assert_eq!(
        cache.delete("raftsman/silent", &(String::new(), "n2".to_owned())),
        [Change::Responsiveness("n2".to_owned())]
    );
}

#[test]
fn the_services_on_a_node_are_those_of_a_scan_and_no_other_depends_on_it() {
    let mut rng = StdRng::seed_from_u64(0);
    let mut cache = ObjectCache::default();
    let services = ["a", "b", "c"];
    for service in services {
        let spec = json!({"clusterIP": "10.96.0.5", "ports": [{"name": "web", "port": 80}]});
        put(&mut cache, "services", service, json!({ "spec": spec }));
    }

    for step in 0..500 {
        let object = rng.random_range(0..5_u8).to_string();
        let nodes: Vec<u8> = (0..rng.random_range(0..4)).map(|_| rng.random_range(1..6)).collect();
        let on = |node: &u8| json!({"addresses": [format!("10.244.{node}.2")], "nodeName": format!("n{node}")});
        if rng.random_bool(0.2) {
            cache.delete("discovery.k8s.io/endpointslices", &name(&object));
        } else {
            slice(&mut cache, &object, services[rng.random_range(0..3)], nodes.iter().map(on).collect());
        }

        let node = format!("n{}", rng.random_range(1..6));
        let is_on_node = |service: &Name| {
            let mut endpoints = cache.slices(service).flat_map(|slice| slice.endpoints.iter().flatten());
            endpoints.any(|endpoint| endpoint.node_name.as_ref() == Some(&node))
        };
        let (scanned, others): (BTreeSet<Name>, BTreeSet<Name>) = services.map(name).into_iter().partition(is_on_node);
        assert_eq!(cache.services_on(&node).collect::<BTreeSet<_>>(), scanned, "step {step}");

        let entries =
            |cache: &ObjectCache| Vec::from_iter(others.iter().map(|other| service_entry(cache, other, "n1")));
        let before = entries(&cache);
        let record = (String::new(), node);
        if cache.delete("raftsman/silent", &record).is_empty() {
            cache.put("raftsman/silent", &record, b"{}").unwrap();
        }
        assert_eq!(entries(&cache), before, "step {step}");
    }
}

#[test]
fn avoids_endpoints_across_nat_while_others_exist() {
    let mut cache = ObjectCache::default();
    put(&mut cache, "nodes", "n1", json!({}));
    for (node, nat) in [("n2", "203.0.113.1"), ("n3", "203.0.113.1"), ("n4", "203.0.113.2")] {
        put(&mut cache, "nodes", node, json!({"metadata": {"annotations": {raftsman_api::nat::NAT_ANNOTATION: nat}}}));
    }

    put(
        &mut cache,
        "services",
        "s",
        json!({"spec": {"clusterIP": "10.96.0.5", "ports": [{"name": "web", "port": 80}]}}),
    );
    let on = |last: u8, node: &str| json!({"addresses": [format!("10.244.1.{last}")], "nodeName": node});
    slice(&mut cache, "x", "s", json!([on(1, "n1"), on(2, "n2")]));

    let used_by = |node: &str| {
        let entry = service_entry(&cache, &name("s"), node).unwrap();
        let near = entry.ports[0].endpoints.iter().filter(|endpoint| !endpoint.far);
        near.map(|endpoint| endpoint.ip.to_string().pop().unwrap()).collect::<String>()
    };
    assert_eq!(["n1", "n2", "n3", "n4"].map(used_by), ["1", "2", "2", "12"]);
}

#[test]
fn a_slice_labelled_headless_serves_only_headless_services() {
    let mut cache = ObjectCache::default();
    let labels = json!({"kubernetes.io/service-name": "s", "service.kubernetes.io/headless": ""});
    let slice = json!({"metadata": {"labels": labels}, "addressType": "IPv4", "ports": [{"port": 8080}],
        "endpoints": [{"addresses": ["10.244.1.2"]}]});
    put(&mut cache, "discovery.k8s.io/endpointslices", "s-1", slice);
    for (cluster_ip, expected) in [("10.96.0.5", &[][..]), ("None", &["10.244.1.2:8080"])] {
        put(&mut cache, "services", "s", json!({"spec": {"clusterIP": cluster_ip, "ports": [{"port": 80}]}}));
        assert_eq!(endpoints(&service_entry(&cache, &name("s"), "n1").unwrap(), 0), expected);
    }
}

#[test]
fn source_ranges_come_from_the_field_or_the_annotation_and_fail_closed() {
    let sources = |field: Value, annotation: &str| {
        let mut cache = ObjectCache::default();
        let annotations = json!({"service.beta.kubernetes.io/load-balancer-source-ranges": annotation});
        let service = json!({"metadata": {"annotations": annotations}, "spec": {"loadBalancerSourceRanges": field}});
        put(&mut cache, "services", "s", service);
        format!("{:?}", service_entry(&cache, &name("s"), "n1").unwrap().sources)
    };
    assert_eq!(sources(json!([]), " "), "[]");
    assert_eq!(sources(json!([]), "192.0.2.0/24, 10.0.0.0/8"), "[192.0.2.0/24, 10.0.0.0/8]");
    assert_eq!(sources(json!([" 10.0.0.0/8"]), "192.0.2.0/24"), "[10.0.0.0/8]");
    assert_eq!(sources(json!([]), "the office"), "[0.0.0.0/32, ::/128]");
}

/// The hostnames of the endpoints that this node uses, for a Service with one endpoint here and one in another cluster.
fn used_hostnames(service: &str, distribution: Option<&str>, is_local_ready: bool) -> Vec<String> {
    let mut cache = ObjectCache::default();
    let spec = json!({"clusterIP": "10.96.0.5", "ports": [{"port": 80}], "trafficDistribution": distribution});
    put(&mut cache, "services", service, json!({"spec": spec}));

    let local = json!({
        "addresses": ["10.244.1.2"], "hostname": "web-0", "nodeName": "n2", "conditions": {"ready": is_local_ready},
    });
    for (cluster, endpoint) in [("east", local), ("west", json!({"addresses": ["10.245.1.2"]}))] {
        let labels =
            json!({"kubernetes.io/service-name": service, "multicluster.kubernetes.io/source-cluster": cluster});
        let json = json!({
            "metadata": {"labels": labels}, "addressType": "IPv4", "endpoints": [endpoint], "ports": [{"port": 8080}],
        });
        put(&mut cache, "discovery.k8s.io/endpointslices", cluster, json);
    }

    let entry = service_entry(&cache, &name(service), "n1").unwrap();
    let used = entry.ports[0].endpoints.iter().filter(|endpoint| endpoint.ready && !endpoint.far);
    used.map(|endpoint| endpoint.hostname.clone().unwrap_or_default()).collect()
}

#[test]
fn headless_import_lists_endpoints_that_have_none_of_its_ports() {
    let mut cache = ObjectCache::default();
    let import = raftsman_api::clusterset::derived_name("db");
    put(&mut cache, "services", &import, json!({"spec": {"clusterIP": "None", "ports": [{"port": 80}]}}));
    let slice = json!({
        "metadata": {"labels": {"kubernetes.io/service-name": import}},
        "addressType": "IPv4", "endpoints": [{"addresses": ["10.245.1.2"]}],
    });
    put(&mut cache, "discovery.k8s.io/endpointslices", "west", slice);
    let entry = service_entry(&cache, &name(&import), "n1").unwrap();
    let ports: Vec<(u16, usize)> = entry.ports.iter().map(|port| (port.port, port.endpoints.len())).collect();
    assert_eq!(ports, [(80, 0), (0, 1)]);
}

#[test]
fn import_names_endpoints_by_cluster_and_prefers_its_own_on_request() {
    let import = raftsman_api::clusterset::derived_name("web");
    assert_eq!(used_hostnames(&import, None, true), ["web-0.east", "10-245-1-2.west"]);
    assert_eq!(used_hostnames(&import, Some("PreferSameZone"), true), ["web-0.east"]);
    assert_eq!(used_hostnames(&import, Some("PreferSameZone"), false), ["10-245-1-2.west"]);
    assert_eq!(used_hostnames("web", Some("PreferSameZone"), true), ["web-0", ""], "not an import");
}

#[tokio::test(start_paused = true)]
async fn reconnecting_node_keeps_the_last_endpoints_of_a_service_briefly() {
    let entry = |conditions: [Value; 2]| {
        let mut cache = ObjectCache::default();
        let spec = json!({"clusterIP": "10.96.0.5", "ports": [{"name": "web", "port": 80}]});
        put(&mut cache, "services", "s", json!({"spec": spec}));

        let first = json!({"addresses": ["10.244.1.2"], "conditions": conditions[0]});
        let second = json!({"addresses": ["10.244.1.3"], "conditions": conditions[1]});
        slice(&mut cache, "s-1", "s", json!([first, second]));

        service_entry(&cache, &name("s"), "n1").unwrap()
    };
    let readiness = |grace: &mut ReconnectionGrace, second: Value| {
        let mut new = entry([json!({"ready": false}), second]);
        grace.keep_endpoints(&name("s"), &entry([json!({}), json!({})]), &mut new);

        [new.ports[0].endpoints[0].ready, new.ports[0].endpoints[1].ready]
    };

    let mut grace = ReconnectionGrace::default();
    assert_eq!(readiness(&mut grace, json!({"ready": false})), [false, false]);

    let mut cache = ObjectCache::default();
    put(&mut cache, "nodes", "n1", json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}));
    grace.observe(&cache, "n1");
    assert_eq!(readiness(&mut grace, json!({"ready": false})), [true, true]);
    assert_eq!(readiness(&mut grace, json!({"ready": false, "terminating": true})), [true, false]);
    assert_eq!(readiness(&mut grace, json!({"ready": true})), [false, true]);

    assert!(grace.expire().await.contains(&name("s")));
    grace.observe(&cache, "n1");
    assert_eq!(readiness(&mut grace, json!({"ready": false})), [false, false]);
}
