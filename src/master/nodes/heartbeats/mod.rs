//! Relays node heartbeats to the leader, which records them in memory.

use crate::peers::Peers;
use parking_lot::RwLock;
use raftsman_controller::{Clock, SystemClock};
use raftsman_controllers::HeartbeatTable;
use raftsman_proto::v1::HeartbeatsRequest;
use raftsman_proto::v1::leader_client::LeaderClient;
use raftsman_state::store::{Leadership, Store};
use raftsman_util::panic_guard;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio::task::JoinSet;

/// The leader's acknowledgement: it recorded the heartbeats, and a quorum then confirmed its leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ack {
    /// The leader's term.
    pub term: u64,
    /// How long fenced pods may run, counted from when the node sent the heartbeat.
    pub valid_for: Duration,
}

/// The heartbeat table of one leader term.
#[derive(Clone)]
struct TermState {
    term: u64,
    table: Arc<HeartbeatTable>,
    clock: SystemClock,
}

/// The leader's in-memory heartbeat state. Empty on followers, and reset for each term.
pub struct LeaderMemory {
    state: RwLock<Option<TermState>>,
    deadline: Duration,
    started: Instant,
}

impl LeaderMemory {
    /// `deadline` is the duration of a node's fencing lease ([`raftsman_api::fencing`]).
    pub fn new(deadline: Duration) -> Self {
        Self { state: RwLock::new(None), deadline, started: Instant::now() }
    }

    /// Starts a term with a new table and clock.
    pub fn begin(&self, term: u64) -> (Arc<HeartbeatTable>, Arc<SystemClock>) {
        let table = Arc::new(HeartbeatTable::after_uptime(self.started.elapsed()));
        let mut state = self.state.write();
        // Start the clock under the lock, so that no heartbeat of an earlier term is later than its zero.
        let clock = SystemClock::new();
        *state = Some(TermState { term, table: table.clone(), clock });
        (table, Arc::new(clock))
    }

    pub fn end(&self) {
        *self.state.write() = None;
    }

    /// Records heartbeats. Returns the term's state, or `None` if this master is not the leader.
    fn record(&self, nodes: &[String]) -> Option<TermState> {
        // Hold the lock throughout, so that a replaced table is never written to.
        let state = self.state.read();
        let state = state.as_ref()?;
        let now = state.clock.mono();
        nodes.iter().for_each(|node| state.table.record(node, now));
        Some(state.clone())
    }

    /// Records heartbeats, then confirms leadership with a quorum. `None` if this master is not the leader.
    pub async fn acknowledge(&self, nodes: &[String], store: &dyn Store) -> Option<Ack> {
        let recorded = self.record(nodes)?;
        // The order matters: any later leader is then elected after the heartbeats were recorded, and waits the full
        // deadline.
        let term = store
            .confirm_leadership()
            .await
            .inspect_err(|error| tracing::debug!(%error, "failed to confirm leadership for heartbeats"))
            .ok()?;
        recorded.table.record_quorum(recorded.clock.mono());
        let same = self.state.read().as_ref().is_some_and(|now| Arc::ptr_eq(&now.table, &recorded.table));
        (same && term == recorded.term).then_some(Ack { term, valid_for: self.deadline })
    }
}

/// A node name and the channel for its acknowledgement.
type PendingHeartbeat = (String, oneshot::Sender<Ack>);

/// Concurrent requests to the leader, so that a slow one does not block the others.
const MAX_IN_FLIGHT: usize = 8;
/// While a request is in flight, heartbeats are batched for this long before the next.
const BATCH_DELAY: Duration = Duration::from_millis(100);

/// The minimum time between requests. Each costs the leader a quorum round, however many heartbeats it carries.
const MIN_REQUEST_INTERVAL: Duration = Duration::from_millis(20);
/// Holds a heartbeat and a lease renewal from each of 5,000 nodes.
const QUEUE_CAPACITY: usize = 16_384;

/// Sends heartbeats to a remote leader.
#[async_trait::async_trait]
pub trait HeartbeatSender: Send + Sync + 'static {
    /// `None` if the leader did not accept them.
    async fn send(&self, leader: u64, nodes: Vec<String>) -> Option<Ack>;
}

