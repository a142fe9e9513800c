//! A volume's life, from its claim to its deletion.

use super::fixture::{Fixture, LINEAGE, held_by};
use crate::volumes::VolumeBinder;
use raftsman_api::fencing;
use raftsman_api::replicated::*;
use raftsman_api::volumes::DELETE_ORDER;
use raftsman_reconciler::objects::{CLAIMS, NODES, PODS, STORAGE_CLASSES, VOLUMES};
use raftsman_state::Key;
use serde_json::{Value, json};

#[test]
fn the_class_exists_only_from_level_5() {
    assert!(Fixture::new(4, &[]).cluster.names(&STORAGE_CLASSES).is_empty());
    assert_eq!(Fixture::new(5, &[]).cluster.names(&STORAGE_CLASSES), [CLASS]);
}

#[test]
fn copies_are_spread_over_zones_and_the_claim_waits_for_all() {
    let mut fixture = Fixture::new(FIRST_LEVEL, &["a", "b", "c", "a", "a", "a"]);
    let claim = fixture.add_claim(|_| {});
    fixture.settle();

    assert_eq!(Vec::from_iter(fixture.record().nodes.into_keys()), ["n1", "n2", "n3"]);
    assert_eq!(fixture.record().task, None, "no node has said yet that it holds no copy");
    assert!(fixture.cluster.json(&claim)["spec"]["volumeName"].is_null());

    fixture.report_group(0, None);
    assert_eq!(fixture.cluster.json(&claim)["status"]["phase"], "Bound");
}

#[test]
fn a_claim_that_cannot_be_served_gets_an_event_and_no_volume() {
    for (nodes, field, value, expected) in [
        (2, "volumeMode", json!("Filesystem"), "2 qualify: add a node"),
        (3, "resources", json!({ "requests": { "storage": "11Gi" } }), "too little free disk space"),
        (3, "accessModes", json!(["ReadWriteMany"]), "access mode ReadWriteMany is not supported"),
        (3, "volumeMode", json!("Block"), "volumeMode Block is not supported"),
        (3, "dataSource", json!({ "kind": "VolumeSnapshot", "name": "s" }), "a dataSource is not supported"),
    ] {
        let mut fixture = Fixture::new(FIRST_LEVEL, &["a", "b", "c"][..nodes]);
        let claim = fixture.add_claim(|spec| spec[field] = value);

        let plan = fixture.cluster.step(&VolumeBinder::default(), &claim).to_string();
        assert!(plan.contains("ProvisioningFailed") && plan.contains(expected), "{plan}");
        assert!(fixture.cluster.names(&VOLUMES).is_empty());
    }
}

#[test]
fn a_claim_is_told_why_a_node_cannot_hold_copies() {
    let mut fixture = Fixture::new(FIRST_LEVEL, &["a", "b", "c"]);
    let unsupported = Some("it has no FUSE".to_owned());
    fixture.set_storage("n3", &NodeStorage { max_size: 10 << 30, unsupported, ..NodeStorage::default() });
    let claim = fixture.add_claim(|_| {});

    let plan = fixture.cluster.step(&VolumeBinder::default(), &claim).to_string();
    assert!(plan.contains("node n3 cannot hold copies: it has no FUSE"), "{plan}");
}

#[test]
fn a_pod_is_released_only_after_its_group_has_released_the_attachment() {
    let mut fixture = Fixture::with_bound_claim();
    let pod = fixture.add_pod("old", "n1");
    fixture.report_group(1, held_by("n1", false));

    fixture.lose_node("n1");
    fixture.wait(10);
    assert_eq!(fixture.record().task, None, "the pod has not been evicted");

    fixture.cluster.delete(fixture.cluster.json(&pod), Some(30), None);
    fixture.add_pod("new", "n2");
    assert_eq!(fixture.record().task.unwrap().operation, Operation::Revoke { lineage: LINEAGE, epoch: 1 });

    fixture.report_group(1, held_by("n1", true));
    assert_eq!(fixture.cluster.names(&PODS), ["new", "old"], "its lease may still run");

    fixture.report_group(1, None);
    assert_eq!(fixture.cluster.names(&PODS), ["new"]);
    assert_eq!(
        fixture.record().attachment,
        Some(Attachment { node: "n2".to_owned(), epoch: 2, pods: ["new".to_owned()].into() })
    );
}

