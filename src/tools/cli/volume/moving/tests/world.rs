//! A model of a cluster with one application that keeps writing to the claim `data`. Its controllers act in random order, and
//! it checks the invariants of a move after each action.

use crate::volume::api::{Kind, Write};
use crate::volume::moving::journal::Journal;
use crate::volume::moving::state::Observed;
use crate::volume::pod;
use raftsman_api::volumes::{CLAIM_PROTECTION, LOCAL_PATH};
use raftsman_apimachinery::value::{At, set};
use raftsman_apimachinery::{meta, patch};
use raftsman_util::splitmix::SplitMix64;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub const CLAIM: &str = "data";
pub const APPLICATION: &str = "app-0";

#[derive(Clone)]
pub struct World {
    pub objects: BTreeMap<(Kind, String), Value>,
    /// The number of the last write that each volume holds; 0 if it is empty.
    pub data: BTreeMap<String, u64>,
    pub last_write: u64,
    /// The volume that each running pod has mounted.
    pub mounts: BTreeMap<String, String>,
    /// The application's template sets `nodeName`, so its pods bypass the scheduler.
    pub is_pinned: bool,
    /// What a volume holds when its class supplies it.
    pub supplied_data: u64,
    /// Pods on this node neither start nor terminate.
    pub dead_node: Option<&'static str>,
    pub epoch: Option<u64>,
    pub random: SplitMix64,
    revision: u64,
}

impl World {
    pub fn new(seed: u64) -> Self {
        let mut world = Self {
            objects: BTreeMap::new(),
            data: BTreeMap::new(),
            last_write: 0,
            mounts: BTreeMap::new(),
            is_pinned: seed % 2 == 1,
            supplied_data: 0,
            dead_node: None,
            epoch: Some(0),
            random: SplitMix64::new(seed),
            revision: 0,
        };
        world.settle();
        world
    }

    pub fn get(&self, kind: Kind, name: &str) -> Option<&Value> {
        self.objects.get(&(kind, name.to_owned()))
    }

    pub fn all(&self, kind: Kind) -> Vec<Value> {
        self.objects.iter().filter(|((other, _), _)| *other == kind).map(|(_, object)| object.clone()).collect()
    }

    pub fn observe(&self) -> Observed {
        let kinds = [Kind::Claim, Kind::Pod, Kind::Volume, Kind::Policy, Kind::PolicyBinding];
        let journal = self.all(Kind::Volume).iter().find_map(Journal::of).map(Result::unwrap);

        Observed { journal, objects: kinds.map(|kind| (kind, self.all(kind))).into(), epoch: self.epoch }
    }

    pub fn edit(&mut self, kind: Kind, name: &str, path: &str, value: impl Into<Value>) {
        let mut object = self.get(kind, name).unwrap().clone();
        set(&mut object, path, value);
        self.put(kind, object);
    }

    fn put(&mut self, kind: Kind, mut object: Value) {
        let key = (kind, meta::name(&object).to_owned());
        if self.objects.get(&key) == Some(&object) {
            return;
        }

        self.revision += 1;
        set(&mut object, "metadata.resourceVersion", self.revision.to_string());
        if kind == Kind::Claim && meta::is_deleting(&object) && meta::finalizers(&object).is_empty() {
            self.objects.remove(&key);
        } else {
            self.objects.insert(key, object);
        }
    }

    fn create(&mut self, kind: Kind, mut object: Value) {
        let is_guarded = !self.all(Kind::Policy).is_empty() && !self.all(Kind::PolicyBinding).is_empty();
        let is_denied = is_guarded && meta::name(&object) == CLAIM && !object.has("spec.volumeName");
        if is_denied || self.get(kind, meta::name(&object)).is_some() {
            return;
        }

        set(&mut object, "metadata.uid", format!("uid-{}", self.revision));
        if kind == Kind::Claim {
            set(&mut object, "metadata.finalizers", json!([CLAIM_PROTECTION]));
        }
        self.put(kind, object);
    }

    /// A write whose precondition fails has no effect.
    pub fn apply(&mut self, write: &Write) {
        match write {
            Write::Create { kind, object } => self.create(*kind, object.clone()),
            Write::Patch { kind, name, patch } => {
                let version = patch.text("metadata.resourceVersion");
                if let Some(object) =
                    self.get(*kind, name).filter(|old| old.text("metadata.resourceVersion") == version)
                {
                    self.put(*kind, patch::merge(object, patch).unwrap());
                }
            }
            Write::Delete { kind, name, uid } if self.get(*kind, name).is_none_or(|old| meta::uid(old) != uid) => {}
            Write::Delete { kind: kind @ (Kind::Claim | Kind::Pod), name, .. } => {
                self.edit(*kind, name, "metadata.deletionTimestamp", "now");
            }
            Write::Delete { kind, name, .. } => {
                self.objects.remove(&(*kind, name.clone()));
            }
        }
    }

    /// Lets one controller act.
    pub fn tick(&mut self) {
        match self.random.below(5) {
            0 => self.run_owner(),
            1 => self.all(Kind::Claim).iter().for_each(|claim| self.sync_claim(claim)),
            2 => self.all(Kind::Volume).iter().for_each(|volume| self.reclaim(volume)),
            3 => self.all(Kind::Pod).iter().for_each(|pod| self.sync_pod(pod)),
            _ => self.write_data(),
        }
    }

