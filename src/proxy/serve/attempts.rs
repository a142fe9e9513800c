//! Which pod is asked next, and how long it may take to say that it is there.

use crate::serve::upstream::{Clock, Endpoint, Pool};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// All pods in turn with little patience, for most of the time another one is well. If none is, they may have too much to do to take
/// connections: some get more time.
const ROUNDS: [Round; 3] = [
    Round { pods: 10, patience: Duration::from_secs(1) },
    Round { pods: 3, patience: Duration::from_secs(3) },
    Round { pods: 2, patience: Duration::from_secs(10) },
];
/// Between rounds: pods that refuse connections may be about to take them, or to be replaced.
const PAUSE: Duration = Duration::from_millis(200);

struct Round {
    /// So many are asked at most.
    pods: usize,
    /// For a connection.
    patience: Duration,
}

/// Of one request.
#[derive(Debug, Default)]
pub struct Attempts {
    round: usize,
    /// In this round.
    made: usize,
    missed: Vec<SocketAddr>,
    /// Asked again only if no other is well.
    doubted: Vec<SocketAddr>,
    waited: bool,
    /// In all rounds.
    pub all: usize,
}

impl Attempts {
    /// The next pod and the patience with it. `None`: there is none, or none is worth another try.
    pub async fn next(&mut self, pool: &Pool, clock: Clock) -> Option<(Arc<Endpoint>, Duration)> {
        loop {
            let Round { pods, patience } = ROUNDS.get(self.round)?;
            if self.made < *pods
                && let Some(endpoint) = self.pick(pool, clock)
            {
                self.made += 1;
                self.all += 1;
                return Some((endpoint, *patience));
            }
            if self.made == 0 {
                if std::mem::replace(&mut self.waited, true) || !Box::pin(pool.wait()).await {
                    return None;
                }
                continue;
            }
            (self.round, self.made) = (self.round + 1, 0);
            self.missed.clear();
            Box::pin(tokio::time::sleep(PAUSE)).await;
        }
    }

    fn pick(&self, pool: &Pool, clock: Clock) -> Option<Arc<Endpoint>> {
        if !self.doubted.is_empty()
            && let Some(other) = pool.pick(&[&self.missed[..], &self.doubted].concat(), clock)
            && !other.is_avoided(clock)
        {
            return Some(other);
        }
        pool.pick(&self.missed, clock)
    }

    /// A pod is not asked again in this round.
    pub fn missed(&mut self, address: SocketAddr) {
        self.missed.push(address);
    }

    /// A connection that was open broke: the pod may have died, or only have closed it at this moment.
    pub fn doubted(&mut self, address: SocketAddr) {
        self.doubted.push(address);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use crate::plan::table::{Backend, Protocol};
    use crate::plan::world::Name;

    #[tokio::test]
    async fn a_pod_whose_connection_broke_is_asked_again_only_when_no_other_is_left() {
        let backend = Backend { service: Name::default(), port: 80, protocol: Protocol::Http };
        let (pool, clock) = (Pool::new(backend, 1), Clock::default());
        let [dying, well] = [1, 2].map(|port| SocketAddr::from(([10, 0, 0, 1], port)));
        pool.set(&[dying, well]);
        let mut attempts = Attempts::default();
        attempts.doubted(dying);
        // Whoever's turn it is.
        for _ in 0..2 {
            assert_eq!(attempts.next(&pool, clock).await.unwrap().0.address, well);
        }
        attempts.missed(well);
        assert_eq!(attempts.next(&pool, clock).await.unwrap().0.address, dying);
    }
}
