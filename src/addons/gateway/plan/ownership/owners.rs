//! Keeps the owners of all hosts up to date.

use crate::plan::Warning;
use crate::plan::cache::ObjectCache;
use crate::plan::hosts::{ByDomain, HostMap, HostPattern};
use crate::plan::ownership::claims::{Claim, ClaimIndex, HostKey};
use crate::plan::ownership::record::HostRecord;
use crate::plan::ownership::resolver::{Refusal, Resolution, Resolver};
use crate::plan::ownership::room::{Position, RecordRoom};
use crate::plan::ownership::{
    ASSIGN_ANNOTATION, Admitted, HostAccess, REFUSED_REASON, assigned_hosts, refusal_message,
};
use crate::plan::schedule::{Fact, Reads, Schedule, Task};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const MAX_CONFLICTS: usize = 100;
const MAX_CONFLICTS_PER_NAMESPACE: usize = 10;

/// What must be undone before a host is resolved again.
#[derive(Debug)]
struct Resolved {
    is_new: bool,
    owner: Option<Arc<str>>,
    consulted: Box<[Arc<str>]>,
}

#[derive(Debug, Default)]
pub struct HostOwners {
    tenants: Arc<BTreeSet<String>>,
    /// The namespaces to which each pattern is assigned.
    assigned: HostMap<BTreeSet<String>>,
    /// The same, by namespace.
    assignments: BTreeMap<String, Vec<HostPattern>>,
    claims: ClaimIndex,
    /// The tasks whose claims did not fit in memory, by namespace.
    dropped: BTreeMap<String, BTreeSet<Task>>,
    room: RecordRoom,
    /// By address and host.
    resolved: BTreeMap<(Arc<str>, ByDomain), Resolved>,
    /// The hosts that depend on each namespace's existence, room or dropped claims.
    dependents: BTreeMap<Arc<str>, BTreeSet<Position>>,
    refusals: BTreeMap<Position, Box<[Refusal]>>,
    /// By address.
    access: BTreeMap<Arc<str>, HostMap<Admitted>>,
    /// These are resolved in the next update.
    outdated: BTreeSet<HostKey>,
    /// So are these patterns, with all hosts within them.
    outdated_patterns: BTreeSet<HostKey>,
    /// The results of the last update, for the record.
    new_owners: Vec<(HostKey, Option<Arc<str>>)>,
    pub reads: Reads,
}

impl HostOwners {
    /// The tenants and assignments are fixed.
    pub fn new(cache: &ObjectCache, tenants: Arc<BTreeSet<String>>, previous: &[&HostRecord]) -> Self {
        let mut owners = Self { room: RecordRoom::new(tenants.iter()), tenants, ..Self::default() };

        let mut assigned: BTreeMap<HostPattern, BTreeSet<String>> = BTreeMap::new();
        for namespace in cache.special_namespaces() {
            let hosts = assigned_hosts(cache, namespace);
            for host in &hosts {
                assigned.entry(host.clone()).or_default().insert(namespace.to_owned());
            }
            owners.assignments.insert(namespace.to_owned(), hosts);
        }

        for (host, namespaces) in assigned {
            owners.assigned.set(&host, Some(namespaces));
            owners.outdated.insert(HostKey::shared(host));
        }
        for record in previous {
            owners.note_record_change(&HostRecord::default(), record, None);
        }

        owners
    }

    /// Replaces the claims that a task has made.
    pub fn set_claims(&mut self, task: &Task, claims: Vec<Claim>) {
        let changes = self.claims.replace(task, claims);
        self.outdated.extend(changes.hosts);
        self.outdated_patterns.extend(changes.patterns);

        for user in changes.users {
            let hosts = self.assignments.get(&*user.namespace).into_iter().flatten();
            self.outdated_patterns.extend(hosts.map(|host| HostKey::new(&user.address, host.clone())));
        }
    }

