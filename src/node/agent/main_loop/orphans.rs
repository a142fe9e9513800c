//! Removes what remains of pods that a full sync did not list, and then lets fenced pods run in the new lease epoch.

use super::{MainLoop, ORPHAN_REMOVAL_TIMEOUT};
use crate::plan::ResizeState;
use crate::pod_worker::DesiredPod;
use k8s_openapi::api::core::v1::{Pod, PodSpec as DeclaredSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use raftsman_network::interface::PodAddresses;
use raftsman_node_objects::cache::Name;
use raftsman_runtime::interface::PodStatus as ObservedPod;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

impl MainLoop {
    /// After a full sync, removes whatever the runtime has that is not desired. Returns the UIDs of the fenced orphans.
    pub(super) async fn remove_orphans(&mut self) -> HashSet<String> {
        let running = match self.context.pods.pods().await {
            Ok(running) => running,
            Err(error) => {
                // The next sync retries.
                tracing::error!(%error, "failed to list pods");
                return HashSet::new();
            }
        };

        for observed in &running {
            if !self.workers.contains_key(&observed.spec.uid) {
                let spec = &observed.spec;
                tracing::info!(uid = spec.uid, namespace = spec.namespace, name = spec.name, "removing orphaned pod");

                let name = (spec.namespace.clone(), spec.name.clone());
                self.spawn_removal(spec.uid.clone(), name, spec.host_network);
            }
        }
        self.adopt_damaged_pods().await;
        self.adopt_volume_users();
        self.adopted_all = true;

        let by_uid: BTreeMap<&str, &ObservedPod> = running.iter().map(|pod| (pod.spec.uid.as_str(), pod)).collect();
        match self.context.network.attached().await {
            Ok(attached) => {
                for PodAddresses { uid, ips } in attached {
                    if self.workers.contains_key(&uid) || by_uid.contains_key(uid.as_str()) {
                        continue;
                    }
                    tracing::info!(uid, ?ips, "removing orphaned pod interface");
                    if let Err(error) = self.context.network.detach(&uid).await {
                        tracing::warn!(uid, %error, "failed to remove pod interface");
                    }
                }
            }
            Err(error) => tracing::warn!(%error, "failed to list pod interfaces"),
        }

        let kubelet_paths = &self.context.volumes.kubelet_paths;
        for uid in kubelet_paths.exposed_pods().into_iter().filter(|uid| !self.workers.contains_key(uid)) {
            kubelet_paths.unexpose_in_background(uid);
        }
        self.context.volumes.drivers.clean_up_orphans(|uid| self.workers.contains_key(uid));
        self.context.devices.release_orphans(|uid| self.workers.contains_key(uid));

        let orphan = |uid: &String| self.workers.get(uid).is_some_and(|handle| handle.desired.borrow().orphan);
        let fenced = running.iter().filter(|pod| pod.spec.fenced).map(|pod| &pod.spec.uid);
        fenced.filter(|uid| orphan(uid)).cloned().collect()
    }

    /// Removes the pods that neither the masters nor an intact record describe. They would hold their volumes for ever.
    async fn adopt_damaged_pods(&mut self) {
        let damaged = self.context.pods.damaged_pods().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to list the pods with a damaged record");
            Vec::new()
        });

        for uid in damaged {
            if !self.workers.contains_key(&uid) {
                tracing::info!(uid, "removing an unknown pod whose record is damaged");
                self.spawn_removal(uid, Name::default(), false);
            }
        }
    }

    /// Removes the pods that got a replicated volume but no sandbox. They would keep it attached for ever.
    fn adopt_volume_users(&mut self) {
        let users = self.context.volumes.replicated.as_ref().map(|manager| manager.pods()).unwrap_or_default();

        for uid in users {
            if !self.workers.contains_key(&uid) {
                self.spawn_removal(uid, Name::default(), false);
            }
        }
    }

    /// Starts a worker with a stub for a pod that only the runtime knows.
    fn spawn_removal(&mut self, uid: String, name: Name, host_network: bool) {
        let pod = Pod {
            metadata: ObjectMeta {
                uid: Some(uid.clone()),
                namespace: Some(name.0.clone()),
                name: Some(name.1.clone()),
                ..ObjectMeta::default()
            },
            spec: Some(DeclaredSpec { host_network: Some(host_network), ..DeclaredSpec::default() }),
            status: None,
        };

        let desired =
            DesiredPod { pod: Arc::new(pod), orphan: true, unsynced: false, resizing: ResizeState::default() };
        self.spawn_worker(uid, name, desired, None, None);
    }

    /// Lets pods run in the new epoch once fenced orphans are removed, or after a timeout, so that a stuck orphan does
    /// not keep the others frozen.
    pub(super) fn publish_synced_epoch(&mut self) {
        if let Some(pending) = self
            .pending_epoch
            .take_if(|pending| pending.orphans.is_empty() || pending.since.elapsed() >= ORPHAN_REMOVAL_TIMEOUT)
        {
            self.context.epochs.mark_synced(pending.epoch);
        }
    }
}
