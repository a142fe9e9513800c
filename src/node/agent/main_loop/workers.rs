//! Starts, wakes and retires the pod workers.

use super::{MainLoop, WorkerHandle};
use crate::plan::{Allocation, PodFootprint, Rejection, ResizeState};
use crate::pod_worker::{DesiredPod, Worker, WorkerEvent};
use crate::span::pod_span;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_node_objects::cache::{Change, Name, claim_name, is_affected_by};
use raftsman_node_objects::pod::{has_started, is_static};
use std::collections::HashSet;
use tokio::sync::watch;
use tokio::task::Id;
use tracing::Instrument as _;

/// Whether a pod without a worker must pass admission. Pods that skip it sort first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Admission {
    /// The pod already started on this node.
    Skipped,
    Required,
}

impl MainLoop {
    /// Starts workers for the cached pods. Pods that already started here come first and skip admission; the others
    /// follow in creation order.
    pub(super) async fn start_cached_pods(&mut self) {
        let local = self.context.pods.pods().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to list pods; using their status to tell which have started");
            Vec::new()
        });
        let local: HashSet<String> = local.into_iter().map(|pod| pod.spec.uid).collect();

        let mut cached: Vec<(Admission, Option<Timestamp>, Name)> = Vec::new();
        for (name, pod) in self.context.cache.read().pods() {
            let started = has_started(pod) || pod.metadata.uid.as_ref().is_some_and(|uid| local.contains(uid));
            let admission = if started { Admission::Skipped } else { Admission::Required };
            cached.push((admission, pod.metadata.creation_timestamp.as_ref().map(|time| time.0), name.clone()));
        }
        cached.sort();

        for (admission, _, name) in &cached {
            self.sync_pod(name, *admission);
        }

        // Resizes requested since the last agent ran are checked once all pods are known.
        for (_, _, name) in cached.iter().filter(|(admission, ..)| *admission == Admission::Skipped) {
            self.sync_pod(name, Admission::Skipped);
        }
    }

    pub(super) fn pod_changed(&mut self, name: &Name) {
        self.sync_pod(name, Admission::Required);
    }

    /// Starts, updates or orphans the worker for this pod name.
    fn sync_pod(&mut self, name: &Name, admission: Admission) {
        let pod = self.context.cache.read().pod(name).cloned();
        let uid = pod.as_ref().and_then(|pod| pod.metadata.uid.clone()).unwrap_or_default();
        for (other, handle) in &self.workers {
            if handle.name == *name && *other != uid {
                handle.desired.send_if_modified(|desired| !std::mem::replace(&mut desired.orphan, true));
            }
        }

        let Some(pod) = pod.filter(|_| !uid.is_empty()) else {
            return;
        };

        match self.workers.get(&uid) {
            Some(_) => self.update_worker(&uid, &pod),
            // A static pod waits for its predecessor of the same name. An API pod waits in its volume setup.
            None if is_static(&pod) && self.workers.values().any(|other| other.name == *name && !other.from_api) => {}
            None => {
                let needs_admission = admission == Admission::Required;
                let allocation =
                    if needs_admission { Allocation::from_spec(&pod) } else { Allocation::from_status(&pod) };
                let pod = allocation.apply_to(&pod);
                let footprint = PodFootprint::from_pod(&pod);
                let rejected = if needs_admission { self.admit(&pod, &footprint).err() } else { None };
                let footprint = rejected.is_none().then_some(footprint);

                let unsynced = !self.has_synced && !is_static(&pod);
                self.spawn_worker(
                    uid,
                    name.clone(),
                    DesiredPod { pod, orphan: false, unsynced, resizing: ResizeState::default() },
                    footprint,
                    rejected,
                );
            }
        }
    }

    /// Tells the workers that a full sync is complete. They have already received its changes.
    pub(super) fn mark_synced(&mut self) {
        self.has_synced = true;
        for handle in self.workers.values() {
            handle.desired.send_if_modified(|desired| std::mem::take(&mut desired.unsynced));
        }
    }

    pub(super) fn has_worker_named(&self, name: &Name) -> bool {
        self.workers.values().any(|handle| handle.name == *name)
    }

    pub(super) fn has_worker(&self, uid: &str) -> bool {
        self.workers.contains_key(uid)
    }

    pub(super) fn spawn_worker(
        &mut self,
        uid: String,
        name: Name,
        desired: DesiredPod,
        footprint: Option<PodFootprint>,
        rejected: Option<Rejection>,
    ) {
        let from_api = !desired.orphan && !is_static(&desired.pod);

        let (sender, receiver) = watch::channel(desired);
        let worker = Worker::new(&self.context.worker, uid.clone(), receiver, rejected);
        let waker = worker.waker();
        let finished = worker.finished();
        let allocation = Allocation::from_spec(&sender.borrow().pod);
        let task = self.tasks.spawn(worker.run().instrument(pod_span(&name.0, &name.1, &uid))).id();

        self.context.volumes.directories.pods_with_worker.lock().insert(uid.clone());
        self.workers.insert(
            uid,
            WorkerHandle { name, from_api, desired: sender, waker, task, footprint, allocation, finished },
        );
    }

    pub(super) fn on_worker_exit(&mut self, id: Id) {
        let Some(uid) = self.workers.iter().find(|(_, handle)| handle.task == id).map(|(uid, _)| uid.clone()) else {
            return;
        };
        let Some(WorkerHandle { name, desired, .. }) = self.workers.remove(&uid) else { return };
        self.deferred.remove(&uid);
        self.context.volumes.directories.pods_with_worker.lock().remove(&uid);
        self.context.volumes.directories.finished_pods.lock().remove(&uid);
        self.context.volumes.directories.wake();
        self.retry_deferred_resizes();
        if self.context.cache.read().is_static(&name) {
            self.pod_changed(&name);
        }
        self.reconcile_mirror(&name);

        // A pod of the same name may be waiting for this one's volumes.
        for successor in self.workers.values().filter(|handle| handle.name == name) {
            successor.send(WorkerEvent::ContentChanged);
        }

        self.wake_claim_users(&name.0, &desired.borrow().pod);

        if let Some(pending) = &mut self.pending_epoch {
            pending.orphans.remove(&uid);
            self.publish_synced_epoch();
        }
    }

    /// Wakes the pods that may be waiting for the claims of an orphan that has ended.
    fn wake_claim_users(&self, namespace: &str, ended: &Pod) {
        let volumes = ended.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        for claim in volumes.filter_map(|volume| claim_name(ended, volume)) {
            self.content_changed(&Change::Claim((namespace.to_owned(), claim)));
        }
    }

    pub(super) fn wake(&self, uid: &str) {
        if let Some(handle) = self.workers.get(uid) {
            // If the channel is full, the worker wakes anyway.
            let _ = handle.waker.try_send(WorkerEvent::Runtime);
        }
    }

    pub(super) fn wake_all(&self) {
        self.workers.keys().for_each(|uid| self.wake(uid));
    }

    /// Wakes the workers whose pods reference the changed object.
    pub(super) fn content_changed(&self, change: &Change) {
        for handle in self.workers.values().filter(|handle| is_affected_by(&handle.desired.borrow().pod, change)) {
            handle.send(WorkerEvent::ContentChanged);
        }
    }
}
