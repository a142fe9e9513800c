use super::*;
use proptest::prelude::*;
use raftsman_reconciler::objects::NODES;
use raftsman_reconciler::testing::Cluster;
use raftsman_state::{Body, Key, Meta, Op, Txn};

fn controller(pools: &str) -> LoadBalancerController {
    LoadBalancerController::new(serde_json::from_str(&format!("{{\"pools\": {pools}}}")).unwrap(), 30000..=32767)
}

fn service(cluster: &mut Cluster, name: &str, annotations: Value, spec: Value) -> Key {
    let mut object = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "x", "annotations": annotations},
        "spec": {"type": "LoadBalancer", "ipFamilies": ["IPv4"], "ports": [{"port": 80}]}, "status": {"loadBalancer": {}},
    });
    object["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    cluster.put(object).key.clone()
}

fn record(cluster: &mut Cluster, resource: &str, name: &str, json: &str) {
    let key = Key::new(&Resource::from(resource), "", name);
    let op = Op::Put { key, meta: Arc::<Meta>::default(), body: Body::plain(json.to_owned()) };
    cluster.state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
}

/// Reserves an IP, as the write path does on a status update.
fn reserve(cluster: &mut Cluster, ip: &str, name: &str) {
    record(cluster, RESERVATIONS, ip, &json!({ "namespace": "x", "service": name }).to_string());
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

fn put_node(cluster: &mut Cluster, number: usize, host_ports: &str) {
    cluster.put(json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {"name": format!("n{number}"), "annotations": {"raftsman.io/host-ports": host_ports}},
        "status": {
            "addresses": [{"type": "InternalIP", "address": format!("192.0.2.{number}")}],
            "conditions": [{"type": "Ready", "status": "True"}],
        },
    }));
}

/// Creates a Service, or changes its spec and keeps its status.
fn put_service(cluster: &mut Cluster, key: &Key, annotations: Value, spec: Value) {
    let status = cluster.view().get(key).map(|_| cluster.json(key)["status"].clone());
    service(cluster, key.name(), annotations, spec);

    if let Some(status) = status {
        cluster.edit(key, |service| service["status"] = status);
    }
}

fn put_namespace(cluster: &mut Cluster, labels: Value) {
    cluster.put(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "x", "labels": labels}}));
}

/// Frees the IPs that their holders no longer list, as the write path does.
fn release_unlisted(cluster: &mut Cluster) {
    let view = cluster.view();

    for object in view.list(&Resource::from(RESERVATIONS), None) {
        let reservation: load_balancer::Reservation = serde_json::from_slice(&object.json()).unwrap();
        let holder = objects::get::<Service>(&view, &Key::new(&SERVICES, "x", &reservation.service));
        if holder.is_none_or(|(_, holder)| !status_ips(&holder).contains(&object.key.name())) {
            cluster.remove(&object.key);
        }
    }
}

fn affected_since(view: &View, controller: &LoadBalancerController, revision: u64) -> BTreeSet<Key> {
    let watched = view.tables().filter(|(resource, _)| controller.watches(resource));
    let changes = watched.flat_map(|(_, table)| table.changes_after(revision).unwrap());

    changes.flat_map(|change| controller.affected_keys(change, view)).collect()
}

