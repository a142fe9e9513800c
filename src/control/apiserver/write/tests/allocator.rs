//! Tests that cluster IPs, node ports and pod CIDRs each have one owner.

use crate::write::fixture::{fixture, fixture_with, service, target, value};
use crate::write::*;
use raftsman_apimachinery::value::{At, set};
use raftsman_state::store::Store;
use serde_json::{Value, json};

#[tokio::test]
async fn service_addresses_are_unique_and_freed() {
    let f = fixture().await;
    assert!(f.is_reserved("networking.k8s.io/ipaddresses", "10.96.0.1"));

    let taken = f.create("services", service("a", json!({ "clusterIP": "10.96.0.1" }))).await.unwrap_err();
    assert!(taken.message.contains("failed to allocate IP 10.96.0.1: provided IP is already allocated"), "{taken}");
    let outside = f.create("services", service("a", json!({ "clusterIP": "10.1.0.1" }))).await.unwrap_err();
    assert!(outside.message.contains("The range of valid IPs is 10.96.0.0/16"), "{outside}");

    let created = value(&f.create("services", service("a", json!({}))).await.unwrap());
    let ip = created.text("spec.clusterIP").to_owned();
    assert_eq!(created["spec"]["clusterIPs"], json!([ip]));
    assert!(f.is_reserved("networking.k8s.io/ipaddresses", &ip));

    let headless = value(&f.create("services", service("h", json!({ "clusterIP": "None" }))).await.unwrap());
    assert_eq!(headless["spec"]["clusterIPs"], json!(["None"]));

    f.api.delete(&f.caller, &target("services", "a"), &DeleteOptions::default()).await.unwrap();
    assert!(!f.is_reserved("networking.k8s.io/ipaddresses", &ip));
}

#[tokio::test]
async fn dual_stack_service_gets_an_ip_per_family() {
    let network = raftsman_config::NetworkConfig {
        pod_cidr: "10.244.0.0/16".parse::<ipnet::IpNet>().unwrap().into(),
        service_cidr: raftsman_config::PerFamily {
            first: "10.96.0.0/16".parse().unwrap(),
            second: Some("fd00:10:96::/112".parse().unwrap()),
        },
        ..Default::default()
    };
    let f = fixture_with(crate::ApiConfig::from_network(&network, &Default::default(), 0)).await;

    let one = value(&f.create("services", service("one", json!({}))).await.unwrap());
    assert_eq!(one["spec"]["ipFamilies"], json!(["IPv4"]));

    let both =
        value(&f.create("services", service("both", json!({ "ipFamilyPolicy": "RequireDualStack" }))).await.unwrap());
    let ips: Vec<&str> = both.list("spec.clusterIPs").iter().filter_map(Value::as_str).collect();
    assert!(ips.len() == 2 && ips[0] == both.text("spec.clusterIP") && ips[1].starts_with("fd00:10:96::"), "{ips:?}");
    assert!(ips.iter().all(|ip| f.is_reserved("networking.k8s.io/ipaddresses", ip)));

    let policy = |policy: &'static str| {
        move |old: &Value| {
            let mut new = old.clone();
            set(&mut new, "spec.ipFamilyPolicy", policy);
            Some(new)
        }
    };
    let target = target("services", "both");
    let downgraded = value(&f.api.modify(&f.caller, &target, policy("SingleStack")).await.unwrap());
    assert_eq!(
        (&downgraded["spec"]["clusterIPs"], &downgraded["spec"]["ipFamilies"]),
        (&json!([ips[0]]), &json!(["IPv4"]))
    );
    assert!(
        f.is_reserved("networking.k8s.io/ipaddresses", ips[0])
            && !f.is_reserved("networking.k8s.io/ipaddresses", ips[1])
    );

    let again = value(&f.api.modify(&f.caller, &target, policy("PreferDualStack")).await.unwrap());
    assert_eq!((again.list("spec.clusterIPs").len(), again.text("spec.clusterIP")), (2, ips[0]));

    // An update that omits the IPs keeps them.
    let kept = f.api.update(&f.caller, &target, service("both", json!({})), &WriteOptions::default()).await.unwrap();
    assert_eq!(value(&kept)["spec"]["clusterIPs"], again["spec"]["clusterIPs"]);
}

