//! Relays node heartbeats to the leader, which records them in memory.

use crate::stream::{ACK_TIMEOUT, OutboundSender};
use parking_lot::RwLock;
use raftsman_api::{heartbeat, simulation};
use raftsman_controllers::{HeartbeatTable, Heartbeats as _, NodeSummary};
use raftsman_master_base::{NodeContact, Peers};
use raftsman_proto::v1::leader_client::LeaderClient;
use raftsman_proto::v1::master_message::Message;
use raftsman_proto::v1::{HeartbeatAck, HeartbeatsRequest, HeartbeatsResponse, MasterMessage};
use raftsman_reconciler::objects::NODES;
use raftsman_reconciler::{Clock, SystemClock};
use raftsman_state::View;
use raftsman_state::store::{Leadership, Store};
use raftsman_util::panic_guard;
use raftsman_util::task;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tonic::Status;

/// The leader's acknowledgement: it recorded the heartbeats, and a quorum then confirmed its leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ack {
    /// The leader's term.
    pub term: u64,
    /// How long fenced pods may run, counted from when the node sent the heartbeat.
    pub valid_for: Duration,
    /// The interval at which nodes are to send heartbeats.
    pub interval: Duration,
}

impl From<Ack> for HeartbeatsResponse {
    fn from(Ack { term, valid_for, interval }: Ack) -> Self {
        Self { accepted: true, term, valid_ms: millis(valid_for), interval_ms: millis(interval) }
    }
}

/// Milliseconds, rounded down.
pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// An acknowledgement older than this does not show which interval the nodes use.
const MAX_ACK_AGE: Duration = Duration::from_secs(30);

/// A node without a Node object counts for this long after its last heartbeat.
const UNREGISTERED_RETENTION: Duration = Duration::from_secs(30);

/// The heartbeat interval for the cluster's size, before the configuration bounds it. Nodes that wait to register count
/// too, or their heartbeats could take the CPU time that their registration needs.
fn unbounded_interval(view: &View, unregistered: usize) -> Duration {
    // Not the sum: a node that has just registered is in both numbers.
    heartbeat::interval_for(view.table(&NODES).map_or(0, |table| table.len()).max(unregistered))
}

/// The heartbeat table of one leader term.
#[derive(Clone)]
struct TermState {
    term: u64,
    table: Arc<HeartbeatTable>,
    clock: SystemClock,
    /// The last heartbeat of each node that had no Node object then.
    unregistered: Arc<parking_lot::Mutex<HashMap<String, Duration>>>,
}

impl TermState {
    /// Notes which of these nodes are unregistered, and returns the number of all that are.
    fn count_unregistered(&self, nodes: &[String], view: &View) -> usize {
        let registered = view.table(&NODES);
        let now = self.clock.mono();
        let mut unregistered = self.unregistered.lock();

        for node in nodes {
            if registered.is_some_and(|table| table.get("", node).is_some()) {
                unregistered.remove(node);
            } else {
                unregistered.insert(node.clone(), now);
            }
        }

        unregistered.retain(|_, seen| now.saturating_sub(*seen) < UNREGISTERED_RETENTION);
        unregistered.len()
    }
}

/// The leader's in-memory heartbeat state. Empty on followers, and reset for each term.
pub struct LeaderMemory {
    state: RwLock<Option<TermState>>,
    deadline: Duration,
    max_interval: Duration,
    /// The longest interval in the recent acknowledgements that this master gave or relayed, and when it was last seen.
    last_interval: RwLock<Option<(Duration, Instant)>>,
    started: Instant,
}

impl LeaderMemory {
    /// `deadline` is the duration of a node's fencing lease ([`raftsman_api::fencing`]).
    /// `grace_period` is `timing.nodeGraceSeconds`.
    pub fn new(deadline: Duration, grace_period: Option<Duration>) -> Self {
        let max_interval = heartbeat::max_interval(deadline, grace_period);
        Self {
            state: RwLock::new(None),
            deadline,
            max_interval,
            last_interval: RwLock::new(None),
            started: Instant::now(),
        }
    }

    /// The heartbeat interval that this master chooses as the leader.
    fn interval(&self, view: &View, unregistered: usize) -> Duration {
        unbounded_interval(view, unregistered).min(self.max_interval)
    }

    /// Whether nodes use a longer interval than those of a small cluster.
    pub fn is_scaled(&self, view: &View) -> bool {
        self.recent_interval().unwrap_or_default().max(self.interval(view, 0)) > heartbeat::MIN_INTERVAL
    }

    /// A shorter interval does not replace a recent one, because nodes learn it only with their next heartbeat.
    fn note_interval(&self, ack: Ack) {
        let mut last = self.last_interval.write();
        if last.is_none_or(|(interval, at)| ack.interval >= interval || at.elapsed() >= MAX_ACK_AGE) {
            *last = Some((ack.interval, Instant::now()));
        }
    }

