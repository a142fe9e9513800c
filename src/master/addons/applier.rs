//! The leader task that applies the catalog and prunes what has left it.

use crate::catalog::{Catalog, content_key};
use crate::inventory::{self, Applied};
use crate::plan::{Inputs, Manifest, plan};
use crate::records::{self, RecordError};
use raftsman_apimachinery::manifest::DocumentError;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At as _;
use raftsman_apiserver::write::{
    Api, Caller, DeleteOptions, FieldValidation, Preconditions, Propagation, Target, WriteOptions,
};
use raftsman_master_base::{LeaderStatus, tables};
use raftsman_state::store::Members;
use raftsman_state::{Change, Compare, Key, Op, View};
use raftsman_util::panic_guard::{Panicked, try_catch_blocking};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

const TASK: &str = "syncing add-ons";
const FIELD_MANAGER: &str = "raftsman-addons";
/// How long the catalog must be unchanged before anything is pruned: an object may be on its way to another file.
pub(crate) const PRUNE_DELAY: Duration = Duration::from_secs(10);
/// Bounds the cost of add-ons with objects of a busy resource.
const MIN_SYNC_INTERVAL: Duration = Duration::from_millis(250);
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
const MAX_WARNINGS: usize = 20;
const MAX_WARNING_CHARS: usize = 600;

pub struct AddonApplier {
    api: Arc<Api>,
    term: u64,
    members: watch::Receiver<Arc<Members>>,
    status: Arc<LeaderStatus>,
    /// The catalog from which `manifests` was parsed.
    catalog: Catalog,
    catalog_changed: Instant,
    manifests: Arc<Vec<Manifest>>,
    failures: BTreeMap<Key, Failure>,
    warnings: Vec<String>,
}

