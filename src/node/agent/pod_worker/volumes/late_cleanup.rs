//! Repeats a pod's teardown after the background work that has outlived it.
//!
//! A volume setup, a `subPath` lookup or the write of a token cannot be cancelled once it blocks, and a teardown must not
//! wait for an unresponsive file server. When such work ends, it may have recreated the pod's directory and mounts.

use raftsman_node_volumes::VolumeHost;
use raftsman_runtime::interface::{Pods, RuntimeError};
use raftsman_util::panic_guard::try_catch_blocking;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::task::TaskTracker;

const WORKER_POLL_INTERVAL: Duration = Duration::from_secs(1);

pub struct LateCleanup {
    pub uid: String,
    pub pods: Arc<dyn Pods>,
    pub host: Arc<VolumeHost>,
    pub background_work: TaskTracker,
}

impl LateCleanup {
    /// Call it only after a teardown has succeeded: it does not end the fencing of volumes.
    pub async fn run(self) {
        self.background_work.close();
        self.background_work.wait().await;

        // A static pod keeps its UID, so another worker may have taken it over. That one then owns what is left.
        let uid = self.uid.as_str();
        let result = loop {
            match self.pods.pod(uid).await {
                Ok(pod) if pod.released => break self.pods.release_pod(uid).await,
                Ok(_) => return,
                Err(RuntimeError::NotFound(_)) if self.has_worker() => tokio::time::sleep(WORKER_POLL_INTERVAL).await,
                Err(RuntimeError::NotFound(_)) => {
                    // An unmount may block for long enough for a new worker to start.
                    let removed = self.pods.remove_pod(uid).await;
                    if !self.has_worker() {
                        break removed;
                    }
                }
                Err(error) => return tracing::warn!(%error, "failed to look for mounts made after the pod's teardown"),
            }
        };
        if let Err(error) = result {
            tracing::warn!(%error, "failed to remove mounts made after the pod's teardown");
        }

        self.unexpose().await;
        self.host.wake_replicated();
        self.host.drivers.clean_up_orphans(|other| other != uid);
    }

    fn has_worker(&self) -> bool {
        self.host.directories.pods_with_worker.lock().contains(&self.uid)
    }

    async fn unexpose(&self) {
        let kubelet_paths = self.host.kubelet_paths.clone();
        let uid = self.uid.clone();

        match try_catch_blocking(move || kubelet_paths.unexpose(&uid)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "failed to remove kubelet paths made after the pod's teardown"),
            Err(panic) => {
                panic.record("pod-worker", "unmounting volumes");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FakePods;
    use raftsman_node_host::KubeletDir;
    use raftsman_runtime::interface::PodSpec;

    const UID: &str = "a";

    fn cleanup(directory: &tempfile::TempDir) -> LateCleanup {
        let kubelet = KubeletDir::new(Some(directory.path().join("kubelet")));

        LateCleanup {
            uid: UID.to_owned(),
            pods: Arc::new(FakePods::new()),
            host: Arc::new(VolumeHost::new(directory.path().join("local"), kubelet)),
            background_work: TaskTracker::new(),
        }
    }

    async fn create_sandbox(pods: &dyn Pods) {
        pods.create_pod(&PodSpec { uid: UID.to_owned(), ..PodSpec::default() }).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn removes_what_late_work_creates_for_a_removed_or_released_pod() {
        for is_released in [false, true] {
            let directory = tempfile::tempdir().unwrap();
            let cleanup = cleanup(&directory);
            let pods = Arc::clone(&cleanup.pods);
            let kubelet_paths = cleanup.host.kubelet_paths.clone();
            if is_released {
                create_sandbox(pods.as_ref()).await;
                pods.release_pod(UID).await.unwrap();
            }

            let lookup = cleanup.background_work.token();
            let mut run = Box::pin(cleanup.run());
            assert!(tokio::time::timeout(Duration::from_secs(60), &mut run).await.is_err());

            kubelet_paths.expose(UID, &[]).unwrap();
            drop(lookup);
            run.await;

            assert!(kubelet_paths.exposed_pods().is_empty());
            assert_eq!(pods.pod(UID).await.is_ok(), is_released, "a released pod keeps its record");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn spares_a_new_pod_with_the_same_uid() {
        let directory = tempfile::tempdir().unwrap();
        let cleanup = cleanup(&directory);
        let pods = Arc::clone(&cleanup.pods);
        let host = Arc::clone(&cleanup.host);

        host.directories.pods_with_worker.lock().insert(UID.to_owned());
        host.kubelet_paths.expose(UID, &[]).unwrap();
        let mut run = Box::pin(cleanup.run());
        assert!(tokio::time::timeout(Duration::from_secs(60), &mut run).await.is_err());

        create_sandbox(pods.as_ref()).await;
        run.await;

        assert_eq!(host.kubelet_paths.exposed_pods(), [UID]);
        assert!(!pods.pod(UID).await.unwrap().released);
    }
}
