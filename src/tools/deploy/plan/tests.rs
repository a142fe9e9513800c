mod changes;
mod upgrade;

use super::*;
use crate::input::{Binary, LocalState};
use crate::observe::{HostFacts, InstalledBinary, NodeState};
use crate::remote::paths;
use crate::unit::SYSTEMD_UNIT;
use raftsman_config::{ClusterFile, HostConfig};

/// `mN` is a master at 192.0.2.N, and `nN` a node at 192.0.2.1N.
fn file(hosts: &str, settings: &str) -> ClusterFile {
    let entry = |name: &str| {
        let (role, prefix) = if name.starts_with('m') { ("master", "") } else { ("node", "1") };
        format!("- {{ name: {name}, address: 192.0.2.{prefix}{}, roles: [{role}] }}\n", &name[1..])
    };
    let hosts: String = hosts.split(' ').map(entry).collect();
    serde_yaml::from_str(&format!("cluster: prod\nhosts:\n{hosts}{settings}")).unwrap()
}

fn empty_machine(host: &HostEntry) -> HostFacts {
    HostFacts {
        machine: host.name.clone(),
        architecture: "x86_64".to_owned(),
        kernel: "6.1.0-18-amd64".to_owned(),
        has_systemd: true,
        addresses: vec![host.address],
        data_free: 1 << 40,
        binary_free: 1 << 40,
        ..HostFacts::default()
    }
}

struct Fixture {
    input: Input,
    local: LocalState,
    observed: Observed,
}

impl Fixture {
    fn empty(hosts: &str) -> Self {
        let binary =
            Binary { path: "r".into(), architecture: "x86_64", sha256: "one".to_owned(), size: 9, is_explicit: false };
        let input = Input {
            file: file(hosts, ""),
            base: "".into(),
            binaries: vec![binary],
            manifests: BTreeMap::new(),
            files: Vec::new(),
            overwrite: false,
            sets_raft_profile: false,
        };
        let observed = Observed { cluster_id: "c-1".to_owned(), ..Observed::default() };

        let mut fixture = Self { input, local: LocalState::default(), observed };
        fixture.edit(hosts, "");
        fixture
    }

    /// A healthy cluster that was deployed with this file.
    fn running(hosts: &str, settings: &str) -> Self {
        let mut fixture = Self::empty(hosts);
        fixture.edit(hosts, settings);
        let file = fixture.input.file.clone();

        let mut view = ClusterView::default();
        for host in &file.hosts {
            *fixture.facts(&host.name) = HostFacts {
                config: Some(file.host_config(host, "c-1")),
                deployed_settings: Some(settings::record(&file, host).unwrap()),
                unit: Some(SYSTEMD_UNIT.to_owned()),
                service: Service::Running("one".to_owned()),
                is_enabled: true,
                has_formed: true,
                ..empty_machine(host)
            };
            fixture.binary(&host.name).path = paths::BINARY.to_owned();
            view.inventory.insert(host.name.clone(), host.into());
            if host.roles.contains(&Role::Node) {
                let node = NodeState { is_ready: true, address: Some(host.address), ..NodeState::default() };
                view.nodes.insert(host.name.clone(), node);
            }
        }

        view.members.extend(file.masters().into_iter().map(|MasterAddress { name, id, address }| {
            let address = format!("{address}:6444");
            MemberRow { id, name, address, voter: true, ready: Some(true), ..MemberRow::default() }
        }));

        fixture.observed.view = Some(view);
        fixture
    }

    fn edit(&mut self, hosts: &str, settings: &str) {
        self.input.file = file(hosts, settings);

        let Observed { facts, binaries, leaving, .. } = &mut self.observed;
        for name in facts.keys().filter(|name| !hosts.contains(name.as_str())) {
            leaving.insert(name.clone(), LeavingHost::Configured(Some(paths::BINARY.to_owned())));
        }
        facts.retain(|name, _| !leaving.contains_key(name));

        for host in &self.input.file.hosts {
            facts.entry(host.name.clone()).or_insert_with(|| empty_machine(host));
            binaries.entry(host.name.clone()).or_insert_with(|| HostBinary {
                path: paths::STAGED_BINARY.to_owned(),
                sha256: "one".to_owned(),
                version: "v1".to_owned(),
                unit: SYSTEMD_UNIT.to_owned(),
            });
        }
    }

