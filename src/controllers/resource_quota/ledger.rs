//! The accounts of all quotas at one revision. They are brought forward by what changed since, so that a quota over many objects costs
//! no more than one over few.

use super::account::Account;
use jiff::Timestamp;
use raftsman_api::pod::Resources;
use raftsman_api::quota::{Measure, Rules};
use raftsman_state::{Key, View};
use std::collections::HashMap;
use std::sync::Arc;

/// Accounts by namespace and quota.
#[derive(Default)]
pub(super) struct Ledger {
    revision: u64,
    accounts: HashMap<Arc<str>, HashMap<Key, Account>>,
}

impl Ledger {
    /// What is used of a quota in this View, and when that becomes less by itself.
    pub fn count(&mut self, view: &View, key: &Key, rules: &Rules, now: Timestamp) -> (Resources, Option<Timestamp>) {
        self.follow(view);
        let accounts = self.accounts.entry(key.object.namespace.clone()).or_default();
        let held = accounts.remove(key).filter(|account| account.rules == *rules && account.is_exact());
        let account = held.unwrap_or_else(|| Account::open(view, key.namespace(), rules));
        let counted = account.at(now);
        accounts.insert(key.clone(), account);
        counted
    }

    /// Forgets a quota that is gone.
    pub fn close(&mut self, key: &Key) {
        if let Some(accounts) = self.accounts.get_mut(key.namespace()) {
            accounts.remove(key);
            if accounts.is_empty() {
                self.accounts.remove(key.namespace());
            }
        }
    }

    /// Brings the accounts to the View.
    fn follow(&mut self, view: &View) {
        let since = std::mem::replace(&mut self.revision, view.revision());
        if view.revision() < since {
            self.accounts.clear();
        }
        if self.accounts.is_empty() || view.revision() == since {
            return;
        }
        for (resource, _) in view.tables_after(since) {
            let Some(measure) = Measure::of(resource.group(), resource.plural()) else { continue };
            let Ok(changes) = view.changes_after(resource, since) else {
                // What happened is forgotten: whoever counts these begins anew.
                for accounts in self.accounts.values_mut() {
                    accounts.retain(|_, account| !account.rules.concern(&measure));
                }
                continue;
            };
            for change in changes {
                let accounts = self.accounts.get_mut(change.key().namespace());
                accounts.into_iter().flat_map(HashMap::values_mut).for_each(|account| account.enter(&measure, change));
            }
        }
    }
}
