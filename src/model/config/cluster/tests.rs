use super::*;

#[test]
fn example_cluster_files_are_valid() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../cluster-configs");
    for (name, masters) in [
        ("single.yaml", 1),
        ("two-machines.yaml", 3),
        ("three-masters.yaml", 3),
        ("three-zones.yaml", 3),
        ("five-masters.yaml", 5),
    ] {
        let cluster = ClusterFile::read(&dir.join(name)).unwrap();
        assert_eq!(cluster.masters().len(), masters, "{name}");
    }
}

#[test]
fn problems_name_their_field() {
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
fn a_tiebreaker_is_a_master_that_clients_try_last() {
    let text = "
cluster: prod
hosts:
- { name: a, address: 192.0.2.1, roles: [master], tiebreaker: true }
- { name: b, address: 192.0.2.2, roles: [master, node] }
";
    let mut cluster: ClusterFile = serde_yaml::from_str(text).unwrap();
    assert_eq!(cluster.problems(), Vec::<String>::new());
    assert_eq!(cluster.master_servers().into_iter().map(|(name, _)| name).collect::<Vec<_>>(), ["b", "a"]);
    let config = |index: usize| serde_yaml::to_string(&cluster.host_config(&cluster.hosts[index], "c-1")).unwrap();
    assert!(config(0).contains("tiebreaker: true"));
    assert!(!config(1).contains("tiebreaker"), "the default is not written");

    cluster.hosts[1].roles = vec![Role::Node];
    cluster.hosts[1].tiebreaker = true;
    let problems = cluster.problems().join("\n");
    assert!(problems.contains("hosts: every master is a tiebreaker"), "{problems}");
    assert!(problems.contains("hosts[1] (b): tiebreaker: requires the role master"), "{problems}");
}

#[test]
fn master_keeps_explicit_id() {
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

fn cluster_with(masters: usize, address: &str) -> ClusterFile {
    let entry = |n: usize| format!("- {{ name: m{n}, address: 192.0.2.{n}, roles: [master] }}\n");
    let masters: String = (1..=masters).map(entry).collect();
    let text = format!("cluster: prod\nhosts:\n{masters}- {{ name: n1, address: {address}, roles: [node] }}\n");
    serde_yaml::from_str(&text).unwrap()
}

#[test]
fn reports_host_address_in_pod_or_service_cidr() {
    for (address, expected) in [
        ("10.244.3.4", "host \"n1\": its address 10.244.3.4 lies in the range of pods, 10.244.0.0/16"),
        ("10.96.0.9", "range of Services, 10.96.0.0/16: choose another for network.serviceCidr"),
    ] {
        let conflicts = cluster_with(1, address).cidr_conflicts();
        assert!(conflicts.len() == 1 && conflicts[0].contains(expected), "{conflicts:?}");
    }
    assert_eq!(cluster_with(1, "10.245.0.1").cidr_conflicts(), Vec::<String>::new());
}

#[test]
fn warns_about_even_number_of_masters() {
    for (masters, advice) in [
        (1, None),
        (2, Some("2 masters tolerate the same number of failures (0) as 1")),
        (3, None),
        (4, Some("4 masters tolerate the same number of failures (1) as 3")),
    ] {
        let warning = cluster_with(masters, "192.0.2.99").advice();
        assert_eq!(warning.is_some(), advice.is_some(), "{masters}");
        assert!(warning.unwrap_or_default().starts_with(advice.unwrap_or_default()), "{masters}");
    }
}

#[test]
fn rejects_host_address_in_load_balancer_pool() {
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
    assert!(cluster.host_config(&cluster.hosts[1], "-").network.load_balancer.is_empty(), "nodes do not get the pools");
}

#[test]
fn errors_in_cluster_settings_name_their_field() {
    for (setting, expected) in [("timeing: {}", "unknown field `timeing`"), ("ports: { api: x }", "ports.api: ")] {
        let text = format!("cluster: prod\nhosts: []\n{setting}\n");
        let error = serde_yaml::from_str::<ClusterFile>(&text).unwrap_err().to_string();
        assert!(error.contains(expected) && error.contains("line 3"), "{error}");
    }
}

#[test]
fn accepts_dotted_host_names_and_reports_unusable_settings() {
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

    assert_eq!(cluster_with(3, "192.0.2.21").mistakes(), Vec::<String>::new());
}

#[test]
fn ssh_values_cannot_be_options_or_shell_syntax() {
    let text = "
cluster: prod
ssh: { user: 'a;b', port: 0 }
hosts:
- { name: m1, address: 192.0.2.1, roles: [master], ssh: { host: -v } }
- { name: m2, address: 192.0.2.2, roles: [master], ssh: { host: '2001:db8::2', user: me@example.com } }
";
    let problems = serde_yaml::from_str::<ClusterFile>(text).unwrap().problems();
    let fields: Vec<&str> = problems.iter().filter_map(|problem| problem.split(':').next()).collect();
    assert_eq!(fields, ["ssh.user", "ssh.port", "hosts[0].ssh.host"]);
}

#[test]
fn only_nodes_get_kubelet_settings_and_registry_credentials() {
    let mut cluster = cluster_with(1, "192.0.2.9");
    cluster.kubelet.max_pods = Some(50);
    cluster.registries =
        serde_yaml::from_str("configs: { example.com: { auth: { username: a, password: b } } }").unwrap();
    let [master, node] = [0, 1].map(|index| cluster.host_config(&cluster.hosts[index], "c"));
    assert_eq!(node.kubelet, KubeletConfig { max_pods: Some(50), ..KubeletConfig::for_new_host() });
    assert_eq!(node.registries, cluster.registries);
    assert!(master.registries.is_empty() && master.kubelet.max_pods.is_none());
}

#[test]
fn gateway_is_one_line_that_hosts_do_not_receive() {
    let parse = |line: &str| {
        let text = format!("cluster: prod\nhosts: [{{ name: a, address: 192.0.2.1, roles: [master] }}]\n{line}");
        serde_yaml::from_str::<ClusterFile>(&text)
    };
    let without = parse("").unwrap();
    let with = parse("gateway: nginx").unwrap();
    assert_eq!((without.gateway, with.gateway), (None, Some(GatewayClasses::Nginx)));
    assert_eq!(with.host_config(&with.hosts[0], "c-1"), without.host_config(&without.hosts[0], "c-1"));
    assert!(with.manifests_advice().unwrap().contains("--manifest --nginx-class"));
    let error = parse("gateway: traefik").unwrap_err().to_string();
    assert!(error.contains("`default` or `nginx`"), "{error}");
}
