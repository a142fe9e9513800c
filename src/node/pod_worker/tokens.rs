//! Refreshes the service account tokens in a running pod's volumes.

use super::worker::{DesiredPod, Worker, WorkerEvent};
use crate::plan::retry_delay;
use crate::span::spawn_in_span;
use crate::tokens::PodTokens;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_runtime::interface::PodStatus as ObservedPod;
use raftsman_util::panic_guard::restart_on_panic;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

/// Applies even if the clocks of the node and the masters disagree.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(60);

impl Worker {
    /// Keeps a token refresh task running for as long as the pod runs.
    pub(super) fn reconcile_tokens(&mut self, desired: &DesiredPod, observed: Option<&ObservedPod>) {
        if !self.uses_volumes(desired, observed) {
            self.token_task = None;
            return;
        }
        if self.token_task.is_none() && self.tokens.next_refresh_in(Timestamp::now()).is_some() {
            let dir = self.shared.pods.pod_dir(&self.uid);
            let (tokens, pod, waker) = (Arc::clone(&self.tokens), Arc::clone(&desired.pod), self.event_sender.clone());
            let renew = move || renew(Arc::clone(&tokens), Arc::clone(&pod), dir.clone(), waker.clone());
            let renew = restart_on_panic("pod-tokens", renew);
            self.token_task = Some(AbortOnDropHandle::new(spawn_in_span(renew)));
        }
    }
}

async fn renew(tokens: Arc<PodTokens>, pod: Arc<Pod>, dir: PathBuf, waker: mpsc::Sender<WorkerEvent>) {
    let (mut failures, mut min_delay) = (0_u32, Duration::ZERO);
    while let Some(wait) = tokens.next_refresh_in(Timestamp::now()) {
        tokio::time::sleep(wait.max(min_delay)).await;
        let before = tokens.issued();
        if tokens.refresh(&pod, &dir, Timestamp::now()).await != before {
            (failures, min_delay) = (0, MIN_REFRESH_INTERVAL);
            if waker.send(WorkerEvent::ContentChanged).await.is_err() {
                return;
            }
        } else {
            failures = failures.saturating_add(1);
            min_delay = retry_delay(failures);
        }
    }
}
