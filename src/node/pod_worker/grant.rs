//! Fencing grants: requests the leader's permission to run a fenced pod and passes it to the pod's supervisor.

use super::DesiredPod;
use super::worker::Worker;
use crate::plan::{EventMessage, Retry, VolumeState};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::fencing::has_grant;
use raftsman_proto::v1::PodAdmission;
use raftsman_runtime::interface::PodStatus as ObservedPod;

impl Worker {
    pub(super) fn request_grant(&mut self, pod: &Pod, epoch: u32) {
        let lease = self.context.epochs.current();
        if lease.thawed && lease.epoch == epoch && has_grant(pod) {
            // A forced thaw by an administrator replaces the grant for pods that a leader admitted earlier.
            self.state.granted_epoch = Some(epoch);
            return;
        }

        let metadata = &pod.metadata;
        let text = |part: &Option<String>| part.clone().unwrap_or_default();
        // The text must be unique, so that every request is a write and is ordered with all other writes.
        let until = self.context.pods.lease().until.as_secs_f64();
        let term = lease.term;
        let promise = format!("term {term}, row {epoch} of renewals, {until:.3} s of boot time");
        self.state.grant_request = Some((epoch, promise.clone()));

        let namespace = text(&metadata.namespace);
        let name = text(&metadata.name);
        let uid = text(&metadata.uid);
        self.context.outbox.admission(PodAdmission { namespace, name, uid, promise, sequence: 0 });
    }

    /// Fences a pod that started while fencing was off, as it is with one master. The grant comes last, because the leader
    /// relies on the fence from then on.
    pub(super) async fn reconcile_fencing(&mut self, desired: &DesiredPod, observed: Option<&ObservedPod>) {
        let pod = &*desired.pod;
        let is_running = !desired.orphan && observed.is_some_and(|sandbox| sandbox.ready);
        if !is_running || has_grant(pod) || self.state.grant_request.is_some() {
            return;
        }

        if !self.context.fencing.fences_while_running(pod) {
            return;
        }

        let epoch = self.context.epochs.synced();
        if !self.context.pods.lease().admits(epoch, raftsman_sys::boottime()) {
            return;
        }

        match self.context.pods.start_fencing(&self.uid, epoch).await {
            Ok(()) => self.request_grant(pod, epoch),
            Err(error) => tracing::warn!(%error, "failed to fence a running pod; recreate it to enable its failover"),
        }
    }

    /// Accepts a grant if it answers the pending request.
    pub(super) fn on_grant(&mut self, request: &str) {
        if let Some((epoch, requested)) = &self.state.grant_request
            && requested == request
        {
            self.state.granted_epoch = Some(*epoch);
            // A fenced volume is mounted only with a grant.
            if let VolumeState::Failed(retry) = &mut self.state.volumes {
                retry.at = Timestamp::now();
            }
        }
    }

    pub(super) async fn admit(&mut self, pod: &Pod, epoch: u32) {
        match self.context.pods.admit_pod(&self.uid, epoch).await {
            Ok(true) => self.state.grant_error = None,
            Ok(false) => {
                // The lease has expired in the meantime, so a new grant is needed.
                self.state.grant_request = None;
                self.state.granted_epoch = None;
                let last = self.state.grant_error.as_ref();
                let message = "the node's fencing lease has expired".to_owned();
                self.state.grant_error = Some(Retry::next(last, Timestamp::now(), "Frozen", message));
            }
            Err(error) => {
                let last = self.state.grant_error.as_ref();
                let message = error.to_string();
                let retry = Retry::next(last, Timestamp::now(), "FailedAdmission", message.clone());
                self.state.grant_error = Some(retry);
                self.emit_event(pod, None, EventMessage::grant_failed(&message));
            }
        }
    }
}
