use crate::interface::{Affinity, Endpoint, IpFamily, Protocol, ServiceEntry, ServicePort, octets};
use crate::rules::model::{AddressEntry, Frontend, LOCAL_BASE, Ruleset, Side, Slot, Target};
use crate::rules::render::render_service;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

const RESOLVER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 96, 0, 10));

fn render(service: &ServiceEntry) -> Ruleset {
    render_service(service, IpFamily::V4, Some(RESOLVER))
}

fn endpoint(last: u8, local: bool) -> Endpoint {
    Endpoint {
        ip: Ipv4Addr::new(10, 244, 0, last).into(),
        port: 8080,
        local,
        far: false,
        hostname: None,
        ready: true,
        serving: true,
        terminating: false,
    }
}

fn service(endpoints: Vec<Endpoint>) -> ServiceEntry {
    ServiceEntry {
        namespace: "default".to_owned(),
        name: "web".to_owned(),
        cluster_ips: vec!["10.96.1.1".parse().unwrap()],
        external_ips: vec!["10.99.0.1".parse().unwrap()],
        balanced_ips: Vec::new(),
        sources: Vec::new(),
        external_name: None,
        affinity: Affinity::None,
        internal_local: false,
        external_local: false,
        publish_not_ready: false,
        grown: false,
        foreign: false,
        ports: vec![ServicePort {
            name: String::new(),
            protocol: Protocol::Tcp,
            port: 80,
            node_port: Some(30001),
            endpoints,
        }],
    }
}

fn tcp_frontend(address: Option<&str>, port: u16) -> Frontend {
    Frontend { address: address.map(|a| a.parse().unwrap()), protocol: Protocol::Tcp, port }
}

fn chain(service: &ServiceEntry, frontend: Frontend, side: Side) -> String {
    match render(service).targets.get(&(frontend, side)) {
        Some(Target::Balance(balancer)) => balancer.chain_name(),
        Some(other) => format!("{other:?}"),
        None => "none".to_owned(),
    }
}

#[test]
fn service_of_another_proxy_has_no_rules() {
    let foreign = ServiceEntry { foreign: true, ..service(vec![endpoint(1, true)]) };
    assert_eq!(render(&foreign), Ruleset::default());
}

#[test]
fn every_frontend_gets_its_chain() {
    let cluster = tcp_frontend(Some("10.96.1.1"), 80);
    let external = tcp_frontend(Some("10.99.0.1"), 80);
    let node = tcp_frontend(None, 30001);

    let plain = service(vec![endpoint(1, true), endpoint(2, false), endpoint(3, false)]);
    let mut inner = plain.clone();
    inner.internal_local = true;
    let mut outer = plain.clone();
    outer.external_local = true;
    let mut sticky = plain.clone();
    sticky.affinity = Affinity::ClientIp(60);

    let remote = service(vec![endpoint(2, false)]);
    let mut internal_remote = remote.clone();
    internal_remote.internal_local = true;
    let mut external_remote = remote.clone();
    external_remote.external_local = true;
    let empty = service(Vec::new());

    for (what, service, frontend, side, expected) in [
        ("plain cluster", &plain, cluster, Side::Inside, "lb-3"),
        ("plain cluster outside", &plain, cluster, Side::Outside, "none"),
        ("plain external", &plain, external, Side::Inside, "lb-ext-3"),
        ("plain node port", &plain, node, Side::Inside, "np-ext-3"),
        ("internal local", &inner, cluster, Side::Inside, "lb-1"),
        ("internal local node port", &inner, node, Side::Inside, "np-ext-3"),
        ("external local inside", &outer, node, Side::Inside, "np-ext-3"),
        ("external local outside", &outer, node, Side::Outside, "np-local-1"),
        ("external local address outside", &outer, external, Side::Outside, "lb-local-1"),
        ("external local cluster", &outer, cluster, Side::Inside, "lb-3"),
        ("sticky", &sticky, node, Side::Inside, "np-ext-aff60-3"),
        ("internal local away", &internal_remote, cluster, Side::Inside, "Drop"),
        ("external local away", &external_remote, node, Side::Outside, "Drop"),
        ("external local away, inside", &external_remote, node, Side::Inside, "np-ext-1"),
        ("empty", &empty, cluster, Side::Inside, "Reject"),
        ("empty node port", &empty, node, Side::Inside, "Reject"),
    ] {
        assert_eq!(chain(service, frontend, side), expected, "{what}");
    }
}

#[test]
fn endpoints_that_are_not_ready_or_repeated_are_left_out() {
    let mut not_ready = endpoint(2, false);
    not_ready.ready = false;
    let rules = render(&service(vec![endpoint(1, true), not_ready, endpoint(1, true)]));
    let slots: Vec<_> = rules.slots.iter().filter(|(s, _)| s.frontend.address.is_none()).collect();
    let only = SocketAddr::new(Ipv4Addr::new(10, 244, 0, 1).into(), 8080);
    assert_eq!(slots, [(&Slot { frontend: tcp_frontend(None, 30001), index: 0 }, &only)]);
    assert_eq!(rules.members.len(), 1);
}