    /// Records whether the task's claims are missing for lack of memory. A namespace keeps its recorded hosts while any
    /// are.
    pub fn set_dropped(&mut self, namespace: &str, task: &Task, is_dropped: bool) {
        if is_dropped == self.is_dropped(namespace, task) {
            return;
        }

        let tasks = self.dropped.entry(namespace.to_owned()).or_default();
        let was_complete = tasks.is_empty();
        if is_dropped {
            tasks.insert(task.clone());
        } else {
            tasks.remove(task);
        }

        let is_complete = tasks.is_empty();
        if is_complete {
            self.dropped.remove(namespace);
        }
        if is_complete != was_complete {
            self.note_namespace_change(namespace);
        }
    }

    pub fn claim_count(&self, task: &Task) -> usize {
        self.claims.count(task)
    }

    pub fn is_dropped(&self, namespace: &str, task: &Task) -> bool {
        self.dropped.get(namespace).is_some_and(|tasks| tasks.contains(task))
    }

    /// `planned` is the record of the last plan. An entry that is only copied from there changes no resolution.
    pub fn note_record_change(&mut self, old: &HostRecord, new: &HostRecord, planned: Option<&HostRecord>) {
        old.for_each_difference(new, |address, host| {
            let is_copied = old.owner(address, host).is_none()
                && planned.is_some_and(|planned| planned.owner(address, host) == new.owner(address, host));

            if !is_copied {
                self.outdated.insert(HostKey { address: address.into(), host: HostPattern::parse(host) });
            }
        });
    }

    /// Returns whether a host depends on the namespace.
    pub fn note_namespace_change(&mut self, namespace: &str) -> bool {
        let Some(positions) = self.dependents.get(namespace) else { return false };

        self.outdated.extend(positions.iter().map(Position::key));
        true
    }

    /// Resolves the outdated hosts, and schedules the tasks that this affects.
    pub fn update(&mut self, cache: &ObjectCache, previous: &[&HostRecord], schedule: &mut Schedule) {
        let mut outdated = std::mem::take(&mut self.outdated);
        for pattern in std::mem::take(&mut self.outdated_patterns) {
            outdated.extend(self.resolved_within(&pattern));
            outdated.insert(pattern);
        }

        // A host's position may change, so all of them give up their room before any takes some.
        let mut queue = BTreeSet::new();
        for key in outdated {
            queue.extend(self.retract(&key, schedule).iter().map(|woken| position(woken.key(), previous)));
            queue.insert(position(self.claims.interned(key), previous));
        }

        while let Some(position) = queue.pop_first() {
            let key = position.key();
            queue.extend(self.retract(&key, schedule));

            let resolver = Resolver {
                cache,
                previous,
                claims: &self.claims,
                dropped: &self.dropped,
                assigned: &self.assigned,
                room: &self.room,
                position: &position,
            };
            let mut resolution = resolver.resolve();

            self.set_admitted(&key, resolution.as_mut().and_then(|resolution| resolution.admitted.take()), schedule);
            self.new_owners.push((key, resolution.as_ref().and_then(|resolution| resolution.owner.clone())));
            if let Some(resolution) = resolution {
                queue.extend(self.insert(position, resolution, schedule));
            }
        }
    }

    /// The hosts that a pattern covers.
    fn resolved_within(&self, pattern: &HostKey) -> Vec<HostKey> {
        let first = ByDomain(pattern.host.clone());

        let keys = self.resolved.range((Arc::clone(&pattern.address), first.clone())..).map(|(key, _)| key);
        let within = keys.take_while(|(address, host)| *address == pattern.address && first.leads(host));
        within.map(|(address, ByDomain(host))| HostKey::new(address, host.clone())).collect()
    }

