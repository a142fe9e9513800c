//! A pod's volumes: their setup, the refresh of their content, and their teardown.
//!
//! Mirrors Kubernetes' pkg/kubelet/volumemanager/volume_manager.go, for one pod.

mod csi;
mod fencing;
mod late_cleanup;
mod mounts;
mod setup;
mod storage_limits;
mod tokens;

pub use storage_limits::StorageFinding;

use super::devices::Devices;
use super::downward::{DownwardSnapshot, DownwardSource};
use super::fencing::Fencing;
use super::handle::PodHandle;
use super::{DesiredPod, WorkerContext};
use crate::images::{PodImages, pull_secrets};
use crate::plan::{EventMessage, PodWorkerState, Retry, VolumeState};
use crate::span::spawn_in_span;
use crate::spec::{BoundVolumes, Environment};
use crate::tokens::PodTokens;
use csi::CsiMaintainer;
use fencing::VolumeFence;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};
use late_cleanup::LateCleanup;
use mounts::MountResolver;
use parking_lot::RwLock;
use raftsman_node_monitoring::metrics::OperationMetrics;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_volumes::{self as volumes, HostError, PodFencing, VolumeError, VolumeHost};
use raftsman_runtime::interface::{ContainerPhase, PodStatus as ObservedPod, Pods};
use raftsman_util::panic_guard::try_catch_blocking;
use setup::Setup;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use storage_limits::StorageMonitor;
use tokens::TokenRefresher;
use tokio_util::task::TaskTracker;

/// Host paths of the volumes, by name.
pub type VolumePaths = BTreeMap<String, PathBuf>;

/// Knows where the pod's volumes are, and owns the tasks that maintain them while the pod runs.
pub struct Volumes {
    handle: Arc<PodHandle>,
    pods: Arc<dyn Pods>,
    cache: Arc<RwLock<ObjectCache>>,
    host: Arc<VolumeHost>,
    images: Arc<PodImages>,
    metrics: Arc<OperationMetrics>,
    downward: DownwardSource,

    paths: VolumePaths,
    /// The work that creates files or mounts for the pod, and that a teardown can neither cancel nor wait for.
    background_work: TaskTracker,
    /// An object that the pod references has changed since its files were last written.
    content_stale: bool,
    /// The pod fields that were last written to its downward API files.
    downward_snapshot: DownwardSnapshot,
    mounts: MountResolver,
    fence: VolumeFence,
    storage: StorageMonitor,
    token_refresher: TokenRefresher,
    csi: CsiMaintainer,
    tokens: Arc<PodTokens>,
}

impl Volumes {
    pub fn new(context: &WorkerContext, handle: &Arc<PodHandle>) -> Self {
        let background_work = TaskTracker::new();
        let tokens = PodTokens::new(Arc::clone(&context.tokens), Arc::clone(&context.cipher), background_work.clone());
        let tokens = Arc::new(tokens);

        Self {
            handle: Arc::clone(handle),
            pods: Arc::clone(&context.pods),
            cache: Arc::clone(&context.cache),
            host: Arc::clone(&context.volumes),
            images: Arc::clone(&context.images),
            metrics: Arc::clone(&context.metrics),
            downward: DownwardSource::new(context),
            paths: VolumePaths::new(),
            background_work: background_work.clone(),
            content_stale: false,
            downward_snapshot: DownwardSnapshot::default(),
            mounts: MountResolver::new(context, handle, background_work),
            fence: VolumeFence::new(context, handle),
            storage: StorageMonitor::new(context, handle),
            token_refresher: TokenRefresher::new(context, handle, Arc::clone(&tokens)),
            csi: CsiMaintainer::new(context, Arc::clone(&tokens)),
            tokens,
        }
    }

    pub fn paths(&self) -> &VolumePaths {
        &self.paths
    }

    /// Whether a CSI driver still has a volume mounted for the pod.
    pub fn has_csi_mounts(&self) -> bool {
        self.host.drivers.has_volumes(&self.handle.uid)
    }

    /// Lets other pods start on this pod's claims once it has finished, even if it is an orphan.
    pub fn publish_finished(&self, observed: Option<&ObservedPod>, has_terminal_phase: impl FnOnce() -> bool) {
        let containers = observed.map_or(&[][..], |observed| &observed.containers[..]);
        let have_exited = containers.iter().all(|container| matches!(container.phase, ContainerPhase::Exited { .. }));
        let is_finished = !containers.is_empty() && have_exited && has_terminal_phase();

        let mut finished = self.host.directories.finished_pods.lock();
        let is_news =
            if is_finished { finished.insert(self.handle.uid.clone()) } else { finished.remove(&self.handle.uid) };
        if is_news {
            self.host.directories.wake();
        }
    }

