//! Collects the logs of a node's containers as they are written.

use super::BATCH_DELAY;
use super::tailer::{Next, Tailer};
use crate::host::{HostLogs, blocking};
use crate::model::ContainerSource;
use parking_lot::Mutex;
use raftsman_sys::Inotify;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::sync::Notify;

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Replaces [`BATCH_DELAY`] after a log needed several turns, so that its rotation does not overtake the collector.
const BUSY_DELAY: Duration = Duration::from_millis(20);
/// More than a container's files hold. Ends the drain of a container that still writes.
const MAX_DRAIN_TURNS: usize = 512;

/// A container instance, parsed from the path of its log file.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ContainerInstance {
    pub pod_uid: String,
    pub container: String,
    pub restart_count: u32,
}

/// Returns `None` for a pod that is not this node's.
pub type Describe = Box<dyn Fn(&ContainerInstance) -> Option<ContainerSource> + Send>;

#[derive(Clone)]
pub struct ContainerCollector {
    tailer: Arc<Mutex<Tailer>>,
    inotify: Option<Arc<Inotify>>,
    /// Notified when the tailer was used outside [`Self::run`], which may leave work that no event announces.
    wake: Arc<Notify>,
}

impl ContainerCollector {
    /// `pods_directory` is the one that a kubelet has at `/var/log/pods`.
    pub fn new(logs: HostLogs, pods_directory: PathBuf, describe: Describe) -> Self {
        let inotify = Inotify::new().inspect_err(|error| {
            tracing::warn!(%error, "failed to watch container logs; polling them instead");
        });
        let inotify = inotify.ok().map(Arc::new);
        let tailer = Tailer::new(logs, pods_directory, describe, inotify.clone());
        Self { tailer: Arc::new(Mutex::new(tailer)), inotify, wake: Arc::default() }
    }

    /// Runs until it is dropped.
    pub async fn run(self) {
        let events = self.inotify.clone().and_then(|inotify| raftsman_sys::register(inotify, Interest::READABLE).ok());
        let mut delay = BATCH_DELAY;

        loop {
            let tailer = Arc::clone(&self.tailer);
            match (blocking(move || tailer.lock().pass()).await, &events) {
                (Next::Continue, _) => delay = BUSY_DELAY,
                (Next::WaitForEvent, Some(events)) => {
                    tokio::time::sleep(std::mem::replace(&mut delay, BATCH_DELAY)).await;
                    tokio::select! {
                        Ok(mut ready) = events.readable() => ready.clear_ready(),
                        () = self.wake.notified() => {}
                    }
                }
                _ => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Collects the rest of a pod's logs. Call before any of their files is removed. `describe` is for a pod that was
    /// deleted before the collector saw it.
    pub async fn drain(&self, pod_uid: &str, describe: Describe) {
        let tailer = Arc::clone(&self.tailer);
        let pod_uid = pod_uid.to_owned();

        blocking(move || {
            let paths = tailer.lock().logs_of(&pod_uid, &describe);
            for path in paths {
                // The lock is released after each turn, so that other logs are read meanwhile.
                for _ in 0..MAX_DRAIN_TURNS {
                    if !tailer.lock().take_turn(&path) {
                        break;
                    }
                }
            }
        })
        .await;

        self.wake.notify_one();
    }

    /// Call when the UID of a namespace becomes known.
    pub async fn complete_sources(&self) {
        let tailer = Arc::clone(&self.tailer);
        blocking(move || tailer.lock().complete_sources()).await;
        self.wake.notify_one();
    }
}
