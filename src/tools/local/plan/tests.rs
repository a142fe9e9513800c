use super::*;
use raftsman_config::Role;
use std::path::Path;

fn cluster(masters: u8, nodes: u8) -> Result<LocalCluster, PlanError> {
    let ranges = choose_ranges(&[])?;
    LocalCluster::plan("local", Path::new("/var/lib/raftsman/local"), "c-1", ranges, masters, nodes)
}

#[test]
fn hosts_keep_the_order_of_the_kubeconfig_when_masters_join_a_tiebreaker() {
    assert!(cluster(1, 1).unwrap().designate_tiebreaker().is_err());
    let mut plan = cluster(3, 1).unwrap();
    plan.designate_tiebreaker().unwrap();
    plan.grow(4, 1).unwrap();
    plan.mark_joined("m4", 4);
    let masters: Vec<_> = plan.hosts_with_role(Role::Master).map(|host| (&*host.name, host.tiebreaker)).collect();
    assert_eq!(masters, [("m1", false), ("m2", false), ("m4", false), ("m3", true)]);
    let servers: Vec<String> = plan.cluster_file().master_servers().into_iter().map(|(name, _)| name).collect();
    assert_eq!(servers, ["m1", "m2", "m4", "m3"]);
}

#[test]
fn default_addresses_are_stable() {
    let plan = cluster(3, 3).unwrap();
    let hosts: Vec<String> =
        plan.hosts.iter().map(|host| format!("{} {}", plan.link_name(host), host.address)).collect();
    let expected = [
        "local-m1 10.89.0.11",
        "local-m2 10.89.0.12",
        "local-m3 10.89.0.13",
        "local-n1 10.89.0.21",
        "local-n2 10.89.0.22",
        "local-n3 10.89.0.23",
    ];
    assert_eq!(hosts, expected);

    assert_eq!(plan.gateway().to_string(), "10.89.0.1");
    let pool = &plan.network.load_balancer.pools[0];
    assert_eq!(pool.addresses[0].to_string(), "10.89.0.200-10.89.0.250");

    let largest = cluster(MAX_MASTERS, MAX_NODES).unwrap();
    assert!(
        largest.hosts.iter().all(|host| largest.network.load_balancer.range_containing(host.address.into()).is_none())
    );

    assert_eq!(plan.network.pod_cidr.to_string(), "10.244.0.0/16");
    assert_eq!(plan.network.service_cidr.to_string(), "10.96.0.0/16");
    assert_eq!(plan.network.cluster_dns_ip().unwrap().to_string(), "10.96.0.10");

    for host in &plan.hosts {
        let config = plan.config(host);
        assert_eq!(config.validate(), Vec::<String>::new());
        assert_eq!(config.masters.len(), 3);
        assert_eq!(config.insecure_registries, ["10.89.0.1"]);
        assert_eq!(config.masters[2].id, 3);
    }
}

#[test]
fn rejects_host_range_overlapping_pods_or_services() {
    let free = choose_ranges(&[]).unwrap();
    let net = |text: &str| text.parse().unwrap();
    for (ranges, expected) in [
        (Ranges { pods: net("10.89.0.0/16"), ..free }, "its pods in 10.89.0.0/16"),
        (Ranges { services: net("10.0.0.0/8"), ..free }, "its Services in 10.0.0.0/8"),
    ] {
        let error = LocalCluster::plan("web", Path::new("/x"), "c-1", ranges, 1, 1).unwrap_err().to_string();
        assert!(error.contains(expected) && error.contains("10.89.0.0/24"), "{error}");
    }
}

