//! The executor of the write path: plans a write, calls the webhooks that the plan needs, proposes it, and retries on
//! conflict.

use super::Caller;
use super::batcher::WriteBatcher;
use super::context::WriteContext;
use super::errors::{leadership_lost, store_error};
use super::key_locks::{KeyLocks, key_of};
use super::plan::{Plan, WriteResult};
use super::template::TemplateCache;
use crate::admission::{AdmissionPlugin, DynamicRules, built_in};
use crate::auth::Access;
use crate::config::ApiConfig;
use crate::http::Metrics;
use crate::kinds::ServedKinds;
use crate::shares::{PlanningSlots, Shares};
use crate::webhook_client::{NoopWebhookClient, PlanError, WebhookClient, WebhookResponses};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::time;
use raftsman_registry::kind::RequestTime;
use raftsman_registry::registry::Kinds;
use raftsman_state::store::Store;
use raftsman_state::{Outcome, View};
use std::sync::Arc;
use std::time::SystemTime;

/// How often a write is planned before the conflict is returned to its caller.
const MAX_ATTEMPTS: usize = 32;
/// Maximum webhook calls for one request.
const MAX_WEBHOOK_CALLS: usize = 1000;

/// The write path, shared by API requests, controllers, the scheduler and node streams.
pub struct Api {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) config: ApiConfig,
    pub(crate) access: Access,
    pub(crate) admission: Vec<Box<dyn AdmissionPlugin>>,
    pub(super) webhook_client: Arc<dyn WebhookClient>,
    /// Shared by all of the master's listeners.
    pub(crate) metrics: Metrics,
    pub(crate) shares: Shares,
    pub(super) planning_slots: PlanningSlots,
    pub(super) dynamic_rules: DynamicRules,
    pub(super) templates: TemplateCache,
    served: ServedKinds,
    key_locks: KeyLocks,
    client_batcher: Arc<WriteBatcher>,
    internal_batcher: Arc<WriteBatcher>,
}

impl Api {
    /// Creates a write path with the built-in admission plugins and no webhook client.
    pub fn new(store: Arc<dyn Store>, config: ApiConfig) -> Arc<Self> {
        Self::with_webhook_client(store, config, Arc::new(NoopWebhookClient))
    }

    /// Like [`Api::new`], with a webhook client.
    pub fn with_webhook_client(
        store: Arc<dyn Store>,
        config: ApiConfig,
        webhook_client: Arc<dyn WebhookClient>,
    ) -> Arc<Self> {
        Arc::new(Self::with_admission(store, config, webhook_client, built_in))
    }

    /// Like [`Api::new`], with a webhook client and a custom admission chain.
    pub(crate) fn with_admission(
        store: Arc<dyn Store>,
        config: ApiConfig,
        webhook_client: Arc<dyn WebhookClient>,
        admission: impl FnOnce(&Access) -> Vec<Box<dyn AdmissionPlugin>>,
    ) -> Self {
        let access = Access::new(&config);
        let mut admission = admission(&access);

        for name in config.enabled_admission_plugins.iter().filter(|name| !name.is_empty()) {
            if admission.iter().all(|plugin| plugin.name() != name.as_str()) {
                tracing::warn!(plugin = %name, "cannot enable an unknown admission plugin");
            }
        }
        for name in config.disabled_admission_plugins.iter().filter(|name| !name.is_empty()) {
            if admission.extract_if(.., |plugin| plugin.name() == name.as_str()).count() == 0 {
                tracing::warn!(plugin = %name, "cannot disable an unknown admission plugin");
            }
        }

        Self {
            store,
            config,
            access,
            admission,
            webhook_client,
            metrics: Metrics::default(),
            shares: Shares::default(),
            planning_slots: PlanningSlots::default(),
            dynamic_rules: DynamicRules::default(),
            templates: TemplateCache::default(),
            served: ServedKinds::default(),
            key_locks: KeyLocks::default(),
            client_batcher: Arc::new(WriteBatcher::for_clients()),
            internal_batcher: Arc::default(),
        }
    }

    /// The kinds served in a view, including custom resources.
    pub fn kinds(&self, view: &View) -> Arc<Kinds> {
        self.served.at(view)
    }

