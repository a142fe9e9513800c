//! Divides the memory of a routing table between namespaces.
//!
//! Every namespace has the same limit. If their sum exceeds the total, the limit is halved and the table is planned
//! again, so only the largest users lose anything.
//!
//! A namespace's tasks get memory in their order, so that the newest objects are refused. The order has no effect while
//! all of them fit, and one task can then run alone. Otherwise the namespace's later tasks run again after it.
//!
//! Routes claim their hosts before Ingresses and listeners are planned, although they get memory after them. Claims may
//! therefore take only a part of the limit. Otherwise a namespace with too many routes would lose its certificates, on
//! which other namespaces' routes and shared hosts depend.

use crate::plan::schedule::Task;
use std::collections::{BTreeMap, BTreeSet};

/// What one or more tasks have taken from a pool.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Usage {
    bytes: usize,
    /// The sum of the most that each task has held at once.
    peak_bytes: usize,
    refusals: usize,
}

impl Usage {
    fn add(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.peak_bytes += other.peak_bytes;
        self.refusals += other.refusals;
    }
}

#[derive(Debug)]
pub struct MemoryPool {
    pub namespace_limit: usize,
    total: usize,
    all: Usage,
    namespaces: BTreeMap<String, Usage>,
    /// The usage of the running task.
    current: Usage,
    /// A charge within a namespace's limit did not fit the total.
    is_exhausted: bool,
    /// The namespaces for which a charge was refused.
    pub over_limit: BTreeSet<String>,
}

impl Default for MemoryPool {
    fn default() -> Self {
        Self::new(usize::MAX, usize::MAX)
    }
}

impl MemoryPool {
    pub fn new(namespace_limit: usize, total: usize) -> Self {
        Self {
            namespace_limit,
            total,
            all: Usage::default(),
            namespaces: BTreeMap::new(),
            current: Usage::default(),
            is_exhausted: false,
            over_limit: BTreeSet::new(),
        }
    }

    /// Returns whether the bytes fit. If not, nothing is charged.
    pub fn charge(&mut self, namespace: &str, bytes: usize) -> bool {
        let used = self.namespaces.entry(namespace.to_owned()).or_default();
        let is_within_limit = used.bytes.saturating_add(bytes) <= self.namespace_limit;

        if !is_within_limit || bytes > self.total - self.all.bytes {
            self.is_exhausted |= is_within_limit;
            self.refuse(namespace);
            return false;
        }

        let peak_growth = (self.current.bytes + bytes).saturating_sub(self.current.peak_bytes);
        for usage in [used, &mut self.all, &mut self.current] {
            usage.bytes += bytes;
            usage.peak_bytes += peak_growth;
        }
        true
    }

    /// Puts the namespace over its limit, until the running task runs again.
    pub fn refuse(&mut self, namespace: &str) {
        self.over_limit.insert(namespace.to_owned());
        self.namespaces.entry(namespace.to_owned()).or_default().refusals += 1;
        self.current.refusals += 1;
    }

    /// Undoes a charge of the running task.
    pub fn refund(&mut self, namespace: &str, bytes: usize) {
        if let Some(used) = self.namespaces.get_mut(namespace) {
            for usage in [used, &mut self.all, &mut self.current] {
                usage.bytes -= bytes;
            }
        }
    }

    fn release(&mut self, namespace: &str, released: Usage) {
        let Some(used) = self.namespaces.get_mut(namespace) else { return };

        for usage in [&mut *used, &mut self.all] {
            usage.bytes -= released.bytes;
            usage.peak_bytes -= released.peak_bytes;
        }
        used.refusals -= released.refusals;

        if used.refusals == 0 {
            self.over_limit.remove(namespace);
        }
        if *used == Usage::default() {
            self.namespaces.remove(namespace);
        }
    }

    /// Whether the namespace's tasks fit in any order.
    fn has_room_for_all(&self, namespace: &str) -> bool {
        self.namespaces.get(namespace).is_none_or(|used| used.refusals == 0 && used.peak_bytes <= self.namespace_limit)
    }

    /// Whether all namespaces fit in any order, with the initial limit.
    fn has_room_for_total(&self) -> bool {
        !self.is_exhausted && self.all.peak_bytes <= self.total && self.namespace_limit >= self.total / 2
    }

    /// An empty pool for the next attempt at a plan.
    fn for_next_attempt(&self) -> Self {
        Self::new(if self.is_exhausted { self.namespace_limit / 2 } else { self.namespace_limit }, self.total)
    }
}

/// Which claims of a route are charged. Each has its own part of the namespace's limit.
#[derive(Debug, Clone, Copy)]
pub enum ClaimScope {
    /// A quarter, which is more than the claims of all rules that fit.
    All,
    /// An eighth, for the hosts that a route names itself, if its other claims do not fit.
    OwnHosts,
}

const POOL_COUNT: usize = 4;

