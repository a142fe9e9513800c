//! Prepares and unprepares the ResourceClaims of pods. A slow driver blocks only the pods that use its claim.
//!
//! Mirrors Kubernetes' `pkg/kubelet/cm/dra/manager.go`.

use crate::cdi::Edits;
use crate::checkpoint::{CheckpointStore, boot_id};
use crate::claim::{Claim, cdi_ids};
use crate::device_plugin::{DevicePluginManager, Injection};
use crate::registry::PluginRegistry;
use crate::{ClaimError, DeviceError, cdi};
use k8s_openapi::api::core::v1::{Container, Pod};
use parking_lot::Mutex;
use raftsman_api::devices;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_objects::time::retry_delay;
use raftsman_util::keyed_locks::KeyedLocks;
use raftsman_util::panic_guard::{try_catch_async, try_catch_blocking};
use raftsman_util::task;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tracing::Instrument as _;

/// The operation in progress for a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    /// `retry`: preparation was requested again in the meantime, perhaps because a missing dependency has appeared.
    Preparing { retry: bool },
    /// The claims are being unprepared, with retries until that succeeds.
    Unpreparing,
}

/// Manages the devices of this node's pods: those of DRA drivers itself, the others through `device_plugins`.
pub struct DeviceManager {
    pub plugins: PluginRegistry,
    pub device_plugins: Arc<DevicePluginManager>,
    checkpoints: CheckpointStore,
    /// CDI spec directories; later ones take precedence.
    spec_dirs: Vec<PathBuf>,
    operations: Mutex<HashMap<String, Operation>>,
    /// Locks by pod or claim UID. Lock order: a pod before its claims.
    locks: KeyedLocks<String>,
}

impl DeviceManager {
    /// Creates the manager and loads the checkpoints under the kubelet directory. Blocks.
    pub fn new(kubelet: &Path) -> Self {
        Self::with_spec_dirs(kubelet, cdi::SPEC_DIRS.map(PathBuf::from).into())
    }

    pub(crate) fn with_spec_dirs(kubelet: &Path, spec_dirs: Vec<PathBuf>) -> Self {
        Self {
            plugins: PluginRegistry::default(),
            device_plugins: Arc::new(DevicePluginManager::new(kubelet, boot_id())),
            checkpoints: CheckpointStore::load(kubelet.join("device_claims")),
            spec_dirs,
            operations: Mutex::default(),
            locks: KeyedLocks::default(),
        }
    }

    pub(crate) fn claims(&self, pod: &str) -> Vec<Claim> {
        self.checkpoints.claims(pod)
    }

    /// Returns whether the pod's claims are prepared. If not, prepares them in the background and passes the result to
    /// `done`. `has_started`: some part of the pod runs or has run on this node.
    ///
    /// # Errors
    /// A claim does not exist or is not reserved for this pod.
    pub fn ensure_prepared(
        self: &Arc<Self>,
        pod: &Pod,
        has_started: bool,
        cache: &ObjectCache,
        done: impl Fn(Result<(), DeviceError>) + Send + 'static,
    ) -> Result<bool, DeviceError> {
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let stored = self.checkpoints.claims(&uid);
        let is_ready = |entry: &str| {
            stored.iter().any(|claim| claim.prepared.is_some() && claim.entries.iter().any(|name| name == entry))
        };
        if devices::pod_claims(pod).all(|(entry, _)| is_ready(entry)) {
            return Ok(true);
        }

        let claims = match Claim::claims(pod, cache) {
            Ok(claims) => claims,
            // The pod was started by a version without DRA and continues without devices. Current versions write the
            // checkpoint before starting a pod.
            Err(_) if has_started && stored.is_empty() => return Ok(true),
            Err(error) => return Err(error),
        };

        let mut operations = self.operations.lock();
        match operations.get_mut(&uid) {
            Some(Operation::Preparing { retry }) => *retry = true,
            Some(Operation::Unpreparing) => {}
            None => {
                operations.insert(uid.clone(), Operation::Preparing { retry: false });
                let devices = Arc::clone(self);
                let preparation = async move {
                    let outcome = devices.prepare_with_retry(&uid, &claims).await;
                    done(outcome);
                };
                // The caller's span names the pod.
                task::spawn(preparation.in_current_span());
            }
        }

        Ok(false)
    }

    async fn prepare_with_retry(&self, pod: &str, claims: &[Claim]) -> Result<(), DeviceError> {
        loop {
            let result = try_catch_async(self.prepare(pod, claims)).await;
            let result = result.unwrap_or_else(|panic| Err(panic.record("pod-worker", "preparing its devices").into()));

            let mut operations = self.operations.lock();
            match operations.get_mut(pod) {
                Some(Operation::Preparing { retry }) if *retry && result.is_err() => *retry = false,
                Some(Operation::Preparing { .. }) => {
                    operations.remove(pod);
                    return result;
                }
                _ => return result,
            }
        }
    }