fn cluster_that_serves_on_nodes() -> Cluster {
    let mut cluster = Cluster::default();
    put_namespace(&mut cluster, json!({}));
    put_node(&mut cluster, 1, "TCP/22");
    record(&mut cluster, "raftsman/network", "backend", r#"{"name":"vxlan","nodeLoadBalancer":true}"#);

    cluster
}

#[test]
fn a_port_that_is_taken_on_the_nodes_affects_only_the_services_that_have_it() {
    let mut cluster = cluster_that_serves_on_nodes();
    let controller = controller("[]");
    let [first, second, _] = [("a", 80), ("b", 80), ("c", 81)]
        .map(|(name, number)| service(&mut cluster, name, json!({}), port("TCP", number)));

    let revision = cluster.view().revision();
    cluster.step(&controller, &first);

    assert_eq!(affected_since(&cluster.view(), &controller, revision), [first, second].into());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// Plans also see older Views, a compacted history and a new leader.
    #[test]
    fn allocations_match_a_rebuild_and_are_exclusive(
        steps in prop::collection::vec((0..14_usize, 0..6_usize, 0..3_u16), 20..80),
    ) {
        const POOLS: &str = r#"["192.0.2.1-192.0.2.3"]"#;
        let mut cluster = Cluster::default();
        let mut pool = controller(POOLS);
        let mut views = Vec::new();

        for (operation, number, variant) in steps {
            views.push(cluster.view());
            let key = Key::new(&SERVICES, "x", &number.to_string());

            match operation {
                0..=2 => {
                    let annotations = if number < 4 { sharing(&(number / 2).to_string()) } else { json!({}) };
                    put_service(&mut cluster, &key, annotations, port("TCP", 80 + variant));
                }
                3 => cluster.remove(&key),
                4 => put_node(&mut cluster, number, "TCP/22"),
                5 => cluster.remove(&Key::new(&NODES, "", &format!("n{number}"))),
                6 => cluster.compact(if number % 2 == 0 { &SERVICES } else { &NODES }),
                7 if variant == 0 => pool = controller(POOLS),
                _ if cluster.view().get(&key).is_some() => {
                    step(&mut cluster, &pool, &key);
                }
                _ => {}
            }
            release_unlisted(&mut cluster);

            let now = cluster.now();
            let view = cluster.view();
            for view in [&view, &views[views.len() / 2]] {
                prop_assert_eq!(pool.plan(view, &key, &now), controller(POOLS).plan(view, &key, &now));
            }

            let services: Vec<_> = view.list(&SERVICES, None).filter_map(|object| managed_service(object)).collect();
            for (index, service) in services.iter().enumerate().filter(|(_, service)| !status_ips(service).is_empty()) {
                for other in services[..index].iter().filter(|other| status_ips(other) == status_ips(service)) {
                    prop_assert!(sharing::key(service).is_some() && sharing::key(service) == sharing::key(other));
                }
            }
        }
    }

    #[test]
    fn following_changes_leaves_no_service_on_the_nodes_to_a_resync(
        steps in prop::collection::vec((0..8_usize, 0..4_usize, 0..3_u16), 10..40),
    ) {
        let mut cluster = cluster_that_serves_on_nodes();
        let following = controller("[]");

        for (operation, number, variant) in steps {
            let mut revision = cluster.view().revision();
            let key = Key::new(&SERVICES, "x", &number.to_string());

            match operation {
                0..=3 => put_service(&mut cluster, &key, json!({}), port("TCP", 80 + variant)),
                4 => cluster.remove(&key),
                5 => put_node(&mut cluster, number, &format!("TCP/{}", 79 + variant)),
                6 => cluster.remove(&Key::new(&NODES, "", &format!("n{number}"))),
                _ if variant == 0 => put_namespace(&mut cluster, json!({"raftsman.io/tenant": "true"})),
                _ => put_namespace(&mut cluster, json!({})),
            }

            while revision < cluster.view().revision() {
                let view = cluster.view();
                for key in affected_since(&view, &following, revision) {
                    let plan = following.plan(&cluster.view(), &key, &cluster.now());
                    for action in plan.actions().filter(|action| !matches!(action, Action::Event(_))) {
                        cluster.execute(action).unwrap();
                    }
                }
                revision = view.revision();
            }

            let rebuilt = controller("[]");
            for key in rebuilt.all_keys(&cluster.view()) {
                let plan = rebuilt.plan(&cluster.view(), &key, &cluster.now());
                prop_assert!(plan.actions().all(|action| matches!(action, Action::Event(_))), "{}", plan);
            }
        }
    }
}