/// In the order of [`TableMemory::pools`].
type TaskUsage = [Usage; POOL_COUNT];

/// The pools of a table, and what each task has taken from them.
#[derive(Debug, Default)]
pub struct TableMemory {
    pub rules: MemoryPool,
    pub expressions: MemoryPool,
    /// These two only limit what claims take from `rules`.
    all_claims: MemoryPool,
    own_claims: MemoryPool,
    /// By namespace.
    tasks: BTreeMap<String, BTreeMap<Task, TaskUsage>>,
    has_changed: bool,
}

impl TableMemory {
    /// Rules and expressions each have `total` bytes.
    pub fn new(total: usize) -> Self {
        let pool = || MemoryPool::new(total / 2, total);
        Self::with_pools(pool(), pool())
    }

    fn with_pools(rules: MemoryPool, expressions: MemoryPool) -> Self {
        let all_claims = MemoryPool::new(rules.namespace_limit / 4, usize::MAX);
        let own_claims = MemoryPool::new(rules.namespace_limit / 8, usize::MAX);

        Self { rules, expressions, all_claims, own_claims, ..Self::default() }
    }

    fn pools(&self) -> [&MemoryPool; POOL_COUNT] {
        [&self.rules, &self.expressions, &self.all_claims, &self.own_claims]
    }

    fn pools_mut(&mut self) -> [&mut MemoryPool; POOL_COUNT] {
        [&mut self.rules, &mut self.expressions, &mut self.all_claims, &mut self.own_claims]
    }

    pub fn claims(&mut self, scope: ClaimScope) -> &mut MemoryPool {
        match scope {
            ClaimScope::All => &mut self.all_claims,
            ClaimScope::OwnHosts => &mut self.own_claims,
        }
    }

    /// Empty pools with lower limits, or `None` if all namespaces have fitted.
    pub fn lowered(&self) -> Option<Self> {
        (self.rules.is_exhausted || self.expressions.is_exhausted)
            .then(|| Self::with_pools(self.rules.for_next_attempt(), self.expressions.for_next_attempt()))
    }

    pub fn forget_changes(&mut self) {
        self.has_changed = false;
    }

    /// Whether the charges since [`Self::forget_changes`] may call for other limits. Only a plan of everything can tell.
    pub fn are_limits_in_doubt(&self) -> bool {
        self.has_changed && !(self.rules.has_room_for_total() && self.expressions.has_room_for_total())
    }

    /// Frees what the task has taken, before it runs. Returns the tasks that must run again after it.
    pub fn release(&mut self, namespace: &str, task: &Task) -> Vec<Task> {
        let later = self.release_later(namespace, task);
        let Some(tasks) = self.tasks.get_mut(namespace) else { return later };

        let usage = tasks.remove(task);
        if tasks.is_empty() {
            self.tasks.remove(namespace);
        }
        if let Some(usage) = usage {
            self.release_usage(namespace, usage);
        }

        later
    }

    /// Assigns the latest charges to the task. Returns the tasks that must run again, which may include this one.
    pub fn record(&mut self, namespace: &str, task: &Task) -> Vec<Task> {
        let charges = self.pools_mut().map(|pool| std::mem::take(&mut pool.current));
        let usage = self.tasks.entry(namespace.to_owned()).or_default().entry(task.clone()).or_default();
        for (used, charged) in usage.iter_mut().zip(charges) {
            used.add(charged);
        }
        self.has_changed = true;

        // The task had only what the later ones had left.
        let mut repeated = self.release_later(namespace, task);
        if !repeated.is_empty() {
            repeated.push(task.clone());
        }
        repeated
    }

    /// Frees and returns the namespace's tasks after this one, if their order matters.
    fn release_later(&mut self, namespace: &str, task: &Task) -> Vec<Task> {
        let has_room = self.pools().iter().all(|pool| pool.has_room_for_all(namespace));
        let Some(tasks) = self.tasks.get_mut(namespace).filter(|_| !has_room) else { return Vec::new() };

        let mut later = tasks.split_off(task);
        tasks.extend(later.remove_entry(task));

        for usage in later.values() {
            self.release_usage(namespace, *usage);
        }
        later.into_keys().collect()
    }

    fn release_usage(&mut self, namespace: &str, usage: TaskUsage) {
        for (pool, used) in self.pools_mut().into_iter().zip(usage) {
            pool.release(namespace, used);
        }
        self.has_changed = true;
    }

    #[cfg(test)]
    pub fn rule_bytes(&self) -> usize {
        self.rules.all.bytes
    }

    /// The limits, and the bytes that each namespace has.
    #[cfg(test)]
    pub fn describe(&self) -> String {
        let describe = |pool: &MemoryPool| format!("{} {} {:?}", pool.namespace_limit, pool.all.bytes, pool.namespaces);
        self.pools().map(describe).join("; ")
    }
}
