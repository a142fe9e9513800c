//! Executes the plans of one controller.

use crate::events::{EventRecorder, EventSource};
use crate::fair_semaphore::FairSemaphore;
use crate::queue::Outcome;
use crate::{Action, Clock, ExecuteError, Executor, Plan, ViewSource};
use raftsman_util::panic_guard::Panicked;
use std::sync::Arc;
use tokio::task::{JoinError, JoinSet};
use tracing::Instrument as _;

pub struct PlanExecutor {
    controller: &'static str,
    pub views: Arc<dyn ViewSource>,
    pub clock: Arc<dyn Clock>,
    executor: Arc<dyn Executor>,
    recorder: Arc<EventRecorder>,
    permits: FairSemaphore,
}

impl PlanExecutor {
    pub fn new(
        controller: &'static str,
        views: Arc<dyn ViewSource>,
        executor: Arc<dyn Executor>,
        clock: Arc<dyn Clock>,
        recorder: Arc<EventRecorder>,
        max_concurrent_actions: usize,
    ) -> Self {
        Self {
            controller,
            views,
            clock,
            executor,
            recorder,
            permits: FairSemaphore::new(max_concurrent_actions.max(1)),
        }
    }

    /// Runs a plan's chains.
    pub async fn execute(self: Arc<Self>, plan: Plan) -> Outcome {
        let (concurrent, gradual) =
            tokio::join!(self.run_concurrently(plan.chains), self.run_slow_start(plan.slow_start));
        worse(worse(Outcome::Succeeded(plan.requeue_after), concurrent), gradual)
    }

    /// The outcome of a task that panicked or was cancelled.
    pub fn join_error_outcome(&self, error: JoinError) -> Outcome {
        if let Ok(panic) = error.try_into_panic() {
            Panicked::from_payload(&*panic).record(self.controller, "executing a plan");
        }
        Outcome::Failed(None)
    }

    async fn run_concurrently(self: &Arc<Self>, chains: Vec<Vec<Action>>) -> Outcome {
        let mut tasks = JoinSet::new();
        for chain in chains {
            tasks.spawn(self.clone().run_chain(chain).in_current_span());
        }
        let mut outcome = Outcome::Succeeded(None);
        while let Some(chain) = tasks.join_next().await {
            outcome = worse(outcome, chain.unwrap_or_else(|error| self.join_error_outcome(error)));
        }
        outcome
    }

    /// Upstream's slow start: batches double in size, so a rejected request is not sent hundreds of times.
    async fn run_slow_start(self: &Arc<Self>, mut chains: Vec<Vec<Action>>) -> Outcome {
        let mut batch_size = 1;
        while !chains.is_empty() {
            let rest = chains.split_off(batch_size.min(chains.len()));
            match self.run_concurrently(chains).await {
                Outcome::Succeeded(_) => {}
                failed => return failed,
            }
            chains = rest;
            batch_size *= 2;
        }
        Outcome::Succeeded(None)
    }

    async fn run_chain(self: Arc<Self>, chain: Vec<Action>) -> Outcome {
        let controller = self.controller;
        for action in chain {
            if let Action::Event(event) = &action {
                self.recorder.emit(event, EventSource::controller(controller));
                continue;
            }

            let _permit = self.permits.acquire(action.key().namespace()).await;
            match self.executor.execute(controller, &action).await {
                Ok(()) => tracing::debug!(%action, "action succeeded"),
                Err(error @ ExecuteError::NotFound(_)) => {
                    tracing::debug!(%action, %error, "target is gone; skipping the rest of the chain");
                    return Outcome::Succeeded(None);
                }
                Err(error) => {
                    let failure = error.failure(&action).map(Arc::new);
                    let verb = action.verb();
                    match &failure {
                        Some(_) => tracing::warn!(verb, object = %action.key(), %error, "action rejected"),
                        None => {
                            tracing::debug!(verb, object = %action.key(), %error, "action failed; will retry")
                        }
                    }
                    return Outcome::Failed(failure);
                }
            }
        }

        Outcome::Succeeded(None)
    }
}

/// Returns the first outcome unless the second says more about a failure.
fn worse(outcome: Outcome, other: Outcome) -> Outcome {
    match (other, &outcome) {
        (Outcome::Succeeded(_), _) | (Outcome::Failed(None), Outcome::Failed(Some(_))) => outcome,
        (worse, _) => worse,
    }
}
