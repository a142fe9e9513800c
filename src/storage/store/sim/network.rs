//! The simulated network: listeners and message delivery.

use crate::peers::{Caller, Peer, PeerError, PeerHandler, Transport};
use crate::raft::types::Member;
use crate::rt::{Context, Instant, true_time};
use crate::sim::SimRng;
use crate::sim::link::Links;
use crate::sim::peer::SimPeer;
use crate::sim::trace::Trace;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How long a stream waits for a partition to heal before its connection breaks.
const STREAM_TIMEOUT: Duration = Duration::from_secs(2);

/// Delay before a lost stream message is retransmitted.
const RETRANSMIT_DELAY: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub(crate) struct Listener {
    pub(crate) handler: Arc<PeerHandler>,
    pub(crate) context: Arc<Context>,
}

pub(crate) struct SimNetwork {
    pub(crate) links: Mutex<Links>,
    pub(crate) trace: Mutex<Trace>,
    listeners: Mutex<BTreeMap<u64, Listener>>,
    chance: Mutex<SimRng>,
}

impl SimNetwork {
    pub(crate) fn new(rng: SimRng) -> Arc<Self> {
        Arc::new(Self {
            links: Mutex::default(),
            trace: Mutex::new(Trace::new()),
            listeners: Mutex::default(),
            chance: Mutex::new(rng),
        })
    }

    pub(crate) fn attach(&self, id: u64, listener: Listener) {
        self.listeners.lock().insert(id, listener);
    }

    pub(crate) fn detach(&self, id: u64) {
        self.listeners.lock().remove(&id);
    }

    /// Returns the current listener of member `id`.
    pub(crate) fn listener(&self, id: u64) -> Result<Listener, PeerError> {
        let live_listener = self.listeners.lock().get(&id).filter(|listener| !listener.context.is_dead()).cloned();
        live_listener.ok_or_else(|| PeerError::Unreachable(format!("member {id}: connection refused")))
    }

    /// Delivers one message; never returns if it is lost.
    pub(crate) async fn deliver(&self, from: u64, to: u64, label: &str) {
        let (lost, delay) = {
            let links = self.links.lock();
            let mut rng = self.chance.lock();
            (!links.is_open(from, to) || rng.millionths(links.faults.loss_ppm), links.delay(&mut rng))
        };
        self.trace.lock().record(label, &[from, to, u64::from(lost), delay.as_millis() as u64]);

        if !lost {
            true_time::sleep(delay).await;
            if self.links.lock().is_open(from, to) {
                return;
            }
        }

        std::future::pending().await
    }

    pub(crate) fn should_duplicate(&self) -> bool {
        self.chance.lock().millionths(self.links.lock().faults.duplicate_ppm)
    }

    /// Returns when a stream message arrives, or `None` if its connection breaks.
    pub(crate) fn arrival_time(&self, from: u64, to: u64, label: &str) -> Option<Instant> {
        let links = self.links.lock();
        let mut rng = self.chance.lock();
        let broken = rng.millionths(links.faults.reset_ppm);
        let retransmit = if rng.millionths(links.faults.loss_ppm) { RETRANSMIT_DELAY } else { Duration::ZERO };
        let delay = links.delay(&mut rng) + retransmit;
        self.trace.lock().record(label, &[from, to, u64::from(broken), delay.as_millis() as u64]);
        (!broken).then(|| true_time::now() + delay)
    }

    /// Waits for a stream message. Returns `false` if its connection broke meanwhile.
    pub(crate) async fn wait_for_arrival(&self, from: u64, to: u64, at: Instant) -> bool {
        true_time::sleep_until(at).await;
        let deadline = true_time::now() + STREAM_TIMEOUT;
        while !self.links.lock().is_open(from, to) {
            if true_time::now() >= deadline {
                return false;
            }
            true_time::sleep(RETRANSMIT_DELAY).await;
        }
        true
    }
}

/// The network as one member sees it.
pub(crate) struct SimTransport {
    network: Arc<SimNetwork>,
    caller: Caller,
    lineage: Arc<AtomicU64>,
}

impl SimTransport {
    /// Creates the transport of a member whose certificate has `name`.
    pub(crate) fn new(network: Arc<SimNetwork>, member: u64, name: String) -> Self {
        Self { network, caller: Caller { member, names: vec![name], host: None }, lineage: Arc::default() }
    }
}

impl Transport for SimTransport {
    fn peer(&self, id: u64, _member: &Member) -> Result<Arc<dyn Peer>, PeerError> {
        let network = self.network.clone();
        let caller = self.caller.clone();
        let lineage = self.lineage.clone();
        Ok(Arc::new(SimPeer { network, me: caller.member, to: id, caller, lineage }))
    }

    fn refuses_connections<'a>(&'a self, id: u64, _member: &'a Member) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            self.network.deliver(self.caller.member, id, "probe").await;
            let is_refused = self.network.listener(id).is_err();
            self.network.deliver(id, self.caller.member, "probe").await;

            is_refused
        })
    }

    fn set_lineage(&self, lineage: u64) {
        self.lineage.store(lineage, Ordering::Release);
    }
}