#[test]
fn a_pod_with_a_claim_of_another_class_also_waits_for_its_nodes_lease() {
    let mut fixture = Fixture::with_bound_claim();
    fixture.cluster.edit(&Key::new(&NODES, "", "n1"), |node| {
        node["metadata"]["annotations"][fencing::ANNOTATION] = fencing::FREEZE.into();
    });
    fixture.cluster.put(json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": { "name": "disk", "namespace": "x", "uid": "d" }, "spec": { "volumeName": "disk" },
    }));
    fixture.cluster.put(json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": "disk" },
        "spec": {
            "claimRef": { "namespace": "x", "name": "disk", "uid": "d" },
            "csi": { "driver": "disks.example.com", "volumeHandle": "h" },
        },
    }));

    evict_from_lost_node(&mut fixture, json!({ "name": "disk", "persistentVolumeClaim": { "claimName": "disk" } }));
    assert_eq!(fixture.record().task.unwrap().operation, Operation::Revoke { lineage: LINEAGE, epoch: 1 });

    fixture.report_group(1, None);
    fixture.wait(23);
    assert_eq!(fixture.cluster.names(&PODS), ["db"]);

    fixture.wait(1);
    assert!(fixture.cluster.names(&PODS).is_empty());
}

#[test]
fn a_pod_whose_other_data_stays_behind_is_never_released_and_keeps_its_volume_for_six_minutes() {
    let mut fixture = Fixture::with_bound_claim();
    evict_from_lost_node(&mut fixture, json!({ "name": "host", "hostPath": { "path": "/data" } }));

    fixture.wait(349);
    assert_eq!(fixture.record().task, None);

    fixture.wait(1);
    assert_eq!(fixture.record().task.unwrap().operation, Operation::Revoke { lineage: LINEAGE, epoch: 1 });

    fixture.report_group(1, None);
    assert_eq!(fixture.cluster.names(&PODS), ["db"]);
}

/// The fenced pod `db` has the replicated volume and another. It is evicted 10 s after its node's last heartbeat.
fn evict_from_lost_node(fixture: &mut Fixture, other_volume: Value) {
    let pod = fixture.add_pod("db", "n1");
    fixture.cluster.edit(&pod, |pod| {
        pod["spec"]["volumes"].as_array_mut().unwrap().push(other_volume);
        pod["status"]["conditions"] = json!([{ "type": fencing::CONDITION, "status": "True" }]);
    });
    fixture.report_group(1, held_by("n1", false));

    fixture.lose_node("n1");
    fixture.wait(10);
    fixture.cluster.delete(fixture.cluster.json(&pod), Some(30), None);
    fixture.settle();
}

#[test]
fn a_lost_copy_is_replaced_after_ten_minutes_and_events_report_it() {
    let mut fixture = Fixture::new(FIRST_LEVEL, &["a", "b", "c", "a"]);
    fixture.add_claim(|_| {});
    fixture.settle();
    fixture.report_group(0, None);

    fixture.lose_node("n3");
    let plan = fixture.step();
    assert!(plan.contains("VolumeDegraded") && plan.contains("node n3 is not ready"), "{plan}");

    fixture.wait(599);
    assert!(!fixture.record().nodes.contains_key("n4"));

    fixture.wait(1);
    let copy = CopyId { lineage: LINEAGE, member: 4 };
    let empty = CopyReport { state: CopyState::Running(copy), ..CopyReport::default() };
    fixture.edit_reports(|reports| reports.extend([("n4".to_owned(), empty)]));
    assert!(fixture.step().contains("RebuildingCopy"));
    let replacement = Operation::Add { copy, node: "n4".to_owned(), replaces: Some(3) };
    assert_eq!(fixture.record().task.unwrap().operation, replacement);

    let mut group = fixture.record().group.unwrap();
    group.membership += 1;
    group.members[2] = Member { id: 4, node: "n4".to_owned(), is_voter: true, is_leaving: false };
    fixture.edit_reports(|reports| {
        for (_, report) in reports.iter_mut().filter(|(node, _)| *node != "n3") {
            report.group = Some(group.clone());
            report.is_current = true;
        }
    });
    let plan = fixture.step();
    assert!(plan.contains("VolumeHealthy") && plan.contains("n1, n2, n4"), "{plan}");
}