    fn upgrade(&mut self, hosts: &str) {
        for name in hosts.split(' ') {
            let binary = self.binary(name);
            binary.path = paths::STAGED_BINARY.to_owned();
            binary.sha256 = "two".to_owned();
        }
    }

    fn facts(&mut self, name: &str) -> &mut HostFacts {
        self.observed.facts.get_mut(name).unwrap()
    }

    fn config(&mut self, name: &str) -> &mut HostConfig {
        self.facts(name).config.as_mut().unwrap()
    }

    fn binary(&mut self, name: &str) -> &mut HostBinary {
        self.observed.binaries.get_mut(name).unwrap()
    }

    fn view(&mut self) -> &mut ClusterView {
        self.observed.view.as_mut().unwrap()
    }

    fn try_plan(&self) -> Result<Plan, Vec<Problem>> {
        let problems = check_hosts(&self.input, &self.local, &self.observed.facts);
        if problems.is_empty() { plan(&self.input, &self.observed) } else { Err(problems) }
    }

    fn lines(&self) -> Vec<String> {
        self.try_plan().unwrap().steps.iter().flat_map(Step::describe).collect()
    }

    fn change(&self, name: &str) -> HostChange {
        let plan = self.try_plan().unwrap();
        plan.steps.iter().flat_map(Step::changes).find(|change| change.name() == name).unwrap().clone()
    }

    fn port_warnings(&self) -> Vec<String> {
        let warnings = self.try_plan().unwrap().warnings;
        warnings.iter().filter_map(|warning| Some(warning.split_once(" is in use")?.0.to_owned())).collect()
    }

    fn problems(&self) -> Vec<String> {
        self.try_plan().unwrap_err().iter().map(|problem| format!("{}: {}", problem.host, problem.cause)).collect()
    }
}

#[test]
fn new_cluster_gets_manifests_then_masters_then_nodes() {
    let mut fixture = Fixture::empty("n1 m1");
    fixture.input.manifests.insert("a.yaml".to_owned(), String::new());
    assert_eq!(fixture.try_plan().unwrap().new_cluster.as_deref(), Some("c-1"));

    let expected = [
        "m1: update manifests (write a.yaml)",
        "m1: start (master, v1)",
        "m1: wait until ready",
        "m1, n1: record as managed",
        "n1: start (node, v1)",
        "n1: wait until ready",
    ];
    assert_eq!(fixture.lines(), expected);
}

#[test]
fn matching_cluster_needs_nothing_even_if_the_file_is_reordered() {
    let mut fixture = Fixture::running("m1 m2 m3 n1", "");
    fixture.edit("n1 m3 m1 m2", "");
    assert_eq!(fixture.try_plan(), Ok(Plan::default()));
}

#[test]
fn every_unsuitable_host_is_reported() {
    let mut fixture = Fixture::empty("m1 m2 m3 n1 n2 n3");
    let m1 = fixture.facts("m1");
    m1.kernel = "5.4.0".to_owned();
    m1.has_systemd = false;
    m1.missing_features = vec!["veth".to_owned()];

    let m2 = fixture.facts("m2");
    m2.clock_skew = -31;
    m2.listening_ports = vec![6444, 6445];
    m2.data_free = 5 << 20;

    fixture.facts("m3").architecture = "aarch64".to_owned();
    fixture.facts("m3").has_data = true;
    fixture.facts("n1").missing_features = vec!["veth".to_owned()];
    fixture.facts("n1").ca_certificate = Some("other".to_owned());
    fixture.facts("n1").installed = Some(InstalledBinary { version: "raftsman 99.0.0".into(), ..Default::default() });
    *fixture.facts("n3") = fixture.facts("n2").clone();

    let expected = [
        "m1: runs Linux 5.4.0",
        "m1: does not run systemd",
        "m2: its clock is 31 s behind this machine's",
        "m2: TCP port 6444 is in use",
        "m2: /var/lib/raftsman has 5 MiB free",
        "m3: its CPU is aarch64, but the binary is for x86_64",
        "m3: has data in /var/lib/raftsman but no configuration",
        "n1: the kernel lacks veth",
        "n1: has raftsman 99.0.0, which is newer than this one",
        "n1: has a pki directory with keys of an unknown CA, but no configuration",
        "n2: is the same machine as n3",
        "n3: is the same machine as n2",
        "n3: has no address 192.0.2.13, only 192.0.2.12",
    ];
    assert_eq!(fixture.problems(), expected);
}

