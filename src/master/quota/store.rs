//! A [`Store`] that checks each write against the quota before it proposes it.

use crate::admit::{Budget, Cost, write_class};
use crate::capacity::Usage;
use crate::tenants::{Charges, TenantAccounts};
use crate::throttle::Throttle;
use parking_lot::Mutex;
use raftsman_state::store::{Health, Leadership, Members, Store, StoreError, StoreStatus};
use raftsman_state::{Op, Outcome, Txn, View};
use raftsman_util::metrics::Registry;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Wraps the store that the API server writes to.
pub struct QuotaStore {
    inner: Arc<dyn Store>,
    own_quota: u64,
    accounts: Mutex<Accounts>,
}

struct Accounts {
    budget: Budget,
    in_flight: Cost,
    throttle: Throttle,
    tenants: TenantAccounts,
}

/// Counts an admitted write until its outcome is known.
struct InFlight<'a> {
    accounts: &'a Mutex<Accounts>,
    cost: Cost,
    charges: Charges,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let mut accounts = self.accounts.lock();
        accounts.in_flight.growth -= self.cost.growth;
        accounts.in_flight.written -= self.cost.written;
        accounts.tenants.finish(&self.charges);
    }
}

impl QuotaStore {
    /// Enforces this master's own quota until [`QuotaStore::refresh`] learns the cluster's.
    pub fn new(inner: Arc<dyn Store>, own_quota: u64) -> Self {
        let budget = Budget { usage: Usage::from_view(&inner.view(), &Members::default(), own_quota), overrun: None };
        Self {
            inner,
            own_quota,
            accounts: Mutex::new(Accounts {
                budget,
                in_flight: Cost::default(),
                throttle: Throttle::default(),
                tenants: TenantAccounts::default(),
            }),
        }
    }

    /// Adopts the limits that the members have published. Only call it once this master has caught up.
    pub(crate) fn refresh(&self, members: &Members) {
        let usage = Usage::from_view(&self.inner.view(), members, self.own_quota);
        let Usage { used_bytes: used, quota_bytes: quota, full, .. } = usage;

        let mut accounts = self.accounts.lock();
        accounts.tenants.remove_idle(Instant::now());
        let overrun = (used > quota).then(|| accounts.budget.overrun.unwrap_or(used));
        let before = std::mem::replace(&mut accounts.budget, Budget { usage, overrun });
        drop(accounts);

        match (before.usage.full, full) {
            (false, true) => tracing::warn!(used, quota, "the store is over its quota or out of disk; refusing growth"),
            (true, false) => tracing::info!(used, quota, "the store is below its quota again"),
            _ => {}
        }
    }

    /// Throttles writes once the counter `logged` reaches `limit`.
    pub(crate) fn limit_writes(&self, logged: Arc<AtomicU64>, limit: u64) {
        self.accounts.lock().throttle.set_limit(logged, limit);
    }

    /// See [`Throttle::refill`].
    pub(crate) fn refill(&self, bytes: u64) {
        self.accounts.lock().throttle.refill(bytes);
    }

    /// The usage at the last refresh.
    pub fn usage(&self) -> Usage {
        self.accounts.lock().budget.usage.clone()
    }

    fn admit(&self, txn: &Txn) -> Result<InFlight<'_>, StoreError> {
        let mut accounts = self.accounts.lock();
        // Under the lock, so that each earlier write is in the view or still in flight.
        let view = self.inner.view();
        let in_flight = accounts.in_flight;
        let now = Instant::now();

        let charges = accounts.tenants.admit(&view, accounts.budget.usage.quota_bytes, txn, now)?;
        let cost = accounts.budget.admit(&view, in_flight, txn)?;
        accounts.throttle.admit(in_flight.written, cost.written, || write_class(&view, txn))?;

        accounts.tenants.begin(&charges, now);
        accounts.in_flight.growth += cost.growth;
        accounts.in_flight.written += cost.written;
        drop(accounts);
        Ok(InFlight { accounts: &self.accounts, cost, charges })
    }
}

/// Whether a transaction is part of a one-time migration of stored objects. No limit applies to it: writes wait for the
/// migration, also those that would free space.
fn is_migration(txn: &Txn) -> bool {
    txn.ops.iter().any(|op| matches!(op, Op::Put { key, .. } if key.resource.as_str() == "raftsman/migrations"))
}

#[async_trait::async_trait]
impl Store for QuotaStore {
    async fn propose(&self, txn: Txn) -> Result<Outcome, StoreError> {
        if is_migration(&txn) {
            return self.inner.propose(txn).await;
        }

        let _in_flight = match self.admit(&txn) {
            // This master may not have applied a delete yet that another one has acknowledged.
            Err(StoreError::Full(_)) => {
                self.inner.read().await?;
                self.admit(&txn)?
            }
            admitted => admitted?,
        };
        self.inner.propose(txn).await
    }

    fn metrics(&self) -> String {
        let usage = self.usage();
        let view = self.inner.view();

        let mut registry = Registry::default();
        for (name, help, value) in [
            ("raftsman_store_used_bytes", "Bytes of all objects.", view.object_bytes()),
            ("raftsman_store_quota_bytes", "Bytes of objects beyond which growth is refused.", usage.quota_bytes),
            ("raftsman_store_history_bytes", "Bytes of changes kept for watches.", view.history_bytes()),
            ("raftsman_store_low_disks", "Masters whose disks are nearly full.", usage.low_disks.len() as u64),
            ("raftsman_store_full", "1 while new objects are refused.", u64::from(usage.full)),
        ] {
            registry.const_gauge(name, help, value);
        }

        [self.inner.metrics(), registry.encode()].concat()
    }

    fn view(&self) -> View {
        self.inner.view()
    }

    async fn recent(&self) -> Result<View, StoreError> {
        self.inner.recent().await
    }

    async fn read(&self) -> Result<View, StoreError> {
        self.inner.read().await
    }

    async fn confirm_leadership(&self) -> Result<u64, StoreError> {
        self.inner.confirm_leadership().await
    }

    fn lease_age(&self) -> Option<Duration> {
        self.inner.lease_age()
    }

    async fn at_least(&self, revision: u64, wait: Duration) -> Result<View, StoreError> {
        self.inner.at_least(revision, wait).await
    }

    fn revisions(&self) -> watch::Receiver<u64> {
        self.inner.revisions()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership()
    }

    fn health(&self) -> watch::Receiver<Health> {
        self.inner.health()
    }

    fn status(&self) -> StoreStatus {
        self.inner.status()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_apiserver::ApiConfig;
    use raftsman_apiserver::write::Api;
    use raftsman_state::memory::MemoryStore;
    use raftsman_state::{Body, Key, Resource};
    use serde_json::json;

    #[tokio::test]
    async fn a_full_store_is_migrated() {
        let key = Key::new(&Resource::from("podtemplates"), "default", "t");
        let template = json!({ "spec": { "containers": [{ "name": "c", "image": "i" }] } });
        let object =
            json!({ "apiVersion": "v1", "kind": "PodTemplate", "metadata": { "name": "t" }, "template": template });
        let put = Op::Put { key: key.clone(), meta: Arc::default(), body: Body::plain(object.to_string()) };

        let inner = Arc::new(MemoryStore::default());
        inner.propose(Txn { ops: vec![put], ..Txn::default() }).await.unwrap();
        let revision = inner.view().revision();

        let full = Arc::new(QuotaStore::new(inner.clone(), 1));
        Api::new(full, ApiConfig::default()).migrate_templates().await.unwrap();

        assert!(inner.view().get(&key).unwrap().revision > revision);
    }
}
