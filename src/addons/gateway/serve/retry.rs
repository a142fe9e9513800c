//! Retry policy: selects the endpoint and the connect timeout for each attempt.

use crate::serve::upstream::{Clock, Endpoint, Pool, Preference};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The first round tries many pods with a short timeout, because usually another one is healthy. If none is, they may
/// be too busy to accept connections, so later rounds give a few of them more time.
const ROUNDS: [Round; 3] = [
    Round { max_attempts: 10, connect_timeout: Duration::from_secs(1) },
    Round { max_attempts: 3, connect_timeout: Duration::from_secs(3) },
    Round { max_attempts: 2, connect_timeout: Duration::from_secs(10) },
];
/// Delay between rounds: pods that refuse connections may be about to start listening, or to be replaced.
const ROUND_DELAY: Duration = Duration::from_millis(200);

struct Round {
    max_attempts: usize,
    connect_timeout: Duration,
}

/// Retry state of one request.
#[derive(Debug, Default)]
pub struct Attempts {
    round: usize,
    round_attempts: usize,
    failed: Vec<SocketAddr>,
    /// Endpoints that are retried only if no other is healthy.
    suspect: Vec<SocketAddr>,
    waited: bool,
    preference: Option<Preference>,
    max_connect_timeout: Option<Duration>,
    pub total: usize,
}

impl Attempts {
    pub fn new(preference: Option<Preference>, max_connect_timeout: Option<Duration>) -> Self {
        Self { preference, max_connect_timeout, ..Self::default() }
    }

    /// Returns the next endpoint and its connect timeout, or `None` if there are no endpoints or the retries are
    /// exhausted.
    pub async fn next(&mut self, pool: &Pool, clock: Clock) -> Option<(Arc<Endpoint>, Duration)> {
        loop {
            let Round { max_attempts, connect_timeout } = ROUNDS.get(self.round)?;
            if self.round_attempts < *max_attempts
                && let Some(endpoint) = self.pick(pool, clock)
            {
                self.round_attempts += 1;
                self.total += 1;
                return Some((endpoint, self.max_connect_timeout.unwrap_or(Duration::MAX).min(*connect_timeout)));
            }

            if self.round_attempts == 0 {
                if std::mem::replace(&mut self.waited, true) || !Box::pin(pool.wait_for_endpoints()).await {
                    return None;
                }
                continue;
            }

            self.round += 1;
            self.round_attempts = 0;
            self.failed.clear();
            Box::pin(tokio::time::sleep(ROUND_DELAY)).await;
        }
    }

    fn pick(&self, pool: &Pool, clock: Clock) -> Option<Arc<Endpoint>> {
        if let Some(preferred) = self.preference.and_then(|wanted| pool.pick_preferred(wanted, &self.failed, clock)) {
            return Some(preferred);
        }
        if !self.suspect.is_empty()
            && let Some(other) = pool.pick(&[&self.failed[..], &self.suspect].concat(), clock)
            && !other.is_backing_off(clock)
        {
            return Some(other);
        }
        pool.pick(&self.failed, clock)
    }

    /// Skips the endpoint for the rest of this round.
    pub fn mark_failed(&mut self, address: SocketAddr) {
        self.failed.push(address);
    }

    /// Records that a reused connection broke: the pod may have died, or merely closed the connection at that moment.
    pub fn mark_suspect(&mut self, address: SocketAddr) {
        self.suspect.push(address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::cache::NamespacedName;
    use crate::plan::table::Backend;

    #[tokio::test]
    async fn suspect_endpoint_is_retried_last() {
        let backend = Backend { service: NamespacedName::default(), port: 80, ..Backend::default() };
        let pool = Pool::new(backend, 1);
        let clock = Clock::default();
        let [dying, healthy] = [1, 2].map(|port| SocketAddr::from(([10, 0, 0, 1], port)));
        pool.set_endpoints(&[dying, healthy]);

        let mut attempts = Attempts::default();
        attempts.mark_suspect(dying);
        // Twice, to cover both round-robin positions.
        for _ in 0..2 {
            assert_eq!(attempts.next(&pool, clock).await.unwrap().0.address, healthy);
        }

        attempts.mark_failed(healthy);
        assert_eq!(attempts.next(&pool, clock).await.unwrap().0.address, dying);
    }
}
