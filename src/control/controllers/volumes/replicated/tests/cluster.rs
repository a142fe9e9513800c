//! The controller together with the binder and the pod garbage collector. The tests play the nodes.

use crate::machines::Machines;
use crate::pod_gc::PodGc;
use crate::volumes::{PersistentVolumeController, ReplicatedVolumeController};
use crate::{HeartbeatTable, Heartbeats};
use k8s_openapi::api::core::v1::PersistentVolume;
use raftsman_api::replicated::*;
use raftsman_api::volumes::{DELETE_ORDER, SELECTED_NODE};
use raftsman_config::FencingMode;
use raftsman_reconciler::objects::{self, CLAIMS, NODES, PODS, STORAGE_CLASSES, VOLUMES};
use raftsman_reconciler::testing::Cluster;
use raftsman_state::{Key, level};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const LINEAGE: u64 = 7;

struct Fixture {
    cluster: Cluster,
    heartbeats: Arc<HeartbeatTable>,
}

impl Fixture {
    /// One node in each of `zones`, named n1, n2, …
    fn new(level: u32, zones: &[&str]) -> Self {
        let mut cluster = Cluster::default();
        cluster.state.apply(1, &level::report(&cluster.view(), 1, level, "test").unwrap());
        cluster.state.apply(1, &level::raise(&cluster.view(), &[1], 1).unwrap());

        let storage = NodeStorage { max_size: 10 << 30, ..NodeStorage::default() }.annotation();
        for (index, zone) in zones.iter().enumerate() {
            cluster.put(json!({
                "apiVersion": "v1", "kind": "Node", "spec": {},
                "metadata": {
                    "name": format!("n{}", index + 1),
                    "labels": { "topology.kubernetes.io/zone": zone }, "annotations": { STORAGE_ANNOTATION: storage },
                },
                "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
            }));
        }

        let mut fixture = Self { cluster, heartbeats: Arc::default() };
        fixture.settle();
        fixture
    }

    fn settle(&mut self) {
        let heartbeats: Arc<dyn Heartbeats> = self.heartbeats.clone();
        let fencing_mode = FencingMode::Auto;
        let machines = Machines { heartbeats: heartbeats.clone(), configured_grace_period: None };

        let replication = ReplicatedVolumeController { machines, fencing_mode, creates_class: true };
        let gc = PodGc { terminated_threshold: 0, heartbeats, fencing_deadline: Duration::from_secs(30), fencing_mode };
        self.cluster.settle(&[&replication, &PersistentVolumeController, &gc]);
    }

    fn add_claim(&mut self, change: impl FnOnce(&mut Value)) -> Key {
        let mut claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": { "name": "data", "namespace": "x", "uid": "c", "annotations": { SELECTED_NODE: "n1" } },
            "spec": { "storageClassName": CLASS, "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } },
        });
        change(&mut claim["spec"]);

        self.cluster.put(claim).key.clone()
    }

    fn add_pod(&mut self, name: &str, node: &str) -> Key {
        let volumes = json!([{ "name": "data", "persistentVolumeClaim": { "claimName": "data" } }]);
        let pod = self.cluster.put(json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name, "namespace": "x", "uid": name },
            "spec": { "containers": [], "nodeName": node, "volumes": volumes },
            "status": { "phase": "Running", "startTime": "2026-01-01T00:00:00Z" },
        }));
        self.settle();

        pod.key.clone()
    }

    fn volume_key() -> Key {
        Key::new(&VOLUMES, "", "pvc-c")
    }

    fn record(&self) -> Record {
        Record::of(&objects::get::<PersistentVolume>(&self.cluster.view(), &Self::volume_key()).unwrap().1)
    }

    fn set_reports(&mut self, report: impl Fn(u64) -> CopyReport) {
        let reports: Reports = (1..=3).map(|member| (format!("n{member}"), report(member))).collect();
        let text = json!(reports).to_string();

        self.cluster
            .edit(&Self::volume_key(), |volume| volume["metadata"]["annotations"][REPORTS_ANNOTATION] = text.into());
        self.settle();
    }

    /// n1, n2 and n3 report healthy copies.
    fn report_group(&mut self, epoch: u64, holder: Option<Holder>) {
        let members = (1..=3).map(|id| Member { id, node: format!("n{id}"), is_voter: true, is_leaving: false });
        let group = Group { size: 1 << 30, epoch, holder, membership: 9, members: members.collect() };

        self.set_reports(|member| CopyReport {
            state: CopyState::Running(CopyId { lineage: LINEAGE, member }),
            group: Some(group.clone()),
            is_current: true,
            ..CopyReport::default()
        });
    }

    fn with_bound_claim() -> Self {
        let mut fixture = Self::new(FIRST_LEVEL, &["a", "b", "c"]);
        fixture.add_claim(|_| {});
        fixture.settle();
        fixture.report_group(0, None);

        fixture
    }
}

fn held_by(node: &str, is_revoked: bool) -> Option<Holder> {
    Some(Holder { node: node.to_owned(), is_revoked })
}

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

        let plan = fixture.cluster.step(&PersistentVolumeController, &claim).to_string();
        assert!(plan.contains("ProvisioningFailed") && plan.contains(expected), "{plan}");
        assert!(fixture.cluster.names(&VOLUMES).is_empty());
    }
}

#[test]
fn a_pod_is_released_only_after_its_group_has_released_the_attachment() {
    let mut fixture = Fixture::with_bound_claim();
    let pod = fixture.add_pod("old", "n1");
    fixture.report_group(1, held_by("n1", false));

    fixture.cluster.advance(1000);
    fixture
        .cluster
        .edit(&Key::new(&NODES, "", "n1"), |node| node["status"]["conditions"][0]["status"] = "Unknown".into());
    for second in 0..10 {
        fixture.cluster.advance(1);
        fixture.heartbeats.record("n2", Duration::from_secs(1001 + second));
    }
    fixture.settle();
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
fn a_volume_without_a_record_never_creates_copies() {
    let mut fixture = Fixture::with_bound_claim();
    let storage = NodeStorage { orphans: [("pvc-c".to_owned(), Orphan::default())].into(), ..NodeStorage::default() };
    fixture.cluster.edit(&Key::new(&NODES, "", "n2"), |node| {
        node["metadata"]["annotations"][STORAGE_ANNOTATION] = storage.annotation().into();
    });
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
    fixture.cluster.edit(&Key::new(&NODES, "", "n4"), |node| {
        node["metadata"]["annotations"][STORAGE_ANNOTATION] = storage.annotation().into();
    });
    fixture.settle();

    let group = fixture.record().group;
    let forged = CopyReport {
        state: CopyState::Running(CopyId { lineage: LINEAGE, member: 4 }),
        group: group.clone().map(|group| Group { holder: None, membership: u64::MAX, ..group }),
        ..CopyReport::default()
    };
    fixture.cluster.edit(&Fixture::volume_key(), |volume| {
        let annotation = &mut volume["metadata"]["annotations"][REPORTS_ANNOTATION];
        let mut reports: Reports = serde_json::from_str(annotation.as_str().unwrap()).unwrap();
        reports.insert("n4".to_owned(), forged);
        *annotation = json!(reports).to_string().into();
    });
    fixture.settle();

    assert_eq!(fixture.record().group, group);
}