    async fn prepare(&self, pod: &str, claims: &[Claim]) -> Result<(), DeviceError> {
        let _pod = self.locks.lock(pod.to_owned()).await;
        for claim in claims {
            if !matches!(self.operations.lock().get(pod), Some(Operation::Preparing { .. })) {
                return Err(DeviceError::PodTerminated);
            }

            let _claim = self.locks.lock(claim.uid.clone()).await;
            if self.checkpoints.claims(pod).iter().any(|stored| stored.uid == claim.uid && stored.prepared.is_some()) {
                continue;
            }

            if let Some(other) = self.checkpoints.find_in_other_pods(pod, |other| other.conflicts_with(claim)) {
                return Err(ClaimError::DevicesInUse {
                    claim: claim.name.clone(),
                    other_namespace: other.namespace,
                    other_claim: other.name,
                }
                .into());
            }

            let shared = self
                .checkpoints
                .find_in_other_pods(pod, |other| other.is_same_allocation(claim) && other.prepared.is_some());
            let prepared = match shared.and_then(|other| other.prepared) {
                Some(prepared) => prepared,
                None => {
                    let plugins =
                        claim.drivers.iter().map(|name| self.plugins.get(name)).collect::<Result<Vec<_>, _>>()?;
                    self.checkpoints.save(pod, claim).await?;
                    let mut devices = Vec::new();
                    for plugin in plugins {
                        devices.extend(plugin.prepare(claim).await?);
                    }
                    devices
                }
            };

            self.checkpoints.save(pod, &Claim { prepared: Some(prepared), ..claim.clone() }).await?;
        }

        Ok(())
    }

    /// Returns the edits for the devices of a container's claims, and for the `injections` of its device plugins.
    ///
    /// # Errors
    /// No CDI spec defines one of the devices, or a spec refers to something that does not exist.
    pub async fn edits(
        &self,
        pod: &str,
        container: &Container,
        injections: Vec<Injection>,
    ) -> Result<Edits, DeviceError> {
        let ids = cdi_ids(&self.checkpoints.claims(pod), container);
        if ids.is_empty() && injections.is_empty() {
            return Ok(Edits::default());
        }

        let spec_dirs = self.spec_dirs.clone();
        try_catch_blocking(move || cdi::resolve(&spec_dirs, ids, injections)).await?
    }

    /// Whether the pod has or is preparing devices, and unpreparing has not started.
    pub fn needs_unprepare(&self, pod: &str) -> bool {
        let operations = self.operations.lock().get(pod).copied();
        let has_devices = || !self.checkpoints.claims(pod).is_empty() || self.device_plugins.has_devices(pod);
        operations.map_or_else(has_devices, |operation| operation != Operation::Unpreparing)
    }

    /// Frees the devices and unprepares the claims of a pod whose containers have exited.
    ///
    /// # Errors
    /// A driver failed. The call is retried in the background until it succeeds, whether or not the caller retries too.
    pub async fn release(self: &Arc<Self>, pod: &str) -> Result<(), DeviceError> {
        self.device_plugins.release(|holder| holder == pod);
        if self.operations.lock().insert(pod.to_owned(), Operation::Unpreparing) == Some(Operation::Unpreparing) {
            return self.unprepare(pod).await;
        }
        let result = self.unprepare(pod).await;
        if result.is_ok() {
            self.operations.lock().remove(pod);
        } else {
            task::spawn(Arc::clone(self).retry_unprepare(pod.to_owned()));
        }
        result
    }

    /// Frees the devices and unprepares the claims of pods that no longer exist on this node.
    pub fn release_orphans(self: &Arc<Self>, pod_exists: impl Fn(&str) -> bool) {
        self.device_plugins.release(|pod| !pod_exists(pod));
        for pod in self.checkpoints.pods().into_iter().filter(|pod| !pod_exists(pod)) {
            if self.operations.lock().insert(pod.clone(), Operation::Unpreparing) != Some(Operation::Unpreparing) {
                task::spawn(Arc::clone(self).retry_unprepare(pod));
            }
        }
    }

    async fn retry_unprepare(self: Arc<Self>, pod: String) {
        for failures in 1..u32::MAX {
            let registered = self.plugins.registered.notified();
            let Err(error) = self.unprepare(&pod).await else { break };
            tracing::warn!(uid = pod, %error, "failed to unprepare devices of terminated pod; retrying");
            let _ = tokio::time::timeout(retry_delay(failures), registered).await;
        }
        self.operations.lock().remove(&pod);
    }

    /// Continues after a failed claim, since its driver may be the only one that is unavailable.
    async fn unprepare(&self, pod: &str) -> Result<(), DeviceError> {
        let _pod = self.locks.lock(pod.to_owned()).await;
        let mut result = Ok(());
        for claim in self.checkpoints.claims(pod) {
            result = result.and(self.unprepare_claim(pod, claim).await);
        }
        result
    }

    async fn unprepare_claim(&self, pod: &str, claim: Claim) -> Result<(), DeviceError> {
        let _claim = self.locks.lock(claim.uid.clone()).await;
        if self.checkpoints.find_in_other_pods(pod, |other| other.uid == claim.uid).is_none() {
            // Whatever the calls return, no other pod may treat the claim as prepared.
            let claim = Claim { prepared: None, ..claim.clone() };
            self.checkpoints.save_unprepared(pod, &claim).await?;
            for driver in &claim.drivers {
                self.plugins.get(driver)?.unprepare(&claim).await?;
            }
        }
        self.checkpoints.remove(pod, &claim).await
    }
}