#[test]
fn a_claim_shows_its_new_size_only_once_the_copies_and_the_file_system_have_grown() {
    const SIZE: u64 = 2 << 30;

    let mut fixture = Fixture::with_bound_claim();
    fixture.add_pod("db", "n1");
    fixture.report_group(1, held_by("n1", false));

    let claim = Key::new(&CLAIMS, "x", "data");
    let request = |fixture: &mut Fixture, size: &str| {
        fixture.cluster.edit(&claim, |claim| claim["spec"]["resources"]["requests"]["storage"] = size.into());
        fixture.settle();
    };
    let status = |fixture: &Fixture| {
        let status = &fixture.cluster.json(&claim)["status"];
        json!([status["capacity"]["storage"], status["conditions"][0]["type"]])
    };

    request(&mut fixture, "20Gi");
    assert_eq!(fixture.record().task, None);
    assert!(fixture.record().health.message.contains("has too little free disk space"));

    request(&mut fixture, "2Gi");
    assert_eq!(fixture.record().task.unwrap().operation, Operation::Expand { size: SIZE });
    assert_eq!(status(&fixture), json!(["1Gi", "Resizing"]));

    fixture.edit_reports(|reports| {
        reports.values_mut().flat_map(|report| &mut report.group).for_each(|group| group.size = SIZE);
    });
    fixture.settle();
    assert_eq!(fixture.cluster.json(&Fixture::volume_key())["spec"]["capacity"]["storage"], "2Gi");
    assert_eq!(status(&fixture), json!(["1Gi", "FileSystemResizePending"]));

    // The copies keep their size, so the claim's quota must go on counting it.
    request(&mut fixture, "1100Mi");
    assert_eq!(fixture.cluster.json(&claim)["status"]["allocatedResources"]["storage"], "2Gi");

    for (resize, expected) in
        [(Err("refused".to_owned()), json!(["1Gi", "NodeResizeError"])), (Ok(SIZE), json!(["2Gi", null]))]
    {
        fixture.edit_reports(|reports| reports.get_mut("n1").unwrap().resize = Some(resize));
        fixture.settle();
        assert_eq!(status(&fixture), expected);
    }
}

#[test]
fn an_expansion_is_charged_as_requested_beside_other_resources() {
    let mut fixture = Fixture::with_bound_claim();
    fixture.add_pod("db", "n1");
    fixture.report_group(1, held_by("n1", false));

    let claim = Key::new(&CLAIMS, "x", "data");
    fixture.cluster.edit(&claim, |claim| {
        claim["spec"]["resources"]["requests"]["storage"] = "2G".into();
        claim["status"]["allocatedResources"] = json!({ "example.com/iops": "5" });
    });
    fixture.settle();

    assert_eq!(fixture.record().task.unwrap().operation, Operation::Expand { size: 1908 << 20 });
    let allocated = &fixture.cluster.json(&claim)["status"]["allocatedResources"];
    assert_eq!(*allocated, json!({ "example.com/iops": "5", "storage": "2G" }));
}

#[test]
fn a_failing_expansion_yields_to_a_scrub_and_goes_on_afterwards() {
    const EXPANSION: Operation = Operation::Expand { size: 9 << 30 };

    let mut fixture = Fixture::with_bound_claim();
    let claim = Key::new(&CLAIMS, "x", "data");
    fixture.cluster.edit(&claim, |claim| claim["spec"]["resources"]["requests"]["storage"] = "9Gi".into());
    fixture.settle();

    let finish = |fixture: &mut Fixture, result| {
        let Task { node, operation } = fixture.record().task.unwrap();
        fixture.edit_reports(|reports| reports.get_mut(&node).unwrap().outcome = Some(Outcome { operation, result }));
        fixture.settle();
        fixture.record().task.map(|task| task.operation)
    };

    // n1 has reserved its part, and would have no room for it a second time.
    fixture.set_storage("n1", &NodeStorage { max_size: 2 << 30, ..NodeStorage::default() });
    assert_eq!(finish(&mut fixture, Err("n2 is full".to_owned())), Some(EXPANSION));

    fixture.cluster.advance(8 * 24 * 3600);
    fixture.settle();
    assert!(matches!(fixture.record().task.unwrap().operation, Operation::Scrub { .. }));
    assert_eq!(finish(&mut fixture, Ok(String::new())), Some(EXPANSION));
}

