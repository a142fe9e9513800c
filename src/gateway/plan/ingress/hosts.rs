//! Settings that ingress-nginx applies to a whole host. They are shared only between the Ingresses of one namespace.

use crate::plan::cache::{NamespacedName, ObjectCache};
use crate::plan::hosts::HostPattern;
use crate::plan::ingress::options::Options;
use crate::serve::policy::ClientCertificate;
use k8s_openapi::api::networking::v1::{Ingress, IngressRule, IngressTLS};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct HostSettings<'a> {
    /// Namespaces and hosts with a usable certificate.
    certificates: BTreeSet<(&'a str, HostPattern)>,
    client_certificates: BTreeMap<(&'a str, HostPattern), &'a ClientCertificate>,
    /// The Ingresses of all namespaces that restrict access to a host.
    restricting: BTreeMap<HostPattern, Vec<&'a NamespacedName>>,
}

impl<'a> HostSettings<'a> {
    /// Add the oldest Ingress first: its settings win.
    pub fn add(&mut self, cache: &ObjectCache, name: &'a NamespacedName, ingress: &Ingress, options: &'a Options) {
        let namespace = name.namespace.as_str();
        for tls in tls_entries(ingress) {
            let secret = NamespacedName::new(namespace, tls.secret_name.as_deref().unwrap_or_default());
            if cache.certificates.get(&secret).is_some_and(|certificate| certificate.is_ok()) {
                self.certificates.extend(tls_hosts(tls).into_iter().map(|host| (namespace, host)));
            }
        }
        for host in rules(ingress).iter().map(rule_host) {
            if let Some(policy) = &options.policies.client_certificate {
                self.client_certificates.entry((namespace, host.clone())).or_insert(policy);
            }
            if options.restricts_access() {
                self.restricting.entry(host).or_default().push(name);
            }
        }
    }

    pub fn has_certificate(&self, namespace: &'a str, host: &HostPattern) -> bool {
        let wildcard = match host {
            HostPattern::Exact(host) => {
                host.split_once('.').map(|(_, domain)| HostPattern::Wildcard(domain.to_owned()))
            }
            _ => None,
        };
        let mut patterns = [host.clone(), HostPattern::Any].into_iter().chain(wildcard);
        patterns.any(|pattern| self.certificates.contains(&(namespace, pattern)))
    }

    pub fn client_certificate(&self, namespace: &'a str, host: &HostPattern) -> Option<&'a ClientCertificate> {
        self.client_certificates.get(&(namespace, host.clone())).copied()
    }

    /// An Ingress other than `name` that restricts access to the host.
    pub fn restricted_by_other(&self, name: &NamespacedName, host: &HostPattern) -> Option<&'a NamespacedName> {
        self.restricting.get(host)?.iter().copied().find(|other| *other != name)
    }
}

pub fn rules(ingress: &Ingress) -> &[IngressRule] {
    ingress.spec.as_ref().and_then(|spec| spec.rules.as_deref()).unwrap_or_default()
}

pub fn rule_host(rule: &IngressRule) -> HostPattern {
    HostPattern::parse(rule.host.as_deref().unwrap_or_default())
}

pub fn tls_entries(ingress: &Ingress) -> &[IngressTLS] {
    ingress.spec.as_ref().and_then(|spec| spec.tls.as_deref()).unwrap_or_default()
}

/// An entry without hosts applies to every host that has no certificate of its own.
pub fn tls_hosts(tls: &IngressTLS) -> Vec<HostPattern> {
    let hosts: Vec<_> = tls.hosts.iter().flatten().map(|host| HostPattern::parse(host)).collect();
    if hosts.is_empty() { vec![HostPattern::Any] } else { hosts }
}
