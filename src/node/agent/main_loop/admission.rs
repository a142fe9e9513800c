//! Admits new pods and in-place resizes against the node's conditions and the resources of its other pods.
//!
//! Corresponds to Kubernetes' pkg/kubelet/lifecycle/predicate.go.

use super::{MainLoop, WorkerHandle};
use crate::plan::{
    Allocation, PendingResize, PodFootprint, Rejection, ResizeReason, admit, admit_resize, resize_rank, resize_summary,
};
use crate::pod_worker::DesiredPod;
use crate::tenant;
use k8s_openapi::api::core::v1::Pod;
use raftsman_node_objects::cache::{ObjectCache, is_tenant_pod};
use raftsman_node_objects::pod::is_terminal;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

impl MainLoop {
    /// Checks whether the node can run this pod alongside its others.
    pub(super) fn admit(&self, pod: &Pod, footprint: &PodFootprint) -> Result<(), Rejection> {
        self.context.admission.check(pod)?;

        let cache = self.context.cache.read();
        if is_tenant_pod(pod, &cache) && !is_finished(pod) {
            self.admit_for_tenant(pod)?;
        }

        let Some(node) = cache.node(&self.context.node).filter(|_| !is_finished(pod)) else {
            return Ok(());
        };
        let own = pod.metadata.uid.as_deref().unwrap_or_default();
        let node = self.context.devices.device_plugins.node_for_admission(node);
        admit(pod, footprint, &self.other_footprints(&cache, own), &node)
    }

    fn admit_for_tenant(&self, pod: &Pod) -> Result<(), Rejection> {
        tenant::check_node_requests(pod)?;

        // Includes force-deleted pods, whose processes may still run.
        let other_pods = self.workers.iter().filter(|(uid, handle)| {
            pod.metadata.namespace.as_ref() == Some(&handle.name.0)
                && pod.metadata.uid.as_ref() != Some(*uid)
                && handle.footprint.is_some()
                && !handle.finished.load(Ordering::SeqCst)
        });

        self.context.admission.check_tenant_pids(other_pods.count() as u64)
    }

    /// Sends the updated pod to its worker. A resize is passed on only if the node has capacity for it.
    pub(super) fn update_worker(&mut self, uid: &str, pod: &Arc<Pod>) {
        let Some(handle) = self.workers.get(uid) else { return };

        let requested = Allocation::from_spec(pod);
        let mut resizing = handle.desired.borrow().resizing.clone();
        resizing.pending = None;
        let deferred_since = self.deferred.remove(uid);

        let mut allocation = None;
        let mut footprint = None;
        if let Some(current) = handle.footprint.as_ref().filter(|_| requested != handle.allocation && !is_finished(pod))
        {
            let own = PodFootprint::from_pod(pod);
            match self.check_resize(uid, current, &own) {
                Ok(()) => {
                    resizing.allocated = Some((pod.metadata.generation.unwrap_or(0), resize_summary(pod)));
                    allocation = Some(requested);
                    footprint = Some(own);
                }
                Err((reason, message)) => {
                    resizing.pending = Some(PendingResize { reason, message, requested: resize_summary(pod) });
                    if reason == ResizeReason::Deferred {
                        self.deferred.insert(uid.to_owned(), deferred_since.unwrap_or_else(Instant::now));
                    }
                }
            }
        }

        let Some(handle) = self.workers.get_mut(uid) else { return };
        if let Some(allocation) = allocation {
            handle.allocation = allocation;
            handle.footprint = footprint;
        }

        let pod = if handle.footprint.is_some() { handle.allocation.apply_to(pod) } else { Arc::clone(pod) };
        let unsynced = handle.desired.borrow().unsynced;
        handle.desired.send_replace(DesiredPod { pod, orphan: false, unsynced, resizing });
    }

    fn check_resize(
        &self,
        uid: &str,
        current: &PodFootprint,
        own: &PodFootprint,
    ) -> Result<(), (ResizeReason, String)> {
        let cache = self.context.cache.read();
        let Some(node) = cache.node(&self.context.node) else { return Ok(()) };
        admit_resize(current, own, &self.other_footprints(&cache, uid), node)
    }

    /// Retries deferred resizes after resources may have been freed. One that is admitted may free others.
    pub(super) fn retry_deferred_resizes(&mut self) {
        for _ in 0..self.deferred.len() {
            let Some((uid, pod)) = self.next_deferred_resize() else { break };
            self.update_worker(&uid, &pod);
        }
    }

    /// The first deferred resize that fits.
    fn next_deferred_resize(&self) -> Option<(String, Arc<Pod>)> {
        let if_fits = |(uid, since): (&String, &Instant)| {
            let handle = self.workers.get(uid)?;
            let pod = self.context.cache.read().pod(&handle.name).cloned()?;
            let current = handle.footprint.as_ref()?;
            let own = PodFootprint::from_pod(&pod);
            let fits = pod.metadata.uid.as_ref() == Some(uid) && self.check_resize(uid, current, &own).is_ok();
            fits.then(|| (resize_rank(&pod, *since), uid.clone(), pod))
        };
        self.deferred.iter().filter_map(if_fits).min_by_key(|(rank, ..)| *rank).map(|(_, uid, pod)| (uid, pod))
    }

    /// The footprints of the node's live pods, except the one with this UID.
    fn other_footprints(&self, cache: &ObjectCache, except_uid: &str) -> Vec<&PodFootprint> {
        let is_live = |(uid, handle): &(&String, &WorkerHandle)| {
            let same = |pod: &&Arc<Pod>| pod.metadata.uid.as_ref() == Some(*uid) && !is_finished(pod);
            cache.pod(&handle.name).filter(same).is_some()
        };
        let others =
            self.workers.iter().filter(|(uid, handle)| *uid != except_uid && !handle.finished.load(Ordering::SeqCst));
        others.filter(is_live).filter_map(|(_, handle)| handle.footprint.as_ref()).collect()
    }
}

/// Whether the pod has a terminal phase and so occupies no resources.
pub(super) fn is_finished(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(is_terminal)
}
