//! The audit webhook backend: sends events to a server in batches.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/plugin/pkg/audit/webhook/webhook.go` and
//! `staging/src/k8s.io/apiserver/plugin/pkg/audit/buffered/buffered.go`.

use super::kubeconfig::Kubeconfig;
use super::metrics::AuditMetrics;
use super::queue::{Message, QueueReceiver};
use crate::dialer::{Destination, RequestError};
use bytes::Bytes;
use raftsman_config::AuditWebhookConfig;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A failed batch is retried after each of these delays, then dropped.
const RETRY_DELAYS: [Duration; 4] =
    [Duration::from_secs(10), Duration::from_secs(15), Duration::from_secs(22), Duration::from_secs(34)];

#[derive(Debug, thiserror::Error)]
enum DeliveryError {
    #[error(transparent)]
    Request(RequestError),
    #[error("the request timed out")]
    TimedOut,
}

/// Events that are sent together, and the flushes waiting for them.
#[derive(Default)]
struct Batch {
    events: Vec<String>,
    flush_waiters: Vec<oneshot::Sender<()>>,
    is_last: bool,
}

/// Sends queued events until the queue is closed.
pub(super) async fn send(
    config: AuditWebhookConfig,
    server: Kubeconfig,
    mut events: QueueReceiver<String>,
    metrics: Arc<AuditMetrics>,
) {
    loop {
        let batch = next_batch(&config, &mut events).await;
        if !batch.events.is_empty() {
            // A flush waits for only one attempt.
            let delays = if batch.flush_waiters.is_empty() { RETRY_DELAYS.as_slice() } else { &[] };
            if let Err(error) = deliver(&server, &batch.events, delays).await {
                metrics.record_dropped("webhook", batch.events.len());
                tracing::error!(
                    server = server.url,
                    events = batch.events.len(),
                    error = error.to_string(),
                    "failed to send audit events; dropping them"
                );
            }
        }

        for done in batch.flush_waiters {
            let _ = done.send(());
        }
        if batch.is_last {
            return;
        }
    }
}

/// Waits for a first event, then up to `batch_max_wait` for more.
async fn next_batch(config: &AuditWebhookConfig, events: &mut QueueReceiver<String>) -> Batch {
    let max_size = config.batch_max_size as usize;
    let mut batch = Batch::default();
    let mut deadline = None;
    while batch.events.len() < max_size {
        let next = match deadline {
            None => events.recv().await,
            Some(deadline) => match timeout_at(deadline, events.recv()).await {
                Ok(next) => next,
                Err(_) => break,
            },
        };

        match next {
            Some(Message::Item(event)) => batch.events.push(event),
            Some(Message::Flush(done)) => {
                batch.flush_waiters.push(done);
                break;
            }
            None => {
                batch.is_last = true;
                break;
            }
        }
        deadline = deadline.or_else(|| Instant::now().checked_add(config.batch_max_wait.0));
    }

    batch
}

async fn deliver(server: &Kubeconfig, events: &[String], delays: &[Duration]) -> Result<(), DeliveryError> {
    let list = format!(
        r#"{{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{{}},"items":[{}]}}"#,
        events.join(",")
    );
    let list = Bytes::from(list);

    let mut delays = delays.iter();
    loop {
        let destination = Destination {
            url: &server.url,
            server_name: server.server_name.as_deref(),
            trust: server.trust(),
            identity: server.identity.as_ref(),
            token: server.token.as_deref(),
        };
        let sent = timeout(REQUEST_TIMEOUT, destination.post(list.clone())).await;
        let error = match sent {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(error)) => DeliveryError::Request(error),
            Err(_) => DeliveryError::TimedOut,
        };

        let Some(delay) = delays.next() else { return Err(error) };
        tracing::warn!(server = server.url, error = error.to_string(), "failed to send audit events; retrying");
        sleep(*delay).await;
    }
}