    pub fn settle(&mut self) {
        (0..150).for_each(|_| self.tick());
    }

    /// Like a StatefulSet's controller, creates the claim and the pod whenever they are missing.
    fn run_owner(&mut self) {
        let spec = json!({
            "storageClassName": "old", "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } },
        });
        self.create(Kind::Claim, json!({ "metadata": { "name": CLAIM, "labels": { "app": "db" } }, "spec": spec }));

        let owner =
            json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "app", "uid": "app", "controller": true });
        let mut pod = json!({
            "metadata": { "name": APPLICATION, "ownerReferences": [owner] },
            "spec": { "volumes": [{ "persistentVolumeClaim": { "claimName": CLAIM } }] },
        });
        if self.is_pinned {
            set(&mut pod, "spec.nodeName", "n1");
        }
        self.create(Kind::Pod, pod);
    }

    fn sync_claim(&mut self, claim: &Value) {
        let name = meta::name(claim);
        if meta::is_deleting(claim) {
            if !pod::users(&self.all(Kind::Pod), name).any(|pod| pod::scheduled_node(pod).is_some()) {
                self.edit(Kind::Claim, name, "metadata.finalizers", Value::Null);
            }
            return;
        }

        let Some(volume) = self.get(Kind::Volume, claim.text("spec.volumeName")).cloned() else {
            return self.provision(claim);
        };
        if volume.text("spec.claimRef.name") == name && !volume.has("spec.claimRef.uid") {
            self.edit(Kind::Volume, meta::name(&volume), "spec.claimRef.uid", meta::uid(claim));
        } else if volume.text("spec.claimRef.uid") == meta::uid(claim) {
            self.edit(Kind::Claim, name, "status.phase", "Bound");
        } else if claim.text("status.phase") == "Bound" {
            self.edit(Kind::Claim, name, "status.phase", "Lost");
        }
    }

    fn provision(&mut self, claim: &Value) {
        if claim.has("spec.volumeName") {
            return;
        }

        let name = format!("pvc-{}", meta::uid(claim));
        let node = if meta::name(claim) == CLAIM { "n1" } else { "n2" };
        let spec = json!({
            "claimRef": { "name": meta::name(claim), "uid": meta::uid(claim) },
            "persistentVolumeReclaimPolicy": "Delete",
            "csi": { "driver": LOCAL_PATH, "volumeAttributes": { "node": node } },
            "nodeAffinity": {},
        });

        self.create(Kind::Volume, json!({ "metadata": { "name": name }, "spec": spec }));
        self.data.insert(name.clone(), self.supplied_data);
        self.edit(Kind::Claim, meta::name(claim), "spec.volumeName", name);
    }

    fn reclaim(&mut self, volume: &Value) {
        let uid = volume.text("spec.claimRef.uid");
        let is_released = !uid.is_empty() && self.all(Kind::Claim).iter().all(|claim| meta::uid(claim) != uid);

        if is_released && volume.text("spec.persistentVolumeReclaimPolicy") == "Delete" {
            self.objects.remove(&(Kind::Volume, meta::name(volume).to_owned()));
            self.data.remove(meta::name(volume));
            assert!(self.data.values().any(|write| *write == self.last_write), "the last copy was deleted");
        }
    }

    fn sync_pod(&mut self, pod: &Value) {
        let name = meta::name(pod);
        if self.dead_node.is_some() && self.dead_node == pod::scheduled_node(pod) {
            return;
        }
        if meta::is_deleting(pod) {
            // The pod writes on during its grace period.
            if self.random.below(3) == 0 {
                self.objects.remove(&(Kind::Pod, name.to_owned()));
                self.mounts.remove(name);
            }
            return;
        }

        let claim = self.get(Kind::Claim, pod.list("spec.volumes")[0].text("persistentVolumeClaim.claimName"));
        let Some(claim) = claim.filter(|claim| claim.text("status.phase") == "Bound") else { return };
        let Some(volume) = self.get(Kind::Volume, claim.text("spec.volumeName")).cloned() else { return };
        let is_bound = volume.text("spec.claimRef.uid") == meta::uid(claim);

        if pod::scheduled_node(pod).is_none() {
            return self.edit(Kind::Pod, name, "spec.nodeName", pod::node_of(&volume));
        }
        if is_bound && !self.mounts.contains_key(name) {
            self.mounts.insert(name.to_owned(), meta::name(&volume).to_owned());
        } else if self.mounts.contains_key(name) && self.random.below(2) == 0 {
            // The status lags behind.
            let status = json!({ "name": pod::CONTAINER, "containerID": "c", "state": { "running": {} } });
            self.edit(Kind::Pod, name, "status.containerStatuses", json!([status]));
        }
    }

    fn write_data(&mut self) {
        let Some(volume) = self.mounts.get(APPLICATION) else { return };
        assert_eq!(self.data.get(volume), Some(&self.last_write), "the application runs on old data in {volume}");

        self.last_write += 1;
        self.data.insert(volume.clone(), self.last_write);
    }
}
