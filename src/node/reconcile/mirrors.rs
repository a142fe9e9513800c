//! Static pods in the main loop, and the mirrors that the masters keep of them.

use super::main_loop::MainLoop;
use crate::plan::is_final;
use crate::world::Name;
use k8s_openapi::api::core::v1::Pod;
use raftsman_proto::v1::{PodGone, PodMirror, PodReport};
use serde_json::json;

impl MainLoop {
    /// The sources of static pods have spoken: these are all.
    pub(super) fn statics(&mut self, pods: Vec<Pod>) {
        let changes = self.shared.world.write().set_statics(pods);
        for change in &changes {
            self.changed(change);
        }
    }

    /// All mirrors, once the masters have told everything.
    pub(super) fn tend_mirrors(&self) {
        let names: Vec<Name> = self.shared.world.read().mirrored().cloned().collect();
        names.iter().for_each(|name| self.tend_mirror(name));
    }

    /// Fails the API pod that has the name of a static pod, and completes its deletion, once it has no containers.
    fn reject_displaced(&self, key: &Name) {
        let Some(pod) = self.shared.world.read().displaced_pod(key).cloned() else { return };
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        if !self.adopted_all || self.has_worker(&uid) {
            return;
        }
        let (namespace, name) = key.clone();
        if !pod.status.as_ref().is_some_and(is_final) {
            let node = &self.shared.config.name;
            let message = format!("Pod was rejected: node {node} has a static pod of this name; use another name");
            let conditions = ["Ready", "ContainersReady"].map(|kind| json!({"type": kind, "status": "False"}));
            let status = json!({"phase": "Failed", "reason": "StaticPodNameConflict", "message": message, "conditions": conditions});
            self.shared.outbox.report(PodReport {
                namespace: namespace.clone(),
                name: name.clone(),
                uid: uid.clone(),
                status: status.to_string().into_bytes().into(),
                sequence: 0,
            });
        }
        if pod.metadata.deletion_timestamp.is_some() {
            self.shared.outbox.gone(PodGone { namespace, name, uid, sequence: 0 });
        }
    }

    /// Asks the masters to show the static pod of this name as it is. One that has gone is shown until its containers have
    /// ended.
    pub(super) fn tend_mirror(&self, name: &Name) {
        self.reject_displaced(name);
        let Some(due) = self.shared.world.read().mirror_due(name) else { return };
        if due.is_none() && self.works_on(name) {
            return;
        }
        match due.as_ref().map_or(Ok(Vec::new()), serde_json::to_vec) {
            Ok(json) => {
                let (namespace, name) = name.clone();
                self.shared.outbox.mirror(PodMirror { namespace, name, json: json.into(), sequence: 0 });
            }
            Err(error) => tracing::error!(?name, %error, "a static pod cannot be written for the masters"),
        }
    }
}