#[test]
fn avoids_ranges_in_use() {
    let used: Vec<ipnet::IpNet> =
        ["0.0.0.0/0", "10.89.0.0/23", "10.244.7.0/24", "10.96.0.0/12"].map(|net| net.parse().unwrap()).to_vec();
    let ranges = choose_ranges(&used).unwrap();
    assert_eq!(ranges.hosts.to_string(), "10.89.2.0/24");
    assert_eq!(ranges.pods.to_string(), "10.245.0.0/16");
    assert_eq!(ranges.services.to_string(), "10.112.0.0/16");
    let all = ["10.0.0.0/8".parse().unwrap(), "172.16.0.0/12".parse().unwrap()];
    assert!(choose_ranges(&all).unwrap_err().to_string().contains("hosts"));
}

#[test]
fn dual_stack_assigns_both_families() {
    let ranges = choose_ranges(&[]).unwrap();
    let used = ["::/0", "fd00::/16", "fe80::/64"].map(|net| net.parse().unwrap());
    let second = ranges.with_ipv6(&used).unwrap().ipv6.unwrap();
    assert_eq!(second.hosts.to_string(), "fd01:10:89::/64");

    let plan = LocalCluster::plan("local", Path::new("/x"), "c-1", ranges.with_ipv6(&[]).unwrap(), 1, 1).unwrap();
    assert_eq!(plan.network.pod_cidr.to_string(), "10.244.0.0/16,fd00:10:244::/56");
    assert_eq!(plan.network.service_cidr.to_string(), "10.96.0.0/16,fd00:10:96::/112");
    assert_eq!(plan.ipv6_for(plan.gateway()).unwrap().to_string(), "fd00:10:89::1");
    assert_eq!(plan.network.load_balancer.pools[0].addresses[1].to_string(), "fd00:10:89::200-fd00:10:89::250");

    for host in &plan.hosts {
        assert_eq!(plan.config(host).validate(), Vec::<String>::new());
    }
    assert_eq!(plan.config(&plan.hosts[1]).addresses().to_string(), "10.89.0.21,fd00:10:89::21");

    let text = serde_yaml::to_string(&plan).unwrap();
    assert_eq!(serde_yaml::from_str::<LocalCluster>(&text).unwrap(), plan);

    assert!(
        plan.check_subnets_free(&["fd00:10:89::/48".parse().unwrap()])
            .unwrap_err()
            .to_string()
            .contains("fd00:10:89::/64")
    );
    assert_eq!(ranges.with_ipv6(&plan.ranges()).unwrap().ipv6.unwrap().hosts.to_string(), "fd01:10:89::/64");
}

#[test]
fn reports_range_taken_while_cluster_was_down() {
    let plan = cluster(3, 3).unwrap();
    let used = |net: &str| [net.parse().unwrap()];
    for free in ["0.0.0.0/0", "10.89.1.0/24", "10.90.0.0/16"] {
        plan.check_subnets_free(&used(free)).unwrap();
    }
    for taken in ["10.89.0.0/16", "10.89.0.128/25", "10.89.0.7/32"] {
        let error = plan.check_subnets_free(&used(taken)).unwrap_err().to_string();
        assert!(error.contains("10.89.0.0/24") && error.contains(taken) && error.lines().count() == 1, "{error}");
    }
}

#[test]
fn grows_and_new_masters_are_pending() {
    let mut plan = cluster(3, 1).unwrap();
    let before = plan.hosts.clone();

    plan.grow(3, 3).unwrap();
    assert_eq!(plan.hosts[..4], before[..]);
    assert_eq!(plan.hosts_with_role(Role::Node).count(), 3);

    plan.grow(5, 3).unwrap();
    assert_eq!(plan.pending_masters(), ["m4", "m5"]);
    // Pending masters are absent from the others' configuration.
    assert_eq!(plan.config(&plan.hosts[0]).masters.len(), 3);

    plan.mark_joined("m4", 9);
    let masters = plan.config(&plan.hosts[0]).masters;
    assert_eq!((masters.len(), masters[3].id, masters[3].address.to_string().as_str()), (4, 9, "10.89.0.14"));

    plan.remove("m2");
    assert_eq!(plan.config(&plan.hosts[0]).masters.iter().map(|m| m.id).collect::<Vec<_>>(), [1, 3, 9]);
    plan.grow(5, 3).unwrap();
    assert_eq!(plan.pending_masters(), ["m5", "m2"]);

    assert!(plan.grow(4, 3).unwrap_err().to_string().contains("does not remove hosts"));
    assert!(plan.grow(8, 3).unwrap_err().to_string().contains("--masters 8"));
    assert!(plan.grow(5, 2).unwrap_err().to_string().contains("does not remove hosts"));
    assert!(cluster(0, 1).is_err() && cluster(8, 1).is_err());
}

