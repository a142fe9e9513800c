//! Reports a watch that makes no progress, because the gateway then routes by objects that may be out of date.
//!
//! It counts time instead of errors: the client repeats some rejected requests for minutes before it returns one, and a
//! master without a quorum ends each watch without any.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// A watch that reaches its timeout ends with a bookmark. This is longer than the read timeout on a lost master plus a
/// watch on another.
const WARNING_DELAY: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub struct StallDetector {
    progress: Notify,
    last_error: Mutex<Option<String>>,
}

impl StallDetector {
    /// Call this for each list, event and bookmark.
    pub fn record_progress(&self) {
        *self.last_error.lock() = None;
        self.progress.notify_one();
    }

    pub fn record_error(&self, error: &anyhow::Error) {
        *self.last_error.lock() = Some(format!("{error:#}"));
    }

    /// Logs the start and the end of each stall. Never returns.
    pub async fn report(&self, path: &str) {
        loop {
            if timeout(WARNING_DELAY, self.progress.notified()).await.is_ok() {
                continue;
            }

            let error = self.last_error.lock().take();
            tracing::warn!(
                path,
                error,
                "watch has stalled, so routes may be out of date; check `raftsman status`, or apply \
                 `raftsman gateway --manifest` again"
            );

            self.progress.notified().await;
            tracing::info!(path, "watch has resumed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::quota::ObjectQuota;
    use crate::watch::reflector::{ListWatch, reflect};
    use http::{Request, Response};
    use kube::Client;
    use kube::client::Body;
    use std::ops::Range;
    use std::sync::Arc;
    use tokio::time::{Instant, sleep, sleep_until};

    const LIST: &str = r#"{"metadata":{"resourceVersion":"1"},"items":[]}"#;
    const BOOKMARK: &str =
        r#"{"type":"BOOKMARK","object":{"kind":"Service","apiVersion":"v1","metadata":{"resourceVersion":"1"}}}"#;
    const FORBIDDEN: &str = r#"{"status":"Failure","code":403,"message":"cannot watch services"}"#;
    const NOT_FOUND: &str = r#"{"status":"Failure","code":404,"message":"no such resource"}"#;

    /// How the server treats requests during an outage.
    #[derive(Debug, Clone, Copy)]
    enum Outage {
        Responds(u16, &'static str),
        Hangs,
    }

    /// The lines that a reflector logs in ten minutes, if the server has an outage during these `seconds`.
    async fn log_lines(outage: Outage, seconds: Range<u64>) -> Vec<String> {
        // With a single dispatcher, tracing caches the interest of whichever test thread reaches a callsite first.
        let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
        let log = tempfile::NamedTempFile::new().unwrap();
        let logger = tracing_subscriber::fmt().with_env_filter("raftsman_gateway=info").with_ansi(false);
        let _guard = tracing::subscriber::set_default(logger.with_writer(Arc::new(log.reopen().unwrap())).finish());

        let start = Instant::now();
        let outage_end = start + Duration::from_secs(seconds.end);
        let server = tower::service_fn(move |request: Request<Body>| {
            let is_watch = request.uri().query().is_some_and(|query| query.contains("watch=true"));
            let current_outage = seconds.contains(&start.elapsed().as_secs()).then_some(outage);

            async move {
                let (status, body) = match current_outage {
                    Some(Outage::Responds(status, body)) => (status, body),
                    Some(Outage::Hangs) => {
                        sleep_until(outage_end).await;
                        (200, "")
                    }
                    None if is_watch => {
                        sleep(Duration::from_secs(20)).await;
                        (200, BOOKMARK)
                    }
                    None => (200, LIST),
                };
                Response::builder().status(status).body(Body::from(body.as_bytes().to_vec()))
            }
        });

        let client = Client::new(server, "default");
        let quota = Arc::new(ObjectQuota::new(1 << 20));
        let reflector = reflect(client, ListWatch::all("/api/v1/services"), quota, drop);
        timeout(Duration::from_secs(600), reflector).await.unwrap_err();

        std::fs::read_to_string(log.path()).unwrap().lines().map(str::to_owned).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_is_reported_once_with_its_error_and_its_end() {
        let cases = [
            (Outage::Responds(403, FORBIDDEN), Some("cannot watch services")),
            (Outage::Responds(404, NOT_FOUND), Some("no such resource")),
            (Outage::Responds(200, ""), None),
            (Outage::Hangs, None),
        ];

        for (outage, error) in cases {
            let lines = log_lines(outage, 100..400).await;

            let [warning, end] = lines.as_slice() else { panic!("{outage:?}: {lines:#?}") };
            assert!(warning.contains("watch has stalled") && warning.contains("/api/v1/services"), "{warning}");
            assert!(error.map_or(!warning.contains("error="), |error| warning.contains(error)), "{warning}");
            assert!(end.contains("watch has resumed"), "{end}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_loss_of_one_master_is_not_reported() {
        assert_eq!(log_lines(Outage::Hangs, 100..130).await, Vec::<String>::new());
    }

    #[tokio::test(start_paused = true)]
    async fn a_kind_that_was_never_served_is_not_reported() {
        assert_eq!(log_lines(Outage::Responds(404, NOT_FOUND), 0..600).await, Vec::<String>::new());
    }
}
