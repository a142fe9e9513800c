//! Lets controllers plan their resyncs one at a time, so that a new leader's first pass takes one thread in all.

use raftsman_util::task;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};

/// After this long the next turn begins anyway, so that a stuck planner does not stop the other resyncs.
const MAX_TURN_DURATION: Duration = Duration::from_millis(500);

/// The turn ends when this is dropped.
pub(crate) type Turn = oneshot::Sender<()>;

#[derive(Clone)]
pub(crate) struct ResyncGate(Arc<Semaphore>);

impl Default for ResyncGate {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }
}

impl ResyncGate {
    /// A gate that grants no turn until [`Self::open`] is called.
    pub fn closed() -> Self {
        Self(Arc::new(Semaphore::new(0)))
    }

    /// Call this once, on a closed gate.
    pub fn open(&self) {
        self.0.add_permits(1);
    }

    /// Queues for a turn. The turn's time runs whether or not the receiver is polled.
    pub fn request(&self) -> oneshot::Receiver<Turn> {
        let semaphore = self.0.clone();
        let (mut grant, granted) = oneshot::channel();

        task::spawn(async move {
            let _permit = tokio::select! {
                permit = semaphore.acquire() => permit,
                // A term can end before its gate opens.
                () = grant.closed() => return,
            };

            let (turn, ended) = oneshot::channel::<()>();
            if grant.send(turn).is_ok() {
                let _ = tokio::time::timeout(MAX_TURN_DURATION, ended).await;
            }
        });

        granted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn next_turn_begins_when_one_ends_or_expires() {
        let gate = ResyncGate::default();
        let start = Instant::now();
        drop(gate.request().await.unwrap());
        let _stuck = gate.request().await.unwrap();
        assert!(start.elapsed() < MAX_TURN_DURATION);
        gate.request().await.unwrap();
        assert!(start.elapsed() >= MAX_TURN_DURATION);
    }

    #[tokio::test(start_paused = true)]
    async fn closed_gate_grants_no_turn() {
        let gate = ResyncGate::closed();
        let mut turn = gate.request();
        assert!(tokio::time::timeout(10 * MAX_TURN_DURATION, &mut turn).await.is_err());
        gate.open();
        turn.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn dropped_request_stops_waiting_for_a_closed_gate() {
        let gate = ResyncGate::closed();
        drop(gate.request());
        // Paused time advances only when every task is idle.
        tokio::time::sleep(MAX_TURN_DURATION).await;
        assert_eq!(Arc::strong_count(&gate.0), 1);
    }
}
