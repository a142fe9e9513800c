use crate::*;

const MINIMAL_CONFIG: &str = "
cluster: local
clusterId: c-1
name: m1
roles: [master]
address: 10.89.0.11
dataDir: /var/lib/raftsman/local/m1
pki: { dir: /var/lib/raftsman/local/m1/pki }
masters:
- { name: m1, id: 1, address: 10.89.0.11 }
";

#[test]
fn minimal_config_gets_defaults() {
    let config: HostConfig = serde_yaml::from_str(MINIMAL_CONFIG).unwrap();
    assert_eq!(config.validate(), Vec::<String>::new());
    assert_eq!(config.ports, Ports { api: 6443, peer: 6444, node: 6445, volumes: 6442 });
    assert_eq!(config.network.kubernetes_ip().unwrap().to_string(), "10.96.0.1");
    assert_eq!(config.network.cluster_dns_ip().unwrap().to_string(), "10.96.0.10");
}

#[test]
fn rejects_unlisted_master_and_duplicate_id() {
    let mut config: HostConfig = serde_yaml::from_str(MINIMAL_CONFIG).unwrap();
    config.name = "m9".to_owned();
    config.masters.push(MasterAddress { name: "m2".to_owned(), ..config.masters[0].clone() });
    let problems = config.validate();
    assert_eq!(problems.len(), 2, "{problems:?}");
    assert!(problems[0].contains("\"m9\""));
    assert!(problems[1].starts_with("masters[1]"));
}

#[test]
fn rejects_unknown_field() {
    let error =
        serde_yaml::from_str::<HostConfig>(&format!("{MINIMAL_CONFIG}\nmaster: true\n")).unwrap_err().to_string();
    assert!(error.contains("master"), "{error}");
}

#[test]
fn lease_reads_take_a_setting_that_no_release_generated() {
    let timing = |text: &str| serde_yaml::from_str::<Timing>(text).unwrap();

    assert_eq!(timing("{}").reads, ReadMode::Quorum);
    assert_eq!(timing("leaseReads: true").reads, ReadMode::Quorum);
    assert_eq!(timing("reads: lease").reads, ReadMode::Lease);

    // 0.2 must load what is written, and keep a user's choice.
    let written = serde_json::to_value(timing("leaseReads: false")).unwrap();
    assert_eq!((written.get("reads"), written.get("leaseReads")), (None, Some(&false.into())));
}

#[test]
fn encrypts_secrets_by_default() {
    let with =
        |encryption: &str| serde_yaml::from_str::<HostConfig>(&format!("{MINIMAL_CONFIG}\nencryption: {encryption}\n"));
    let config: HostConfig = serde_yaml::from_str(MINIMAL_CONFIG).unwrap();
    assert_eq!(config.encryption.group_resources().collect::<Vec<_>>(), [("", "secrets")]);
    assert!(!serde_yaml::to_string(&config).unwrap().contains("encryption"), "the default is not written");
    let config = with("{ resources: [secrets, widgets.example.com], keyFile: /media/stick/disk.key }").unwrap();
    assert_eq!(config.validate(), Vec::<String>::new());
    assert_eq!(config.encryption.group_resources().last(), Some(("example.com", "widgets")));
    assert_eq!(with("{ keyFile: /k }").unwrap().encryption.resources, ["secrets"]);
    let problems = with("{ resources: [Secrets, a..b, apps/v1], keyFile: disk.key }").unwrap().validate();
    assert!(problems.len() == 4 && problems.iter().all(|problem| problem.starts_with("encryption.")), "{problems:?}");
}

