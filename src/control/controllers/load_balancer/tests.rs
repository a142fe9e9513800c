use super::*;
use raftsman_reconciler::testing::Cluster;
use raftsman_state::{Body, Key, Meta, Op, Txn};

fn controller(pools: &str) -> LoadBalancerController {
    LoadBalancerController {
        node_ports: 30000..=32767,
        config: serde_json::from_str(&format!("{{\"pools\": {pools}}}")).unwrap(),
    }
}

fn service(cluster: &mut Cluster, name: &str, annotations: Value, spec: Value) -> Key {
    let mut object = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "x", "annotations": annotations},
        "spec": {"type": "LoadBalancer", "ipFamilies": ["IPv4"], "ports": [{"port": 80}]}, "status": {"loadBalancer": {}},
    });
    object["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    cluster.put(object).key.clone()
}

/// Reserves an IP, as the write path does on a status update.
fn reserve(cluster: &mut Cluster, ip: &str, name: &str) {
    let key = Key::new(&Resource::from(RESERVATIONS), "", ip);
    let body = Body::plain(json!({ "namespace": "x", "service": name }).to_string());
    let op = Op::Put { key, meta: Arc::new(Meta::default()), body };
    cluster.state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
}

/// Runs one plan; returns the Service's IPs and the plan as text.
fn step(cluster: &mut Cluster, controller: &LoadBalancerController, key: &Key) -> (Vec<String>, String) {
    let plan = controller.plan(&cluster.view(), key, &cluster.now());
    for action in plan.actions().filter(|action| !matches!(action, Action::Event(_))) {
        cluster.execute(action).unwrap();
    }

    let stored = cluster.json(key);
    let ingresses = stored["status"]["loadBalancer"]["ingress"].as_array().cloned().unwrap_or_default();
    let ips: Vec<String> = ingresses.iter().map(|entry| entry["ip"].as_str().unwrap().to_owned()).collect();

    for ip in &ips {
        if cluster.view().get(&Key::new(&Resource::from(RESERVATIONS), "", ip)).is_none() {
            reserve(cluster, ip, key.name());
        }
    }

    (ips, plan.to_string())
}

#[test]
fn node_addresses_are_used_only_where_they_take_nothing_away() {
    let mut cluster = Cluster::default();
    let controller = controller("[]");
    let record = |cluster: &mut Cluster, resource: &str, name: &str, json: &str| {
        let key = Key::new(&Resource::from(resource), "", name);
        let op = Op::Put { key, meta: Arc::default(), body: Body::plain(json.to_owned()) };
        cluster.state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
    };

    let mut namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "x"}});
    cluster.put(namespace.clone());
    for (number, ports) in [(1, "TCP/22"), (2, "TCP/22,TCP/80"), (3, "UDP/80")] {
        cluster.put(json!({"apiVersion": "v1", "kind": "Node",
            "metadata": {"name": format!("n{number}"), "annotations": {"raftsman.io/host-ports": ports}},
            "status": {"addresses": [{"type": "InternalIP", "address": format!("192.0.2.{number}")}],
                "conditions": [{"type": "Ready", "status": "True"}]}}));
    }

    let web = service(&mut cluster, "web", json!({}), json!({}));
    assert!(step(&mut cluster, &controller, &web).0.is_empty());

    record(&mut cluster, "raftsman/network", "backend", r#"{"name":"vxlan","nodeLoadBalancer":true}"#);
    assert_eq!(step(&mut cluster, &controller, &web).0, ["192.0.2.1", "192.0.2.3"]);
    assert!(controller.plan(&cluster.view(), &web, &cluster.now()).is_empty());

    let second = service(&mut cluster, "second", json!({}), json!({}));
    assert!(step(&mut cluster, &controller, &second).1.contains("uses port TCP/80"));

    let clashing = service(&mut cluster, "clashing", json!({}), port("TCP", 30080));
    assert!(step(&mut cluster, &controller, &clashing).1.contains("range of NodePorts"));

    let own = service(&mut cluster, "own", json!({}), json!({"ports": [{"port": 30080, "nodePort": 30080}]}));
    assert_eq!(step(&mut cluster, &controller, &own).0.len(), 3);

    let mut foreign = cluster.json(&second);
    foreign["status"]["loadBalancer"]["ingress"] = json!([{"hostname": "lb.example"}]);
    cluster.put(foreign);
    assert!(controller.plan(&cluster.view(), &second, &cluster.now()).is_empty());

    record(&mut cluster, load_balancer::UNRESPONSIVE_NODES, "n1", "{}");
    assert_eq!(step(&mut cluster, &controller, &web).0, ["192.0.2.3"]);

    namespace["metadata"]["labels"] = json!({"raftsman.io/tenant": "true"});
    cluster.put(namespace);
    assert!(step(&mut cluster, &controller, &web).0.is_empty());
}

