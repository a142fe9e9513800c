//! Static pods and their mirror pods in the main loop.
//!
//! Corresponds to Kubernetes' pkg/kubelet/pod/mirror_client.go.

use super::MainLoop;
use k8s_openapi::api::core::v1::Pod;
use raftsman_node_objects::cache::Name;
use raftsman_node_objects::pod::is_terminal;
use raftsman_proto::v1::{PodGone, PodMirror, PodReport};
use serde_json::json;

impl MainLoop {
    /// Replaces the full set of static pods.
    pub(super) fn set_static_pods(&mut self, pods: Vec<Pod>) {
        let changes = self.context.cache.write().set_static_pods(pods);
        for change in &changes {
            self.on_change(change);
        }
    }

    /// Reconciles all mirror pods after a full sync.
    pub(super) fn reconcile_mirrors(&self) {
        let names: Vec<Name> = self.context.cache.read().mirror_names().cloned().collect();
        names.iter().for_each(|name| self.reconcile_mirror(name));
    }

    /// Fails the API pod that has the name of a static pod, and completes its deletion, once it has no containers.
    fn reject_displaced(&self, key: &Name) {
        let Some(pod) = self.context.cache.read().displaced_pod(key).cloned() else { return };
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        if !self.adopted_all || self.has_worker(&uid) {
            return;
        }

        let (namespace, name) = key.clone();
        if !pod.status.as_ref().is_some_and(is_terminal) {
            let node = &self.context.node;
            let message = format!("Pod was rejected: node {node} has a static pod of this name; use another name");
            let conditions = ["Ready", "ContainersReady"].map(|kind| json!({"type": kind, "status": "False"}));
            let status = json!({"phase": "Failed", "reason": "StaticPodNameConflict", "message": message, "conditions": conditions});
            self.context.outbox.report(PodReport {
                namespace: namespace.clone(),
                name: name.clone(),
                uid: uid.clone(),
                status: status.to_string().into_bytes().into(),
                sequence: 0,
            });
        }

        if pod.metadata.deletion_timestamp.is_some() {
            self.context.outbox.gone(PodGone { namespace, name, uid, sequence: 0 });
        }
    }

    /// Asks the masters to create, update or delete the mirror pod of this name. A removed static pod keeps its mirror
    /// until its containers have exited.
    pub(super) fn reconcile_mirror(&self, name: &Name) {
        self.reject_displaced(name);

        let Some(due) = self.context.cache.read().pending_mirror_update(name) else { return };
        if due.is_none() && self.has_worker_named(name) {
            return;
        }

        match due.as_ref().map_or(Ok(Vec::new()), serde_json::to_vec) {
            Ok(json) => {
                let (namespace, name) = name.clone();
                self.context.outbox.mirror(PodMirror { namespace, name, json: json.into(), sequence: 0 });
            }
            Err(error) => tracing::error!(?name, %error, "failed to serialize mirror pod"),
        }
    }
}
