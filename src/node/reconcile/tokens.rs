//! Tokens in a pod's volumes, renewed while it runs.

use super::worker::{Wake, Wanted, Worker};
use crate::plan::retry_delay;
use crate::tokens::PodTokens;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_runtime::border::PodStatus as Observed;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

/// No token is renewed more often, whatever the clocks of node and masters say.
const LEAST: Duration = Duration::from_secs(60);

impl Worker {
    /// Has the pod's tokens renewed as long as it runs.
    pub(super) fn tend_tokens(&mut self, wanted: &Wanted, observed: Option<&Observed>) {
        if !self.uses_volumes(wanted, observed) {
            self.renewals = None;
            return;
        }
        if self.renewals.is_none() && self.tokens.wait(Timestamp::now()).is_some() {
            let dir = self.shared.pods.pod_dir(&self.uid);
            let (tokens, pod, waker) = (Arc::clone(&self.tokens), Arc::clone(&wanted.pod), self.waker.clone());
            let renew = move || renew(Arc::clone(&tokens), Arc::clone(&pod), dir.clone(), waker.clone());
            let renew = crate::contain::keep(crate::plan::full_name(&wanted.pod), "renewing its tokens", renew);
            self.renewals = Some(AbortOnDropHandle::new(tokio::spawn(renew)));
        }
    }
}

async fn renew(tokens: Arc<PodTokens>, pod: Arc<Pod>, dir: PathBuf, waker: mpsc::Sender<Wake>) {
    let (mut failures, mut pause) = (0_u32, Duration::ZERO);
    while let Some(wait) = tokens.wait(Timestamp::now()) {
        tokio::time::sleep(wait.max(pause)).await;
        let before = tokens.issued();
        if tokens.bring(&pod, &dir, Timestamp::now()).await != before {
            (failures, pause) = (0, LEAST);
            if waker.send(Wake::Content).await.is_err() {
                return;
            }
        } else {
            failures = failures.saturating_add(1);
            pause = retry_delay(failures);
        }
    }
}
