//! The hosts that Ingresses use, and what remains of an Ingress without those of other namespaces.

use crate::plan::cache::{ObjectCache, Settings};
use crate::plan::hosts::HostPattern;
use crate::plan::ingress::hosts::{rule_host, rules, tls_entries};
use crate::plan::ingress::served;
use crate::plan::ownership::{Claim, HostOwners, SHARED_ADDRESS};
use k8s_openapi::api::networking::v1::Ingress;
use std::collections::BTreeSet;
use std::sync::Arc;

pub fn claims<'a>(cache: &'a ObjectCache, settings: &Settings) -> Vec<Claim<'a>> {
    let mut claims = Vec::new();
    for (_, ingress) in served(cache, settings) {
        let claim = |host| Claim::new(SHARED_ADDRESS, host, "Ingress", &ingress.metadata);
        claims.extend(hosts(ingress).into_iter().map(claim));
    }
    claims
}

fn hosts(ingress: &Ingress) -> BTreeSet<HostPattern> {
    let tls_hosts = tls_entries(ingress).iter().flat_map(|tls| tls.hosts.iter().flatten());
    let tls_hosts = tls_hosts.map(|host| HostPattern::parse(host));
    // Only a default backend without rules is meant for all hosts.
    let catch_all = rules(ingress).is_empty().then_some(HostPattern::Any);

    rules(ingress).iter().map(rule_host).chain(tls_hosts).chain(catch_all).collect()
}

pub fn without_foreign_hosts(ingress: &Arc<Ingress>, owners: &HostOwners) -> Arc<Ingress> {
    let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
    let admits = |host: &HostPattern| owners.admits(SHARED_ADDRESS, host, namespace);
    if hosts(ingress).iter().all(admits) {
        return Arc::clone(ingress);
    }

    let mut ingress = Ingress::clone(ingress);
    let spec = ingress.spec.get_or_insert_default();
    spec.rules.get_or_insert_default().retain(|rule| admits(&rule_host(rule)));
    spec.tls.get_or_insert_default().retain_mut(|tls| {
        let Some(hosts) = tls.hosts.as_mut().filter(|hosts| !hosts.is_empty()) else { return true };
        hosts.retain(|host| admits(&HostPattern::parse(host)));
        !hosts.is_empty()
    });
    Arc::new(ingress)
}