    fn recent_interval(&self) -> Option<Duration> {
        let last = *self.last_interval.read();
        last.filter(|(_, at)| at.elapsed() < MAX_ACK_AGE).map(|(interval, _)| interval)
    }

    /// Starts a term with a new table and clock.
    pub fn begin(&self, term: u64, view: &View) -> (Arc<HeartbeatTable>, Arc<SystemClock>) {
        let table = Arc::new(HeartbeatTable::after_uptime(self.started.elapsed()));
        // Nodes still use the previous leader's interval, which may have had more nodes or other settings.
        let inherited = self.recent_interval().unwrap_or_else(|| unbounded_interval(view, 0));
        table.record_interval(inherited.max(self.interval(view, 0)), Duration::ZERO);
        let mut state = self.state.write();
        // Start the clock under the lock, so that no heartbeat of an earlier term is later than its zero.
        let clock = SystemClock::new();
        *state = Some(TermState { term, table: table.clone(), clock, unregistered: Arc::default() });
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

        let interval = {
            let view = store.view();
            self.interval(&view, recorded.count_unregistered(nodes, &view))
        };
        recorded.table.record_interval(interval, recorded.clock.mono());

        // The order matters: any later leader is then elected after the heartbeats were recorded, and waits the full
        // deadline.
        let term = store
            .confirm_leadership()
            .await
            .inspect_err(|error| tracing::debug!(%error, "failed to confirm leadership for heartbeats"))
            .ok()?;
        recorded.table.record_quorum(recorded.clock.mono());

        let same = self.state.read().as_ref().is_some_and(|now| Arc::ptr_eq(&now.table, &recorded.table));
        let ack = (same && term == recorded.term).then_some(Ack { term, valid_for: self.deadline, interval })?;
        self.note_interval(ack);
        Some(ack)
    }
}

impl NodeContact for LeaderMemory {
    fn unconfirmed_nodes(&self, term: u64, view: &View) -> Vec<String> {
        // The table of a new term begins a moment after the election.
        let state = self.state.read().clone().filter(|state| state.term == term);
        let receiving_since = state.as_ref().map(|state| state.table.receiving_since(state.clock.mono()));
        let is_heard = |name: &str| {
            let last_seen = state.as_ref().and_then(|state| state.table.last_seen(name));
            last_seen.is_some() && last_seen >= receiving_since
        };

        let silent = view.list(&NODES, None).filter(|node| !is_heard(node.key.name()));
        let unconfirmed =
            silent.filter(|node| node.meta.label(simulation::LABEL).is_none() && NodeSummary::of(node).is_ready);
        unconfirmed.map(|node| node.key.name().to_owned()).collect()
    }
}

/// A node name and the recipient of its acknowledgement.
type PendingHeartbeat = (Arc<str>, Recipient);

enum Recipient {
    Caller(oneshot::Sender<Ack>),
    /// Weak, so that a heartbeat in flight does not keep an ended stream open.
    Stream {
        out: mpsc::WeakSender<Result<MasterMessage, Status>>,
        sequence: u64,
        deadline: tokio::time::Instant,
    },
}

impl Recipient {
    /// Does nothing if the recipient is gone.
    fn acknowledge(self, ack: Ack, now: tokio::time::Instant) {
        match self {
            Self::Caller(done) => {
                let _ = done.send(ack);
            }
            Self::Stream { out, sequence, deadline } => {
                let Some(out) = out.upgrade().filter(|_| now <= deadline) else { return };
                let valid_ms = millis(ack.valid_for);
                let interval_ms = millis(ack.interval);
                let ack = HeartbeatAck { sequence, term: ack.term, valid_ms, interval_ms };

                let message = MasterMessage { message: Some(Message::HeartbeatAck(ack)) };
                if let Err(TrySendError::Full(message)) = out.try_send(Ok(message)) {
                    // The stream is busy with a sync, and must not delay the other nodes.
                    task::spawn(async move { tokio::time::timeout(ACK_TIMEOUT, out.send(message)).await.is_ok() });
                }
            }
        }
    }
}

/// Concurrent requests to the leader, so that a slow one does not block the others.
const MAX_IN_FLIGHT: usize = 8;
/// While a request is in flight, heartbeats are batched for this long before the next.
const BATCH_DELAY: Duration = Duration::from_millis(100);

/// The minimum time between requests. Each costs the leader a quorum round, however many heartbeats it carries.
const MIN_REQUEST_INTERVAL: Duration = Duration::from_millis(20);
/// The same if the heartbeat interval is scaled. Short enough for the five heartbeats a second of an announcer.
const SCALED_REQUEST_INTERVAL: Duration = Duration::from_millis(100);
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
                let interval = heartbeat::from_millis(response.interval_ms);
                response.accepted.then_some(Ack { term: response.term, valid_for, interval })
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
    memory: Arc<LeaderMemory>,
}