#[test]
fn backups_of_volumes_need_restic_on_every_host() {
    let mut fixture = Fixture::empty("m1 n1 n2");
    fixture.edit("m1 n1 n2", "backup: { volumes: true }\n");
    fixture.facts("m1").restic = "0.14.0".to_owned();
    fixture.facts("n1").restic = "0.9.6".to_owned();

    let expected = ["n1", "n2"].map(|host| format!("{host}: lacks restic 0.14 or newer, which backup.volumes needs"));
    assert_eq!(fixture.problems(), expected);
}

#[test]
fn another_commit_of_this_release_is_not_newer() {
    let mut fixture = Fixture::running("m1", "");
    let version = format!("raftsman {}+ffffffff", version::RELEASE);
    fixture.facts("m1").installed = Some(InstalledBinary { version, ..Default::default() });

    assert_eq!(check_hosts(&fixture.input, &fixture.local, &fixture.observed.facts), []);
}

#[test]
fn trial_build_is_a_warning() {
    let warnings = |version: &str| {
        let mut fixture = Fixture::running("m1 n1", "");
        fixture.binary("n1").version = version.to_owned();

        plan(&fixture.input, &fixture.observed).unwrap().warnings.join("\n")
    };

    assert!(warnings("raftsman 0.2.0+1a2b3c4d.trial").starts_with("raftsman 0.2.0+1a2b3c4d.trial is a trial build."));
    assert_eq!(warnings("raftsman 0.2.0+1a2b3c4d"), "");
}

#[test]
fn optional_port_in_use_on_a_node_is_a_warning() {
    let mut fixture = Fixture::empty("m1 n1");
    fixture.facts("m1").listening_ports = vec![10249, 10250, 10256];
    fixture.facts("n1").listening_ports = vec![10249, 10250, 10256];
    assert_eq!(fixture.port_warnings(), ["n1: TCP port 10250", "n1: TCP port 10256", "n1: TCP port 10249"]);
    fixture.edit("m1 n1", "kubelet: { port: 0, proxyHealthzPort: 10257 }");
    assert_eq!(fixture.port_warnings(), ["n1: TCP port 10249"]);
    let warnings = fixture.try_plan().unwrap().warnings;
    assert!(warnings.iter().any(|it| it.ends_with("or change kubelet.proxyMetricsBindAddress")), "{warnings:?}");
}

#[test]
fn running_node_is_warned_only_of_ports_that_are_not_its_own() {
    let mut fixture = Fixture::running("m1 n1", "");
    fixture.facts("n1").listening_ports = vec![6445, 9000, 10250];
    assert!(fixture.port_warnings().is_empty());
    fixture.edit("m1 n1", "kubelet: { proxyHealthzPort: 9000 }");
    assert_eq!(fixture.port_warnings(), ["n1: TCP port 9000"]);
}

#[test]
fn port_of_replicated_volumes_is_checked_on_new_nodes() {
    let mut fixture = Fixture::running("m1 n1", "");
    fixture.edit("m1 n1 n2", "");
    for name in ["m1", "n1", "n2"] {
        fixture.facts(name).listening_ports = vec![6442];
    }

    assert_eq!(fixture.port_warnings(), ["n2: TCP port 6442"]);
}

