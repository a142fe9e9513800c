//! [`Api`], the entry to the write path.

mod auth;
mod verbs;

use super::context::{PlanInputs, WriteContext};
use super::executor::Executor;
use super::migration::TemplateMigration;
use super::plan::{Plan, WriteResult};
use super::stored_target::stored_target;
use super::template::TemplateCache;
use super::{Caller, Target};
use crate::admission::{AdmissionChain, AdmissionPlugin, built_in};
use crate::auth::Access;
use crate::catalog::Catalog;
use crate::config::ApiConfig;
use crate::derived::Derived;
use crate::http::Metrics;
use crate::read::VersionConverter;
use crate::shares::{PlanningScope, Shares};
use crate::webhook_client::{NoopWebhookClient, PlanError, WebhookClient};
use raftsman_apimachinery::status::Status;
use raftsman_resources::registry::Kinds;
use raftsman_state::store::Store;
use raftsman_state::{Key, View};
use std::sync::Arc;

/// The entry to the write path. A master has one, which its listeners, controllers, scheduler and node streams share.
///
/// `Api` owns what outlives a request: the configuration, the authenticators and authorizers, the admission plugins, the
/// caches of kinds and templates, and the executor with its queues. It also holds the metrics and the tenants' shares,
/// because they must count the requests of all listeners together. It keeps no objects; those are in the store, and
/// readers take a view from there.
///
/// A verb such as [`Api::create`] decodes its request once, and passes a *planner* to the executor. The planner is a
/// synchronous function of a [`WriteContext`]: it applies defaults, admission, validation and allocation, and returns a
/// transaction whose compares cover what it relied on. The executor calls the webhooks that the planner asks for, and
/// proposes the transaction. Verbs do not authorize: the HTTP handler does that, and an in-process writer that acts for
/// a restricted user calls [`Api::authorize_write`].
///
/// If a concurrent write invalidates the plan, the executor runs the planner again on a newer view, so the function that
/// is passed to [`Api::modify`] may run several times. The caller learns of the conflict only if the new plan is
/// rejected, as for a stale `resourceVersion`, or through a 409 after many conflicts in a row.
///
/// A verb has no deadline of its own. A 504 means that the store could not learn the outcome in time, so the write may
/// have taken effect. The same holds if the caller drops the future, as the HTTP handler does when a request times out.
/// A write is never applied in part: its reservations and quota charges are in the object's transaction.
pub struct Api {
    store: Arc<dyn Store>,
    config: ApiConfig,
    access: Access,
    admission: AdmissionChain,
    catalog: Derived<Catalog>,
    templates: TemplateCache,
    migration: TemplateMigration,
    executor: Executor,
    converter: VersionConverter,
    metrics: Metrics,
    shares: Shares,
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

    /// Like [`Api::new`], with a webhook client and custom admission plugins.
    pub(crate) fn with_admission(
        store: Arc<dyn Store>,
        config: ApiConfig,
        webhook_client: Arc<dyn WebhookClient>,
        plugins: impl FnOnce(&Access) -> Vec<Box<dyn AdmissionPlugin>>,
    ) -> Self {
        let access = Access::new(&config);
        let admission = AdmissionChain::new(plugins(&access), &config);
        let executor = Executor::new(store.clone(), webhook_client.clone());

        Self {
            store,
            config,
            access,
            admission,
            catalog: Catalog::derived(),
            templates: TemplateCache::default(),
            migration: TemplateMigration::default(),
            executor,
            converter: VersionConverter::new(webhook_client),
            metrics: Metrics::default(),
            shares: Shares::default(),
        }
    }

    pub fn store(&self) -> &Arc<dyn Store> {
        &self.store
    }

    pub fn config(&self) -> &ApiConfig {
        &self.config
    }

    /// The kinds served in a view, including custom resources.
    pub fn kinds(&self, view: &View) -> Arc<Kinds> {
        self.catalog(view).kinds.clone()
    }

    pub(crate) fn catalog(&self, view: &View) -> Arc<Catalog> {
        self.catalog.at(view)
    }

    /// The target through which to write the object at a key of the store.
    ///
    /// # Errors
    ///
    /// 404 if the kind is not served and there is no such object; 400 for keys that hold no API object.
    pub fn stored_target(&self, key: &Key) -> Result<Target, Status> {
        let view = self.store.view();
        stored_target(&view, &self.kinds(&view), key)
    }

    /// Migrates the stored pod templates, unless that has been done. Otherwise the first write to a workload does it.
    ///
    /// # Errors
    ///
    /// Store errors, and 503 if a workload keeps changing. It is safe to retry.
    pub async fn migrate_templates(&self) -> Result<(), Status> {
        self.migration.complete(&*self.store).await
    }

    pub(crate) fn access(&self) -> &Access {
        &self.access
    }

    pub(crate) fn converter(&self) -> &VersionConverter {
        &self.converter
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    pub(crate) fn shares(&self) -> &Shares {
        &self.shares
    }

    #[cfg(test)]
    pub(super) fn templates(&self) -> &TemplateCache {
        &self.templates
    }

    pub(super) fn plan_inputs(&self) -> PlanInputs<'_> {
        PlanInputs { config: &self.config, access: &self.access, admission: &self.admission, catalog: &self.catalog }
    }

    fn execute(
        &self,
        caller: &Caller,
        scope: PlanningScope<'_>,
        dry_run: bool,
        planner: impl FnMut(&WriteContext<'_>) -> Result<Plan, PlanError>,
    ) -> impl Future<Output = Result<WriteResult, Status>> {
        self.executor.execute(self.plan_inputs(), caller, scope, dry_run, planner)
    }
}
