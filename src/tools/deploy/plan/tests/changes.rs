//! Changes to a running cluster that need a check or an order.

use super::*;
use raftsman_config::{DetectedNetwork, RaftProfile};

#[test]
fn distant_masters_get_wan_unless_the_file_sets_a_profile() {
    let mut fixture = Fixture::empty("m1 m2 m3");
    fixture.observed.network = Some(DetectedNetwork::default());
    assert_eq!(fixture.change("m1").config.timing.raft, RaftProfile::Lan);

    fixture.observed.has_distant_masters = true;
    assert_eq!(fixture.change("m1").config.timing.raft, RaftProfile::Wan);

    fixture.input.sets_raft_profile = true;
    assert_eq!(fixture.change("m1").config.timing.raft, RaftProfile::Lan);
}

#[test]
fn omitted_raft_profile_stays_only_on_a_detected_network() {
    let mut fixture = Fixture::running("m1 m2 m3", "timing: { raft: wan }");
    fixture.edit("m1 m2 m3", "");
    assert_eq!(fixture.change("m1").reasons, ["timing.raft"]);
    assert!(!fixture.try_plan().unwrap().is_partial, "without lease reads, one restart is enough");

    fixture.observed.network = Some(DetectedNetwork::default());
    assert_eq!(fixture.try_plan(), Ok(Plan::default()));
}

#[test]
fn raft_profile_changes_only_while_lease_reads_are_off() {
    let mut fixture = Fixture::running("m1 m2 m3", "timing: { reads: lease }");
    fixture.edit("m1 m2 m3", "timing: { reads: lease, raft: wan }");

    for field in ["timing.reads", "timing.raft", "timing.reads"] {
        for name in ["m1", "m2", "m3"] {
            let change = fixture.change(name);
            assert_eq!(change.reasons, [field]);

            fixture.facts(name).config = Some(change.config);
            fixture.facts(name).deployed_settings = change.settings_record;
        }
    }

    assert_eq!(fixture.try_plan(), Ok(Plan::default()));
}

#[test]
fn raft_profile_waits_for_masters_whose_release_has_lease_reads_by_default() {
    let mut fixture = Fixture::running("m1 m2 m3", "");
    fixture.edit("m1 m2 m3", "timing: { raft: wan }");
    fixture.facts("m3").running_version = Some("raftsman 0.2.0".to_owned());

    let timing = fixture.change("m1").config.timing;

    assert_eq!((timing.raft, timing.lease_reads), (RaftProfile::Lan, Some(false)));
}

#[test]
fn named_file_must_be_on_the_hosts_that_use_it() {
    let mut fixture = Fixture::running("m1 n1", "");
    fixture.edit("m1 n1", "authentication: { tokenFile: /etc/tokens }");

    assert_eq!(fixture.problems(), ["m1: authentication.tokenFile: /etc/tokens is missing or unreadable"]);
}

#[test]
fn vip_changes_within_the_masters_network() {
    let mut fixture = Fixture::running("m1", "vip: 192.0.2.50");
    fixture.facts("m1").networks = vec!["192.0.2.1/24".parse().unwrap()];

    fixture.edit("m1", "vip: 192.0.3.51");
    assert!(address_probes(&fixture.input.file, &fixture.observed.facts).is_err());

    fixture.edit("m1", "vip: 192.0.2.51");
    assert_eq!(address_probes(&fixture.input.file, &fixture.observed.facts).unwrap()["m1"].len(), 1);
    assert_eq!(fixture.lines(), ["m1: restart (vip)"]);
}

#[test]
fn role_change_spares_volumes_and_the_only_master() {
    let mut fixture = Fixture::running("m1 n1", "");
    fixture.view().local_claims.insert("n1".to_owned(), vec!["shop/db".to_owned()]);
    fixture.input.file.hosts[1].roles = vec![Role::Master];
    assert_eq!(fixture.problems(), ["n1: cannot change its roles with the only copy of the volumes shop/db"]);

    fixture.edit("m1 n1 m2", "");
    fixture.input.file.hosts[0].roles = vec![Role::Node];
    assert_eq!(fixture.problems(), ["m1: cannot change its roles without another ready master"]);
}

