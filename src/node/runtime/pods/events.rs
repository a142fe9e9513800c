//! Waits for a condition on pod state.

use crate::pods::local::Inner;
use std::time::Duration;
use tokio::time::Instant;

/// Fallback in case a supervisor notification is lost.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Waits until `condition` holds, rechecking on every runtime event. Returns false on timeout.
pub(crate) async fn wait_until(inner: &Inner, timeout: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let mut events = inner.events.subscribe();
    let deadline = Instant::now() + timeout;

    loop {
        if condition() {
            return true;
        }

        let now = Instant::now();
        if now >= deadline {
            return false;
        }
        let _ = tokio::time::timeout(POLL_INTERVAL.min(deadline - now), events.recv()).await;
    }
}
