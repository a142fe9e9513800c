//! The one-time migration of pod templates that release 0.1 stored with other defaults than those of Kubernetes. They are in
//! data of formats 1 to 3, and of format 4 if it was upgraded from those.
//!
//! Controllers compare a workload's template with those of its ReplicaSets or ControllerRevisions. A write applies the current
//! defaults to its own object only, so the first one would start a rollout. The differences are of two kinds:
//!
//! - *Defaults that release 0.1 lacked.* [`plan`] adds them to a workload and its history in one transaction.
//! - *Defaults that only release 0.1 had.* They are valid values, which a manifest may have set as well, so they stay. The
//!   migration records the workload, and [`omitted`] lets a replace omit them.
//!
//! The migration precedes a master's first write to any workload, and does not wait for a cluster level: during an upgrade,
//! a new master takes writes while an older one leads. That is safe because release 0.2.0 has the current defaults, and
//! ignores the records. Nothing waits for the migration at start-up, so reads and all other writes work without it.
//!
//! The records are in the store, so a backup from before the migration is migrated again after its restore.

mod omitted;
mod plan;

pub(super) use omitted::StoredDefaults;

use super::Target;
use super::errors::store_error;
use futures::{TryStreamExt as _, stream};
use raftsman_apimachinery::status::Status;
use raftsman_resources::kinds::template;
use raftsman_state::store::{Store, StoreError};
use raftsman_state::{Body, Key, Op, Outcome, Resource, Txn, View};
use std::sync::Arc;
use tokio::sync::Mutex;

/// The resource of the migration's records. Not served by the API. The store quota exempts a transaction that writes one.
const RECORDS: &str = "raftsman/migrations";

/// How many workloads are migrated at the same time, so that their transactions share disk syncs.
const CONCURRENCY: usize = 16;
/// After this many conflicts on one workload, the write that waits for the migration fails. The next one resumes it.
const MAX_CONFLICTS: usize = 32;

/// The record that all templates are migrated.
fn completion_key() -> Key {
    Key::new(&Resource::from(RECORDS), "", "pod-templates")
}

/// The record that the workload with this UID was stored before the migration, and is affected by it.
fn workload_key(uid: &str) -> Key {
    Key::new(&Resource::from(RECORDS), "", &format!("pod-templates.{uid}"))
}

fn put_record(key: Key) -> Op {
    Op::Put { key, meta: Arc::default(), body: Body::plain("{}") }
}

fn is_complete(view: &View) -> bool {
    view.get(&completion_key()).is_some()
}

/// Runs the migration. Several masters may do so at once, and a run may be dropped at any point: each transaction compares
/// what it rewrites, and leaves a workload consistent with its history.
#[derive(Default)]
pub(super) struct TemplateMigration {
    /// Only saves work: concurrent writes wait for one run.
    running: Mutex<()>,
}

impl TemplateMigration {
    /// Completes the migration if a write to `target` depends on it.
    pub(super) async fn before_write(&self, store: &dyn Store, target: &Target) -> Result<(), Status> {
        let info = target.info();
        let has_template =
            template::path(info).is_some() || (info.group, info.plural) == ("apps", "controllerrevisions");
        if !has_template || is_complete(&store.view()) {
            return Ok(());
        }

        // Boxed, so that the future of every write does not grow.
        Box::pin(self.complete(store)).await
    }

    /// Migrates all templates, unless that has been done.
    pub(super) async fn complete(&self, store: &dyn Store) -> Result<(), Status> {
        let _running = self.running.lock().await;
        if is_complete(&store.view()) {
            return Ok(());
        }

        for resource in plan::RESOURCES {
            let view = read(store).await?;
            if is_complete(&view) {
                return Ok(());
            }

            let keys = keys_of(&view, resource);
            stream::iter(keys).try_for_each_concurrent(CONCURRENCY, |key| migrate(store, key)).await?;
        }

        let completion = Txn { ops: vec![put_record(completion_key())], ..Txn::default() };
        store.propose(completion).await.map(drop).map_err(|error| store_error(&error))
    }
}

fn keys_of(view: &View, resource: &str) -> Vec<Result<Key, Status>> {
    view.list(&Resource::from(resource), None).map(|object| Ok(object.key.clone())).collect()
}

/// Plans again after a commit too: a long history takes several transactions, and the leader may have added to it.
async fn migrate(store: &dyn Store, key: Key) -> Result<(), Status> {
    // Most workloads need no transaction, and a large cluster has many.
    tokio::task::yield_now().await;

    let mut view = store.view();
    let mut conflicts = 0;

    while let Some(txn) = plan::workload(&view, &key) {
        let outcome = match store.propose(txn).await {
            Ok(outcome) => outcome,
            // No retry can succeed, and one tenant's objects must not block the writes to all other workloads.
            Err(error @ StoreError::TooLarge { .. }) => {
                tracing::warn!(%key, %error, "a workload's pod templates are too large to migrate; leaving them");
                return Ok(());
            }
            Err(error) => return Err(store_error(&error)),
        };

        conflicts += usize::from(!matches!(outcome, Outcome::Committed(_)));
        if conflicts == MAX_CONFLICTS {
            let message = format!("{key} kept changing while its pod template was migrated; try again later");
            return Err(Status::new(503, "ServiceUnavailable", message));
        }

        view = read(store).await?;
    }

    Ok(())
}

async fn read(store: &dyn Store) -> Result<View, Status> {
    store.read().await.map_err(|error| store_error(&error))
}