#[async_trait::async_trait]
impl HeartbeatSender for Peers {
    async fn send(&self, leader: u64, nodes: Vec<String>) -> Option<Ack> {
        let channel = self.channel(leader)?;
        match LeaderClient::new(channel).heartbeats(HeartbeatsRequest { nodes }).await {
            Ok(response) => {
                let response = response.into_inner();
                let valid_for = Duration::from_millis(response.valid_ms);
                response.accepted.then_some(Ack { term: response.term, valid_for })
            }
            Err(error) => {
                tracing::debug!(%error, leader, "heartbeats did not reach the leader");
                None
            }
        }
    }
}

/// Relays heartbeats to the leader, batching concurrent ones into one request.
#[derive(Clone)]
pub struct Relay {
    queue: mpsc::Sender<PendingHeartbeat>,
}

impl Relay {
    /// Starts the relay on the current runtime. It stops when all handles are dropped.
    pub fn start(memory: Arc<LeaderMemory>, sender: Arc<dyn HeartbeatSender>, store: Arc<dyn Store>) -> Self {
        let (queue, inbox) = mpsc::channel(QUEUE_CAPACITY);
        let inbox = Mutex::new(inbox);
        tokio::spawn(async move {
            let relay = || async { relay(&mut *inbox.lock().await, &memory, &sender, &store).await };
            panic_guard::restart_on_panic("signs-of-life", relay).await;
        });
        Self { queue }
    }

    /// Waits for the relay to stop, which is a failure while handles exist.
    pub async fn stopped(&self) {
        self.queue.closed().await;
    }

    /// Relays one heartbeat. `None` if the leader is unreachable or has lost leadership.
    pub async fn heartbeat(&self, node: &str) -> Option<Ack> {
        let (done, ack) = oneshot::channel();
        self.queue.try_send((node.to_owned(), done)).ok()?;
        ack.await.ok()
    }
}

async fn relay(
    inbox: &mut mpsc::Receiver<PendingHeartbeat>,
    memory: &Arc<LeaderMemory>,
    sender: &Arc<dyn HeartbeatSender>,
    store: &Arc<dyn Store>,
) {
    let leadership = store.leadership();
    let mut batch: Vec<PendingHeartbeat> = Vec::new();
    let mut in_flight = JoinSet::new();
    let mut next_request = tokio::time::Instant::now();
    while inbox.recv_many(&mut batch, QUEUE_CAPACITY).await > 0 {
        if tokio::time::Instant::now() < next_request {
            tokio::time::sleep_until(next_request).await;
            batch.extend(std::iter::from_fn(|| inbox.try_recv().ok()).take(QUEUE_CAPACITY));
        }
        next_request = tokio::time::Instant::now() + MIN_REQUEST_INTERVAL;
        while in_flight.try_join_next().is_some() {}
        let now = *leadership.borrow();
        let Some(leader) = now.leader else {
            batch.clear();
            continue;
        };
        while in_flight.len() >= MAX_IN_FLIGHT {
            in_flight.join_next().await;
        }
        let heartbeats = std::mem::take(&mut batch);
        let (memory, sender, store) = (memory.clone(), sender.clone(), store.clone());
        let leadership = leadership.clone();
        match now.leading {
            Some(_) => in_flight.spawn(async move {
                let ack = memory.acknowledge(&nodes(&heartbeats), store.as_ref()).await;
                reply(heartbeats, ack);
            }),
            None => in_flight.spawn(forward(sender, leader, leadership, heartbeats)),
        };
        if in_flight.len() > 1 {
            tokio::time::sleep(BATCH_DELAY).await;
        }
    }
}

fn nodes(heartbeats: &[PendingHeartbeat]) -> Vec<String> {
    let nodes: BTreeSet<&str> = heartbeats.iter().map(|(node, _)| node.as_str()).collect();
    nodes.into_iter().map(str::to_owned).collect()
}

/// Without an acknowledgement, the senders are dropped, which wakes the waiters.
fn reply(heartbeats: Vec<PendingHeartbeat>, ack: Option<Ack>) {
    if let Some(ack) = ack {
        for (_, done) in heartbeats {
            // Fails only if the node's stream has ended.
            let _ = done.send(ack);
        }
    }
}

/// Sends one request, abandoning it if the leader changes.
async fn forward(
    sender: Arc<dyn HeartbeatSender>,
    leader: u64,
    mut leadership: watch::Receiver<Leadership>,
    heartbeats: Vec<PendingHeartbeat>,
) {
    let ack = tokio::select! {
        ack = sender.send(leader, nodes(&heartbeats)) => ack,
        _ = leadership.wait_for(|now| now.leader != Some(leader)) => None,
    };
    reply(heartbeats, ack);
}

#[cfg(test)]
mod tests;