fn with_free_memory(bytes: u64) -> NodeStorage {
    NodeStorage { max_size: 10 << 30, free_memory: Some(bytes), ..NodeStorage::default() }
}

#[test]
fn copies_and_expansions_need_memory() {
    let mut fixture = Fixture::new(FIRST_LEVEL, &["a", "b", "c"]);
    fixture.set_storage("n3", &with_free_memory(60 << 20));
    let claim = fixture.add_claim(|_| {});
    let plan = fixture.cluster.step(&VolumeBinder::default(), &claim).to_string();
    assert!(plan.contains("node n3 has too little memory"), "{plan}");

    for (free, expected) in [(1 << 20, Some(Operation::Expand { size: 2 << 30 })), (0, None)] {
        let mut fixture = Fixture::with_bound_claim();
        fixture.set_storage("n3", &with_free_memory(free));
        fixture.cluster.edit(&claim, |claim| claim["spec"]["resources"]["requests"]["storage"] = "2Gi".into());
        fixture.settle();
        assert_eq!(fixture.record().task.map(|task| task.operation), expected);
    }
}

#[test]
fn a_lost_copy_is_rebuilt_on_its_node_although_that_has_no_memory_for_another() {
    let mut fixture = Fixture::with_bound_claim();
    fixture.set_storage("n3", &with_free_memory(0));
    fixture.edit_reports(|reports| *reports.get_mut("n3").unwrap() = CopyReport::default());
    fixture.settle();

    let join = Operation::Join { lineage: LINEAGE, size: 1 << 30 };
    assert_eq!(fixture.record().task, Some(Task { node: "n3".to_owned(), operation: join }));
}

#[test]
fn only_a_volume_that_is_whole_or_new_needs_memory_for_a_copy() {
    let whole = Fixture::with_bound_claim().record();
    let mut recovered = whole.clone();
    recovered.group.as_mut().unwrap().members.truncate(1);
    let new = Record { is_new: true, ..recovered.clone() };

    let needs_memory = [whole, recovered, new].map(|record| Demand::addition(&record, "n4", 1 << 30).memory > 0);
    assert_eq!(needs_memory, [true, false, true]);
}

#[test]
fn a_retained_volume_keeps_its_copies() {
    let mut fixture = Fixture::with_bound_claim();
    let key = Fixture::volume_key();
    fixture.cluster.edit(&key, |volume| volume["spec"]["persistentVolumeReclaimPolicy"] = "Retain".into());

    fixture.cluster.remove(&Key::new(&CLAIMS, "x", "data"));
    fixture.settle();

    let volume = fixture.cluster.json(&key);
    assert_eq!(volume["status"]["phase"], "Released");
    assert!(volume["metadata"]["annotations"][DELETE_ORDER].is_null());
    assert_eq!((fixture.record().task, fixture.record().health.state), (None, HealthState::Healthy));
}

#[test]
fn a_ready_node_is_left_to_flush_and_detach_before_its_volume_is_deleted() {
    let mut fixture = Fixture::with_bound_claim();
    let pod = fixture.add_pod("job", "n1");
    fixture.report_group(1, held_by("n1", false));

    fixture.cluster.remove(&pod);
    fixture.cluster.remove(&Key::new(&CLAIMS, "x", "data"));
    fixture.settle();
    let order = |fixture: &Fixture| {
        fixture.cluster.json(&Fixture::volume_key())["metadata"]["annotations"][DELETE_ORDER].clone()
    };
    assert_eq!((fixture.record().task, order(&fixture)), (None, Value::Null));

    fixture.report_group(1, None);
    assert_eq!(order(&fixture), "0/c");

    fixture.set_reports(|_| CopyReport::default());
    assert!(fixture.cluster.names(&VOLUMES).is_empty());
}

#[test]
fn an_attached_volume_without_any_copy_is_deleted_once_it_is_not_mounted() {
    let mut fixture = Fixture::with_bound_claim();
    let pod = fixture.add_pod("job", "n1");
    fixture.report_group(1, held_by("n1", false));

    fixture.set_reports(|_| CopyReport { is_mounted: true, ..CopyReport::default() });
    fixture.cluster.remove(&pod);
    fixture.cluster.remove(&Key::new(&CLAIMS, "x", "data"));
    fixture.settle();
    assert_eq!(fixture.cluster.names(&VOLUMES), ["pvc-c"]);

    fixture.set_reports(|_| CopyReport::default());
    assert!(fixture.cluster.names(&VOLUMES).is_empty());
}