#[tokio::test]
async fn node_ports_are_unique_and_freed_with_the_type() {
    let f = fixture().await;

    let spec = json!({ "type": "NodePort", "ports": [{ "port": 80, "nodePort": 30001 }] });
    f.create("services", service("a", spec.clone())).await.unwrap();
    let taken = f.create("services", service("b", spec)).await.unwrap_err();
    assert!(
        taken.message.contains("spec.ports[0].nodePort: Invalid value: 30001: provided port is already allocated"),
        "{taken}"
    );

    let out_of_range = json!({ "type": "NodePort", "ports": [{ "port": 80, "nodePort": 80 }] });
    let out_of_range = f.create("services", service("b", out_of_range)).await.unwrap_err();
    assert!(out_of_range.message.contains("The range of valid ports is 30000-32767"), "{out_of_range}");

    let b = value(&f.create("services", service("b", json!({ "type": "NodePort" }))).await.unwrap());
    assert!((30000..=32767).contains(&b["spec"]["ports"][0]["nodePort"].as_i64().unwrap()));

    let to_cluster_ip = |old: &Value| {
        let mut new = old.clone();
        set(&mut new, "spec.type", "ClusterIP");
        Some(new)
    };
    let a = value(&f.api.modify(&f.caller, &target("services", "a"), to_cluster_ip).await.unwrap());
    assert_eq!(a["spec"]["ports"][0].get("nodePort"), None);
    assert!(!f.is_reserved("raftsman/nodeports", "30001"));
    // The Service keeps its cluster IP.
    assert!(f.is_reserved("networking.k8s.io/ipaddresses", a.text("spec.clusterIP")));
}

#[tokio::test]
async fn racing_services_never_share_a_port() {
    let f = fixture().await;
    let tasks = (0..20).map(|n| {
        let api = f.api.clone();
        let caller = f.caller.clone();
        let json = service(&format!("s{n}"), json!({ "type": "NodePort" }));
        tokio::spawn(async move { api.create(&caller, &target("services", ""), json, &WriteOptions::default()).await })
    });

    let mut seen = std::collections::BTreeSet::new();
    for created in futures::future::join_all(tasks).await {
        let created = value(&created.unwrap().unwrap());
        assert!(seen.insert(created["spec"]["ports"][0]["nodePort"].as_i64().unwrap()));
        assert!(
            seen.insert(-i64::from(u32::from(created.text("spec.clusterIP").parse::<std::net::Ipv4Addr>().unwrap())))
        );
    }
}

#[tokio::test]
async fn pod_cidrs_are_unique_and_freed_with_the_node() {
    let f = fixture().await;
    let node = |name: &str, spec: Value| json!({ "metadata": { "name": name }, "spec": spec });

    f.create("nodes", node("a", json!({ "podCIDR": "10.244.0.0/24" }))).await.unwrap();
    assert!(f.is_reserved("raftsman/podcidrs", "10.244.0.0"));

    for spec in [json!({ "podCIDR": "10.244.0.0/24" }), json!({ "podCIDRs": ["10.244.0.0/23"] })] {
        let error = f.create("nodes", node("b", spec)).await.unwrap_err();
        assert_eq!(error.reason, "Invalid");
        assert!(error.message.contains("of node a"), "{}", error.message);
    }

    // Of two concurrent assignments, exactly one succeeds.
    f.create("nodes", node("b", json!({}))).await.unwrap();
    f.create("nodes", node("c", json!({}))).await.unwrap();

    let assign = |name: &'static str| {
        let api = f.api.clone();
        let caller = f.caller.clone();
        async move {
            api.modify(&caller, &target("nodes", name), |old| {
                let mut new = old.clone();
                set(&mut new, "spec.podCIDR", "10.244.1.0/24");
                Some(new)
            })
            .await
        }
    };
    let (b, c) = tokio::join!(assign("b"), assign("c"));
    assert_eq!([&b, &c].iter().filter(|result| result.is_ok()).count(), 1, "{b:?} {c:?}");

    // An update cannot remove the CIDR or its reservation.
    let removal = f.api.update(&f.caller, &target("nodes", "a"), node("a", json!({})), &WriteOptions::default()).await;
    assert_eq!(removal.unwrap_err().code, 422);
    assert!(f.is_reserved("raftsman/podcidrs", "10.244.0.0"));

    f.api.delete(&f.caller, &target("nodes", "a"), &DeleteOptions::default()).await.unwrap();
    assert!(!f.is_reserved("raftsman/podcidrs", "10.244.0.0"));
    f.create("nodes", node("d", json!({ "podCIDR": "10.244.0.0/24" }))).await.unwrap();
}