#[test]
fn each_service_has_its_own_address_and_keeps_it() {
    let mut cluster = Cluster::default();
    let pool = controller(r#"["192.0.2.1-192.0.2.3"]"#);
    cluster.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"},
        "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.2"}]}}));
    let keys = ["a", "b", "c"].map(|name| service(&mut cluster, name, json!({}), json!({})));

    let assigned: Vec<String> = keys[..2].iter().flat_map(|key| step(&mut cluster, &pool, key).0).collect();
    assert!(
        assigned.len() == 2 && assigned[0] != assigned[1] && !assigned.contains(&"192.0.2.2".to_owned()),
        "{assigned:?}"
    );
    assert!(pool.plan(&cluster.view(), &keys[0], &cluster.now()).is_empty());

    let (none, plan_text) = step(&mut cluster, &pool, &keys[2]);
    assert!(
        none.is_empty() && plan_text.contains("all IPv4 addresses of 192.0.2.1-192.0.2.3 are taken"),
        "{plan_text}"
    );

    // A freed IP goes to the waiting Service.
    let freed = Key::new(&Resource::from(RESERVATIONS), "", &assigned[0]);
    let before = cluster.view().revision();
    cluster.remove(&freed);
    let view = cluster.view();
    let change = view.changes_after(&freed.resource, before).unwrap().next().unwrap().clone();
    assert_eq!(pool.affected_keys(&change, &view), [keys[2].clone()]);
    assert_eq!(step(&mut cluster, &pool, &keys[2]).0, [assigned[0].clone()]);
}