#[test]
fn a_node_needs_one_of_the_two_ports_of_its_resolver() {
    let mut fixture = Fixture::running("m1 n1", "");
    fixture.facts("m1").wildcard_ports = vec![53, 10053];
    fixture.facts("n1").wildcard_ports = vec![53];
    fixture.facts("n1").listening_ports = vec![53, 10053];
    assert!(fixture.port_warnings().is_empty());

    fixture.facts("n1").wildcard_ports.push(10053);
    assert_eq!(fixture.problems(), ["n1: cluster DNS needs port 53 or 10053, and both are in use on all addresses"]);
}

#[test]
fn udp_port_of_the_backend_is_checked_on_new_nodes() {
    let with_backend = |backend: &str| {
        let settings = format!("network: {{ backend: {backend} }}");
        let mut fixture = Fixture::running("m1 n1", &settings);
        fixture.edit("m1 n1 n2", &settings);
        for name in ["m1", "n1", "n2"] {
            fixture.facts(name).bound_udp_ports = vec![8472, 51820, 51821];
        }
        fixture
    };

    assert!(with_backend("host-gw").port_warnings().is_empty());
    assert_eq!(with_backend("vxlan").port_warnings(), ["n2: UDP port 8472"]);
    assert_eq!(with_backend("wireguard").problems(), ["n2: UDP port 51820 is in use"]);
    assert_eq!(with_backend("tunnel").problems(), ["n2: UDP port 51821 is in use"]);

    let mut detected = with_backend("null");
    let backend = raftsman_config::BackendName::Tunnel;
    detected.observed.network =
        Some(raftsman_config::DetectedNetwork { backend, mtu: None, node_load_balancer: false });
    assert_eq!(detected.problems(), ["n2: UDP port 51821 is in use"]);
}

#[test]
fn hosts_and_local_ca_must_be_of_one_cluster() {
    let mut fixture = Fixture::running("m1 m2 m3", "");
    fixture.config("m3").cluster_id = "c-2".to_owned();
    assert_eq!(fixture.problems(), ["m3: belongs to another cluster prod (c-2)"]);
    let mut fixture = Fixture::running("m1", "");
    fixture.local.cluster_id = Some("c-9".to_owned());
    assert_eq!(fixture.problems(), ["m1: belongs to cluster prod (c-1), but the local CA is that of c-9"]);
}

#[test]
fn nodes_never_get_an_empty_cluster() {
    let mut fixture = Fixture::running("m1 n1", "");
    fixture.observed.view = None;
    fixture.facts("m1").config = None;
    assert_eq!(fixture.problems(), ["n1: belongs to a cluster of which no master is in the file"]);
}

#[test]
fn interrupted_creation_keeps_the_founders_ids() {
    let mut fixture = Fixture::running("m1 m2 m3", "");
    fixture.observed.view = None;
    *fixture.facts("m3") = empty_machine(&fixture.input.file.hosts[2]);
    assert_eq!(fixture.lines(), ["wait for a quorum, then plan the rest"], "a formed cluster gets no new founder");
    fixture.observed.facts.values_mut().for_each(|facts| facts.has_formed = false);
    fixture.edit("m3 m1 m2", "");
    let plan = fixture.try_plan().unwrap();
    let m3 = fixture.change("m3").config;
    assert!(plan.is_partial && plan.new_cluster.is_none());
    assert_eq!((m3.own_master().unwrap().id, m3.joined), (3, false));
}

#[test]
fn without_a_quorum_serving_masters_are_not_restarted() {
    let mut fixture = Fixture::running("m1 m2 m3", "");
    fixture.observed.view = None;
    fixture.upgrade("m1 m2 m3");
    fixture.facts("m1").listening_ports = vec![6444];
    fixture.facts("m2").service = Service::Stopped;
    let expected =
        ["m2: start (binary: v1, not running)", "m3: start (binary: v1)", "wait for a quorum, then plan the rest"];
    assert_eq!(fixture.lines(), expected);
}