#[tokio::test]
async fn update_that_finishes_a_deletion_leaks_no_reservation() {
    let f = fixture().await;
    let mut json = service("s", json!({ "type": "NodePort", "ports": [{ "port": 80, "nodePort": 30005 }] }));
    set(&mut json, "metadata.finalizers", json!(["example.com/held"]));
    let created = value(&f.create("services", json).await.unwrap());
    let s = target("services", "s");
    assert!(!f.api.delete(&f.caller, &s, &DeleteOptions::default()).await.unwrap().removed);

    // One write both removes the last finalizer and changes the port.
    let moved = |old: &Value| {
        let mut new = old.clone();
        raftsman_apimachinery::value::remove(&mut new, "metadata.finalizers");
        set(&mut new, "spec.ports", json!([{ "port": 80, "nodePort": 30006 }]));
        Some(new)
    };
    f.api.modify(&f.caller, &s, moved).await.unwrap();

    assert!(f.store.view().get(&s.key()).is_none());
    assert!(!f.is_reserved("raftsman/nodeports", "30005") && !f.is_reserved("raftsman/nodeports", "30006"));
    assert!(!f.is_reserved("networking.k8s.io/ipaddresses", created.text("spec.clusterIP")));
}

#[tokio::test]
async fn load_balancer_ips_are_unique_and_freed_with_the_type() {
    use raftsman_resources::kind::Subresource;

    let network = raftsman_config::NetworkConfig {
        load_balancer: serde_json::from_value(json!({ "pools": ["192.0.2.200-192.0.2.209"] })).unwrap(),
        ..Default::default()
    };
    let f = fixture_with(crate::ApiConfig::from_network(&network, &Default::default(), 0)).await;
    for name in ["a", "b"] {
        f.create("services", service(name, json!({ "type": "LoadBalancer" }))).await.unwrap();
    }

    let assign = |name: &'static str, ip: &'static str| {
        let api = f.api.clone();
        let caller = f.caller.clone();
        async move {
            let ingress = json!({ "ingress": [{ "ip": ip, "ipMode": "VIP" }] });
            let status = target("services", name).with_subresource(Subresource::Status);
            api.modify(&caller, &status, |old| {
                let mut new = old.clone();
                set(&mut new, "status.loadBalancer", ingress.clone());
                Some(new)
            })
            .await
        }
    };
    let is_reserved = |ip: &str| f.is_reserved("raftsman/balanced", ip);

    assign("a", "192.0.2.200").await.unwrap();
    assert!(is_reserved("192.0.2.200"));
    let taken = assign("b", "192.0.2.200").await.unwrap_err();
    assert!(taken.message.contains("already allocated to service default/a"), "{taken}");

    // IPs outside the cluster's pools are not tracked, so they may be assigned twice.
    for name in ["a", "b"] {
        assign(name, "203.0.113.1").await.unwrap();
    }
    assert!(!is_reserved("192.0.2.200") && !is_reserved("203.0.113.1"));

    assign("a", "192.0.2.200").await.unwrap();
    let to_cluster_ip = |old: &Value| {
        let mut new = old.clone();
        set(&mut new, "spec.type", "ClusterIP");
        Some(new)
    };
    let a = value(&f.api.modify(&f.caller, &target("services", "a"), to_cluster_ip).await.unwrap());
    assert_eq!((&a["status"]["loadBalancer"], is_reserved("192.0.2.200")), (&json!({}), false));

    assign("b", "192.0.2.200").await.unwrap();
    // Services with a sharing key may use the IP too, and deleting them keeps the reservation.
    for name in ["c", "d"] {
        let mut sharing = service(name, json!({ "type": "LoadBalancer" }));
        sharing["metadata"]["annotations"] = json!({ "raftsman.io/load-balancer-sharing-key": "dns" });
        f.create("services", sharing).await.unwrap();
        assign(name, "192.0.2.200").await.unwrap();
    }

    let unshared = |old: &Value| {
        let mut new = old.clone();
        new["metadata"]["annotations"] = json!({});
        Some(new)
    };
    f.api.modify(&f.caller, &target("services", "c"), unshared).await.unwrap();
    f.api.delete(&f.caller, &target("services", "c"), &DeleteOptions::default()).await.unwrap();
    assert!(is_reserved("192.0.2.200"));

    f.api.delete(&f.caller, &target("services", "b"), &DeleteOptions::default()).await.unwrap();
    assert!(!is_reserved("192.0.2.200"));
}