#[test]
fn requested_ips_and_pools_are_honoured_or_rejected() {
    let pool = controller(r#"["192.0.2.1-192.0.2.9", {"name": "inner", "addresses": ["10.0.0.1-10.0.0.9"]}]"#);
    let mut cluster = Cluster::default();
    reserve(&mut cluster, "192.0.2.5", "other");

    for (annotations, spec, expected) in [
        (json!({}), json!({"loadBalancerIP": "192.0.2.7"}), "Ensured load balancer: 192.0.2.7"),
        (json!({"raftsman.io/load-balancer-ips": "10.0.0.3"}), json!({}), "Ensured load balancer: 10.0.0.3"),
        (json!({"raftsman.io/load-balancer-pool": "inner"}), json!({}), "Ensured load balancer: 10.0.0."),
        (json!({"raftsman.io/load-balancer-pool": "outer"}), json!({}), "no pool \"outer\" with IPv4"),
        (json!({}), json!({"loadBalancerIP": "192.0.2.5"}), "address 192.0.2.5 is in use by Service x/other"),
        (json!({}), json!({"loadBalancerIP": "198.51.100.1"}), "address 198.51.100.1 is not in any pool"),
        (json!({}), json!({"loadBalancerIP": "x"}), "\"x\" is not a valid IP address"),
    ] {
        let key = service(&mut cluster, "a", annotations, spec);
        let (_, plan_text) = step(&mut cluster, &pool, &key);
        assert!(plan_text.contains(expected), "{expected}: {plan_text}");
        cluster.remove(&key);
    }
}

#[test]
fn dual_stack_service_gets_an_ip_per_family() {
    let mut cluster = Cluster::default();
    let pool = controller(r#"["192.0.2.1", "fd00::1"]"#);
    let both = json!({"ipFamilies": ["IPv6", "IPv4"], "ipFamilyPolicy": "PreferDualStack"});
    let key = service(&mut cluster, "a", json!({}), both.clone());
    assert_eq!(step(&mut cluster, &pool, &key).0, ["fd00::1", "192.0.2.1"]);
    // With `PreferDualStack`, one family is enough.
    let key = service(&mut cluster, "b", json!({}), both);
    let (ips, plan_text) = step(&mut cluster, &controller(r#"["192.0.2.2"]"#), &key);
    assert!(ips == ["192.0.2.2"] && !plan_text.contains("Failed"), "{plan_text}");
}

#[test]
fn missing_pools_are_reported_and_other_classes_are_ignored() {
    let mut cluster = Cluster::default();
    let none = controller("[]");
    let key = service(&mut cluster, "a", json!({}), json!({}));

    let (ips, plan_text) = step(&mut cluster, &none, &key);
    assert!(
        ips.is_empty()
            && plan_text.contains("Warning SyncLoadBalancerFailed")
            && plan_text.contains("network.loadBalancer.pools")
    );

    let foreign = service(&mut cluster, "b", json!({}), json!({"loadBalancerClass": "example.com/x"}));
    assert_eq!(none.all_keys(&cluster.view()), [key]);
    assert!(none.plan(&cluster.view(), &foreign, &cluster.now()).is_empty());
}

fn sharing(key: &str) -> Value {
    json!({ "raftsman.io/load-balancer-sharing-key": key })
}

fn port(protocol: &str, port: u16) -> Value {
    json!({ "ports": [{ "protocol": protocol, "port": port }] })
}

#[test]
fn tcp_and_udp_services_share_an_address_that_outlives_its_first_holder() {
    let mut cluster = Cluster::default();
    let pool = controller(r#"["192.0.2.1"]"#);
    let tcp = service(&mut cluster, "tcp", sharing("dns"), port("TCP", 53));
    let udp = service(&mut cluster, "udp", json!({ "metallb.io/allow-shared-ip": "dns" }), port("UDP", 53));
    let waiting = service(&mut cluster, "waiting", json!({}), json!({}));

    for key in [&tcp, &udp] {
        assert_eq!(step(&mut cluster, &pool, key).0, ["192.0.2.1"]);
    }
    for key in [&tcp, &udp] {
        assert!(pool.plan(&cluster.view(), key, &cluster.now()).is_empty());
    }

    let reservation = Key::new(&Resource::from(RESERVATIONS), "", "192.0.2.1");
    let before = cluster.view().revision();
    cluster.remove(&tcp);
    cluster.remove(&reservation);
    let view = cluster.view();
    let change = view.changes_after(&reservation.resource, before).unwrap().next().unwrap().clone();
    assert!(pool.affected_keys(&change, &view).contains(&udp));

    assert!(step(&mut cluster, &pool, &waiting).0.is_empty(), "the address is still in use");
    let status = cluster.json(&udp)["status"].clone();
    assert_eq!(step(&mut cluster, &pool, &udp).0, ["192.0.2.1"]);
    assert_ne!(cluster.json(&udp)["status"], status, "only a change of the status reserves it");
    assert!(pool.plan(&cluster.view(), &udp, &cluster.now()).is_empty());
}

#[test]
fn an_address_is_shared_only_by_consent_and_without_conflicts() {
    let mut cluster = Cluster::default();
    let pool = controller(r#"["192.0.2.1"]"#);
    let tcp = service(&mut cluster, "tcp", sharing("dns"), port("TCP", 53));
    let udp = service(&mut cluster, "udp", sharing("dns"), port("UDP", 53));
    for key in [&tcp, &udp] {
        step(&mut cluster, &pool, key);
    }

    let local = json!({ "externalTrafficPolicy": "Local" });
    for (namespace, annotations, mut spec, expected) in [
        ("x", json!({}), port("TCP", 80), "with the same annotation"),
        ("x", sharing("web"), port("TCP", 80), "with the same annotation"),
        ("y", sharing("dns"), port("TCP", 80), "of one namespace"),
        ("x", sharing("dns"), port("TCP", 53), "x/tcp, and both Services use TCP port 53"),
        ("x", sharing("dns"), port("UDP", 53), "x/udp, and both Services use UDP port 53"),
        ("x", sharing("dns"), local, "externalTrafficPolicy"),
    ] {
        spec["type"] = json!("LoadBalancer");
        spec["loadBalancerIP"] = json!("192.0.2.1");
        let metadata = json!({ "name": "new", "namespace": namespace, "annotations": annotations });
        let key = cluster
            .put(json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec }))
            .key
            .clone();

        let (ips, plan_text) = step(&mut cluster, &pool, &key);
        assert!(ips.is_empty() && plan_text.contains(expected), "{expected}: {plan_text}");
        cluster.remove(&key);
    }

    // The holder withdraws its consent.
    let before = cluster.view().revision();
    cluster.edit(&tcp, |service| service["metadata"]["annotations"] = json!({}));
    let view = cluster.view();
    let change = view.changes_after(&tcp.resource, before).unwrap().next().unwrap().clone();
    assert!(pool.affected_keys(&change, &view).contains(&udp));
    assert!(step(&mut cluster, &pool, &udp).0.is_empty());
    assert_eq!(step(&mut cluster, &pool, &tcp).0, ["192.0.2.1"]);
}
