//! Each tenant's share of the store: how much it may keep, and how fast it may fill the shared history. Pure.

use crate::admit::{Cost, Priority, SMALL_WRITE, puts};
use crate::limits::MIB;
use raftsman_api::tenant::{self, STORE_QUOTA_LABEL};
use raftsman_state::store::StoreError;
use raftsman_state::{Key, Resource, Txn, View};
use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

/// A tenant may write as many bytes as its share in this time.
const WRITE_PERIOD: Duration = Duration::from_secs(60);
/// How far a tenant may write ahead of that rate.
const WRITE_BURST: Duration = Duration::from_secs(120);

/// What one transaction costs each tenant.
#[derive(Default)]
pub(crate) struct Charges(BTreeMap<String, Charge>);

struct Charge {
    share: u64,
    cost: Cost,
    /// Bytes of large workloads that are written again for their status.
    status_bytes: u64,
}

impl Charges {
    fn of(&mut self, namespace: &str, share: u64) -> &mut Charge {
        self.0.entry(namespace.to_owned()).or_insert(Charge { share, cost: Cost::default(), status_bytes: 0 })
    }
}

struct Account {
    growth_in_flight: u64,
    /// When the tenant's writes so far would have ended at its rate.
    busy_until: Instant,
    /// The same for status updates, so that these and the tenant's own writes do not block each other.
    status_busy_until: Instant,
}

/// The tenants that have recently written through this master.
#[derive(Default)]
pub(crate) struct TenantAccounts(HashMap<String, Account>);

impl TenantAccounts {
    /// The charges of a transaction, if it fits the share of every tenant that it writes to.
    pub(crate) fn admit(&self, view: &View, quota: u64, txn: &Txn, now: Instant) -> Result<Charges, StoreError> {
        let mut charges = Charges::default();

        for put in puts(view, txn) {
            let namespace = put.key.namespace();
            let Some(share) = share(view, namespace, quota) else { continue };
            let account = self.0.get(namespace);

            let ceiling = match put.priority() {
                Priority::Exempt => continue,
                Priority::Ordinary => share,
                _ if put.reports_workload_status() => {
                    // A tenant decides how large its pods are, and how often their readiness changes.
                    if put.body.footprint() > SMALL_WRITE && !put.grants_or_evicts() {
                        check_rate(namespace, share, account.map(|account| account.status_busy_until), now)?;
                        charges.of(namespace, share).status_bytes += put.body.footprint();
                    }
                    continue;
                }
                Priority::Critical | Priority::Maintenance => share + share / 4,
            };

            let charge = charges.of(namespace, share);
            charge.cost.growth += put.growth();
            charge.cost.written += put.body.footprint();

            let used = view.namespace_bytes(namespace) + account.map_or(0, |account| account.growth_in_flight);
            if put.growth() > 0 && used + charge.cost.growth > ceiling {
                return Err(share_exceeded(put.key, used, share));
            }
            check_rate(namespace, share, account.map(|account| account.busy_until), now)?;
        }

        Ok(charges)
    }

    /// Counts an admitted transaction. [`Self::finish`] must follow once its outcome is known.
    pub(crate) fn begin(&mut self, charges: &Charges, now: Instant) {
        for (namespace, Charge { share, cost, status_bytes }) in &charges.0 {
            let account = self.0.entry(namespace.clone()).or_insert(Account {
                growth_in_flight: 0,
                busy_until: now,
                status_busy_until: now,
            });
            let duration = |bytes: u64| WRITE_PERIOD.mul_f64(bytes as f64 / *share as f64);

            account.growth_in_flight += cost.growth;
            account.busy_until = account.busy_until.max(now) + duration(cost.written);
            account.status_busy_until = account.status_busy_until.max(now) + duration(*status_bytes);
        }
    }

    pub(crate) fn finish(&mut self, charges: &Charges) {
        for (namespace, charge) in &charges.0 {
            if let Some(account) = self.0.get_mut(namespace) {
                account.growth_in_flight -= charge.cost.growth;
            }
        }
    }

    pub(crate) fn remove_idle(&mut self, now: Instant) {
        self.0.retain(|_, account| {
            account.growth_in_flight > 0 || account.busy_until.max(account.status_busy_until) > now
        });
    }
}

fn check_rate(namespace: &str, share: u64, busy_until: Option<Instant>, now: Instant) -> Result<(), StoreError> {
    if busy_until.is_some_and(|time| time > now + WRITE_BURST) {
        return Err(StoreError::Overloaded(format!(
            "tenant {namespace} writes more than {:.1} MiB per minute; write less often, or smaller objects",
            mebibytes(share)
        )));
    }
    Ok(())
}

/// `None` unless the namespace is a tenant.
fn share(view: &View, namespace: &str, quota: u64) -> Option<u64> {
    let meta = &view.table(&Resource::from("namespaces"))?.get("", namespace)?.meta;
    if !tenant::is_tenant(meta.label(tenant::LABEL)) {
        return None;
    }

    let assigned = meta.label(STORE_QUOTA_LABEL).and_then(tenant::parse_store_quota);
    Some(assigned.unwrap_or((quota / 16).clamp(MIB, 32 * MIB)))
}

fn share_exceeded(key: &Key, used: u64, share: u64) -> StoreError {
    StoreError::Full(format!(
        "store quota of tenant {} exceeded: its objects take {:.1} of {:.1} MiB, and {key} does not fit; delete objects, or \
         ask an administrator to raise the namespace's label {STORE_QUOTA_LABEL}",
        key.namespace(),
        mebibytes(used),
        mebibytes(share),
    ))
}

fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / MIB as f64
}