#[test]
fn local_endpoints_have_their_own_slots() {
    let mut outer = service(vec![endpoint(1, false), endpoint(2, true)]);
    outer.external_local = true;
    let rules = render(&outer);
    let local = Slot { frontend: tcp_frontend(None, 30001), index: LOCAL_BASE };
    assert_eq!(rules.slots.get(&local), Some(&SocketAddr::new(Ipv4Addr::new(10, 244, 0, 2).into(), 8080)));
}

#[test]
fn the_resolvers_address_and_ipv6_are_not_balanced() {
    let mut dns = service(vec![endpoint(1, true)]);
    dns.cluster_ips = vec![RESOLVER, "fd00::1".parse().unwrap()];
    dns.external_ips.clear();
    dns.ports[0].node_port = None;
    assert_eq!(render(&dns), Ruleset::default());
}

#[test]
fn falls_back_to_terminating_endpoints() {
    let terminating =
        |last, local, serving| Endpoint { ready: false, serving, terminating: true, ..endpoint(last, local) };
    let starting = |last| Endpoint { ready: false, serving: false, ..endpoint(last, true) };
    let cluster = tcp_frontend(Some("10.96.1.1"), 80);
    let node = tcp_frontend(None, 30001);

    let backends = |endpoints: Vec<Endpoint>, frontend: Frontend, base: u32| -> Vec<u8> {
        let entry = ServiceEntry { external_local: true, ..service(endpoints) };
        let rules = render(&entry);
        let slots = rules.slots.range(Slot { frontend, index: base }..Slot { frontend, index: base + 9 });
        slots.map(|(_, to)| octets(to.ip())[3]).collect()
    };

    for (endpoints, all, local) in [
        (vec![endpoint(1, true), terminating(2, true, true)], vec![1], vec![1]),
        (
            vec![terminating(1, true, true), terminating(2, false, true), terminating(3, true, false)],
            vec![1, 2],
            vec![1],
        ),
        (vec![terminating(1, true, true), endpoint(2, false)], vec![2], vec![1]),
        (vec![terminating(1, true, false), starting(2)], vec![], vec![]),
    ] {
        assert_eq!(backends(endpoints.clone(), cluster, 0), all, "{endpoints:?}");
        assert_eq!(backends(endpoints.clone(), node, LOCAL_BASE), local, "{endpoints:?}");
    }
}

#[test]
fn each_family_has_its_own_frontends_and_endpoints() {
    let mut both = service(vec![endpoint(1, true)]);
    both.cluster_ips.push("fd00:96::1".parse().unwrap());
    both.ports[0].endpoints.push(Endpoint { ip: "fd00:244::1".parse().unwrap(), ..endpoint(1, true) });
    let rules = render_service(&both, IpFamily::V6, Some(RESOLVER));
    let ends: Vec<String> = rules.slots.iter().map(|(slot, to)| format!("{:?} {to}", slot.frontend.address)).collect();
    assert_eq!(ends, ["None [fd00:244::1]:8080", "Some(fd00:96::1) [fd00:244::1]:8080"]);
    // A single-stack Service has no ports in the other family, not even rejecting ones.
    both.cluster_ips.pop();
    assert_eq!(render_service(&both, IpFamily::V6, None), Ruleset::default());
}

#[test]
fn source_ranges_restrict_only_load_balancer_ips() {
    let mut balanced = service(vec![endpoint(1, true)]);
    balanced.balanced_ips = vec!["192.0.2.200".parse().unwrap(), "fd00::200".parse().unwrap()];
    let lb_frontend = tcp_frontend(Some("192.0.2.200"), 80);
    assert_eq!(chain(&balanced, lb_frontend, Side::Inside), "lb-ext-1");
    assert!(render(&balanced).source_ranges.is_empty());

    balanced.sources = vec!["198.51.100.7/24".parse().unwrap(), "fd00::/8".parse().unwrap()];
    let rules = render(&balanced);
    assert!(rules.members.contains(&AddressEntry::Served("192.0.2.200".parse().unwrap())));
    let guards: Vec<_> =
        rules.source_ranges.iter().map(|(frontend, sources)| (*frontend, sources.first().copied())).collect();
    let clients: Option<ipnet::IpNet> = "198.51.100.0/24".parse().ok();
    assert_eq!(guards, [(lb_frontend, clients)], "ClusterIPs, external IPs and node ports are not restricted");
}

#[test]
fn topology_hints_do_not_restrict_local_traffic() {
    let mut near = service(vec![Endpoint { far: true, ..endpoint(1, true) }, endpoint(2, false)]);
    near.external_local = true;
    let cluster = tcp_frontend(Some("10.96.1.1"), 80);
    let slot_count =
        |frontend: Frontend, rules: &Ruleset| rules.slots.keys().filter(|slot| slot.frontend == frontend).count();
    assert_eq!(slot_count(cluster, &render(&near)), 1);
    assert_eq!(chain(&near, tcp_frontend(None, 30001), Side::Outside), "np-local-1");
}
