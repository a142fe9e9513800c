//! Eviction manager: polls the eviction signals, publishes the node conditions and evicts pods.
//!
//! Mirrors Kubernetes' `pkg/kubelet/eviction/eviction_manager.go`.

use super::is_critical;
use super::rank::{Candidate, eviction_message, select_victim};
use super::thresholds::{Shortage, ThresholdTracker};
use crate::events::EventRecorder;
use crate::plan::{EVICTED, Termination};
use crate::stream::SyncEvent;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use raftsman_config::HostConfig;
use raftsman_logs::store::Store as LogStore;
use raftsman_node_host::pressure::{Condition, Observations, PressureConditions, Signal, observe};
use raftsman_node_host::{image_dir, state_dir};
use raftsman_node_monitoring::metrics::OperationMetrics;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_objects::pod::{has_started, is_terminal};
use raftsman_node_volumes::{shared_writable_paths, usage};
use raftsman_runtime::interface::{ContainerPhase, Images, NodeUsage, PodUsage, Pods, RuntimeError};
use raftsman_util::panic_guard::try_catch_blocking;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

/// Same as the kubelet's.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Used while a signal is close to its threshold.
const FAST_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for an evicted pod to free its resources before evicting another.
const POD_CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);
/// How many failed measurements in a row may postpone an eviction.
pub(super) const MAX_FAILED_MEASUREMENTS: u32 = 10;
/// Maximum number of files counted per directory of a pod.
const MAX_ENTRIES: usize = 200_000;

#[derive(Clone)]
pub struct EvictionManager {
    pub config: Arc<HostConfig>,
    pub pods: Arc<dyn Pods>,
    pub images: Arc<dyn Images>,
    pub log_store: Arc<LogStore>,
    pub cache: Arc<RwLock<ObjectCache>>,
    pub events: EventRecorder,
    pub metrics: Arc<OperationMetrics>,
    /// Publishes the conditions, for admission and the Node's status.
    pub pressure: watch::Sender<PressureConditions>,
    /// Channel to the agent's main loop.
    pub sender: mpsc::UnboundedSender<SyncEvent>,
}

/// Whether removing retained logs frees what a disk signal measures. Blocks.
fn relieves(signal: Signal, logs: &Path, images: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
    !matches!(signal, Signal::ImageFs | Signal::ImageFsInodes) || device(logs) == device(images)
}