    pub fn store(&self) -> &Arc<dyn Store> {
        &self.store
    }

    pub fn config(&self) -> &ApiConfig {
        &self.config
    }

    /// The current time, as a request's timestamp.
    pub(crate) fn request_time() -> RequestTime {
        RequestTime { now: time::format_seconds(time::from_system(SystemTime::now())) }
    }

    /// Plans on the local view, then on linearizable ones, until the write is a no-op, rejected or committed.
    pub(super) async fn execute(
        &self,
        caller: &Caller,
        namespace: &str,
        dry_run: bool,
        mut plan: impl FnMut(&WriteContext<'_>) -> Result<Plan, PlanError>,
    ) -> Result<WriteResult, Status> {
        let request_time = Self::request_time();
        let request_uid = uuid::Uuid::new_v4().to_string();

        let mut responses = WebhookResponses::default();
        let mut view = self.store.view();
        let mut is_linearizable = false;
        let mut attempts = 0;
        // The lock on a contended key, held while this write retries.
        let mut key_lock = None;

        while attempts < MAX_ATTEMPTS {
            let slot = self.planning_slots.acquire(&view, namespace).await;
            let kinds = self.kinds(&view);
            let ctx = WriteContext {
                view: &view,
                kinds: &kinds,
                request_time: &request_time,
                request_uid: &request_uid,
                webhook_responses: &responses,
            };

            let result = match slot.run(|| plan(&ctx)) {
                Ok(Plan::Write(change)) if !dry_run => {
                    let txn = change.txn(caller.term);
                    let batcher = if caller.is_client { &self.client_batcher } else { &self.internal_batcher };
                    let outcome = batcher.propose(&self.store, txn).await.map_err(|e| store_error(&e))?;
                    match outcome {
                        Outcome::Committed(revisions) => {
                            let revision = revisions.first().copied().unwrap_or_default();
                            return Ok(WriteResult { object: change.draft.at(revision), removed: change.removes });
                        }
                        Outcome::Failed { compare: 0, .. } if caller.term.is_some() => {
                            return Err(leadership_lost(caller.term.unwrap_or_default()));
                        }
                        Outcome::Failed { compare, .. } => {
                            // Conflict with a concurrent write.
                            let index = compare.checked_sub(usize::from(caller.term.is_some()));
                            let conflicting_key = index.and_then(|index| change.compares.get(index)).and_then(key_of);
                            // Hold at most one lock at a time, to avoid deadlock.
                            drop(key_lock.take());
                            if let Some(key) = conflicting_key {
                                key_lock = Some(self.key_locks.lock(key).await);
                            }

                            view = self.store.read().await.map_err(|e| store_error(&e))?;
                            is_linearizable = true;
                            attempts += 1;
                            continue;
                        }
                        Outcome::Expired => {
                            return Err(Status::internal(
                                "this write was already processed and its result has expired",
                            ));
                        }
                    }
                }
                Ok(Plan::Write(change)) => Ok(WriteResult { object: change.dry_run_object(), removed: change.removes }),
                Ok(Plan::Unchanged(object)) => Ok(WriteResult { object, removed: false }),
                Err(PlanError::NeedsWebhooks(requests)) if responses.len() < MAX_WEBHOOK_CALLS => {
                    let calls = requests.iter().map(|request| self.webhook_client.call(request));
                    let response = futures::future::join_all(calls).await;
                    requests.into_iter().zip(response).for_each(|(request, response)| responses.add(request, response));
                    continue;
                }
                Err(PlanError::NeedsWebhooks(_)) => Err(Status::internal("too many webhook calls for one request")),
                Err(PlanError::Rejected(status)) => Err(status),
            };

            if is_linearizable {
                return result;
            }

            // The local view may have been stale. If the revision is unchanged, so is the result.
            let newer = self.store.read().await.map_err(|e| store_error(&e))?;
            if newer.revision() == view.revision() {
                return result;
            }

            view = newer;
            is_linearizable = true;
        }

        Err(Status::new(
            409,
            "Conflict",
            "the write kept conflicting with concurrent changes to the object; try again later",
        ))
    }
}
