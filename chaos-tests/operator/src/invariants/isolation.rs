//! A denied connection never succeeds.

use super::{Invariant, Violation};
use crate::app::{App, Trait};
use crate::hosts::{AppObservation, Connection};

/// By Kubernetes' NetworkPolicies. A tenant's pod that has no ingress policy denies other tenants.
fn is_denied(apps: &[App], Connection { from, to }: Connection) -> bool {
    let client_has = |wanted| from.is_some_and(|from| apps[from].has(wanted));
    let server = &apps[to];

    let denies_ingress = if server.has(Trait::AdmitFirst) {
        from != Some(0)
    } else {
        server.has(Trait::DenyIngress) || (server.has(Trait::Tenant) && client_has(Trait::Tenant))
    };
    denies_ingress || client_has(Trait::DenyEgress)
}

fn describe(apps: &[App], Connection { from, to }: Connection) -> String {
    let client = from.map_or_else(|| "another node".to_owned(), |from| format!("app {from} ({})", apps[from]));
    format!("from {client} to app {to} ({})", apps[to])
}

pub fn no_denied_connection(apps: &[App], seen: &AppObservation) -> Option<Violation> {
    let denied = seen.connections.iter().find(|connection| is_denied(apps, **connection))?;

    Some(Invariant::NoDeniedConnection.violated(format!("a connection {} succeeded", describe(apps, *denied))))
}

/// Shows that pods do not stay closed, and that the observer would notice an open one.
pub fn allowed_connections_succeed(apps: &[App], seen: &AppObservation) -> Option<Violation> {
    let running = || (0..apps.len()).filter(|app| seen.live_pods(*app) > 0);
    let pairs = running().flat_map(|from| running().filter(move |to| *to != from).map(move |to| (from, to)));

    let mut allowed =
        pairs.map(|(from, to)| Connection { from: Some(from), to }).filter(|each| !is_denied(apps, *each));
    let failed = allowed.find(|connection| !seen.connections.contains(connection))?;

    Some(Invariant::HealsOrExplains.violated(format!("connections {} fail", describe(apps, failed))))
}
