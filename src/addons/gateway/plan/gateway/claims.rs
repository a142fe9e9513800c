//! The hosts that listeners and routes use, and the rejection of listeners for those of other namespaces.

use crate::plan::cache::ObjectCache;
use crate::plan::gateway::routes::{NamedRoute, route_hosts};
use crate::plan::gateway::{GatewayState, Gateways, Parent};
use crate::plan::gateway_api::ObjectReference;
use crate::plan::hosts::HostPattern;
use crate::plan::memory::ClaimScope;
use crate::plan::ownership::{Claim, Claimant, HostKey, HostOwners, REFUSED_REASON, refusal_message};
use crate::plan::schedule::Task;
use crate::plan::table::TableBuilder;
use serde::Deserialize as _;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) fn of_listeners(cache: &ObjectCache, gateways: &Gateways) -> Vec<Claim> {
    let mut claims = Vec::new();
    let mut claimants = BTreeMap::new();

    for gateway in &gateways.all {
        // A listener for other patterns receives requests only through its routes.
        let exact = gateway.declared.iter().filter(|state| matches!(state.host, HostPattern::Exact(_)));

        for state in exact.filter(|state| state.has_hosts()) {
            let owner = state.owner();
            let metadata = match owner.kind {
                "ListenerSet" => cache.listener_sets.get(owner.name).map(|set| &set.metadata),
                _ => cache.gateways.get(owner.name).map(|gateway| &gateway.metadata),
            };
            let Some(metadata) = metadata else { continue };

            let claimant = claimants.entry(owner).or_insert_with(|| {
                Arc::new(Claimant::new(cache, owner.kind, metadata, &Task::Gateways).at_position(claims.len()))
            });
            claims.push(Claim::new(HostKey::new(&gateway.address, state.host.clone()), claimant));
        }
    }

    claims
}

pub(super) fn of_route(cache: &ObjectCache, gateways: &Gateways, route: NamedRoute<'_>, task: &Task) -> Vec<Claim> {
    let namespace = &route.name.namespace;
    let hosts = route_hosts(route.object);

    let mut uses = BTreeSet::new();
    for text in &route.object.spec.parent_refs {
        let Ok(reference) = ObjectReference::deserialize(&**text) else { continue };
        let Some(Parent { owner, gateway, .. }) = gateways.parent(&reference, namespace) else { continue };

        for state in gateway.declared.iter().filter(|state| state.owner() == owner && state.has_hosts()) {
            if state.is_selected_by(&reference) && state.allows(cache, route.kind, namespace) {
                let is_exact = matches!(state.host, HostPattern::Exact(_));
                let common = hosts.iter().filter_map(|host| host.intersect(&state.host));
                uses.extend(common.map(|host| (&gateway.address, host, owner.name, is_exact)));
            }
        }
    }

    let claimant = Arc::new(Claimant::new(cache, route.kind.name(), &route.object.metadata, task));
    let mut parents = BTreeMap::new();

    let claims = uses.into_iter().map(|(address, host, parent, is_exact)| {
        let parent = parents.entry(&parent.namespace).or_insert_with(|| Arc::<str>::from(parent.namespace.as_str()));
        Claim::new(HostKey::new(address, host), &claimant).through_listener(Arc::clone(parent), is_exact)
    });
    claims.collect()
}

/// How many of a route's claims are charged to its namespace's rules. The quota of objects covers one for each of its
/// hostnames, but each listener can add more.
pub(super) fn charged_count(route: NamedRoute<'_>, claims: usize) -> usize {
    claims.saturating_sub(route.object.spec.hostnames.len().max(1))
}

/// Returns whether the claims fit in the namespace's memory.
pub(super) fn charge(draft: &mut TableBuilder, route: NamedRoute<'_>, scope: ClaimScope, claims: &[Claim]) -> bool {
    draft.charge_claims(&route.name.namespace, scope, charged_count(route, claims.len()))
}

/// What remains of a route's claims if they do not fit: those of its own hostnames, which it may share with other namespaces.
/// If even these do not fit, each hostname keeps one, which the quota of objects covers.
pub(super) fn reduced(draft: &mut TableBuilder, route: NamedRoute<'_>, mut claims: Vec<Claim>) -> Vec<Claim> {
    let mut own_hosts: BTreeSet<HostPattern> = route_hosts(route.object).into_iter().collect();

    retain_hosts(&mut claims, |host| own_hosts.contains(host));
    if !charge(draft, route, ClaimScope::OwnHosts, &claims) {
        retain_hosts(&mut claims, |host| own_hosts.remove(host));
    }

    claims
}

/// Also keeps the first claim on each address. Without one the namespace would stop using the address, and lose its hosts there.
fn retain_hosts(claims: &mut Vec<Claim>, mut keeps: impl FnMut(&HostPattern) -> bool) {
    let mut addresses = BTreeSet::new();

    claims.retain(|Claim { key, .. }| {
        let is_first_on_address = addresses.insert(Arc::clone(&key.address));
        keeps(&key.host) || is_first_on_address
    });
}

/// Rejects the listeners for foreign hosts.
pub(super) fn enforce(gateway: &mut GatewayState, owners: &HostOwners) {
    gateway.listeners.clone_from(&gateway.declared);

    let mut vacated = BTreeMap::new();
    for state in gateway.listeners.iter_mut().filter(|state| state.has_hosts()) {
        let key = (state.listener.port, state.host.clone());

        // A rejected listener must not displace the owner's by being older.
        if matches!(state.conflict, Some(("HostnameConflict", _)))
            && let Some(sockets) = vacated.remove(&key)
        {
            state.conflict = None;
            state.sockets = sockets;
        }

        if state.conflict.is_none() && !owners.admits(&gateway.address, &state.host, &state.owner().name.namespace) {
            state.rejection = Some((REFUSED_REASON, refusal_message(&state.host)));
            vacated.insert(key, std::mem::take(&mut state.sockets));
        }
    }
}
