//! The controller together with the binder and the pod garbage collector. The tests play the nodes.

use crate::machines::Machines;
use crate::pod_gc::PodGc;
use crate::volumes::{ReplicatedVolumeController, VolumeBinder};
use crate::{HeartbeatTable, Heartbeats};
use k8s_openapi::api::core::v1::PersistentVolume;
use raftsman_api::replicated::*;
use raftsman_api::volumes::SELECTED_NODE;
use raftsman_config::FencingMode;
use raftsman_reconciler::objects::{self, NODES, VOLUMES};
use raftsman_reconciler::testing::Cluster;
use raftsman_state::{Key, level};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

pub(super) const LINEAGE: u64 = 7;

pub(super) struct Fixture {
    pub cluster: Cluster,
    heartbeats: Arc<HeartbeatTable>,
}

impl Fixture {
    /// One node in each of `zones`, named n1, n2, …
    pub fn new(level: u32, zones: &[&str]) -> Self {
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

    pub fn controller(&self) -> ReplicatedVolumeController {
        let machines = Machines { heartbeats: self.heartbeats.clone(), configured_grace_period: None };

        ReplicatedVolumeController::new(machines, FencingMode::Auto, true)
    }

    /// Plans the volume once. Returns the actions as text.
    pub fn step(&mut self) -> String {
        self.cluster.step(&self.controller(), &Self::volume_key()).to_string()
    }

    pub fn settle(&mut self) {
        let heartbeats: Arc<dyn Heartbeats> = self.heartbeats.clone();
        let fencing_mode = FencingMode::Auto;

        let replication = self.controller();
        let gc = PodGc { terminated_threshold: 0, heartbeats, fencing_deadline: Duration::from_secs(30), fencing_mode };
        self.cluster.settle(&[&replication, &VolumeBinder::default(), &gc]);
    }

    pub fn add_claim(&mut self, change: impl FnOnce(&mut Value)) -> Key {
        let mut claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": { "name": "data", "namespace": "x", "uid": "c", "annotations": { SELECTED_NODE: "n1" } },
            "spec": { "storageClassName": CLASS, "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } },
        });
        change(&mut claim["spec"]);

        self.cluster.put(claim).key.clone()
    }

    pub fn add_pod(&mut self, name: &str, node: &str) -> Key {
        let volumes = json!([{ "name": "data", "persistentVolumeClaim": { "claimName": "data" } }]);
        let pod = self.cluster.put(json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name, "namespace": "x", "uid": name },
            "spec": { "containers": [], "nodeName": node, "volumes": volumes },
            "status": { "phase": "Running", "startTime": "2026-01-01T00:00:00Z" },
        }));
        self.settle();

        pod.key.clone()
    }

    pub fn volume_key() -> Key {
        Key::new(&VOLUMES, "", "pvc-c")
    }

    pub fn record(&self) -> Record {
        Record::of(&objects::get::<PersistentVolume>(&self.cluster.view(), &Self::volume_key()).unwrap().1)
    }

    pub fn edit_reports(&mut self, change: impl FnOnce(&mut Reports)) {
        self.cluster.edit(&Self::volume_key(), |volume| {
            let annotation = &mut volume["metadata"]["annotations"][REPORTS_ANNOTATION];
            let mut reports: Reports = serde_json::from_str(annotation.as_str().unwrap_or("{}")).unwrap();

            change(&mut reports);
            *annotation = json!(reports).to_string().into();
        });
    }

    pub fn set_reports(&mut self, report: impl Fn(u64) -> CopyReport) {
        self.edit_reports(|reports| *reports = (1..=3).map(|member| (format!("n{member}"), report(member))).collect());
        self.settle();
    }

    pub fn set_storage(&mut self, node: &str, storage: &NodeStorage) {
        self.cluster.edit(&Key::new(&NODES, "", node), |node| {
            node["metadata"]["annotations"][STORAGE_ANNOTATION] = storage.annotation().into();
        });
    }

    /// The node sends its last heartbeat, and is marked as lost.
    pub fn lose_node(&mut self, node: &str) {
        self.cluster.advance(1000);
        self.heartbeats.record(node, self.cluster.now().mono);
        self.cluster
            .edit(&Key::new(&NODES, "", node), |node| node["status"]["conditions"][0]["status"] = "Unknown".into());
    }

    /// Time passes, in which the leader hears from n2.
    pub fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.cluster.advance(1);
            self.heartbeats.record("n2", self.cluster.now().mono);
        }
        self.settle();
    }

    /// n1, n2 and n3 report healthy copies.
    pub fn report_group(&mut self, epoch: u64, holder: Option<Holder>) {
        let members = (1..=3).map(|id| Member { id, node: format!("n{id}"), is_voter: true, is_leaving: false });
        let group = Group { size: 1 << 30, epoch, holder, membership: 9, members: members.collect() };

        self.set_reports(|member| CopyReport {
            state: CopyState::Running(CopyId { lineage: LINEAGE, member }),
            group: Some(group.clone()),
            is_current: true,
            ..CopyReport::default()
        });
    }

    pub fn with_bound_claim() -> Self {
        let mut fixture = Self::new(FIRST_LEVEL, &["a", "b", "c"]);
        fixture.add_claim(|_| {});
        fixture.settle();
        fixture.report_group(0, None);

        fixture
    }
}

pub(super) fn held_by(node: &str, is_revoked: bool) -> Option<Holder> {
    Some(Holder { node: node.to_owned(), is_revoked })
}