#[test]
fn upgrades_masters_first_and_adds_before_it_removes() {
    let mut fixture = Fixture::running("n1 n2 m1 m2 m3", "");
    fixture.edit("n1 n3 m2 m3 m4", "");
    fixture.upgrade("n1 m2 m3");

    let expected = [
        "m4, n3: record as managed",
        "m2: restart (binary: v1)",
        "m3: restart (binary: v1)",
        "m4: add (master, v1)",
        "n1: restart (binary: v1)",
        "n3: add (node, v1)",
        "n3: wait until ready",
        "m1: remove (remove member 1, reset the machine)",
        "n2: remove (drain, revoke and delete the Node, reset the machine)",
    ];

    fixture.config("m2").masters.reverse();
    assert_eq!(fixture.lines(), expected);
    assert_eq!(fixture.change("m2").config.own_master().unwrap().id, 2);
    assert!(fixture.change("m4").config.joined && !fixture.change("m2").is_new);
}

#[test]
fn rerun_stops_at_the_host_that_did_not_come_back() {
    let mut fixture = Fixture::running("m1 n1 n2", "");
    fixture.upgrade("n1");
    fixture.view().nodes.get_mut("n2").unwrap().is_ready = false;
    assert_eq!(fixture.lines(), ["n2: wait until ready", "n1: restart (binary: v1)"]);
    fixture.facts("n2").restart_pending = true;
    assert_eq!(fixture.lines(), ["n2: start (interrupted update)", "n2: wait until ready", "n1: restart (binary: v1)"]);
}

#[test]
fn unreachable_host_is_removed_only_when_dead_and_then_first() {
    let mut fixture = Fixture::running("m1 m2 m3", "");
    fixture.edit("m1 m2 m4", "");
    fixture.observed.leaving.insert("m3".to_owned(), LeavingHost::Unreachable(Problem::new("m3", "no route", "")));
    assert_eq!(fixture.problems(), ["m3: is to be removed and still runs, but no route"]);
    fixture.view().members[2].ready = None;
    let lines = fixture.lines();
    assert!(lines[1].starts_with("m3: remove (remove member 3, leave the machine alone"), "{lines:?}");
    assert_eq!(lines[2], "m4: add (master, v1)");
}

#[test]
fn hosts_that_were_never_deployed_are_not_removed() {
    let mut fixture = Fixture::running("m1", "");
    fixture.view().nodes.insert("n9".to_owned(), NodeState::default());
    let plan = fixture.try_plan().unwrap();
    assert!(plan.steps.is_empty() && plan.warnings[0].starts_with("node n9 has never been"), "{plan:?}");
}

#[test]
fn removed_member_does_not_return_with_its_old_data() {
    let mut fixture = Fixture::running("m1 m2 m3", "");
    fixture.view().members.pop();
    assert_eq!(fixture.problems(), ["m3: is configured as a master, but is no longer a member"]);
}

#[test]
fn settings_follow_the_file_and_host_additions_stay() {
    let mut fixture = Fixture::running("m1 n1", "kubelet: { maxPods: 50, allowedUnsafeSysctls: [a.b] }");
    fixture.config("n1").pod_pids_limit = Some(100);
    fixture.edit("m1 n1", "kubelet: { evictionHard: { memory.available: 1Gi } }");
    assert_eq!(fixture.lines(), ["n1: restart (kubelet.allowedUnsafeSysctls, kubelet.evictionHard, kubelet.maxPods)"]);
    let config = fixture.change("n1").config;
    assert_eq!((config.pod_pids_limit, config.kubelet.max_pods), (Some(100), None));
    assert_eq!(config.kubelet.allowed_unsafe_sysctls, Some(Vec::new()), "0.2.0 allows all sysctls if it is unset");
    assert_eq!(fixture.try_plan().unwrap().warnings, ["n1 keeps settings that the cluster file lacks: podPidsLimit"]);
}

