//! Settings that ingress-nginx applies to a whole host. They are shared only between the Ingresses of one namespace.

use crate::plan::cache::{NamespacedName, ObjectCache};
use crate::plan::hosts::{HostMap, HostPattern};
use crate::plan::ingress::options::Options;
use crate::plan::ingress::paths::leading_literal;
use crate::serve::policy::ClientCertificate;
use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress, IngressRule, IngressTLS};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

#[derive(Default)]
pub struct HostSettings<'a> {
    /// Namespaces and hosts with a usable certificate.
    certificates: BTreeSet<(&'a str, HostPattern)>,
    /// The Ingress that sets the host's client certificate policy, and the policy unless it is invalid.
    client_certificates: BTreeMap<(&'a str, HostPattern), HostClients<'a>>,
    /// The Ingresses of all namespaces that restrict access to a host.
    restricting: BTreeMap<HostPattern, Vec<&'a NamespacedName>>,
    /// For each rule's pattern, up to two Ingresses that restrict one of its hosts. One may be the rule's own.
    restricting_within: HostMap<Vec<&'a NamespacedName>>,
    /// The oldest Ingress with an unsupported snippet, by namespace and host.
    closed: BTreeMap<(&'a str, HostPattern), &'a NamespacedName>,
    /// The paths of the other Ingresses that are regular expressions.
    /// Each lowercase literal start has the length of its longest expression.
    open_expressions: BTreeMap<HostPattern, BTreeMap<String, usize>>,
    /// Hosts with a rule that may serve `/`.
    with_root: BTreeSet<HostPattern>,
}

pub type HostClients<'a> = (&'a NamespacedName, Option<&'a ClientCertificate>);

impl<'a> HostSettings<'a> {
    /// Add the oldest Ingress first: its settings win.
    pub fn add(&mut self, cache: &ObjectCache, name: &'a NamespacedName, ingress: &'a Ingress, options: &'a Options) {
        let namespace = name.namespace.as_str();
        for tls in tls_entries(ingress) {
            let secret = NamespacedName::new(namespace, tls.secret_name.as_deref().unwrap_or_default());
            if cache.certificates.get(&secret).is_some_and(|certificate| certificate.is_ok()) {
                self.certificates.extend(tls_hosts(tls).into_iter().map(|host| (namespace, host)));
            }
        }
        for rule in rules(ingress) {
            let host = rule_host(rule);
            self.restricting_within.entry(&host);

            if options.closes_hosts {
                self.closed.entry((namespace, host.clone())).or_insert(name);
            }

            let policy = options.policies.client_certificate.as_ref();
            if policy.is_some() || options.invalid_client_certificate {
                self.client_certificates.entry((namespace, host.clone())).or_insert((name, policy));
            }
            let texts = paths(rule).iter().map(|path| path.path.as_deref().unwrap_or_default());
            if texts.clone().any(|text| matches!(leading_literal(text), "" | "/")) {
                self.with_root.insert(host.clone());
            }
            if options.restricts_access() {
                self.restricting.entry(host).or_default().push(name);
            } else if options.use_regex || options.rewrite_target.is_some() {
                let starts = self.open_expressions.entry(host).or_default();
                for text in texts.filter(|text| !matches!(*text, "" | "/")) {
                    let longest = starts.entry(leading_literal(text).to_ascii_lowercase()).or_default();
                    *longest = text.len().max(*longest);
                }
            }
        }
    }

    /// Call this after the last [`Self::add`].
    pub fn index_restrictions(&mut self) {
        for (host, mut names) in std::mem::take(&mut self.restricting) {
            names.dedup();
            names.truncate(2);

            self.restricting_within.update_covering(&host, |indexed| {
                for name in &names {
                    if indexed.len() < 2 && !indexed.contains(name) {
                        indexed.push(*name);
                    }
                }
            });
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

    pub fn client_certificate(&self, namespace: &'a str, host: &HostPattern) -> Option<HostClients<'a>> {
        self.client_certificates.get(&(namespace, host.clone())).copied()
    }

    /// The Ingress whose snippet closes the namespace's rules for the host.
    pub fn closed_by(&self, namespace: &'a str, host: &HostPattern) -> Option<&'a NamespacedName> {
        self.closed.get(&(namespace, host.clone())).copied()
    }

    /// An Ingress other than `name` that restricts access to one of the hosts of a rule's pattern.
    pub fn restricted_by_other(&self, name: &NamespacedName, host: &HostPattern) -> Option<&'a NamespacedName> {
        let host = host.to_string();
        let names = self.restricting_within.find(&host).next()?;

        names.iter().copied().find(|other| *other != name)
    }

    /// The length of the host's longest open expression whose literal start leads to `path`, ignoring case.
    pub fn longest_open_expression(&self, host: &HostPattern, path: &str) -> Option<usize> {
        let starts = self.open_expressions.get(host)?;
        let path = path.to_ascii_lowercase();

        // Visits only the starts that sort just before a prefix of the path.
        let mut longest = None;
        let mut rest = path.as_str();
        while let Some((start, length)) = starts.range::<str, _>((Bound::Unbounded, Bound::Included(rest))).next_back()
        {
            if rest.starts_with(start.as_str()) {
                longest = longest.max(Some(*length));
            }

            let mut pairs = rest.char_indices().zip(start.chars());
            let difference = pairs.find(|((_, own), other)| own != other).map(|(position, _)| position);
            let Some((end, _)) = difference.or(start.char_indices().next_back()) else { break };
            rest = rest.get(..end).unwrap_or_default();
        }

        longest
    }

    pub fn has_root(&self, host: &HostPattern) -> bool {
        self.with_root.contains(host)
    }
}

pub fn paths(rule: &IngressRule) -> &[HTTPIngressPath] {
    rule.http.as_ref().map(|http| http.paths.as_slice()).unwrap_or_default()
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
