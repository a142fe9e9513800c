//! The executor of the write path: plans a write, calls the webhooks that the plan needs, proposes it, and retries on
//! conflict.

use super::Caller;
use super::batcher::WriteBatcher;
use super::context::{PlanInputs, RequestInputs, WriteContext};
use super::errors::{leadership_lost, store_error};
use super::plan::{Change, Plan, WriteResult, key_of};
use crate::shares::{PlanningScope, PlanningSlots};
use crate::webhook_client::{PlanError, WebhookClient};
use raftsman_apimachinery::status::Status;
use raftsman_state::store::Store;
use raftsman_state::{Key, Outcome, View};
use raftsman_util::keyed_locks::KeyedLocks;
use std::sync::Arc;

/// After this many conflicts, a write fails.
const MAX_CONFLICTS: usize = 32;
/// Maximum webhook calls for one request.
const MAX_WEBHOOK_CALLS: usize = 1000;

/// Does the I/O of writes, so that planners need none. It knows nothing of kinds or verbs.
///
/// The executor owns what concurrent writes compete for: the slots in which expensive writes are planned, the locks of
/// contended keys, and the queues of proposals. Everything about a single write lives in the future of
/// [`execute`](Self::execute).
///
/// A write is first planned on this master's local view, which costs no round trip but may be stale. That is safe for a
/// transaction, because the store checks its compares. A rejection, a no-op or a dry run has no such check, so it is
/// confirmed on a linearizable view. A planner that needs a webhook stops and returns the request. The executor sends
/// it and runs the planner again; responses are kept, so a webhook is called again only if its request has changed.
///
/// On a conflict, the executor locks the key whose compare failed, and plans again on a linearizable view. Writes that
/// update a shared object, such as a ResourceQuota, thus take turns; otherwise each would force the others to plan
/// again. The lock only saves work: first attempts and other masters ignore it. A leader task whose term has ended is
/// not retried.
///
/// The executor sets no deadline, and does not retry store errors. Each webhook call has its own timeout, which the
/// planner sees as a failed call. The store gives up with an error that says whether the outcome is unknown.
///
/// Dropping the future releases the slot and the lock, and abandons webhook calls. A transaction that is still queued
/// is discarded. One that is already in a batch is proposed all the same, by a task of the [`WriteBatcher`].
pub(super) struct Executor {
    store: Arc<dyn Store>,
    webhook_client: Arc<dyn WebhookClient>,
    planning_slots: PlanningSlots,
    contended_keys: KeyedLocks<Key>,
    client_batcher: Arc<WriteBatcher>,
    internal_batcher: Arc<WriteBatcher>,
}

/// The outcome of a proposal that does not end the write with an error.
enum Proposal<'a> {
    Committed {
        revision: u64,
    },
    /// A concurrent write made a compare fail, which is on `key` if that is known.
    Conflict {
        key: Option<&'a Key>,
    },
}

impl Executor {
    pub(super) fn new(store: Arc<dyn Store>, webhook_client: Arc<dyn WebhookClient>) -> Self {
        Self {
            store,
            webhook_client,
            planning_slots: PlanningSlots::default(),
            contended_keys: KeyedLocks::default(),
            client_batcher: Arc::new(WriteBatcher::for_clients()),
            internal_batcher: Arc::default(),
        }
    }

    /// Runs CPU-heavy work for a write, such as decoding its body, where a planner would run.
    pub(super) async fn run_in_slot<T>(&self, scope: PlanningScope<'_>, work: impl FnOnce() -> T) -> T {
        let slot = self.planning_slots.acquire(&self.store.view(), scope).await;
        slot.run(work)
    }

    /// Plans on the local view, then on linearizable ones, until the write is a no-op, rejected or committed.
    pub(super) async fn execute(
        &self,
        inputs: PlanInputs<'_>,
        caller: &Caller,
        scope: PlanningScope<'_>,
        dry_run: bool,
        mut planner: impl FnMut(&WriteContext<'_>) -> Result<Plan, PlanError>,
    ) -> Result<WriteResult, Status> {
        let mut request = RequestInputs::generate();
        let mut view = self.store.view();
        let mut is_linearizable = false;
        let mut conflicts = 0;
        let mut key_lock = None;

        while conflicts < MAX_CONFLICTS {
            let slot = self.planning_slots.acquire(&view, scope).await;
            let planned = inputs.with_context(&view, &request, |ctx| slot.run(|| planner(ctx)));

            let unconfirmed = match planned {
                Ok(Plan::Write(change)) if !dry_run => match self.propose(caller, &change).await? {
                    Proposal::Committed { revision } => {
                        return Ok(WriteResult { object: change.draft.at(revision), removed: change.removes });
                    }
                    Proposal::Conflict { key } => {
                        // Hold at most one lock at a time, to avoid deadlock.
                        drop(key_lock.take());
                        if let Some(key) = key {
                            key_lock = Some(self.contended_keys.lock(key.clone()).await);
                        }

                        view = self.linearizable_view().await?;
                        is_linearizable = true;
                        conflicts += 1;
                        continue;
                    }
                },
                Ok(Plan::Write(change)) => Ok(WriteResult { object: change.dry_run_object(), removed: change.removes }),
                Ok(Plan::Unchanged(object)) => Ok(WriteResult { object, removed: false }),
                Err(PlanError::NeedsWebhooks(calls)) if request.webhook_responses.len() < MAX_WEBHOOK_CALLS => {
                    request.webhook_responses.fetch(&*self.webhook_client, calls).await;
                    continue;
                }
                Err(PlanError::NeedsWebhooks(_)) => Err(Status::internal("too many webhook calls for one request")),
                Err(PlanError::Rejected(status)) => Err(status),
            };

            if is_linearizable {
                return unconfirmed;
            }

            // The local view may have been stale. If the revision is unchanged, so is the result.
            let newer = self.linearizable_view().await?;
            if newer.revision() == view.revision() {
                return unconfirmed;
            }

            view = newer;
            is_linearizable = true;
        }

        let message = "the write kept conflicting with concurrent changes to the object; try again later";
        Err(Status::new(409, "Conflict", message))
    }

    async fn propose<'a>(&self, caller: &Caller, change: &'a Change) -> Result<Proposal<'a>, Status> {
        let batcher = if caller.is_client { &self.client_batcher } else { &self.internal_batcher };
        let outcome = batcher.propose(&self.store, change.txn(caller.term)).await;

        match (outcome.map_err(|error| store_error(&error))?, caller.term) {
            (Outcome::Committed(revisions), _) => {
                Ok(Proposal::Committed { revision: revisions.first().copied().unwrap_or_default() })
            }
            // The compare of the term precedes those of the change.
            (Outcome::Failed { compare: 0, .. }, Some(term)) => Err(leadership_lost(term)),
            (Outcome::Failed { compare, .. }, term) => {
                let index = compare - usize::from(term.is_some());
                Ok(Proposal::Conflict { key: change.compares.get(index).and_then(key_of) })
            }
            (Outcome::Expired, _) => {
                Err(Status::internal("this write was already processed and its result has expired"))
            }
        }
    }

    async fn linearizable_view(&self) -> Result<View, Status> {
        self.store.read().await.map_err(|error| store_error(&error))
    }
}