#[test]
fn routed_pool_is_accepted_with_a_warning() {
    let mut fixture = Fixture::running("m1 n1", "");
    fixture.edit("m1 n1", "network: { loadBalancer: { pools: [{ name: routed, addresses: [198.51.100.0/28] }] } }");

    assert!(address_probes(&fixture.input.file, &fixture.observed.facts).unwrap().is_empty());
    assert!(fixture.try_plan().unwrap().warnings.iter().any(|warning| warning.contains("route it to the nodes")));
}

#[test]
fn host_stays_while_its_replacement_or_another_master_is_unreachable() {
    for (hosts, skipped) in [("m1 m2 m4 n1", "m4"), ("m1 m2 m3 n2", "n2"), ("m1 m2 n1", "m2")] {
        let mut fixture = Fixture::running("m1 m2 m3 n1", "");
        fixture.edit(hosts, "");
        fixture.observed.facts.remove(skipped);

        let steps = fixture.try_plan().unwrap().steps;
        assert!(steps.iter().all(|step| matches!(step, Step::Record(_))), "{steps:?}");
    }
}

#[test]
fn role_change_resets_no_host_that_could_not_be_added_again() {
    let mut fixture = Fixture::running("m1 m2 m3", "");
    fixture.input.file.hosts[2].roles = vec![Role::Node];
    assert!(fixture.try_plan().unwrap().upcoming.iter().any(|step| matches!(step, Step::AddNodes(_))));

    fixture.view().members[1].address = "192.0.2.99:6444".to_owned();
    assert_eq!(fixture.problems(), ["m2: the cluster has a host of this name at 192.0.2.99"]);

    fixture.view().members[1].ready = Some(false);
    assert_eq!(fixture.problems(), ["m3: cannot change its roles while master m2 is not ready"]);
}

#[test]
fn carried_file_never_replaces_the_key_of_the_store() {
    let mut fixture = Fixture::running("m1", "encryption: { resources: [secrets], keyFile: /keys/disk }");
    let key = |content: &str| crate::input::CarriedFile {
        path: "/keys/disk".into(),
        mode: 0o600,
        content: content.to_owned(),
        roles: vec![Role::Master],
    };
    fixture.facts("m1").files.insert("/keys/disk".into(), crate::observe::FileState::from(&key("old")));
    fixture.input.files.push(key("new"));

    assert_eq!(fixture.problems(), ["m1: files: /keys/disk would replace the key of the store"]);
}

#[test]
fn demoted_or_removed_master_loses_the_files_of_masters() {
    let mut fixture = Fixture::running("m1 m2 m3", "");
    for (path, roles) in [("/etc/secret", vec![Role::Master]), ("/etc/shared", vec![Role::Master, Role::Node])] {
        let file = crate::input::CarriedFile { path: path.into(), mode: 0o600, content: String::new(), roles };
        fixture.input.files.push(file);
    }
    let removal = "m3: remove (remove member 3, reset the machine, delete /etc/secret)".to_owned();

    fixture.input.file.hosts[2].roles = vec![Role::Node];
    assert!(fixture.lines().contains(&removal));
    assert_eq!(fixture.try_plan().unwrap().reinstalled_host.as_deref(), Some("m3"));

    fixture.edit("m1 m2", "");
    assert!(fixture.lines().contains(&removal));
}

#[test]
fn node_is_not_upgraded_past_an_unreachable_master() {
    for is_ready in [true, false] {
        let mut fixture = Fixture::running("m1 m2 m3 n1", "");
        fixture.observed.facts.remove("m3");
        fixture.view().members[2].ready = Some(is_ready);
        assert!(fixture.try_plan().is_ok());

        fixture.upgrade("n1");
        assert_eq!(fixture.problems(), ["m3: is an unreachable master, so the cluster cannot be upgraded"]);
    }
}