    /// Forgets a host's resolution. Returns the later hosts that this may give room.
    fn retract(&mut self, key: &HostKey, schedule: &mut Schedule) -> BTreeSet<Position> {
        let HostKey { address, host } = key.clone();
        let resolved = self.resolved.remove(&(Arc::clone(&address), ByDomain(host.clone())));
        let Some(Resolved { is_new, owner, consulted }) = resolved else { return BTreeSet::new() };
        let position = Position { address, is_new, host };

        self.remove_dependent(&position, &consulted);
        if self.refusals.remove(&position).is_some() {
            schedule.add(Task::ConflictWarnings);
        }

        match owner {
            Some(owner) if self.room.remove(&owner, &position) => self.take_dependents(&owner, &position),
            _ => BTreeSet::new(),
        }
    }

    /// Returns the later hosts from which this may take room.
    fn insert(&mut self, position: Position, resolution: Resolution, schedule: &mut Schedule) -> BTreeSet<Position> {
        let Resolution { owner, refusals, consulted, .. } = resolution;
        let affected = match &owner {
            Some(owner) if self.room.insert(owner, &position) => self.take_dependents(owner, &position),
            _ => BTreeSet::new(),
        };

        for namespace in &consulted {
            self.dependents.entry(namespace.clone()).or_default().insert(position.clone());
        }
        if !refusals.is_empty() {
            self.refusals.insert(position.clone(), refusals.into());
            schedule.add(Task::ConflictWarnings);
        }

        let Position { address, is_new, host } = position;
        let consulted = consulted.into_iter().collect();
        self.resolved.insert((address, ByDomain(host)), Resolved { is_new, owner, consulted });
        affected
    }

    fn remove_dependent(&mut self, position: &Position, consulted: &[Arc<str>]) {
        for namespace in consulted {
            if let Some(positions) = self.dependents.get_mut(namespace)
                && positions.remove(position)
                && positions.is_empty()
            {
                self.dependents.remove(namespace);
            }
        }
    }

    fn take_dependents(&mut self, namespace: &str, first: &Position) -> BTreeSet<Position> {
        let Some(positions) = self.dependents.get_mut(namespace) else { return BTreeSet::new() };

        let later = positions.split_off(first);
        if positions.is_empty() {
            self.dependents.remove(namespace);
        }
        later
    }

    fn set_admitted(&mut self, key: &HostKey, admitted: Option<Admitted>, schedule: &mut Schedule) {
        let HostKey { address, host } = key;
        let old = self.access.get(address).and_then(|owned| owned.get(host));
        if old == admitted.as_ref() {
            return;
        }

        schedule.invalidate(Fact::Access(address));
        if let Some((old, new)) = old.zip(admitted.as_ref()) {
            for namespace in old.difference(new).chain(new.difference(old)) {
                schedule.invalidate(Fact::Admitted(address, host, namespace));
            }
        } else {
            schedule.invalidate(Fact::Owned(address, host));
        }

        let owned = self.access.entry(address.clone()).or_default();
        owned.set(host, admitted);
        if owned.is_empty() {
            self.access.remove(address);
        }
    }

    /// Enters the results of the last update into the record. Returns whether that has changed it.
    pub fn update_record(&mut self, record: &mut HostRecord, schedule: &mut Schedule) -> bool {
        let mut has_changed = false;

        for (key, owner) in std::mem::take(&mut self.new_owners) {
            if let HostPattern::Exact(host) = &key.host
                && record.set_owner(&key.address, host, owner.as_deref())
            {
                // The record is an input of the next plan.
                if !self.move_to_recorded(&key, schedule) {
                    self.outdated.insert(key);
                }
                has_changed = true;
            }
        }

        has_changed
    }

