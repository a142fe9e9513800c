//! Sends a leader's heartbeats: at the idle interval while every member acknowledges them promptly, and otherwise at the
//! normal interval.
//!
//! Heartbeats are most of the CPU time of a cluster at rest. Frequent ones are only needed to retry, so the first that
//! is late or unacknowledged restores the normal interval. Followers allow for the idle interval at all times
//! (`member::campaign`), and it is shorter than the read lease, which therefore does not lapse.

use crate::member::Core;
use crate::raft::config::Timing;
use crate::raft::types::Raft;
use crate::rt::{self, Instant};
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The idle interval applies after this many consecutive prompt rounds, so a busy machine keeps the normal one.
const PROMPT_ROUNDS_UNTIL_IDLE: u32 = 100;

/// Sends heartbeats whenever this member leads. Never returns.
pub(crate) async fn send_heartbeats(core: Arc<Core>) {
    let raft = core.wait_for_raft().await;
    let mut metrics = raft.server_metrics();

    loop {
        let is_leader = metrics.borrow_watched().state == ServerState::Leader;
        core.uses_idle_heartbeats.store(false, Ordering::Relaxed);

        let changed = tokio::select! {
            biased;
            changed = metrics.changed() => changed,
            never = send_rounds(&core, &raft), if is_leader => match never {},
        };

        // That Raft has stopped is reported elsewhere.
        if changed.is_err() {
            return std::future::pending().await;
        }
    }
}

async fn send_rounds(core: &Core, raft: &Raft) -> Infallible {
    let timing = Timing::from_profile(core.config.profile);
    let mut prompt_rounds: u32 = 0;
    let mut due = Instant::now();

    loop {
        let start = Instant::now();
        core.peer_handler.contacts().notify_heartbeat();
        let is_acknowledged = send_round(raft, timing.heartbeat).await;

        // Counted from the due time, so that a delay of this thread counts too.
        let is_prompt = is_acknowledged && due.elapsed() <= timing.heartbeat;
        prompt_rounds = if is_prompt { prompt_rounds.saturating_add(1) } else { 0 };

        let is_idle = prompt_rounds >= PROMPT_ROUNDS_UNTIL_IDLE;
        core.uses_idle_heartbeats.store(is_idle, Ordering::Relaxed);

        due = start + if is_idle { timing.idle_heartbeat() } else { timing.heartbeat };
        rt::sleep_until(due).await;
    }
}

/// Sends a heartbeat to every member, and returns whether all of them acknowledged it within `timeout`.
pub(super) async fn send_round(raft: &Raft, timeout: Duration) -> bool {
    let start = Instant::now();
    let mut metrics = raft.metrics();

    let round = async {
        raft.trigger().heartbeat().await.ok()?;
        while !is_acknowledged_since(raft, start) {
            metrics.changed().await.ok()?;
        }
        Some(())
    };

    rt::timeout(timeout, round).await == Ok(Some(()))
}

fn is_acknowledged_since(raft: &Raft, start: Instant) -> bool {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let Some(acknowledged) = &metrics.heartbeat else { return false };

    acknowledged.iter().all(|(id, sent)| *id == metrics.id || sent.is_some_and(|sent| *sent >= start))
}
