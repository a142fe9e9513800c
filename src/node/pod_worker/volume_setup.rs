//! Sets up a pod's volumes on blocking threads, so that an unresponsive storage server delays only that pod's start.

use super::worker::{DownwardSnapshot, Worker, WorkerEvent};
use crate::images::pull_secrets;
use crate::plan::{EventMessage, Retry, VolumeState};
use crate::span::spawn_in_span;
use crate::spec::{BoundVolumes, Environment};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};
use raftsman_node_volumes::{self as volumes, VolumeError};
use raftsman_runtime::interface::PodStatus as ObservedPod;
use raftsman_util::panic_guard::{Panicked, try_catch_async, try_catch_blocking};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::JoinHandle;

/// Host paths of the volumes, by name.
pub type VolumePaths = BTreeMap<String, PathBuf>;

/// A `subPath` lookup in progress.
pub type SubPathTask = JoinHandle<Result<Result<BoundVolumes, VolumeError>, Panicked>>;

/// If a `subPath` lookup takes longer, the volume's server is considered unresponsive.
const SUB_PATH_TIMEOUT: Duration = Duration::from_secs(10);

impl Worker {
    pub(super) fn set_up_volumes(&mut self, pod: &Arc<Pod>, observed: Option<&ObservedPod>) {
        let last = match std::mem::take(&mut self.state.volumes) {
            VolumeState::Failed(retry) => Some(retry),
            _ => None,
        };

        let awaited = volumes::waiting_for(pod, &self.context.cache.read());
        let awaited = awaited.or_else(|| self.grant_blocker(pod, observed));
        if let Some(reason) = awaited.or_else(|| self.devices_blocker(pod, observed)) {
            // Not a failure: a change of the awaited object triggers the retry at once.
            let retry = Retry::next(last.as_ref(), Timestamp::now(), "WaitingForVolumes", reason);
            self.state.volumes = VolumeState::Failed(retry);
            return;
        }

        self.state.volumes = VolumeState::InProgress { since: Timestamp::now(), last };
        self.downward_snapshot = DownwardSnapshot::from_pod(pod);

        let facts = self.context.downward_info(observed.map_or(&[][..], |observed| &observed.addresses[..]));
        let pods = Arc::clone(&self.context.pods);
        let uid = self.uid.clone();
        let waker = self.event_sender.clone();
        let dir = pods.pod_dir(&uid);
        let cache = Arc::clone(&self.context.cache);
        let host = Arc::clone(&self.context.volumes);
        let pod = Arc::clone(pod);
        let removed = Arc::clone(&self.removed);
        let tokens = Arc::clone(&self.tokens);
        let images = self.context.images.for_pod(&pod);
        let emit = self.event_emitter();

        let secrets = pull_secrets(&pod, &cache.read());
        tokens.add_requests(volumes::token_requests(&pod, &cache.read()));
        let kubelet_paths = host.kubelet_paths.clone();
        let drivers = Arc::clone(&host.drivers);
        let fencing = self.pod_fencing(&pod, observed);

        spawn_in_span(async move {
            let tokens = tokens.refresh(&pod, &dir, Timestamp::now()).await;
            let emit_for_pod = |message| emit(&pod, None, message);
            let mounted = match volumes::check_no_predecessor(pods.as_ref(), &pod).await {
                Ok(()) => {
                    try_catch_async(Self::mount_images(images.as_ref(), &pod, &secrets, &dir, emit_for_pod)).await
                }
                Err(error) => Ok(Err(error)),
            };

            let result = match mounted {
                Ok(Ok(())) => {
                    let uid = uid.clone();
                    let set_up = move || {
                        let paths = volumes::set_up(&pod, &facts, &dir, &host, &cache, &tokens, &fencing)?;
                        let exposed = volumes::exposed_volumes(&pod, &paths, &cache.read());
                        if let Err(error) = host.kubelet_paths.expose(&uid, &exposed) {
                            tracing::warn!(%error, "failed to expose the pod's volumes in the kubelet directory");
                        }
                        Ok(paths)
                    };
                    try_catch_blocking(set_up).await
                }
                Ok(Err(error)) => Ok(Err(error)),
                Err(panic) => Err(panic),
            };

            let result = result
                .unwrap_or_else(|panic| Err(VolumeError(panic.record("pod-worker", "setting up volumes").to_string())));

            let worker_gone = waker.send(WorkerEvent::Volumes(result)).await.is_err();
            // An agent that is only shutting down leaves its pods alone.
            if worker_gone && removed.load(Ordering::SeqCst) {
                // The pod was removed without waiting for this setup, so clean up what it created.
                if let Err(error) = pods.remove_pod(&uid).await {
                    tracing::warn!(%error, "failed to clean up a volume that became ready after its pod was removed");
                }
                kubelet_paths.unexpose_in_background(uid.clone());
                drivers.clean_up_orphans(|other| other != uid);
            }
        });
    }