#[test]
fn rejects_even_number_of_masters() {
    for (masters, expected) in
        [(2, "survives the loss of 0, as 1 would: use 1 or 3"), (4, "loss of 1, as 3 would: use 3 or 5")]
    {
        let error = cluster(masters, 1).unwrap_err().to_string();
        assert!(error.starts_with(&format!("--masters {masters}: ")) && error.contains(expected), "{error}");
    }

    let mut plan = cluster(3, 1).unwrap();
    assert!(plan.resize(4, 1).unwrap_err().to_string().contains("use 3 or 5"));

    // Adding hosts one by one passes through an even count, which `up` then accepts.
    plan.grow(4, 1).unwrap();
    plan.resize(4, 2).unwrap();
    plan.resize(5, 2).unwrap();
    assert!(plan.resize(8, 2).unwrap_err().to_string().contains("1 to 7"));
}

#[test]
fn interface_names_always_fit() {
    for (name, fits) in [("local", true), ("a123456789", true), ("a1234567890", false), ("A", false), ("-a", false)] {
        assert_eq!(check_name(name).is_ok(), fits, "{name}");
    }
    let ranges = choose_ranges(&[]).unwrap();
    let plan = LocalCluster::plan("a123456789", Path::new("/x"), "c", ranges, MAX_MASTERS, MAX_NODES).unwrap();
    assert!(plan.hosts.iter().all(|host| plan.link_name(host).len() <= 15) && plan.bridge_name().len() <= 15);
    let addresses: std::collections::BTreeSet<_> = plan.hosts.iter().map(|host| host.address).collect();
    assert_eq!(addresses.len(), plan.hosts.len());
}

#[test]
fn plan_file_round_trips() {
    let plan = cluster(3, 2).unwrap();
    let text = serde_yaml::to_string(&plan).unwrap();
    assert_eq!(serde_yaml::from_str::<LocalCluster>(&text).unwrap(), plan);
}

#[test]
fn only_masters_certificates_name_the_virtual_ip() {
    let plan = cluster(3, 3).unwrap();
    for host in &plan.hosts {
        let has_vip = plan.profile(host).addresses.contains(&plan.vip().into());
        assert_eq!(has_vip, host.role == Role::Master, "{}", host.name);
    }
}

#[test]
fn other_commands_recognize_a_written_plan() {
    let dir = tempfile::tempdir().unwrap();
    let plan = LocalCluster::plan("web", dir.path(), "c-2", choose_ranges(&[]).unwrap(), 1, 1).unwrap();
    crate::command::cluster_dir::write(&plan).unwrap();

    let identity = raftsman_cli::machine::LocalClusterIdentity::read(dir.path()).unwrap();
    let namespace = crate::net::Namespaces::default().path(&plan.link_name(plan.host("n1").unwrap()));

    assert_eq!((identity.name.as_str(), identity.cluster_id.as_str()), ("web", "c-2"));
    assert_eq!(identity.namespace_path("n1"), Some(namespace));
    assert_eq!(identity.namespace_path("n2"), None);
}

#[test]
fn nodes_have_no_thresholds_for_the_disk_that_they_share_with_the_machine() {
    let plan = cluster(1, 1).unwrap();
    let kubelet = plan.config(plan.host("n1").unwrap()).kubelet;

    assert_eq!(Vec::from_iter(kubelet.hard_thresholds().into_keys()), ["memory.available"]);
}