#[tokio::test]
async fn health_check_node_port_is_allocated_and_freed() {
    let f = fixture().await;
    let spec =
        json!({ "type": "LoadBalancer", "externalTrafficPolicy": "Local", "allocateLoadBalancerNodePorts": false });

    let created = value(&f.create("services", service("a", spec.clone())).await.unwrap());
    let port = created["spec"]["healthCheckNodePort"].as_i64().unwrap();
    assert!((30000..=32767).contains(&port) && created["spec"]["ports"][0].get("nodePort").is_none(), "{created}");
    assert!(f.is_reserved("raftsman/nodeports", &port.to_string()));

    let mut again = spec.clone();
    again["healthCheckNodePort"] = port.into();
    let taken = f.create("services", service("b", again)).await.unwrap_err();
    assert!(
        taken.message.contains("spec.healthCheckNodePort") && taken.message.contains("already allocated"),
        "{taken}"
    );

    // An update that omits the port keeps it; changing the policy frees it.
    let a = target("services", "a");
    let kept = f.api.update(&f.caller, &a, service("a", spec), &WriteOptions::default()).await.unwrap();
    assert_eq!(value(&kept)["spec"]["healthCheckNodePort"], port);

    let to_cluster_policy = |old: &Value| {
        let mut new = old.clone();
        set(&mut new, "spec.externalTrafficPolicy", "Cluster");
        Some(new)
    };
    let updated = value(&f.api.modify(&f.caller, &a, to_cluster_policy).await.unwrap());
    assert!(
        updated["spec"].get("healthCheckNodePort").is_none() && !f.is_reserved("raftsman/nodeports", &port.to_string())
    );
}

#[tokio::test]
async fn services_use_additional_service_cidrs() {
    use raftsman_resources::kind::Subresource;

    let network = raftsman_config::NetworkConfig {
        service_cidr: "10.96.0.0/29".parse::<ipnet::IpNet>().unwrap().into(),
        dns_ip: Some("10.96.0.2".parse().unwrap()),
        ..Default::default()
    };
    let f = fixture_with(crate::ApiConfig::from_network(&network, &Default::default(), 0)).await;
    assert!(f.is_reserved("networking.k8s.io/servicecidrs", "kubernetes"));

    for number in 0..4 {
        f.create("services", service(&format!("s{number}"), json!({}))).await.unwrap();
    }
    let full = f.create("services", service("more", json!({}))).await.unwrap_err();
    assert!(full.message.contains("range 10.96.0.0/29 is full"), "{full}");

    let ranges = |name: &str| Target::named("networking.k8s.io", "v1", "servicecidrs", "", name).unwrap();
    let more = json!({ "metadata": { "name": "more" }, "spec": { "cidrs": ["10.97.0.0/24"] } });
    f.api.create(&f.caller, &ranges(""), more, &WriteOptions::default()).await.unwrap();
    assert!(f.create("services", service("more", json!({}))).await.is_err(), "the ServiceCIDR is not ready yet");

    let ready = json!([{ "type": "Ready", "status": "True", "reason": "Ready", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z" }]);
    let status = ranges("more").with_subresource(Subresource::Status);
    f.api
        .modify(&f.caller, &status, |old| {
            let mut new = old.clone();
            set(&mut new, "status.conditions", ready.clone());
            Some(new)
        })
        .await
        .unwrap();

    let created = value(&f.create("services", service("more", json!({}))).await.unwrap());
    assert!(created.text("spec.clusterIP").starts_with("10.97.0."), "{created}");
    f.create("services", service("chosen", json!({ "clusterIP": "10.97.0.9" }))).await.unwrap();
}

#[tokio::test]
async fn invalid_cluster_ip_fails_validation() {
    let f = fixture().await;
    let error = f.create("services", service("a", json!({ "clusterIP": "x" }))).await.unwrap_err();
    assert_eq!((error.code, error.reason), (422, "Invalid"));
    assert!(error.message.contains("spec.clusterIPs[0]: Invalid value: \"x\": must be a valid IP address"), "{error}");
}

#[tokio::test]
async fn protocols_of_one_port_share_a_node_port() {
    let f = fixture().await;
    let ports = json!([{ "name": "a", "port": 53 }, { "name": "b", "port": 53, "protocol": "UDP" }, { "name": "c", "port": 54 }]);

    let created = f.create("services", service("dns", json!({ "type": "NodePort", "ports": ports }))).await.unwrap();

    let created = value(&created);
    let node_ports: Vec<i64> = created.list("spec.ports").iter().filter_map(|port| port.int("nodePort")).collect();
    assert!(matches!(node_ports[..], [tcp, udp, other] if tcp == udp && tcp != other), "{node_ports:?}");
}
