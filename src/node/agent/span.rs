//! The tracing span that names the pod on every log line of its worker, probes and streams.

use raftsman_util::task;
use tokio::task::JoinHandle;
use tracing::{Instrument as _, Span};

/// The span has level ERROR because a span below the filter's level is disabled, and warnings would lose its fields.
pub fn pod_span(namespace: &str, name: &str, uid: &str) -> Span {
    tracing::error_span!("pod", pod = %format_args!("{namespace}/{name}"), %uid)
}

/// Spawns a task that stays in the caller's span; `tokio::spawn` alone would leave it.
pub fn spawn_in_span<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    task::spawn(task.in_current_span())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[tokio::test]
    async fn warning_of_a_spawned_task_names_the_pod() {
        // With a single dispatcher, tracing caches the interest of whichever test thread reaches a callsite first.
        let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
        let log = tempfile::NamedTempFile::new().unwrap();
        let logger = tracing_subscriber::fmt().with_env_filter("warn").with_ansi(false);
        let _guard = tracing::subscriber::set_default(logger.with_writer(Arc::new(log.reopen().unwrap())).finish());
        let worker = async { spawn_in_span(async { tracing::warn!("probe failed") }).await.unwrap() };
        worker.instrument(pod_span("default", "web", "u1")).await;
        let text = std::fs::read_to_string(log.path()).unwrap();
        assert!(text.contains("pod{pod=default/web uid=u1}") && text.contains("probe failed"), "{text}");
    }
}
