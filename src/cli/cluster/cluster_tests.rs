#![allow(clippy::unwrap_used)]

use super::*;

#[test]
fn the_files_that_come_with_us_are_sound() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../cluster-configs");
    for (name, masters) in [("single.yaml", 1), ("three-masters.yaml", 3), ("five-masters.yaml", 5)] {
        let cluster = ClusterFile::read(&dir.join(name)).unwrap();
        assert_eq!(cluster.masters().len(), masters, "{name}");
    }
}

#[test]
fn what_is_wrong_is_named_with_its_field() {
    let text = "
cluster: Prod
hosts:
- { name: m1, address: 192.0.2.1, roles: [node] }
- { name: m_2, address: 192.0.2.1, roles: [node] }
";
    let cluster: ClusterFile = serde_yaml::from_str(text).unwrap();
    let problems = cluster.problems().join("\n");
    assert!(problems.contains("cluster: \"Prod\""), "{problems}");
    assert!(problems.contains("hosts: none has the role master"), "{problems}");
    assert!(problems.contains("hosts[1].name"), "{problems}");
    assert!(problems.contains("hosts[1]: name \"m_2\" or address 192.0.2.1"), "{problems}");
}

#[test]
fn a_master_keeps_the_id_it_was_given() {
    let text = "
cluster: prod
hosts:
- { name: a, address: 192.0.2.1, roles: [master], id: 4 }
- { name: b, address: 192.0.2.2, roles: [node] }
- { name: c, address: 192.0.2.3, roles: [master, node] }
";
    let cluster: ClusterFile = serde_yaml::from_str(text).unwrap();
    let ids: Vec<(String, u64)> = cluster.masters().into_iter().map(|m| (m.name, m.id)).collect();
    assert_eq!(ids, [("a".to_owned(), 4), ("c".to_owned(), 2)]);
}

fn of(masters: usize, address: &str) -> ClusterFile {
    let entry = |n: usize| format!("- {{ name: m{n}, address: 192.0.2.{n}, roles: [master] }}\n");
    let masters: String = (1..=masters).map(entry).collect();
    let text = format!("cluster: prod\nhosts:\n{masters}- {{ name: n1, address: {address}, roles: [node] }}\n");
    serde_yaml::from_str(&text).unwrap()
}

#[test]
fn a_host_within_the_pods_or_services_range_is_named_with_the_range() {
    for (address, part) in [
        ("10.244.3.4", "host \"n1\": its address 10.244.3.4 lies in the range of pods, 10.244.0.0/16"),
        ("10.96.0.9", "range of Services, 10.96.0.0/16: choose another for network.serviceCidr"),
    ] {
        let astray = of(1, address).hosts_in_ranges();
        assert!(astray.len() == 1 && astray[0].contains(part), "{astray:?}");
    }
    assert_eq!(of(1, "10.245.0.1").hosts_in_ranges(), Vec::<String>::new());
}

#[test]
fn an_even_number_of_masters_is_advised_against() {
    for (masters, advice) in [
        (1, None),
        (2, Some("2 masters survive the loss of 0, as 1 would")),
        (3, None),
        (4, Some("4 masters survive the loss of 1, as 3 would")),
    ] {
        let said = of(masters, "192.0.2.99").advice();
        assert_eq!(said.is_some(), advice.is_some(), "{masters}");
        assert!(said.unwrap_or_default().starts_with(advice.unwrap_or_default()), "{masters}");
    }
}

#[test]
fn addresses_of_hosts_are_not_given_to_services() {
    let text = "
cluster: prod
network: { loadBalancer: { pools: [192.0.2.2-192.0.2.9] } }
hosts:
- { name: a, address: 192.0.2.1, roles: [master] }
- { name: b, address: 192.0.2.2, roles: [node] }
- { name: c, address: 192.0.2.3, roles: [master, node] }
";
    let cluster: ClusterFile = serde_yaml::from_str(text).unwrap();
    let problems = cluster.problems();
    assert!(problems.iter().any(|problem| problem.starts_with("hosts[1]: ")), "{problems:?}");
    assert_eq!(problems.iter().filter(|problem| problem.contains("192.0.2.3")).count(), 1, "{problems:?}");
    assert!(cluster.host_config(&cluster.hosts[1], "-").network.load_balancer.is_empty(), "nodes need not know");
}

#[test]
fn only_masters_certificates_name_the_virtual_address() {
    let vip: IpAddr = "192.0.2.100".parse().unwrap();
    let cluster = ClusterFile { vip: Some(vip), ..of(1, "192.0.2.21") };
    let named: Vec<bool> = cluster.hosts.iter().map(|host| cluster.profile(host).addresses.contains(&vip)).collect();
    assert_eq!(named, [true, false]);
}

#[test]
fn host_names_may_have_dots_and_unusable_settings_are_named() {
    let text = "
cluster: prod
timing: { nodeGraceSeconds: 0 }
ports: { api: 6444 }
hosts:
- { name: m1.example.org, address: 192.0.2.1, roles: [master], names: [API.example.org, 'https://api'] }
- { name: n1, address: 192.0.2.2, roles: [node], labels: { bad key: x, good: y } }
";
    let cluster: ClusterFile = serde_yaml::from_str(text).unwrap();
    assert!(cluster.problems().iter().all(|problem| !problem.contains("].name")));
    let mistakes = cluster.mistakes();
    let fields: Vec<&str> = mistakes.iter().filter_map(|mistake| mistake.split(':').next()).collect();
    assert_eq!(fields, ["timing.nodeGraceSeconds", "ports", "hosts[0].names", "hosts[1].labels"], "{mistakes:?}");
    assert_eq!(of(3, "192.0.2.21").mistakes(), Vec::<String>::new());
}
