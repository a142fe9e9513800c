//! Assigns each load balancer IP to the node that announces it, and detects unresponsive machines. The leader moves an
//! IP within a second of its node's death, long before the node is marked lost.
//!
//! All nodes send heartbeats, announcers five per second. A node whose heartbeat is overdue gets a TCP probe, which a
//! live machine answers at once however busy it is. A node that does not respond loses its IPs, and its pods get no
//! traffic while other endpoints exist. It may hold the IPs briefly until it drops them itself; until then the new
//! announcer keeps announcing them on the link.

mod endpoints;
mod liveness;
mod plan;
mod tcp_probe;

use crate::changes;
use futures::future::join_all;
use liveness::Liveness;
use plan::{Move, Planner, WATCHED};
use raftsman_api::load_balancer::{RESERVATIONS, Reservation};
use raftsman_controllers::HeartbeatTable;
use raftsman_master_base::tables;
use raftsman_reconciler::objects::NODES;
use raftsman_reconciler::{
    Clock, EventCorrelator, EventSource, EventSpec, EventType, Executor, ObjectRef, SystemClock, record_event,
};
use raftsman_state::store::Store;
use raftsman_state::{Body, Change, Compare, Key, Meta, Op, Outcome, Resource, Txn, View};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const CONTROLLER: &str = "load-balancer-carriers";
/// The resources that liveness tracking depends on. While no IP is reserved, nothing else matters.
const WATCHED_FOR_LIVENESS: &[&str] = &[RESERVATIONS, "nodes"];
/// A pass reads every node, so passes are spaced by this much per node, up to [`RETRY_DELAY`].
const PASS_INTERVAL_PER_NODE: Duration = Duration::from_micros(20);
/// Minimum time between checks of a silent node, and between write attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[cfg(test)]
thread_local! {
    /// The passes over all nodes on this thread.
    static PASSES: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

pub struct AnnouncerTask {
    pub store: Arc<dyn Store>,
    pub executor: Arc<dyn Executor>,
    /// This term's heartbeats, and the clock that times them.
    pub heartbeats: Arc<HeartbeatTable>,
    pub clock: Arc<SystemClock>,
    /// The node agents' port.
    pub port: u16,
    pub term: u64,
}

impl AnnouncerTask {
    /// Runs until leadership ends.
    pub async fn run(self) {
        let mut liveness = Liveness::new(self.heartbeats.clone(), self.clock.clone(), self.port);
        let mut events = EventCorrelator::default();
        let mut planner = Planner::default();
        let mut nodes = BTreeMap::new();
        let mut nodes_revision = None;

        loop {
            #[cfg(test)]
            PASSES.set(PASSES.get() + 1);

            let view = self.store.view();
            let revision = tables::newest_revision(&view, WATCHED_FOR_LIVENESS);
            if nodes_revision.replace(revision) != Some(revision) {
                nodes = plan::nodes(&view);
            }

            liveness.check(&nodes, &*self.store).await;
            let lost = liveness.lost();
            let moves = planner.moves(&view, &lost);
            let unresponsive_ops =
                plan::unresponsive_ops(&view, &liveness.unresponsive(), |node| liveness.has_heartbeat(node));

            if !moves.is_empty() || !unresponsive_ops.is_empty() {
                if self.commit(&moves, unresponsive_ops).await {
                    self.emit_events(&view, moves, &mut events).await;
                } else {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                continue;
            }

            let due = liveness.next_check(&nodes);
            let next_check = async {
                match due {
                    Some(due) => tokio::time::sleep(due.max(RETRY_DELAY)).await,
                    // Every node is lost, and only a pass notices that one is back.
                    None if !lost.is_empty() => tokio::time::sleep(RETRY_DELAY).await,
                    None => std::future::pending().await,
                }
            };

            let watched = if plan::has_reservations(&view) { WATCHED } else { WATCHED_FOR_LIVENESS };
            let pause = PASS_INTERVAL_PER_NODE.saturating_mul(u32::try_from(nodes.len()).unwrap_or(u32::MAX));

            // The change of a lost node's Node suggests that it is back.
            let is_relevant = |change: &Change, view: &View| {
                let may_be_back = change.key().resource == *NODES && lost.contains(change.key().name());
                may_be_back || planner.is_affected_by(change, view)
            };
            let changed = changes::wait_for(&*self.store, watched, view.revision(), is_relevant);
            drop(view);
            let paced = async {
                tokio::time::sleep(pause.min(RETRY_DELAY)).await;
                changed.await;
            };

            tokio::select! {
                () = paced => {}
                () = next_check => {}
            }
        }
    }

    /// Writes all moves and the unresponsive-node records in one transaction. Returns `false` if replanning is needed.
    async fn commit(&self, moves: &[Move], unresponsive_ops: Vec<Op>) -> bool {
        let mut txn = Txn { compares: vec![Compare::Term(self.term)], ops: unresponsive_ops, ..Txn::default() };
        for Move { key, revision, reservation, .. } in moves {
            let Ok(json) = serde_json::to_vec(reservation) else { continue };
            txn.compares.push(Compare::Revision(key.clone(), *revision));
            txn.ops.push(Op::Put { key: key.clone(), meta: Arc::new(Meta::default()), body: Body::plain(json) });
        }

        match self.store.propose(txn).await {
            Ok(Outcome::Committed(_)) => {
                for Move { key, from, reservation, .. } in moves {
                    let address = key.name();
                    let node = &reservation.node;
                    tracing::info!(address, from, node, "moved a load balancer IP to another node");
                }
                true
            }
            Ok(_) => false,
            Err(error) => {
                tracing::debug!(%error, "failed to write load balancer IP assignments");
                false
            }
        }
    }

    /// Records an Event on each Service that names its new announcer.
    async fn emit_events(&self, view: &View, moves: Vec<Move>, events: &mut EventCorrelator) {
        let source = EventSource::controller(CONTROLLER);
        let mut actions = Vec::new();
        for Move { key, reservation: Reservation { namespace, service, node }, .. } in moves {
            let service = Key::new(&Resource::from("services"), &namespace, &service);
            let Some(object) = view.get(&service) else { continue };

            let regarding =
                ObjectRef { key: service, api_version: "v1", kind: "Service", uid: object.meta.uid.clone() };
            let message = format!("Node {node} announces address {}", key.name());
            let event = EventSpec { regarding, kind: EventType::Normal, reason: "AddressCarried".into(), message };
            if let Some(occurrence) = events.admit(&event, source, self.clock.mono()) {
                actions.push(record_event(view, &event, source, &occurrence, self.clock.time()));
            }
        }

        // Events are best effort; a failure does not undo a move.
        join_all(actions.iter().map(|action| self.executor.execute(CONTROLLER, action))).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{create_one_per_millisecond, put};
    use raftsman_apiserver::ApiConfig;
    use raftsman_apiserver::write::Api;
    use raftsman_master_leader::ApiExecutor;
    use raftsman_state::memory::MemoryStore;
    use raftsman_state::store::Leadership;
    use serde_json::json;

    /// Starts the task. It has no quorum, so it probes no node.
    fn start(store: &Arc<MemoryStore>) {
        store.set_leadership(Leadership { term: 1, leader: Some(1), leading: None });
        let executor = Arc::new(ApiExecutor::new(Api::new(store.clone(), ApiConfig::default()), None));
        let heartbeats = Arc::default();
        let clock = Arc::new(SystemClock::new());
        tokio::spawn(AnnouncerTask { store: store.clone(), executor, heartbeats, clock, port: 0, term: 1 }.run());
    }

    #[tokio::test(start_paused = true)]
    async fn services_and_endpoints_cause_no_pass_while_no_ip_is_reserved() {
        let store = Arc::new(MemoryStore::default());
        start(&store);
        for resource in ["services", "discovery.k8s.io/endpointslices"] {
            create_one_per_millisecond(&*store, resource, 100).await;
        }
        assert_eq!(PASSES.get(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn changes_of_many_nodes_are_collected_into_few_passes() {
        let store = Arc::new(MemoryStore::default());
        create_one_per_millisecond(&*store, "nodes", 1000).await;
        start(&store);
        let elapsed = create_one_per_millisecond(&*store, "nodes", 100).await;
        let limit = elapsed.as_millis() as usize / 20 + 1;
        assert!((2..=limit).contains(&PASSES.get()), "{} passes in {elapsed:?}", PASSES.get());
    }

    #[tokio::test(start_paused = true)]
    async fn only_changes_that_can_move_an_ip_cause_a_pass() {
        let store = Arc::new(MemoryStore::default());
        put(&*store, "nodes", "", "n1", json!({})).await;
        put(&*store, RESERVATIONS, "", "192.0.2.200", json!({ "namespace": "x", "service": "web" })).await;
        start(&store);

        // All steps together are shorter than the time to the next check of heartbeats.
        let step = RETRY_DELAY / 10;
        tokio::time::sleep(step).await;

        for (resource, namespace, name, object, expected) in [
            ("nodes", "", "n1", json!({ "status": { "images": [] } }), 0),
            ("services", "x", "web", json!({ "spec": {} }), 0),
            ("discovery.k8s.io/endpointslices", "x", "web-1", json!({}), 0),
            ("services", "x", "web", json!({ "spec": { "externalTrafficPolicy": "Local" } }), 1),
        ] {
            PASSES.set(0);
            put(&*store, resource, namespace, name, object).await;
            tokio::time::sleep(step).await;
            assert_eq!(PASSES.get(), expected, "{resource}");
        }
    }
}