    /// Starts the setup in the background, unless it must wait for an object, a grant or devices.
    pub fn set_up(
        &mut self,
        state: &mut PodWorkerState,
        pod: &Arc<Pod>,
        observed: Option<&ObservedPod>,
        fencing: &Fencing,
        devices: &Devices,
    ) {
        let last = match std::mem::take(&mut state.volumes) {
            VolumeState::Failed(retry) => Some(retry),
            _ => None,
        };

        // The volumes come first in a pod's start, so this holds back all of it.
        let is_unknown = !self.cache.read().knows_restrictions(pod);
        let awaited = is_unknown.then(|| "waiting for a master to send the pod's network policies".to_owned());
        let unreadable = self.cache.read().unreadable_reference(pod);
        let awaited = awaited.or(unreadable.map(|object| format!("waiting for a master to send {object} again")));
        let awaited = awaited.or_else(|| volumes::waiting_for(pod, &self.cache.read()));
        let awaited = awaited.or_else(|| self.host.awaited_attachment(pod, &self.cache.read()));
        let awaited = awaited.or_else(|| fencing.grant_blocker(state, pod, observed));
        if let Some(reason) = awaited.or_else(|| devices.blocker(pod, observed)) {
            // Not a failure: a change of the awaited object triggers the retry at once.
            let retry = Retry::next(last.as_ref(), Timestamp::now(), "WaitingForVolumes", reason);
            state.volumes = VolumeState::Failed(retry);
            return;
        }

        state.volumes = VolumeState::InProgress { since: Timestamp::now(), last };
        self.downward_snapshot = DownwardSnapshot::from_pod(pod);

        let downward = self.downward.info(observed.map_or(&[][..], |observed| &observed.addresses[..]));
        let dir = self.pods.pod_dir(&self.handle.uid);
        let images = self.images.for_pod(pod);
        let secrets = pull_secrets(pod, &self.cache.read());
        self.tokens.add_requests(volumes::token_requests(pod, &self.cache.read()));

        let setup = Setup {
            handle: Arc::clone(&self.handle),
            pod: Arc::clone(pod),
            dir,
            downward,
            secrets,
            fencing: fencing.for_volumes(state, pod, observed),
            pods: Arc::clone(&self.pods),
            cache: Arc::clone(&self.cache),
            host: Arc::clone(&self.host),
            images,
            tokens: Arc::clone(&self.tokens),
        };
        spawn_in_span(Arc::new(setup).run(self.background_work.token()));
    }

    pub fn on_setup_result(&mut self, state: &mut PodWorkerState, result: Result<VolumePaths, VolumeError>) {
        let VolumeState::InProgress { since, last } = &state.volumes else { return };
        self.metrics.record_volume_setup(*since, result.is_ok());

        let pod = self.handle.current_pod();
        let is_lost = result.is_err() && self.host.directories.is_any_lost(&pod, &self.cache.read());
        state.has_lost_volume = Some(is_lost);

        state.volumes = match result {
            Ok(paths) => {
                self.paths = paths;
                VolumeState::Ready
            }
            Err(error) => {
                let retry = Retry::next(last.as_ref(), Timestamp::now(), "FailedMount", error.to_string());
                self.fence.terminate_if_mount_is_shut_down(state);
                self.handle.emit_event(&pod, None, EventMessage::failed_mount(&error.to_string()));
                VolumeState::Failed(retry)
            }
        };
    }

    /// Sets up volumes again if a new ephemeral container mounts one that no other container does.
    pub fn check_for_new_volumes(&self, state: &mut PodWorkerState, pod: &Pod) {
        let ready = state.volumes == VolumeState::Ready;
        if ready && volumes::used_volume_names(pod).iter().any(|name| !self.paths.contains_key(name)) {
            state.volumes = VolumeState::Absent;
        }
    }

    /// Sets up volumes again if one has disappeared, which reports the loss and waits for a person's decision.
    fn check_for_lost_volumes(&self, state: &mut PodWorkerState) {
        let pod = self.handle.current_pod();
        let is_ready = state.volumes == VolumeState::Ready;

        if is_ready && self.host.directories.is_any_lost(&pod, &self.cache.read()) {
            state.volumes = VolumeState::Absent;
        }
    }

    pub async fn resolve_mounts(
        &mut self,
        state: &mut PodWorkerState,
        pod: &Arc<Pod>,
        container: &Container,
        env: &Arc<Environment>,
    ) -> Result<BoundVolumes, VolumeError> {
        let Some(result) = self.mounts.resolve(pod, container, env, &self.paths).await else {
            return Err(HostError::Unresponsive { container: container.name.clone() }.into());
        };
        self.check_for_lost_volumes(state);

        result
    }

    pub async fn fence(&self, state: &mut PodWorkerState, pod: &Pod, fencing: &PodFencing) -> Result<(), VolumeError> {
        self.fence.fence(state, pod, fencing, &self.csi).await
    }

