use super::data_dir::*;
use super::history::*;
use std::time::Duration;

#[test]
fn a_node_follows_only_its_history_or_a_later_restore() {
    let followed = Lineage { origin: "first".into(), epoch: 5 };

    for (origin, epoch, expected) in [
        ("first", 5, Ok(())),
        ("first", 6, Ok(())),
        ("second", 6, Ok(())),
        ("second", 5, Err(Conflict::OtherOrigin)),
        ("second", 0, Err(Conflict::OtherOrigin)),
        ("first", 0, Err(Conflict::Superseded)),
    ] {
        assert_eq!(may_follow(Some(&followed), origin, epoch), expected, "{origin} {epoch}");
        assert_eq!(may_follow(None, origin, epoch), Ok(()));
    }
}

#[test]
fn a_node_cannot_stop_an_established_cluster() {
    let new = NodeEncounter {
        conflict: Conflict::OtherOrigin,
        own_epoch: 0,
        cluster_age: Some(Duration::ZERO),
        is_only_master: true,
        has_nodes: false,
    };
    assert_eq!(react_to_node(new), Reaction::StopServing);

    for established in [
        NodeEncounter { conflict: Conflict::Superseded, ..new },
        NodeEncounter { own_epoch: 1, ..new },
        NodeEncounter { cluster_age: Some(NEW_CLUSTER_AGE), ..new },
        NodeEncounter { cluster_age: None, ..new },
        NodeEncounter { is_only_master: false, ..new },
        NodeEncounter { has_nodes: true, ..new },
    ] {
        assert_eq!(react_to_node(established), Reaction::Reject, "{established:?}");
    }
}

#[test]
fn only_a_lone_founder_yields_to_an_unknown_master() {
    let own = HistoryState::default();
    let founder = MasterEncounter {
        own,
        has_data: true,
        is_caller_abandoned: false,
        is_only_member: true,
        knows_caller: false,
        other: None,
        grown: None,
    };
    assert_eq!(react_to_master(founder), Reaction::StopServing);

    for encounter in [
        MasterEncounter { own: HistoryState { epoch: 1, ..own }, ..founder },
        MasterEncounter { is_caller_abandoned: true, ..founder },
        MasterEncounter { has_data: false, ..founder },
        MasterEncounter { is_only_member: false, ..founder },
        MasterEncounter { knows_caller: true, ..founder },
    ] {
        assert_eq!(react_to_master(encounter), Reaction::Reject, "{encounter:?}");
    }
}

#[test]
fn exactly_one_of_two_epochs_keeps_serving() {
    let react = |own, other| {
        react_to_master(MasterEncounter {
            own,
            has_data: true,
            is_caller_abandoned: false,
            is_only_member: false,
            knows_caller: true,
            other,
            grown: None,
        })
    };
    let healthy = HistoryState { epoch: 0, quorum_since: Some(10), awaits_voters: false };
    let recovered = HistoryState { epoch: 20, quorum_since: Some(21), awaits_voters: true };

    for (winner, loser) in [
        (healthy, recovered),
        (healthy, HistoryState { quorum_since: None, awaits_voters: false, ..recovered }),
        (recovered, HistoryState { quorum_since: None, ..healthy }),
        (recovered, HistoryState { quorum_since: Some(30), ..healthy }),
        (HistoryState { awaits_voters: false, ..recovered }, healthy),
    ] {
        assert_eq!(react(winner, Some(loser)), Reaction::Reject, "{winner:?} {loser:?}");
        assert_eq!(react(loser, Some(winner)), Reaction::StopServing, "{winner:?} {loser:?}");
        assert_eq!(react(loser, None), Reaction::Reject);
        assert_eq!(react(loser, Some(loser)), Reaction::Reject);
    }
}

#[test]
fn masters_yield_to_a_forgotten_member_only_if_it_serves_a_later_epoch() {
    let own = HistoryState { epoch: 0, quorum_since: Some(30), awaits_voters: false };
    let recovered = HistoryState { epoch: 20, quorum_since: Some(21), awaits_voters: true };
    let rolled_back = MasterEncounter {
        own,
        has_data: true,
        is_caller_abandoned: false,
        is_only_member: false,
        knows_caller: false,
        other: None,
        grown: Some(recovered),
    };
    assert_eq!(react_to_master(rolled_back), Reaction::StopServing);

    for encounter in [
        MasterEncounter { grown: None, ..rolled_back },
        MasterEncounter { grown: Some(HistoryState { quorum_since: None, ..recovered }), ..rolled_back },
        MasterEncounter { own: HistoryState { quorum_since: Some(10), ..own }, ..rolled_back },
        MasterEncounter { own: HistoryState { epoch: 25, awaits_voters: true, ..own }, ..rolled_back },
        MasterEncounter { knows_caller: true, ..rolled_back },
    ] {
        assert_eq!(react_to_master(encounter), Reaction::Reject, "{encounter:?}");
    }
}

#[test]
fn a_member_that_lags_or_rejoins_was_not_rolled_back() {
    let forgotten = PeerCall { is_only_member: true, is_rejoining: false, knows_caller: false };

    assert!(proves_rollback(forgotten));
    assert!(!proves_rollback(PeerCall { is_only_member: false, ..forgotten }));
    assert!(!proves_rollback(PeerCall { is_rejoining: true, ..forgotten }));
    assert!(!proves_rollback(PeerCall { knows_caller: true, ..forgotten }));
}

fn owner(host: &str) -> Owner {
    Owner { cluster_id: "c".into(), host: host.into() }
}

fn empty_on(mount_point: &str) -> Observed {
    Observed { stamp: None, mount_point: mount_point.into(), store: StoreDir::Empty }
}

#[test]
fn a_host_tells_a_missing_disk_from_an_emptied_or_replaced_one() {
    let host = owner("m1");
    let first = plan_start(&host, None, &empty_on("/data"), 1).unwrap();
    let original = Observed { stamp: Some(first.record.stamp.clone()), ..empty_on("/data") };
    let restart = |observed: &Observed| plan_start(&host, Some(&first.record), observed, 2);

    assert_eq!(restart(&original), Ok(first.clone()));
    assert_eq!(restart(&empty_on("/")), Err(Refusal::NotMounted("/data".into())));
    assert!(restart(&Observed { mount_point: "/".into(), ..original.clone() }).is_ok(), "moved with its content");
    assert_eq!(plan_start(&owner("m2"), None, &original, 2), Err(Refusal::OtherOwner(host.clone())));

    let emptied = restart(&empty_on("/data")).unwrap();
    assert!(emptied.was_emptied && !first.was_emptied);
    assert_eq!(plan_start(&host, Some(&emptied.record), &original, 3), Err(Refusal::Replaced));

    assert!(!has_changed(&empty_on("/data"), &original), "stamped late");
    assert!(has_changed(&original, &empty_on("/data")));
    assert!(!has_changed(&original, &Observed { store: StoreDir::Populated, ..original.clone() }));
}

#[test]
fn a_missing_store_disk_stops_only_the_master() {
    let host = owner("m1");
    let mounted = Observed { store: StoreDir::MountPoint, ..empty_on("/") };
    let record = plan_start(&host, None, &mounted, 1).unwrap().record;

    let unmounted = Observed { stamp: Some(record.stamp.clone()), ..empty_on("/") };
    let record = plan_start(&host, Some(&record), &unmounted, 2).unwrap().record;

    assert_eq!(may_open_store(&record, StoreDir::Empty), Err(Refusal::StoreNotMounted));
    assert_eq!(may_open_store(&record, StoreDir::MountPoint), Ok(()));
}