#[test]
fn edits_need_overwrite_and_cidrs_never_change() {
    let mut fixture = Fixture::running("m1", "timing: { nodeGraceSeconds: 5 }");
    fixture.config("m1").timing.node_grace_seconds = Some(40);
    assert_eq!(fixture.problems(), ["m1: config.yaml was edited and differs from the file in timing.nodeGraceSeconds"]);
    fixture.input.overwrite = true;
    assert_eq!(fixture.lines(), ["m1: restart (timing.nodeGraceSeconds)"]);
    fixture.edit("m1", "network: { podCidr: 10.1.0.0/16 }");
    assert_eq!(fixture.problems(), [r#"m1: network.podCidr cannot change from "10.244.0.0/16" to "10.1.0.0/16""#]);
}

#[test]
fn packaged_host_is_adopted_without_a_restart() {
    let mut fixture = Fixture::running("m1", "");
    fixture.view().inventory.clear();
    fixture.binary("m1").path = paths::PACKAGED_BINARY.to_owned();
    fixture.config("m1").kubelet = Default::default();
    fixture.config("m1").pki.dir = "/var/lib/raftsman/pki".into();
    fixture.facts("m1").unit = None;
    fixture.facts("m1").deployed_settings = None;
    assert_eq!(fixture.lines(), ["m1: record as managed", "m1: update without a restart (record its settings)"]);
    assert!(!fixture.change("m1").write_config);
    fixture.upgrade("m1");
    assert!(fixture.change("m1").unit.unwrap().contains("ExecStart=/usr/local/bin/raftsman "));
}

#[test]
fn only_changed_manifests_are_copied() {
    let mut fixture = Fixture::running("m1 n1", "");
    fixture.input.manifests = ["same", "changed"].map(|path| (path.to_owned(), path.to_owned())).into();
    fixture.facts("m1").manifests = ["same", "changed", "gone"].map(|path| (path.to_owned(), sha256(b"same"))).into();
    assert_eq!(fixture.lines(), ["m1: update manifests (write changed, delete gone)"]);
}

#[test]
fn node_cannot_have_a_restricted_label_removed() {
    let mut fixture = Fixture::running("m1 n1", "");
    let labels = ["zone", "node-restriction.kubernetes.io/untrusted"].map(|key| (key.to_owned(), "a".to_owned()));
    let mut deployed = fixture.input.file.hosts[1].clone();
    deployed.labels = labels.into();
    fixture.facts("n1").deployed_settings = Some(settings::record(&fixture.input.file, &deployed).unwrap());
    fixture.config("n1").node_labels = deployed.labels;
    assert_eq!(fixture.change("n1").removed_labels, ["zone"]);
}

#[test]
fn used_ca_does_not_create_a_second_cluster() {
    let mut fixture = Fixture::empty("m1");
    fixture.local.is_used = true;
    assert!(fixture.problems()[0].starts_with("prod: the local CA belongs to a cluster that has run"));
    let mut fixture = Fixture::running("m1", "");
    fixture.local.is_used = true;
    assert_eq!(fixture.try_plan(), Ok(Plan::default()));
}

#[test]
fn half_installed_master_does_not_become_a_node_with_the_ca_key() {
    let mut fixture = Fixture::empty("m1 n1");
    fixture.local.ca_certificate = Some("ca".to_owned());
    for facts in fixture.observed.facts.values_mut() {
        facts.ca_certificate = Some("ca".to_owned());
        facts.has_ca_key = true;
    }
    assert_eq!(fixture.problems(), ["n1: has the CA's key, which only masters may have"]);
}

#[test]
fn ready_masters_restart_one_at_a_time_whatever_systemd_reports() {
    let mut fixture = Fixture::running("m1 m2 m3", "");
    fixture.facts("m1").service = Service::Changing;
    fixture.facts("m2").service = Service::Changing;
    assert!(matches!(fixture.try_plan().unwrap().steps[..], [Step::RollMasters(_)]));
}

#[test]
fn manifests_are_copied_after_the_masters_have_restarted() {
    let mut fixture = Fixture::running("m1 m2", "");
    fixture.input.manifests.insert("a.yaml".to_owned(), String::new());
    fixture.upgrade("m1 m2");

    assert!(matches!(fixture.try_plan().unwrap().steps[..], [Step::RollMasters(_), Step::CopyManifests(_)]));
}