    pub async fn unfence(&self) -> Result<(), VolumeError> {
        self.fence.unfence().await
    }

    pub fn terminate_if_shut_down(
        &self,
        state: &mut PodWorkerState,
        desired: &DesiredPod,
        observed: Option<&ObservedPod>,
    ) {
        self.fence.terminate_if_shut_down(state, desired, observed);
    }

    /// Runs the maintenance tasks for as long as the volumes are set up and the pod is not terminating.
    pub fn reconcile_tasks(&mut self, state: &PodWorkerState, desired: &DesiredPod, observed: Option<&ObservedPod>) {
        let pod = &desired.pod;
        let is_terminating = desired.orphan || state.terminal.is_some() || pod.metadata.deletion_timestamp.is_some();
        let has_sandbox = observed.is_some_and(|observed| !observed.released);
        if is_terminating || !has_sandbox || state.volumes != VolumeState::Ready {
            return self.stop_tasks();
        }

        self.storage.ensure_running(pod, &self.paths);
        self.token_refresher.ensure_running(pod);
        self.csi.ensure_running(pod);
    }

    pub fn stop_tasks(&mut self) {
        self.storage.stop();
        self.token_refresher.stop();
        self.csi.stop();
    }

    /// Discards what the next setup rediscovers.
    pub fn reset(&mut self) {
        self.stop_tasks();
        self.paths.clear();
    }

    pub fn on_storage_finding(&self, state: &mut PodWorkerState, finding: StorageFinding) {
        self.storage.on_finding(state, finding);
    }

    /// Notes that an object which the pod references has changed.
    pub fn on_content_changed(&mut self) {
        self.content_stale = true;
        self.csi.wake();
    }

    /// Refreshes mounted files if their source has changed.
    pub async fn refresh_mounted_files(
        &mut self,
        state: &PodWorkerState,
        desired: &DesiredPod,
        observed: Option<&ObservedPod>,
    ) {
        // Downward API files depend on the pod itself.
        let shown = DownwardSnapshot::from_pod(&desired.pod);
        self.content_stale |= self.downward_snapshot != shown;
        let gone = observed.is_none_or(|observed| observed.released);
        if !self.content_stale || state.volumes != VolumeState::Ready || gone {
            return;
        }

        self.content_stale = false;
        self.downward_snapshot = shown;

        let facts = self.downward.info(observed.map_or(&[][..], |observed| &observed.addresses[..]));
        let dir = self.pods.pod_dir(&self.handle.uid);
        let cache = Arc::clone(&self.cache);
        let pod = Arc::clone(&desired.pod);
        let host = Arc::clone(&self.host);
        let tokens = self.tokens.issued();
        let work = move || volumes::refresh(&pod, &facts, &dir, &host, &cache, &tokens);

        match try_catch_blocking(work).await {
            Ok(Ok(())) => {}
            // Deleting a namespace deletes its ConfigMaps and Secrets while its pods are still stopping.
            Ok(Err(error)) if desired.orphan || desired.pod.metadata.deletion_timestamp.is_some() => {
                tracing::debug!(%error, "failed to refresh mounted files of a terminating pod")
            }
            Ok(Err(error)) => {
                tracing::warn!(%error, "failed to refresh mounted files")
            }
            Err(panic) => {
                panic.record("pod-worker", "refreshing mounted files");
            }
        }
    }

    /// Unmounts the volumes. Continues after a failure, and returns the errors.
    pub async fn tear_down(&self) -> Vec<String> {
        let mut errors = Vec::new();

        let kubelet_paths = self.host.kubelet_paths.clone();
        let uid = self.handle.uid.clone();
        match try_catch_blocking(move || kubelet_paths.unexpose(&uid)).await {
            Ok(result) => errors.extend(result.err().map(|error| format!("failed to unmount a volume: {error}"))),
            Err(panic) => errors.push(panic.record("pod-worker", "unmounting volumes").to_string()),
        }

        if let Some(manager) = &self.host.replicated {
            manager.unmount_after(&self.handle.uid).await;
        }

        errors.extend(self.host.drivers.tear_down_pod(&self.handle.uid).await.err().map(|error| error.to_string()));
        errors
    }

    /// Whether a teardown that starts now may miss something. See [`LateCleanup`].
    pub fn has_background_work(&self) -> bool {
        !self.background_work.is_empty()
    }

    /// Repeats the teardown that has just succeeded, once the background work has ended.
    pub fn clean_up_after_background_work(&self) {
        let cleanup = LateCleanup {
            uid: self.handle.uid.clone(),
            pods: Arc::clone(&self.pods),
            host: Arc::clone(&self.host),
            background_work: self.background_work.clone(),
        };
        spawn_in_span(cleanup.run());
    }
}
