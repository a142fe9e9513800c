use super::*;

const TOO_OLD: &str = "raftsman 0.1.0";
const PREVIOUS: &str = "raftsman 0.2.0+44023c0e";
const CURRENT: &str = concat!("raftsman ", env!("CARGO_PKG_VERSION"), "+1a2b3c4d");

/// A running cluster of m1 and n1, and a binary to install.
fn changing(from: &str, to: &str) -> Fixture {
    let mut fixture = Fixture::running("m1 n1", "");
    fixture.upgrade("m1 n1");
    fixture.input.binaries[0].is_explicit = true;

    for name in ["m1", "n1"] {
        fixture.binary(name).version = to.to_owned();
        fixture.facts(name).running_version = Some(from.to_owned());
        fixture.facts(name).installed = Some(InstalledBinary { version: from.to_owned(), ..Default::default() });
    }
    fixture
}

fn stop(fixture: &mut Fixture, name: &str) {
    fixture.facts(name).service = Service::Stopped;
    fixture.facts(name).running_version = None;
}

fn check(fixture: &Fixture) -> Option<UpgradeCheck> {
    fixture.try_plan().unwrap().upgrade_check
}

#[test]
fn only_an_upgrade_is_checked() {
    assert_eq!(check(&changing(PREVIOUS, CURRENT)), Some(UpgradeCheck::Run { stopped_hosts: Vec::new() }));

    assert_eq!(check(&changing(CURRENT, PREVIOUS)), None, "a rollback");
    assert_eq!(check(&changing(CURRENT, &format!("{CURRENT}.trial"))), None, "another build");
    assert_eq!(check(&changing(PREVIOUS, PREVIOUS)), None, "a change of settings");
}

#[test]
fn host_that_has_the_binary_but_has_not_restarted_is_still_upgraded() {
    let mut fixture = changing(CURRENT, CURRENT);
    fixture.facts("n1").running_version = Some(PREVIOUS.to_owned());

    assert!(matches!(check(&fixture), Some(UpgradeCheck::Run { .. })));
}

#[test]
fn upgrade_that_cannot_be_checked_is_no_all_clear() {
    let mut fixture = changing(PREVIOUS, CURRENT);
    stop(&mut fixture, "m1");
    fixture.observed.view = None;
    assert!(matches!(check(&fixture), Some(UpgradeCheck::Impossible(_))));

    // One stopped host from before the window is no full stop.
    fixture.facts("m1").installed = Some(InstalledBinary { version: TOO_OLD.to_owned(), ..Default::default() });
    assert!(matches!(check(&fixture), Some(UpgradeCheck::Impossible(_))));

    assert!(matches!(check(&changing(CURRENT, "raftsman 99.0.0")), Some(UpgradeCheck::Impossible(_))));
}

#[test]
fn cluster_outside_the_window_upgrades_only_once_all_hosts_and_pods_have_stopped() {
    let refusal = |hosts: &[&str]| [format!("prod: {}", raftsman_cli::check::hosts_too_old(hosts))];
    let mut fixture = changing(TOO_OLD, CURRENT);
    assert_eq!(fixture.problems(), refusal(&["m1", "n1"]));

    stop(&mut fixture, "m1");
    stop(&mut fixture, "n1");
    let view = fixture.observed.view.take();
    fixture.facts("n1").has_running_pods = true;
    assert_eq!(fixture.problems(), refusal(&["n1"]));

    fixture.facts("n1").has_running_pods = false;
    assert_eq!(check(&fixture), Some(UpgradeCheck::AfterFullStop));
    assert!(fixture.change("m1").install_binary);

    // The next plan starts the node, whose Node may still be Ready with its old version.
    *fixture.facts("m1") = changing(CURRENT, CURRENT).facts("m1").clone();
    fixture.observed.view = view;
    assert_eq!(check(&fixture), Some(UpgradeCheck::Run { stopped_hosts: vec!["n1".to_owned()] }));
    assert!(fixture.change("n1").install_binary);
}

#[test]
fn rollback_is_refused_once_the_cluster_level_has_risen() {
    let mut fixture = changing(CURRENT, PREVIOUS);
    fixture.view().members[0].level = Some(4);
    assert_eq!(fixture.lines()[0], format!("m1: restart (binary: {PREVIOUS})"));

    fixture.view().members[0].level = Some(5);
    assert_eq!(fixture.problems(), ["m1: the binary to install is too old for the cluster level"]);

    // A member that never started has no level.
    let silent = MemberRow { level: None, ..fixture.view().members[0].clone() };
    fixture.view().members.push(silent);
    assert_eq!(fixture.problems(), ["m1: the binary to install is too old for the cluster level"]);
}
