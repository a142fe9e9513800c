//! Clients that read and write a few keys through all members.

use crate::invariants::{Action, MaybeKnown, Observation, Operation};
use crate::recorder::{Recorder, value};
use parking_lot::Mutex;
use raftsman_state::store::StoreError;
use raftsman_state::{Body, Compare, Key, Meta, Op, Outcome, Resource, Txn};
use raftsman_store::sim::{self, SimRng, World};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(13);

pub fn key(number: u64) -> Key {
    Key::new(&Resource::from("configmaps"), "default", &format!("k{number}"))
}

/// What a key holds.
#[derive(Clone, Copy)]
pub struct Contents {
    value: u64,
    revision: u64,
}

/// What a client last saw at each key.
type LastSeen = BTreeMap<u64, Option<Contents>>;

/// A simulated client.
pub struct Worker {
    pub number: u64,
    pub keys: u64,
    pub world: Arc<World>,
    pub recorder: Recorder,
    pub rng: SimRng,
    pub stop: Arc<AtomicBool>,
    /// Number of operations that got a response.
    pub completed: Arc<AtomicU64>,
    pub last_seen: Mutex<LastSeen>,
}

impl Worker {
    /// Issues operations until `stop` is set.
    pub async fn run(mut self) {
        while !self.stop.load(Ordering::Relaxed) {
            sim::sleep(Duration::from_micros(self.rng.range(0..60_000))).await;

            let running = self.world.running();
            let Some(client) = self.rng.pick(&running).and_then(|id| self.world.client(*id)) else { continue };
            let number = self.rng.range(0..self.keys);

            let invoked = sim::elapsed();
            let done = if self.rng.percent(35) {
                sim::timeout(REQUEST_TIMEOUT, self.read(&client, number)).await
            } else {
                let (txn, action) = self.write(number);
                match sim::timeout(REQUEST_TIMEOUT, client.propose(txn)).await {
                    Some(outcome) => Some(self.record_result(number, action, outcome)),
                    None => Some(Some((action, false))),
                }
            };

            if let Some(Some((action, completed))) = done {
                let returned = completed.then(sim::elapsed);
                self.completed.fetch_add(u64::from(completed), Ordering::Relaxed);
                let key = key(number).to_string();
                let client_ = self.number;
                let member = client.member();
                let operation = Operation { client: client_, member, key, invoked, returned, action };
                self.recorder.record(Observation::Operation(operation));
            }
        }
    }

    async fn read(&self, client: &sim::Client, number: u64) -> Option<(Action, bool)> {
        let members = self.world.running().into_iter().filter_map(|id| self.world.client(id));
        let visible = members.map(|member| member.view().revision()).max().unwrap_or(0);

        // Another client could have seen that revision, even if none of the simulated ones happened to.
        let view = client.read().await.ok()?;
        if view.revision() < visible {
            let member = client.member();
            let revision = view.revision();
            self.recorder
                .fail(format!("a read on member {member} returned revision {revision} after {visible} was visible"));
        }

        let current = view.get(&key(number)).map(|object| Contents { value: value(object), revision: object.revision });
        self.last_seen.lock().insert(number, current);
        Some((Action::Read { found: current.map(|contents| contents.value) }, true))
    }

    fn write(&mut self, number: u64) -> (Txn, Action) {
        let value = self.recorder.next_value();
        let put = Op::Put { key: key(number), meta: Arc::new(Meta::default()), body: Body::plain(value.to_string()) };
        if self.rng.percent(40) {
            return (Txn { ops: vec![put], ..Txn::default() }, Action::Put { value, revision: MaybeKnown::Unknown });
        }

        let current = self.last_seen.lock().get(&number).copied().flatten();
        let compare = match current {
            Some(Contents { revision, .. }) => Compare::Revision(key(number), revision),
            None => Compare::Absent(key(number)),
        };

        let remove = current.is_some() && self.rng.percent(25);
        let op = if remove { Op::Delete { key: key(number) } } else { put };
        let expected = current.map(|contents| contents.value);
        let action = Action::Swap { expected, value: (!remove).then_some(value), revision: MaybeKnown::Unknown };

        (Txn { compares: vec![compare], ops: vec![op], origin: None }, action)
    }

    /// Interprets a write's result. Returns `None` if the write certainly had no effect and revealed nothing.
    fn record_result(
        &self,
        number: u64,
        mut action: Action,
        result: Result<Outcome, StoreError>,
    ) -> Option<(Action, bool)> {
        match result {
            Ok(Outcome::Committed(revisions)) => {
                let committed_at = revisions.first().copied().unwrap_or(0);
                let current = match &mut action {
                    Action::Put { value, revision } => {
                        *revision = MaybeKnown::Known(committed_at);
                        Some(Contents { value: *value, revision: committed_at })
                    }
                    Action::Swap { value, revision, .. } => {
                        *revision = MaybeKnown::Known(Some(committed_at));
                        value.map(|value| Contents { value, revision: committed_at })
                    }
                    Action::Read { .. } => None,
                };

                self.last_seen.lock().insert(number, current);
                Some((action, true))
            }
            Ok(Outcome::Failed { .. }) => {
                self.last_seen.lock().remove(&number);
                if let Action::Swap { revision, .. } = &mut action {
                    *revision = MaybeKnown::Known(None);
                    return Some((action, true));
                }

                self.recorder.fail(format!("an unconditional write failed: {action:?}"));
                None
            }
            Ok(Outcome::Expired) => {
                self.recorder.fail(format!("a new write was reported as expired: {action:?}"));
                None
            }
            Err(StoreError::Unknown { .. }) => Some((action, false)),
            Err(_) => None,
        }
    }
}