#[test]
fn validates_backup_section() {
    let with = |backup: &str| serde_yaml::from_str::<HostConfig>(&format!("{MINIMAL_CONFIG}\nbackup: {backup}\n"));
    let config = with("{ every: 6h, keep: 28, dir: /var/backups/raftsman, passphraseFile: /p }").unwrap();
    assert_eq!(config.validate(), Vec::<String>::new());
    let problems = with("{ every: 6h, keep: 0, dir: backups, passphraseFile: /p }").unwrap().validate();
    assert!(problems.len() == 2 && problems[0].starts_with("backup.keep"), "{problems:?}");
    assert!(with("{ every: often, keep: 1, dir: /b }").unwrap_err().to_string().contains("often"));
}

fn network(text: &str) -> Result<NetworkConfig, String> {
    serde_yaml::from_str(text).map_err(|error| error.to_string())
}

#[test]
fn accepts_single_and_dual_stack_cidrs() {
    let pods = "10.244.0.0/16,fd00:10:244::/56";
    let text = format!("{{ podCidr: '{pods}', serviceCidr: [10.96.0.0/16, 'fd00:10:96::/112'] }}");
    let both = network(&text).unwrap();

    assert_eq!(both.validate(), Vec::<String>::new());
    assert_eq!(both.pod_cidr.to_string(), pods);
    let prefixes: Vec<u8> = both.pod_ranges().iter().map(|(_, prefix)| *prefix).collect();
    assert_eq!(prefixes, [24, 64]);
    assert_eq!(both.kubernetes_ip(), NetworkConfig::default().kubernetes_ip());

    for serialized in [serde_yaml::to_string(&both).unwrap(), serde_json::to_string(&both).unwrap()] {
        assert_eq!(network(&serialized).unwrap(), both, "{serialized}");
    }

    let six = network("{ podCidr: 'fd00:10:244::/56', nodePrefix: 64, serviceCidr: 'fd00:10:96::/112' }").unwrap();
    assert_eq!(six.validate(), Vec::<String>::new());

    let own = network(&text.replace("serviceCidr", "nodePrefix: [25, 72], serviceCidr")).unwrap();
    assert_eq!(own.pod_ranges()[1].1, 72);
}

#[test]
fn single_cidr_serializes_as_scalar() {
    let serialized = serde_json::to_value(NetworkConfig::default()).unwrap();
    assert_eq!(serialized["podCidr"], "10.244.0.0/16");
    assert_eq!(serialized["nodePrefix"], 24);
    assert_eq!(serialized["serviceCidr"], "10.96.0.0/16");
}

#[test]
fn rejects_inconsistent_cidrs() {
    for (text, expected) in [
        (
            "{ podCidr: '10.244.0.0/16,10.245.0.0/16' }",
            "network.podCidr: 10.244.0.0/16,10.245.0.0/16 have the same IP family",
        ),
        ("{ podCidr: '10.244.0.0/16,fd00::/56' }", "must be of the same families"),
        ("{ nodePrefix: '24,64' }", "only one pod CIDR"),
        (
            "{ podCidr: '10.244.0.0/16,fd00::/56', nodePrefix: [24, 48] }",
            "network.nodePrefix: 48 does not divide fd00::/56",
        ),
    ] {
        let problems = network(text).unwrap().validate();
        assert!(problems.iter().any(|problem| problem.contains(expected)), "{text}: {problems:?}");
    }

    for (text, expected) in [
        ("{ podCidr: 10.244.0.0 }", "10.244.0.0"),
        ("{ podCidr: '10.244.0.0/16,fd00::/56,fd01::/56' }", "at most two"),
        ("{ podCidr: [] }", "expected one value"),
        ("{ nodePrefix: 300 }", "300"),
    ] {
        let error = network(text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn node_grace_period_is_written_only_if_it_is_set() {
    let mut config: HostConfig = serde_yaml::from_str(MINIMAL_CONFIG).unwrap();
    assert!(!serde_yaml::to_string(&config).unwrap().contains("nodeGraceSeconds"));
    config.timing.node_grace_seconds = Some(5);
    assert!(serde_yaml::to_string(&config).unwrap().contains("nodeGraceSeconds: 5"));
}
