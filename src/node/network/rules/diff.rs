//! Diffs two rule sets into at most three transactions.
//!
//! A packet looks up two maps, and a transaction may be committed between the lookups. So a frontend must never select
//! more slots than both the old and the new endpoint map hold: a shrinking frontend is changed before its endpoints are
//! removed, a growing one after its endpoints are added.
//!
//! A packet also sees the chains of the generation in which it entered the table, but the current map elements. A chain
//! that is created together with the element that leads to it would look empty, so new chains are committed first.

use crate::rules::model::{AddressEntry, Balancer, Frontend, Ruleset, Side, Slot, SourceRanges, Target};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// One change of the maps. Within a transaction, deletions of a key precede its additions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Creates a balancer chain.
    Chain(Balancer),
    AddSlot(Slot, SocketAddr),
    DeleteSlot(Slot),
    AddTarget(Frontend, Side, Target),
    DeleteTarget(Frontend, Side, Target),
    /// Adds an endpoint to the slots that session affinity chooses from.
    AddChoice(Slot, SocketAddr),
    DeleteChoice(Slot),
    /// Makes an endpoint a valid target of session affinity.
    AddPin(Frontend, SocketAddr),
    DeletePin(Frontend, SocketAddr),
    /// Creates the chain that checks a frontend's source ranges. `DeleteGuard` deletes it.
    GuardChain(Frontend, SourceRanges),
    /// Restricts a frontend to these source ranges.
    AddGuard(Frontend, SourceRanges),
    DeleteGuard(Frontend, SourceRanges),
    AddMember(AddressEntry),
    DeleteMember(AddressEntry),
}

/// Changes that are committed atomically.
pub type Transaction = Vec<Change>;

/// Returns the transactions from `old` to `new` in order; empty if they are equal. `chains` already exist.
pub fn diff(old: &Ruleset, new: &Ruleset, chains: &BTreeSet<Balancer>) -> Vec<Transaction> {
    let mut first = Transaction::new();
    let mut second = Transaction::new();

    let mut new_chains: Transaction = new.balancers().difference(chains).copied().map(Change::Chain).collect();
    for (frontend, sources) in
        new.source_ranges.iter().filter(|(frontend, sources)| old.source_ranges.get(*frontend) != Some(*sources))
    {
        new_chains.push(Change::GuardChain(*frontend, sources.clone()));
        first.extend(old.source_ranges.get(frontend).map(|before| Change::DeleteGuard(*frontend, before.clone())));
        first.push(Change::AddGuard(*frontend, sources.clone()));
    }

    first.extend(new.members.difference(&old.members).map(|member| Change::AddMember(*member)));
    first.extend(new.pins.difference(&old.pins).map(|(frontend, to)| Change::AddPin(*frontend, *to)));
    diff_slots(&old.slots, &new.slots, (Change::AddSlot, Change::DeleteSlot), &mut first, &mut second);
    diff_slots(&old.choices, &new.choices, (Change::AddChoice, Change::DeleteChoice), &mut first, &mut second);
    diff_targets(old, new, &mut first, &mut second);

    second.extend(old.pins.difference(&new.pins).map(|(frontend, to)| Change::DeletePin(*frontend, *to)));
    second.extend(old.members.difference(&new.members).map(|member| Change::DeleteMember(*member)));
    let unrestricted = old.source_ranges.iter().filter(|(frontend, _)| !new.source_ranges.contains_key(*frontend));
    second.extend(unrestricted.map(|(frontend, sources)| Change::DeleteGuard(*frontend, sources.clone())));

    [new_chains, first, second].into_iter().filter(|t| !t.is_empty()).collect()
}

type SlotMap = BTreeMap<Slot, SocketAddr>;
type AddDelete = (fn(Slot, SocketAddr) -> Change, fn(Slot) -> Change);

fn diff_slots(
    old: &SlotMap,
    new: &SlotMap,
    (add, delete): AddDelete,
    first: &mut Transaction,
    second: &mut Transaction,
) {
    for (slot, address) in new {
        match old.get(slot) {
            Some(before) if before == address => {}
            Some(_) => first.extend([delete(*slot), add(*slot, *address)]),
            None => first.push(add(*slot, *address)),
        }
    }
    second.extend(old.keys().filter(|slot| !new.contains_key(slot)).map(|slot| delete(*slot)));
}

fn diff_targets(old: &Ruleset, new: &Ruleset, first: &mut Transaction, second: &mut Transaction) {
    for (&(frontend, side), &target) in &new.targets {
        let before = old.targets.get(&(frontend, side)).copied();
        if before == Some(target) {
            continue;
        }

        let transaction = if grows(before, target) { &mut *second } else { &mut *first };
        transaction.extend(before.map(|t| Change::DeleteTarget(frontend, side, t)));
        transaction.push(Change::AddTarget(frontend, side, target));
    }

    for (&(frontend, side), &target) in &old.targets {
        if !new.targets.contains_key(&(frontend, side)) {
            first.push(Change::DeleteTarget(frontend, side, target));
        }
    }
}

fn grows(before: Option<Target>, after: Target) -> bool {
    match (before, after) {
        (Some(Target::Balance(before)), Target::Balance(after)) => after.count > before.count,
        (_, Target::Balance(_)) => true,
        _ => false,
    }
}