impl EvictionManager {
    /// Runs until the channel closes.
    pub async fn run(self) {
        let mut tracker = ThresholdTracker::new(&self.config.kubelet);
        let start = Instant::now();
        let mut evicted = HashSet::new();
        let mut meter = PodMeter::default();

        while !tracker.is_empty() && !self.sender.is_closed() {
            let evaluation = self.poll(&mut tracker, start).await;
            let Some(shortage) = evaluation.shortage else {
                meter = PodMeter::default();
                sleep(if evaluation.near_threshold { FAST_POLL_INTERVAL } else { POLL_INTERVAL }).await;
                continue;
            };

            if self.reclaim_node_resources(shortage.signal).await
                && self.poll(&mut tracker, start).await.shortage.is_none()
            {
                continue;
            }

            let Some(measured) = meter.measure(self.pods.as_ref(), shortage.signal).await else {
                sleep(FAST_POLL_INTERVAL).await;
                continue;
            };

            if !self.evict(&shortage, &measured, &mut evicted).await {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn poll(&self, tracker: &mut ThresholdTracker, start: Instant) -> super::thresholds::Evaluation {
        let config = &self.config;
        let pods = state_dir(config);
        let images = image_dir(config);
        // Signals that cannot be observed are not evaluated.
        let mut observations = try_catch_blocking(move || observe(&pods, &images)).await.unwrap_or_default();
        if let Ok(usage) = self.pods.node_usage().await {
            cap_available_memory(&mut observations, usage);
        }

        let evaluation = tracker.evaluate(&observations, start.elapsed());
        self.publish_conditions(&evaluation.conditions);
        evaluation
    }

    fn publish_conditions(&self, conditions: &BTreeSet<Condition>) {
        self.pressure.send_if_modified(|current| {
            let changed = !current.keys().eq(conditions);
            if changed {
                tracing::warn!(?conditions, "node pressure conditions changed");
                current.retain(|condition, _| conditions.contains(condition));
                for condition in conditions {
                    current.entry(*condition).or_insert_with(Timestamp::now);
                }
            }
            changed
        });
    }

    /// Removes retained logs and unused images before any pod is evicted. Returns true if any were removed.
    async fn reclaim_node_resources(&self, signal: Signal) -> bool {
        let text = format!("Attempting to reclaim {}", signal.resource());
        self.events.node_warning("EvictionThresholdMet", text);
        if signal.condition() != Condition::DiskPressure {
            return false;
        }

        let logs = Arc::clone(&self.log_store);
        let images = image_dir(&self.config);
        let release = move || relieves(signal, logs.directory(), &images) && logs.release_space();
        let has_removed_logs = try_catch_blocking(release).await.unwrap_or_default();

        match self.images.prune().await {
            Ok(removed) => has_removed_logs || removed > 0,
            Err(error) => {
                tracing::warn!(%error, "failed to remove unused images");
                has_removed_logs
            }
        }
    }

    /// Evicts one pod and waits for it to free its resources. Returns false if no pod can be evicted.
    ///
    /// `evicted` has the UIDs of earlier victims. Their phase does not show it while the masters are down, as a full disk
    /// may have caused.
    async fn evict(&self, shortage: &Shortage, measured: &UsageByUid, evicted: &mut HashSet<String>) -> bool {
        let candidates = self.candidates(shortage.signal, measured, evicted).await;
        let Some(candidate) = select_victim(candidates, shortage.signal) else {
            tracing::error!(resource = shortage.signal.resource(), "eviction threshold met, but no pod can be evicted");
            return false;
        };

        let uid = candidate.pod.metadata.uid.clone().unwrap_or_default();
        let max_grace = Duration::from_secs(self.config.kubelet.eviction_max_pod_grace_period.into());
        let termination = Termination {
            reason: EVICTED,
            message: eviction_message(&candidate, shortage),
            grace: if shortage.soft { max_grace } else { Duration::from_secs(1) },
            is_disruption: true,
            is_final: true,
        };

        if self.sender.send(SyncEvent::Terminate(uid.clone(), termination)).is_err() {
            return false;
        }

        self.metrics.record_eviction(shortage.signal);
        // If the pod does not stop in time, the next one is evicted.
        let _ =
            timeout(POD_CLEANUP_TIMEOUT.saturating_add(max_grace), wait_for_release(self.pods.as_ref(), &uid)).await;
        evicted.insert(uid);
        true
    }

    /// A terminating pod is a candidate too, because it can go on filling the node throughout its grace period.
    async fn candidates(&self, signal: Signal, measured: &UsageByUid, evicted: &mut HashSet<String>) -> Vec<Candidate> {
        let earlier = std::mem::take(evicted);
        let mut pods: Vec<Arc<Pod>> = Vec::new();
        for (_, pod) in self.cache.read().pods() {
            if let Some(uid) = pod.metadata.uid.as_ref().filter(|uid| earlier.contains(*uid)) {
                evicted.insert(uid.clone());
            } else if has_started(pod) && !pod.status.as_ref().is_some_and(is_terminal) && !is_critical(pod) {
                pods.push(Arc::clone(pod));
            }
        }

        let mut candidates = Vec::new();
        for pod in pods {
            let uid = pod.metadata.uid.clone().unwrap_or_default();
            let (used, containers) = match signal.condition() {
                Condition::DiskPressure => disk_usage(self.pods.as_ref(), &uid, signal).await,
                _ => memory_or_pid_usage(measured.get(&uid), signal),
            };
            candidates.push(Candidate { pod, used, containers });
        }

        candidates
    }
}

type UsageByUid = HashMap<String, PodUsage>;

/// Measures the memory and processes of the pods during a shortage.
///
/// Without their usage, the victim may be a pod that is within its request, so a failure postpones the eviction. It does
/// not do so for long, because the shortage itself may be the cause, and would then end only with the node.
#[derive(Default)]
pub(super) struct PodMeter {
    failures: u32,
}

impl PodMeter {
    /// `None` if the eviction is postponed. Empty if the usage is unknown, or the signal is a disk's.
    pub(super) async fn measure(&mut self, pods: &dyn Pods, signal: Signal) -> Option<UsageByUid> {
        if signal.condition() == Condition::DiskPressure {
            return Some(UsageByUid::new());
        }

        match pods.usage().await {
            Ok(usage) => {
                self.failures = 0;
                Some(usage.pods.into_iter().map(|pod| (pod.uid.clone(), pod)).collect())
            }
            Err(error) if self.failures < MAX_FAILED_MEASUREMENTS => {
                tracing::warn!(%error, "failed to measure the pods; postponing the eviction");
                self.failures += 1;
                None
            }
            Err(error) => {
                tracing::error!(%error, "failed to measure the pods; evicting by priority and request alone");
                Some(UsageByUid::new())
            }
        }
    }
}

/// A pod's disk usage in bytes or inodes: the total, which may be unknown, and by container.
pub(super) async fn disk_usage(pods: &dyn Pods, uid: &str, signal: Signal) -> (Option<u64>, Vec<(String, u64)>) {
    let written = match pods.writable_paths(uid).await {
        Ok(written) => written,
        Err(error) => {
            tracing::warn!(uid, %error, "failed to measure the pod's disk usage; ranking it as unknown");
            return (None, Vec::new());
        }
    };

    let volumes = shared_writable_paths(&pods.pod_dir(uid));
    let work = move || {
        let count = |dirs: &[PathBuf]| -> u64 {
            let usages = dirs.iter().filter_map(|dir| usage(dir, u64::MAX, MAX_ENTRIES).ok());
            usages.map(|used| if signal.is_bytes() { used.bytes } else { used.entries }).sum()
        };
        let containers: Vec<(String, u64)> = written.into_iter().map(|(name, dirs)| (name, count(&dirs))).collect();
        let total = containers.iter().map(|(_, used)| used).sum::<u64>();
        (Some(total.saturating_add(count(&volumes))), containers)
    };

    try_catch_blocking(work).await.unwrap_or_default()
}

/// Pods can get no more than their common limit leaves, so that they are evicted by rank before the kernel kills any. This is
/// the kubelet's signal `allocatableMemory.available`.
pub(super) fn cap_available_memory(observations: &mut Observations, usage: NodeUsage) {
    if let (Some(memory), Some(limit)) = (observations.get_mut(&Signal::Memory), usage.memory_limit) {
        memory.available = memory.available.min(limit.saturating_sub(usage.working_set));
    }
}

fn memory_or_pid_usage(pod: Option<&PodUsage>, signal: Signal) -> (Option<u64>, Vec<(String, u64)>) {
    let Some(pod) = pod else { return (None, Vec::new()) };
    if signal == Signal::Pids {
        return (Some(pod.processes), Vec::new());
    }
    let containers = pod.containers.iter().map(|container| (container.name.clone(), container.usage.memory)).collect();
    (Some(pod.usage.memory), containers)
}

/// Waits until the pod's files are gone. Its exit alone frees no disk space, so the next pod would be evicted needlessly.
async fn wait_for_release(pods: &dyn Pods, uid: &str) {
    let mut events = pods.events();
    loop {
        match pods.pod(uid).await {
            Ok(pod) if pod.released => return,
            Err(RuntimeError::NotFound(_)) => return,
            _ => {
                let _ = timeout(FAST_POLL_INTERVAL, events.recv()).await;
            }
        }
    }
}

/// Waits until no container of these pods is running.
pub(super) async fn wait_for_exit(pods: &dyn Pods, uids: &[String]) {
    let mut events = pods.events();
    for uid in uids {
        loop {
            let status = pods.pod(uid).await;
            let is_running = |phase: &ContainerPhase| matches!(phase, ContainerPhase::Running { .. });
            if !status.is_ok_and(|pod| pod.containers.iter().any(|container| is_running(&container.phase))) {
                break;
            }

            // Wake on any pod's event, and poll in case none arrives.
            let _ = timeout(FAST_POLL_INTERVAL, events.recv()).await;
        }
    }
}
