//! Warnings about hosts that are used in several namespaces.
//!
//! The rules are still merged. Age is no proof of ownership, because an old Ingress can be edited to name any host, and
//! giving the host to the oldest would let it take over all traffic. So both sides get a warning, and enforcement is
//! left to an admission policy.

use crate::plan::Warning;
use crate::plan::cache::NamespacedName;
use crate::plan::hosts::HostPattern;
use crate::plan::table::TableBuilder;
use k8s_openapi::api::networking::v1::Ingress;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const REASON: &str = "HostSharedAcrossNamespaces";
/// Objects named in one message.
const MAX_NAMED: usize = 3;

/// `ingresses` are the served Ingresses, oldest first. `draft` must contain the rules of all Gateway API routes.
pub fn warnings(ingresses: &[(&NamespacedName, &Arc<Ingress>)], draft: &TableBuilder) -> Vec<Warning> {
    let mut by_host: BTreeMap<HostPattern, Vec<(&NamespacedName, &Arc<Ingress>)>> = BTreeMap::new();
    for &(name, ingress) in ingresses {
        for host in hosts(ingress) {
            by_host.entry(host).or_default().push((name, ingress));
        }
    }
    let mut routes: BTreeMap<&HostPattern, BTreeSet<(&str, &str)>> = BTreeMap::new();
    for (host, route) in draft.route_hosts() {
        routes.entry(host).or_default().insert((route.namespace(), &route.name));
    }
    let mut warnings = Vec::new();
    for (pattern, users) in &by_host {
        let host = match pattern {
            HostPattern::Any => continue,
            HostPattern::Wildcard(domain) => format!("*.{domain}"),
            HostPattern::Exact(host) => host.clone(),
        };
        let Some(&(oldest, oldest_ingress)) = users.first() else { continue };
        let mut warn = |name: &NamespacedName, ingress: &Ingress, others: String| {
            let message = format!(
                "Host {host} is also used by {others}. The rules of all namespaces are merged, so each can take requests of the \
                 others. If that is not intended, tie the host to one namespace with a ValidatingAdmissionPolicy"
            );
            warnings.push(Warning {
                ingress: name.clone(),
                uid: ingress.metadata.uid.clone(),
                reason: REASON,
                message,
            });
        };
        let mut others = Vec::new();
        // Newest first, so that a new user of the host always appears in the message.
        for &(name, ingress) in users.iter().rev().filter(|(name, _)| name.namespace != oldest.namespace) {
            warn(name, ingress, format!("Ingress {oldest}"));
            others.push(format!("Ingress {name}"));
        }
        let routes = routes.get(pattern).into_iter().flatten().filter(|(namespace, _)| *namespace != oldest.namespace);
        others.extend(routes.map(|(_, name)| (*name).to_owned()));
        if !others.is_empty() {
            warn(oldest, oldest_ingress, summarize(others));
        }
    }
    warnings
}

/// The hosts in an Ingress's rules and TLS entries.
fn hosts(ingress: &Ingress) -> BTreeSet<HostPattern> {
    let Some(spec) = &ingress.spec else { return BTreeSet::new() };
    let rule_hosts = spec.rules.iter().flatten().filter_map(|rule| rule.host.as_ref());
    let tls_hosts = spec.tls.iter().flatten().flat_map(|tls| tls.hosts.iter().flatten());
    rule_hosts.chain(tls_hosts).map(|host| HostPattern::parse(host)).collect()
}

fn summarize(mut objects: Vec<String>) -> String {
    if objects.len() > MAX_NAMED {
        let more = objects.split_off(MAX_NAMED).len();
        objects.push(format!("and {more} more"));
    }
    objects.join(", ")
}