/// Why a pass cannot begin.
#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("{path}: its stored content is missing; change or delete the file")]
    MissingContent { path: String },
    #[error(transparent)]
    InvalidManifest(#[from] DocumentError),
    #[error(transparent)]
    Panicked(#[from] Panicked),
}

/// Why one object cannot be applied or pruned.
#[derive(Debug, thiserror::Error)]
enum ObjectError {
    #[error("{manifest}: {source}")]
    Apply { manifest: String, source: Box<Status> },
    #[error("{manifest}: rejected with {code}{fields}; `kubectl apply --server-side --dry-run=server` shows why")]
    ApplySecret {
        manifest: String,
        code: u16,
        /// The invalid fields, each after a space.
        fields: String,
    },
    #[error("{file}: pruning {target:?}: {source}")]
    Prune { file: String, target: Box<Target>, source: Box<Status> },
}

struct Failure {
    message: String,
    delay: Duration,
    retry_at: Instant,
}

/// The result of one pass.
#[derive(Default)]
struct Synced {
    warnings: Vec<String>,
    inputs: Inputs,
    next_sync: Option<Instant>,
}

impl AddonApplier {
    pub fn new(api: Arc<Api>, term: u64, members: watch::Receiver<Arc<Members>>, status: Arc<LeaderStatus>) -> Self {
        Self {
            api,
            term,
            members,
            status,
            catalog: Catalog::default(),
            catalog_changed: Instant::now(),
            manifests: Arc::default(),
            failures: BTreeMap::new(),
            warnings: Vec::new(),
        }
    }

    pub async fn run(mut self) {
        loop {
            let view = self.api.store().view();
            let synced = self.sync(&view).await.unwrap_or_else(|error| Synced {
                warnings: vec![error.to_string()],
                next_sync: Some(Instant::now() + MAX_RETRY_DELAY),
                ..Synced::default()
            });
            self.report(synced.warnings);
            sleep(MIN_SYNC_INTERVAL).await;

            let inputs = synced.inputs;
            let resources = inputs.resources();
            let resources: Vec<&str> = resources.iter().map(String::as_str).collect();
            let is_relevant = move |change: &Change| inputs.is_altered_by(change);
            let changed = tables::changed_where(&**self.api.store(), &resources, &view, is_relevant);
            drop(view);

            tokio::select! {
                () = changed => {}
                Ok(()) = self.members.changed() => {}
                () = sleep_until(synced.next_sync.unwrap_or_else(Instant::now)), if synced.next_sync.is_some() => {}
            }
        }
    }

    async fn sync(&mut self, view: &View) -> Result<Synced, SyncError> {
        let members = self.members.borrow_and_update().clone();
        self.load(view, Catalog::read(view, &members)?).await?;
        let inventory = inventory::read(view)?;
        let manifests = self.manifests.clone();
        let plan = plan(view, &self.api.kinds(view), &manifests, &inventory);
        let mut earlier_failures = std::mem::take(&mut self.failures);
        for (target, manifest) in &plan.apply {
            let work = self.apply(target, manifest, inventory.get(&target.key()));
            let failure = attempt(earlier_failures.remove(&target.key()), work).await;
            self.failures.extend(failure.map(|failure| (target.key(), failure)));
        }

        for applied in &plan.moved {
            self.record(applied.put()).await;
        }

        // An object that is not applied may be the replacement of one that is about to be pruned.
        let rejected = self.failures.values().map(|failure| failure.message.clone()).collect();
        let mut warnings = [self.catalog.unapplied_copies(&members), plan.unresolved, rejected].concat();
        let prune_at = self.catalog_changed + PRUNE_DELAY;
        let mut next_sync = None;
        if !warnings.is_empty() {
            let suspended = plan.prune.first().map(|(target, _)| {
                let count = plan.prune.len();
                format!("pruning is suspended until every manifest is applied; {count} waiting, such as {target:?}")
            });
            warnings.extend(suspended);
        } else if Instant::now() < prune_at {
            next_sync = Some(prune_at);
        } else {
            for (target, applied) in &plan.prune {
                let failure = attempt(earlier_failures.remove(&target.key()), self.prune(view, target, applied)).await;
                warnings.extend(failure.as_ref().map(|failure| failure.message.clone()));
                self.failures.extend(failure.map(|failure| (target.key(), failure)));
            }
            for applied in &plan.release {
                self.record(applied.delete()).await;
                tracing::info!(object = %applied.object_key(), "an object left the add-ons without being pruned");
            }
        }

        warnings.extend(plan.duplicates.into_iter().chain(self.catalog.missing_copies(&members)));
        let next_sync = self.failures.values().map(|failure| failure.retry_at).chain(next_sync).min();
        Ok(Synced { warnings, inputs: plan.inputs, next_sync })
    }

    async fn load(&mut self, view: &View, catalog: Catalog) -> Result<(), SyncError> {
        if catalog.files != self.catalog.files {
            let view = view.clone();
            let catalog = catalog.clone();
            let parsed = try_catch_blocking(move || parse(&view, &catalog)).await;
            self.manifests = Arc::new(parsed.map_err(|panic| panic.record("addons", "parsing"))??);
            self.failures.clear();
        }

        if catalog != self.catalog {
            self.catalog = catalog;
            self.catalog_changed = Instant::now();
        }

        Ok(())
    }

    async fn apply(&self, target: &Target, manifest: &Manifest, before: Option<&Applied>) -> Result<(), ObjectError> {
        let options = WriteOptions {
            manager: Some(FIELD_MANAGER.to_owned()),
            force: true,
            validation: FieldValidation::Strict,
            ..WriteOptions::default()
        };

        let result = self.api.apply(&Caller::leader(self.term), target, &manifest.document.value, &options).await;
        let (object, created) = result.map_err(|status| apply_error(target, manifest, status))?;

        let uid = object.meta.uid.to_string();
        let applied = Applied {
            resource: target.resource().to_string(),
            namespace: target.namespace.clone(),
            name: target.name.clone(),
            created: created || before.is_some_and(|before| before.created && before.uid == uid),
            uid,
            file: manifest.file.clone(),
            hash: manifest.hash.clone(),
        };

        self.record(applied.put()).await;
        tracing::info!(object = %object.key, file = manifest.file, created, "applied an add-on object");
        Ok(())
    }

    /// Deletes an object, unless the catalog has changed since the plan was made.
    async fn prune(&self, planned_on: &View, target: &Target, applied: &Applied) -> Result<(), ObjectError> {
        if Catalog::unchanged_since(&self.api.store().view()) != Catalog::unchanged_since(planned_on) {
            return Ok(());
        }

        let options = DeleteOptions {
            // The default of Jobs and ReplicationControllers would leave their pods running.
            propagation: Some(Propagation::Background),
            preconditions: Preconditions { uid: Some(applied.uid.clone()), resource_version: None },
            ..DeleteOptions::default()
        };

        match self.api.delete(&Caller::leader(self.term), target, &options).await {
            Ok(_) => tracing::info!(object = %target.key(), file = applied.file, "pruned an add-on object"),
            // Someone else has deleted or replaced it.
            Err(status) if matches!(status.code, 404 | 409) => return Ok(()),
            Err(status) => {
                let target = Box::new(target.clone());
                return Err(ObjectError::Prune { file: applied.file.clone(), target, source: Box::new(status) });
            }
        }

        self.record(applied.delete()).await;
        Ok(())
    }

    /// Writes to the inventory. Retries for the whole term, because nothing else remembers who created an object.
    async fn record(&self, op: Op) {
        while let Err(error) = records::commit(&**self.api.store(), Compare::Term(self.term), vec![op.clone()]).await {
            if !matches!(error, RecordError::Conflict) {
                self.status.report(TASK, Some(format!("writing the inventory: {error}")));
            }
            sleep(FIRST_RETRY_DELAY).await;
        }
    }

    fn report(&mut self, all: Vec<String>) {
        let mut warnings: Vec<String> =
            all.iter().take(MAX_WARNINGS).map(|warning| warning.chars().take(MAX_WARNING_CHARS).collect()).collect();
        if all.len() > MAX_WARNINGS {
            warnings.push(format!("{} more problems are not shown", all.len() - MAX_WARNINGS));
        }
        for problem in warnings.iter().filter(|warning| !self.warnings.contains(warning)) {
            tracing::warn!(problem, "add-ons are not in sync");
        }
        self.status.report_all(TASK, warnings.clone());
        self.warnings = warnings;
    }
}

impl Drop for AddonApplier {
    /// An aborted task may outlive its term by a moment, and must not leave warnings on a follower.
    fn drop(&mut self) {
        self.status.report(TASK, None);
    }
}

fn parse(view: &View, catalog: &Catalog) -> Result<Vec<Manifest>, SyncError> {
    let mut manifests = Vec::new();
    for (path, hash) in catalog.accepted() {
        let text =
            view.get(&content_key(hash)).and_then(|content| serde_json::from_slice::<String>(&content.json()).ok());
        let text = text.ok_or_else(|| SyncError::MissingContent { path: path.to_owned() })?;
        manifests.extend(Manifest::parse_file(path, &text)?);
    }
    Ok(manifests)
}

/// Runs `work` unless it has failed too recently. Returns the failure that stands afterwards.
async fn attempt(earlier: Option<Failure>, work: impl Future<Output = Result<(), ObjectError>>) -> Option<Failure> {
    if earlier.as_ref().is_some_and(|earlier| Instant::now() < earlier.retry_at) {
        return earlier;
    }
    let message = work.await.err()?.to_string();
    let delay = earlier.map_or(FIRST_RETRY_DELAY, |earlier| (earlier.delay * 2).min(MAX_RETRY_DELAY));
    Some(Failure { message, delay, retry_at: Instant::now() + delay })
}

/// Errors may quote values, which for a Secret must reach neither the log nor the status.
fn apply_error(target: &Target, manifest: &Manifest, status: Status) -> ObjectError {
    let manifest = manifest.describe();
    if !target.is_core("secrets") || status.code == 404 {
        return ObjectError::Apply { manifest, source: Box::new(status) };
    }

    let details = status.details.unwrap_or_default();
    let fields = details.list("causes").iter().map(|cause| format!(" {}", cause.text("field"))).collect();
    ObjectError::ApplySecret { manifest, code: status.code, fields }
}