    /// Gives a new host the position of a recorded one. Returns `false` unless the host is new and has an owner.
    ///
    /// Resolving it again would have the same result, but would also wake all hosts for which its owner lacks room. The
    /// move frees no room for them, and those that had room are recorded too.
    fn move_to_recorded(&mut self, key: &HostKey, schedule: &mut Schedule) -> bool {
        let HostKey { address, host } = key.clone();
        let resolved = self.resolved.get_mut(&(Arc::clone(&address), ByDomain(host.clone())));
        let Some(resolved) = resolved.filter(|resolved| resolved.is_new) else { return false };
        let Some(owner) = resolved.owner.clone() else { return false };

        resolved.is_new = false;
        let consulted = std::mem::take(&mut resolved.consulted);

        let old = Position { address, is_new: true, host };
        let new = Position { is_new: false, ..old.clone() };
        self.remove_dependent(&old, &consulted);
        self.room.remove(&owner, &old);
        self.room.insert(&owner, &new);

        if let Some(refusals) = self.refusals.remove(&old) {
            self.refusals.insert(new, refusals);
            schedule.add(Task::ConflictWarnings);
        }
        true
    }

    /// An equal pattern, which shares its text with the claims on the shared address.
    pub fn interned(&self, host: HostPattern) -> HostPattern {
        self.claims.interned(HostKey::shared(host)).host
    }

    pub fn access(&self, address: &str) -> HostAccess {
        HostAccess { owned: self.access.get(address).cloned().unwrap_or_default(), tenants: Arc::clone(&self.tenants) }
    }

    /// Whether the namespace's rules for `host` enter the table. Wildcards do, and are checked for each request.
    pub fn admits(&self, address: &str, host: &HostPattern, namespace: &str) -> bool {
        let HostPattern::Exact(name) = host else { return true };
        let owned = self.access.get(address);

        if owned.and_then(|owned| owned.get(host)).is_some() {
            self.reads.record(Fact::Owned(address, host));
            self.reads.record(Fact::Admitted(address, host, namespace));
        } else {
            self.reads.record(Fact::Access(address));
        }

        owned.is_none_or(|owned| super::filter(owned, name)(namespace))
    }

    /// The first conflicts, for the record.
    pub fn conflicts(&self) -> Vec<String> {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();

        let describe = self.refusals.values().flatten().filter_map(|refusal| {
            let Refusal::NotOwned { claim, owner } = refusal else { return None };
            let count = counts.entry(claim.namespace()).or_default();
            *count += 1;

            let claimant = &claim.claimant;
            (*count <= MAX_CONFLICTS_PER_NAMESPACE).then(|| {
                format!("{} belongs to {owner}; {} {} is refused", claim.key.host, claimant.kind, claimant.name())
            })
        });
        describe.take(MAX_CONFLICTS).collect()
    }

    /// One warning for each refused object and reason.
    pub fn warnings(&self) -> Vec<Warning> {
        let mut warned = BTreeSet::new();
        let mut warnings = Vec::new();

        for refusal in self.refusals.values().flatten() {
            let (claim, reason, message): (_, _, fn(&HostPattern) -> String) = match refusal {
                Refusal::NotOwned { claim, .. } => (claim, REFUSED_REASON, refusal_message),
                Refusal::TooManyHosts(claim) => (claim, "TooManyHosts", too_many_hosts_message),
            };

            let claimant = &claim.claimant;
            if warned.insert((&**claimant, reason)) {
                warnings.push(Warning {
                    kind: claimant.kind.to_owned(),
                    object: claimant.name(),
                    uid: claimant.uid.clone(),
                    reason,
                    message: message(&claim.key.host),
                });
            }
        }

        warnings
    }
}

fn position(HostKey { address, host }: HostKey, previous: &[&HostRecord]) -> Position {
    let name = host.to_string();
    let is_new = previous.iter().all(|record| record.owner(&address, &name).is_none());

    Position { address, is_new, host }
}

fn too_many_hosts_message(host: &HostPattern) -> String {
    format!(
        "Host {host} is not served, because this namespace has too many hosts. Remove some, or have an administrator \
         assign a wildcard with {ASSIGN_ANNOTATION} on the Namespace"
    )
}
