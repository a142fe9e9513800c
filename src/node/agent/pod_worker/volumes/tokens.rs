//! Refreshes the service account tokens in a running pod's volumes.

use crate::pod_worker::handle::PodHandle;
use crate::pod_worker::{WorkerContext, WorkerEvent};
use crate::span::spawn_in_span;
use crate::tokens::PodTokens;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_node_objects::time::retry_delay;
use raftsman_runtime::interface::Pods;
use raftsman_util::panic_guard::restart_on_panic;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

/// Applies even if the clocks of the node and the masters disagree.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// How soon a step of the system clock, or a resume from suspend, is noticed.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Owns the task that refreshes the pod's tokens.
pub struct TokenRefresher {
    handle: Arc<PodHandle>,
    pods: Arc<dyn Pods>,

    tokens: Arc<PodTokens>,
    task: Option<AbortOnDropHandle<()>>,
}

impl TokenRefresher {
    pub fn new(context: &WorkerContext, handle: &Arc<PodHandle>, tokens: Arc<PodTokens>) -> Self {
        Self { handle: Arc::clone(handle), pods: Arc::clone(&context.pods), tokens, task: None }
    }

    /// Starts the task unless it runs or the pod has no token to refresh.
    pub fn ensure_running(&mut self, pod: &Arc<Pod>) {
        if self.task.is_none() && self.tokens.next_refresh_in(Timestamp::now()).is_some() {
            let dir = self.pods.pod_dir(&self.handle.uid);
            let tokens = Arc::clone(&self.tokens);
            let pod = Arc::clone(pod);
            let waker = self.handle.waker.clone();

            let renew = move || renew(Arc::clone(&tokens), Arc::clone(&pod), dir.clone(), waker.clone());
            let renew = restart_on_panic("pod-tokens", renew);
            self.task = Some(AbortOnDropHandle::new(spawn_in_span(renew)));
        }
    }

    pub fn stop(&mut self) {
        self.task = None;
    }
}

async fn renew(tokens: Arc<PodTokens>, pod: Arc<Pod>, dir: PathBuf, waker: mpsc::Sender<WorkerEvent>) {
    let mut failures = 0_u32;
    let mut min_delay = Duration::ZERO;

    while let Some(wait) = tokens.next_refresh_in(Timestamp::now()) {
        tokio::join!(sleep_by_either_clock(wait, Timestamp::now), sleep(min_delay));
        let before = tokens.issued();
        if tokens.refresh(&pod, &dir, Timestamp::now()).await != before {
            failures = 0;
            min_delay = MIN_REFRESH_INTERVAL;
            if waker.send(WorkerEvent::ContentChanged).await.is_err() {
                return;
            }
        } else {
            failures = failures.saturating_add(1);
            min_delay = retry_delay(failures);
        }
    }
}

/// Sleeps until `duration` has passed on the monotonic clock or on the system clock, by which tokens expire.
async fn sleep_by_either_clock(duration: Duration, now: impl Fn() -> Timestamp) {
    let deadline = now().checked_add(duration).unwrap_or(Timestamp::MAX);
    let system_clock = async move {
        while now() < deadline {
            sleep(CLOCK_CHECK_INTERVAL).await;
        }
    };
    let _ = timeout(duration, system_clock).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    const HOUR: Duration = Duration::from_secs(3600);

    #[tokio::test(start_paused = true)]
    async fn a_step_of_the_system_clock_ends_the_wait_for_a_refresh() {
        let start = Instant::now();
        sleep_by_either_clock(HOUR, || Timestamp::UNIX_EPOCH).await;
        assert!(start.elapsed() >= HOUR);

        let start = Instant::now();
        let stepped = || if start.elapsed().is_zero() { Timestamp::UNIX_EPOCH } else { Timestamp::MAX };
        sleep_by_either_clock(HOUR, stepped).await;
        assert!(start.elapsed() < 2 * CLOCK_CHECK_INTERVAL);
    }
}
