//! Volumes and pods outlive the control plane.

use super::super::{markers::Markers, quorum::RunsWithoutQuorum, volume_data::VolumeDurability};
use super::*;

pub(super) fn marker(released: bool, present: bool) -> VolumeMarker {
    VolumeMarker { name: "marker-1".to_owned(), node: "n1".to_owned(), created: s(100.0), released, present }
}

#[test]
fn only_a_release_or_an_early_disk_failure_explains_a_missing_marker() {
    let check = |second: VolumeMarker, faults: Vec<FaultSpan>| {
        Markers.check(&RunRecord { markers: vec![marker(false, true), second], faults, ..RunRecord::default() })
    };
    let lost = || marker(false, false);

    assert!(check(marker(true, false), vec![]).is_ok());
    assert!(check(lost(), vec![]).unwrap_err().contains("gone from n1"));
    assert!(check(lost(), vec![fault("restore", "m1", 90.0, 110.0)]).is_err());
    assert!(check(lost(), vec![fault("power-cut", "n1", 110.0, 115.0)]).is_ok());
    for (node, at) in [("n2", 110.0), ("n1", 200.0), ("n1", 50.0)] {
        assert!(check(lost(), vec![fault("power-cut", node, at, at + 5.0)]).is_err(), "{node} at {at}");
    }

    assert!(Markers.check(&RunRecord::default()).is_err(), "a run without markers proves nothing");
}

#[test]
fn a_pod_that_freezes_without_quorum_breaks_the_run_unless_nodes_were_hit() {
    let check = |frozen_from: u32, mut faults: Vec<FaultSpan>| {
        faults.push(fault("quorum-loss", "m1", 100.0, 150.0));
        let lines = (0..200).filter(|at| !(frozen_from..152).contains(at)).map(|at| line(f64::from(at), "a"));
        let logs = [("member-0".to_owned(), lines.collect())].into();
        RunsWithoutQuorum.check(&RunRecord { pod_logs: logs, faults, ..RunRecord::default() })
    };
    assert!(check(152, vec![]).unwrap().starts_with("1 outages"));
    assert!(check(130, vec![]).unwrap_err().contains("member-0 stopped at 129.0 s"));
    assert!(check(130, vec![fault("kill", "m2", 110.0, 120.0)]).is_err());
    assert!(check(130, vec![fault("unplug", "n1", 110.0, 160.0)]).unwrap().starts_with("not exercised: 1 outages"));
}

#[test]
fn a_restore_without_a_newer_marker_proves_nothing() {
    let check = |faults: Vec<FaultSpan>| {
        Markers.check(&RunRecord { markers: vec![marker(false, true)], faults, ..RunRecord::default() })
    };
    let late = || fault("restore", "m1", 110.0, 150.0);
    assert!(check(vec![fault("restore", "m1", 90.0, 130.0)]).unwrap().contains("1 newer"));
    assert!(check(vec![late()]).unwrap_err().contains("proves nothing"));
    assert!(check(vec![late(), fault("unplug", "n1", 105.0, 140.0)]).is_ok());
}

#[test]
fn an_outage_in_which_no_member_ran_proves_nothing() {
    let logs = [("member-0".to_owned(), vec![line(1.0, "a")])].into();
    let faults = vec![fault("quorum-loss", "m1", 100.0, 150.0)];
    assert!(RunsWithoutQuorum.check(&RunRecord { pod_logs: logs, faults, ..RunRecord::default() }).is_err());
}

#[test]
fn a_disk_fault_long_ago_does_not_excuse_a_lost_volume() {
    let check = |at: f64| {
        let lines = [(300.0, "x", 900), (320.0, "y", 1)].map(numbered).to_vec();
        let logs = [("owner-0".to_owned(), lines)].into();
        let node_local = ["owner-0".to_owned()].into();
        VolumeDurability.check(&RunRecord {
            pod_logs: logs,
            node_local_identities: node_local,
            faults: vec![fault("power-cut", "n1", at, at + 5.0)],
            ..RunRecord::default()
        })
    };

    assert!(check(300.0).is_ok());
    assert!(check(10.0).unwrap_err().contains("had counted to 900"));
}