#[test]
fn a_malformed_record_is_reported_and_neither_replaced_nor_reclaimed() {
    let mut fixture = Fixture::with_bound_claim();
    let key = Fixture::volume_key();
    let intact = fixture.record().annotation();
    let annotations = |fixture: &Fixture| fixture.cluster.json(&key)["metadata"]["annotations"].clone();

    fixture.cluster.edit(&key, |volume| volume["metadata"]["annotations"][RECORD_ANNOTATION] = "{".into());
    let damaged = annotations(&fixture);
    let plan = fixture.step();
    assert!(plan.contains("MalformedRecord"), "{plan}");
    assert_eq!(annotations(&fixture), damaged);

    fixture.cluster.remove(&Key::new(&CLAIMS, "x", "data"));
    fixture.settle();
    assert_eq!(fixture.cluster.names(&VOLUMES), ["pvc-c"]);
    assert!(annotations(&fixture)[DELETE_ORDER].is_null());

    fixture.cluster.edit(&key, |volume| volume["metadata"]["annotations"][RECORD_ANNOTATION] = intact.as_str().into());
    fixture.settle();
    assert_eq!(annotations(&fixture)[DELETE_ORDER], "0/c");
}

#[test]
fn a_volume_without_a_record_never_creates_copies() {
    let mut fixture = Fixture::with_bound_claim();
    let storage = NodeStorage { orphans: [("pvc-c".to_owned(), Orphan::default())].into(), ..NodeStorage::default() };
    fixture.set_storage("n2", &storage);
    fixture.cluster.edit(&Fixture::volume_key(), |volume| volume["metadata"]["annotations"] = json!({}));
    fixture.settle();

    fixture.set_reports(|_| CopyReport::default());
    assert_eq!((fixture.record().task, fixture.record().health.state), (None, HealthState::Unavailable));

    fixture.report_group(3, None);
    fixture.report_group(3, None);
    assert_eq!((fixture.record().health.state, fixture.record().is_unformatted), (HealthState::Healthy, false));
}

#[test]
fn an_order_to_recover_ends_when_the_quorum_returns() {
    let mut fixture = Fixture::with_bound_claim();
    fixture.set_reports(|member| CopyReport {
        state: CopyState::Running(CopyId { lineage: LINEAGE, member }),
        ..CopyReport::default()
    });

    let accepted_plan = Some("plan".to_owned());
    let order = RecoveryRequest { id: "1".to_owned(), node: "n1".to_owned(), lineage: LINEAGE, accepted_plan };
    fixture.cluster.edit(&Fixture::volume_key(), |volume| {
        volume["metadata"]["annotations"][RECOVERY_ANNOTATION] = json!(order).to_string().into();
    });
    fixture.settle();
    assert_eq!(fixture.record().task.map(|task| task.operation), Some(order.operation()));

    fixture.report_group(0, None);
    assert_ne!(fixture.record().task.map(|task| task.operation), Some(order.operation()));
}

#[test]
fn a_node_that_claims_to_have_an_orphan_cannot_release_an_attachment() {
    let mut fixture = Fixture::new(FIRST_LEVEL, &["a", "b", "c", "a"]);
    fixture.add_claim(|_| {});
    fixture.settle();
    fixture.report_group(0, None);
    fixture.add_pod("db", "n1");
    fixture.report_group(1, held_by("n1", false));

    let storage = NodeStorage { orphans: [("pvc-c".to_owned(), Orphan::default())].into(), ..NodeStorage::default() };
    fixture.set_storage("n4", &storage);
    fixture.settle();

    let group = fixture.record().group;
    let forged = CopyReport {
        state: CopyState::Running(CopyId { lineage: LINEAGE, member: 4 }),
        group: group.clone().map(|group| Group { holder: None, membership: u64::MAX, ..group }),
        ..CopyReport::default()
    };
    fixture.edit_reports(|reports| reports.extend([("n4".to_owned(), forged)]));
    fixture.settle();

    assert_eq!(fixture.record().group, group);
}