impl Relay {
    /// Starts the relay on the current runtime. It stops when all handles are dropped.
    pub fn start(memory: Arc<LeaderMemory>, sender: Arc<dyn HeartbeatSender>, store: Arc<dyn Store>) -> Self {
        let (queue, inbox) = mpsc::channel(QUEUE_CAPACITY);
        let inbox = Mutex::new(inbox);
        let handle = Self { queue, memory: memory.clone() };
        task::spawn(async move {
            let relay = || async { relay(&mut *inbox.lock().await, &memory, &sender, &store).await };
            // The name is a metric label, which users' queries may match.
            panic_guard::restart_on_panic("signs-of-life", relay).await;
        });
        handle
    }

    /// The heartbeat interval that nodes use, as far as this master knows.
    pub(super) fn interval(&self) -> Duration {
        self.memory.recent_interval().unwrap_or(heartbeat::MIN_INTERVAL)
    }

    /// Whether a node may have left a stream that was silent for this long, so that its messages may predate those on
    /// another stream. In a small cluster, the peer port's pings close such a connection first.
    pub(super) fn is_stream_abandoned(&self, idle_for: Duration) -> bool {
        let interval = self.memory.recent_interval().filter(|interval| *interval > heartbeat::MIN_INTERVAL);
        interval.is_some_and(|interval| idle_for > heartbeat::idle_timeout(interval))
    }

    /// Waits for the relay to stop, which is a failure while handles exist.
    pub async fn stopped(&self) {
        self.queue.closed().await;
    }

    /// Relays one heartbeat. `None` if the leader is unreachable or has lost leadership.
    pub async fn heartbeat(&self, node: &str) -> Option<Ack> {
        let (done, ack) = oneshot::channel();
        self.queue.try_send((node.into(), Recipient::Caller(done))).ok()?;
        ack.await.ok()
    }

    /// Relays a heartbeat from a node's stream, and sends the `HeartbeatAck` there if the leader acknowledges it within
    /// [`ACK_TIMEOUT`]. Needs no task or timer.
    pub(super) fn stream_heartbeat(&self, node: Arc<str>, sequence: u64, out: &OutboundSender) {
        let deadline = tokio::time::Instant::now() + ACK_TIMEOUT;
        // If the queue is full, the heartbeat is not acknowledged.
        let _ = self.queue.try_send((node, Recipient::Stream { out: out.downgrade(), sequence, deadline }));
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
        let is_scaled = memory.recent_interval().is_some_and(|interval| interval > heartbeat::MIN_INTERVAL);
        let is_awaited = batch.iter().any(|(_, recipient)| matches!(recipient, Recipient::Caller(_)));

        // The nodes of a small cluster send together, so the others' heartbeats are about to arrive.
        if !is_scaled && !is_awaited {
            next_request = next_request.max(tokio::time::Instant::now() + MIN_REQUEST_INTERVAL);
        }

        if tokio::time::Instant::now() < next_request {
            tokio::time::sleep_until(next_request).await;
            batch.extend(std::iter::from_fn(|| inbox.try_recv().ok()).take(QUEUE_CAPACITY));
        }

        let pause = if is_scaled { SCALED_REQUEST_INTERVAL } else { MIN_REQUEST_INTERVAL };
        next_request = tokio::time::Instant::now() + pause;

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
        let memory = memory.clone();
        let sender = sender.clone();
        let store = store.clone();
        let leadership = leadership.clone();
        match now.leading {
            Some(_) => in_flight.spawn(async move {
                let ack = memory.acknowledge(&nodes(&heartbeats), store.as_ref()).await;
                reply(heartbeats, ack);
            }),
            None => in_flight.spawn(forward(memory, sender, leader, leadership, heartbeats)),
        };

        if in_flight.len() > 1 {
            tokio::time::sleep(BATCH_DELAY).await;
        }
    }
}

fn nodes(heartbeats: &[PendingHeartbeat]) -> Vec<String> {
    let nodes: BTreeSet<&str> = heartbeats.iter().map(|(node, _)| &**node).collect();
    nodes.into_iter().map(str::to_owned).collect()
}

/// Without an acknowledgement, the senders are dropped, which wakes the waiters.
fn reply(heartbeats: Vec<PendingHeartbeat>, ack: Option<Ack>) {
    if let Some(ack) = ack {
        let now = tokio::time::Instant::now();
        for (_, recipient) in heartbeats {
            recipient.acknowledge(ack, now);
        }
    }
}

/// Sends one request, abandoning it if the leader changes.
async fn forward(
    memory: Arc<LeaderMemory>,
    sender: Arc<dyn HeartbeatSender>,
    leader: u64,
    mut leadership: watch::Receiver<Leadership>,
    heartbeats: Vec<PendingHeartbeat>,
) {
    let ack = tokio::select! {
        ack = sender.send(leader, nodes(&heartbeats)) => ack,
        _ = leadership.wait_for(|now| now.leader != Some(leader)) => None,
    };

    if let Some(ack) = ack {
        memory.note_interval(ack);
    }

    reply(heartbeats, ack);
}

#[cfg(test)]
mod tests;