    /// Sets up volumes again if a new ephemeral container mounts one that no other container does.
    pub(super) fn check_for_new_volumes(&mut self, pod: &Pod) {
        let ready = self.state.volumes == VolumeState::Ready;
        if ready && volumes::used_volume_names(pod).iter().any(|name| !self.volume_paths.contains_key(name)) {
            self.state.volumes = VolumeState::Absent;
        }
    }

    /// Sets up volumes again if one has disappeared, which reports the loss and waits for a person's decision.
    fn check_for_lost_volumes(&mut self) {
        let pod = Arc::clone(&self.desired.borrow().pod);
        let is_ready = self.state.volumes == VolumeState::Ready;

        if is_ready && self.context.volumes.directories.is_any_lost(&pod, &self.context.cache.read()) {
            self.state.volumes = VolumeState::Absent;
        }
    }

    pub(super) fn on_volumes_result(&mut self, result: Result<VolumePaths, VolumeError>) {
        let VolumeState::InProgress { since, last } = &self.state.volumes else { return };
        self.context.metrics.record_volume_setup(*since, result.is_ok());

        let pod = Arc::clone(&self.desired.borrow().pod);
        let is_lost = result.is_err() && self.context.volumes.directories.is_any_lost(&pod, &self.context.cache.read());
        self.state.has_lost_volume = Some(is_lost);

        self.state.volumes = match result {
            Ok(paths) => {
                self.volume_paths = paths;
                VolumeState::Ready
            }
            Err(error) => {
                let retry = Retry::next(last.as_ref(), Timestamp::now(), "FailedMount", error.to_string());
                self.terminate_if_mount_is_shut_down();
                self.emit_event(&pod, None, EventMessage::failed_mount(&error.to_string()));
                VolumeState::Failed(retry)
            }
        };
    }

    /// Resolves the container's mounts. Only one `subPath` lookup runs at a time, because a lookup may hang forever.
    pub(super) async fn resolve_mounts(
        &mut self,
        pod: &Arc<Pod>,
        container: &Container,
        env: &Arc<Environment>,
    ) -> Result<BoundVolumes, VolumeError> {
        let unresponsive = || {
            VolumeError(format!(
                "failed to prepare the mounts of container {:?}: a volume does not respond",
                container.name
            ))
        };
        if self.sub_path_task.as_ref().is_some_and(|binding| !binding.is_finished()) {
            return Err(unresponsive());
        }
        let pod = Arc::clone(pod);
        let container_copy = container.clone();
        let env = Arc::clone(env);
        let paths = self.volume_paths.clone();
        let dir = self.context.pods.pod_dir(&self.uid);
        let host = Arc::clone(&self.context.volumes);
        let uid = self.uid.clone();

        let work = move || {
            for path in container_copy.volume_mounts.iter().flatten().filter_map(|mount| paths.get(&mount.name)) {
                host.directories.check_still_exists(&uid, path)?;
            }

            let mounts =
                volumes::resolve_mounts(&pod, &container_copy, &paths, &dir, |name| env.get(name).map(str::to_owned))?;
            Ok(BoundVolumes { mounts, devices: volumes::devices(&pod, &container_copy, &paths)? })
        };
        let binding = self.sub_path_task.insert(spawn_in_span(try_catch_blocking(work)));
        let Ok(result) = tokio::time::timeout(SUB_PATH_TIMEOUT, binding).await else { return Err(unresponsive()) };
        self.sub_path_task = None;
        self.check_for_lost_volumes();

        match result {
            Ok(Ok(mounts)) => mounts,
            Ok(Err(panic)) => Err(VolumeError(panic.record("pod-worker", "resolving mounts").to_string())),
            Err(error) => Err(VolumeError(error.to_string())),
        }
    }
}
