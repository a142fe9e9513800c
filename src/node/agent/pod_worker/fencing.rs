//! Fencing grants: requests the leader's permission to run a fenced pod and passes it to the pod's supervisor.

use super::handle::PodHandle;
use super::{DesiredPod, WorkerContext};
use crate::fencing::{LeaseEpochs, NodeFencing};
use crate::plan::{EventMessage, FenceState, PodWorkerState, Retry, VolumeState};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_api::fencing::has_grant;
use raftsman_api::lineage::boot::ran_elsewhere;
use raftsman_config::HostConfig;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_volumes::{self as volumes, PodFencing};
use raftsman_proto::v1::PodAdmission;
use raftsman_runtime::interface::{PodStatus as ObservedPod, Pods};
use std::sync::Arc;
use tokio::sync::watch;

/// Relates the pod to the node's fencing lease. The kubelet has no counterpart.
pub struct Fencing {
    handle: Arc<PodHandle>,
    config: Arc<HostConfig>,
    cache: Arc<RwLock<ObjectCache>>,
    pods: Arc<dyn Pods>,
    fencing: Arc<NodeFencing>,
    epochs: LeaseEpochs,
}

impl Fencing {
    pub fn new(context: &WorkerContext, handle: &Arc<PodHandle>) -> Self {
        Self {
            handle: Arc::clone(handle),
            config: Arc::clone(&context.config),
            cache: Arc::clone(&context.cache),
            pods: Arc::clone(&context.pods),
            fencing: Arc::clone(&context.fencing),
            epochs: context.epochs.clone(),
        }
    }

    /// Changes when a full sync completes in a new epoch of the lease.
    pub fn subscribe_synced_epoch(&self) -> watch::Receiver<u32> {
        self.epochs.subscribe_synced()
    }

    /// Changes with the number of masters, which decides whether pods are fenced.
    pub fn subscribe_masters(&self) -> watch::Receiver<usize> {
        self.fencing.masters()
    }

    /// Whether the pod may be outdated, and a replacement can run only on this node.
    pub fn is_pinned_before_sync(&self, desired: &DesiredPod) -> bool {
        desired.unsynced
            && self.fencing.is_tied_to_node(&desired.pod)
            && !ran_elsewhere(&desired.pod, &[Some(self.config.address), self.config.second_address])
    }

    pub fn fence_state(&self, desired: &DesiredPod, observed: Option<&ObservedPod>) -> FenceState {
        let fenced = observed.map_or_else(|| self.fencing.fences(&desired.pod), |pod| pod.spec.fenced);
        if !fenced {
            return FenceState::default();
        }
        if observed.is_none() && self.fencing.has_unbound_claim(&desired.pod) {
            // No grant is requested until the pod's volumes show whether it needs one.
            return FenceState { fenced, ..FenceState::default() };
        }

        let lease = self.pods.lease();
        let lease_epoch = lease.admits(lease.epoch, raftsman_sys::boottime()).then_some(lease.epoch);
        FenceState { fenced, lease_epoch, synced_epoch: self.epochs.synced() }
    }

    /// What the volume plugins need in order to mount and fence the pod's volumes.
    pub fn for_volumes(&self, state: &PodWorkerState, pod: &Pod, observed: Option<&ObservedPod>) -> PodFencing {
        let is_fenced = observed.map_or_else(|| self.fencing.fences(pod), |pod| pod.spec.fenced);
        let lease = self.epochs.current();
        let admitted_epoch = observed.and_then(|pod| pod.fence).map(|fence| fence.epoch);
        let is_granted = [state.granted_epoch, admitted_epoch].contains(&Some(lease.epoch));
        let granted_epoch = (is_granted && !lease.thawed).then_some(lease.epoch);
        PodFencing { pods: Arc::clone(&self.pods), is_fenced, granted_epoch }
    }

    /// Describes the wait for the grant that a new pod needs to mount a fenced volume. This is not an error.
    pub fn grant_blocker(&self, state: &PodWorkerState, pod: &Pod, observed: Option<&ObservedPod>) -> Option<String> {
        let fencing = self.for_volumes(state, pod, observed);
        let needs_grant = observed.is_none() && fencing.is_fenced && fencing.granted_epoch.is_none();
        (needs_grant && volumes::has_fenceable_volumes(pod, &self.cache.read()))
            .then(|| "waiting for a leader's fencing grant".to_owned())
    }

    pub fn request_grant(&self, state: &mut PodWorkerState, pod: &Pod, epoch: u32) {
        let lease = self.epochs.current();
        if lease.thawed && lease.epoch == epoch && has_grant(pod) {
            // A forced thaw by an administrator replaces the grant for pods that a leader admitted earlier.
            state.granted_epoch = Some(epoch);
            return;
        }

        let metadata = &pod.metadata;
        let text = |part: &Option<String>| part.clone().unwrap_or_default();
        // The text must be unique, so that every request is a write and is ordered with all other writes.
        let until = self.pods.lease().until.as_secs_f64();
        let term = lease.term;
        let promise = format!("term {term}, row {epoch} of renewals, {until:.3} s of boot time");
        state.grant_request = Some((epoch, promise.clone()));

        let namespace = text(&metadata.namespace);
        let name = text(&metadata.name);
        let uid = text(&metadata.uid);
        self.handle.outbox.admission(PodAdmission { namespace, name, uid, promise, sequence: 0 });
    }

    /// Fences a pod that started while fencing was off, as it is with one master. The grant comes last, because the leader
    /// relies on the fence from then on.
    pub async fn reconcile(&self, state: &mut PodWorkerState, desired: &DesiredPod, observed: Option<&ObservedPod>) {
        let pod = &*desired.pod;
        let is_running = !desired.orphan && observed.is_some_and(|sandbox| sandbox.ready);
        if !is_running || has_grant(pod) || state.grant_request.is_some() {
            return;
        }

        // A supervisor that enforces only a volume lease cannot take on the node's.
        let lacks_node_lease = observed.is_some_and(|sandbox| sandbox.spec.has_volume_lease && !sandbox.spec.fenced);
        if lacks_node_lease || !self.fencing.fences_while_running(pod) {
            return;
        }

        let epoch = self.epochs.synced();
        if !self.pods.lease().admits(epoch, raftsman_sys::boottime()) {
            return;
        }

        match self.pods.start_fencing(&self.handle.uid, epoch).await {
            Ok(()) => self.request_grant(state, pod, epoch),
            Err(error) => tracing::warn!(%error, "failed to fence a running pod; recreate it to enable its failover"),
        }
    }

    /// Accepts a grant if it answers the pending request.
    pub fn on_grant(state: &mut PodWorkerState, request: &str) {
        if let Some((epoch, requested)) = &state.grant_request
            && requested == request
        {
            state.granted_epoch = Some(*epoch);
            // A fenced volume is mounted only with a grant.
            if let VolumeState::Failed(retry) = &mut state.volumes {
                retry.at = Timestamp::now();
            }
        }
    }

    pub async fn admit(&self, state: &mut PodWorkerState, pod: &Pod, epoch: u32) {
        match self.pods.admit_pod(&self.handle.uid, epoch).await {
            Ok(true) => state.grant_error = None,
            Ok(false) => {
                // The lease has expired in the meantime, so a new grant is needed.
                state.grant_request = None;
                state.granted_epoch = None;
                let last = state.grant_error.as_ref();
                let message = "the node's fencing lease has expired".to_owned();
                state.grant_error = Some(Retry::next(last, Timestamp::now(), "Frozen", message));
            }
            Err(error) => {
                let last = state.grant_error.as_ref();
                let message = error.to_string();
                let retry = Retry::next(last, Timestamp::now(), "FailedAdmission", message.clone());
                state.grant_error = Some(retry);
                self.handle.emit_event(pod, None, EventMessage::grant_failed(&message));
            }
        }
    }
}
