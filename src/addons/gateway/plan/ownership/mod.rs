//! Decides which namespaces may serve each host.
//!
//! An exact host belongs to the namespace that an administrator assigns, or else to its first user. The planners leave
//! out what names a foreign host, and the table keeps wildcards and default backends from matching one. A
//! wildcard excludes other namespaces only if an administrator assigns it.

pub mod record;
mod resolver;

use crate::plan::Warning;
use crate::plan::cache::{NamespacedName, ObjectCache, Settings, created};
use crate::plan::hosts::{HostMap, HostPattern};
use crate::plan::ownership::record::HostRecord;
use crate::plan::ownership::resolver::Resolver;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// On a Namespace: the host patterns that an administrator assigns to it.
pub const ASSIGN_ANNOTATION: &str = "raftsman.io/hosts";
/// On an object of the owner: the namespaces that may also serve its hosts, or `*`.
pub const SHARE_ANNOTATION: &str = "raftsman.io/share-hosts-with";
pub const SHARED_ADDRESS: &str = "";
pub const REFUSED_REASON: &str = "HostNotOwned";

/// An object's use of a host pattern.
#[derive(Debug)]
pub struct Claim<'a> {
    pub address: String,
    pub host: HostPattern,
    pub kind: &'a str,
    pub metadata: &'a ObjectMeta,
    /// For a route: the namespace of the listener that allows it.
    pub parent: Option<&'a str>,
    /// The route's listener names this exact host, and so takes precedence as its owner.
    pub follows_listener: bool,
}

impl<'a> Claim<'a> {
    pub fn new(address: &str, host: HostPattern, kind: &'a str, metadata: &'a ObjectMeta) -> Self {
        Self { address: address.to_owned(), host, kind, metadata, parent: None, follows_listener: false }
    }

    fn namespace(&self) -> &'a str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }
}

/// The namespaces that may serve the owned hosts of one address.
#[derive(Debug, Default)]
pub struct HostAccess {
    owned: HostMap<BTreeSet<String>>,
    tenants: Arc<BTreeSet<String>>,
}

impl HostAccess {
    /// Tests whether a namespace may serve a lowercase host. The empty namespace stands for the gateway itself.
    pub fn filter<'a>(&'a self, host: &str) -> impl Fn(&str) -> bool + Copy + use<'a> {
        let admitted = self.owned.find(host).next();

        move |namespace: &str| namespace.is_empty() || admitted.is_none_or(|all| all.contains(namespace))
    }

    pub fn is_tenant(&self, namespace: &str) -> bool {
        self.tenants.contains(namespace)
    }
}

#[derive(Debug, Default)]
pub struct HostOwners {
    access: BTreeMap<String, Arc<HostAccess>>,
    pub record: HostRecord,
    pub warnings: Vec<Warning>,
}

impl HostOwners {
    pub fn new(cache: &ObjectCache, settings: &Settings, mut claims: Vec<Claim<'_>>) -> Self {
        claims.sort_by_key(|claim| (claim.follows_listener, created(claim.metadata), claim.namespace()));

        let mut by_address = BTreeMap::from([(SHARED_ADDRESS, Vec::new())]);
        for claim in &claims {
            by_address.entry(claim.address.as_str()).or_default().push(claim);
        }

        let mut owners = Self::default();
        let mut resolver = Resolver::new(cache, settings);
        for (address, claims) in by_address {
            let access = resolver.resolve(address, &claims);
            owners.access.insert(address.to_owned(), Arc::new(access));
        }

        Self { record: resolver.record, warnings: resolver.warnings, ..owners }
    }

    pub fn access(&self, address: &str) -> Arc<HostAccess> {
        self.access.get(address).cloned().unwrap_or_default()
    }

    /// Whether the namespace's rules for `host` enter the table. Wildcards do, and are checked for each request.
    pub fn admits(&self, address: &str, host: &HostPattern, namespace: &str) -> bool {
        let HostPattern::Exact(host) = host else { return true };
        self.access.get(address).is_none_or(|access| access.filter(host)(namespace))
    }
}

/// Does not name the owner, whom a tenant need not know.
pub fn refusal_message(host: &HostPattern) -> String {
    format!(
        "Host {host} is not served, because this namespace does not own it. Its owner can share it with the annotation \
         {SHARE_ANNOTATION}, or an administrator can assign it with {ASSIGN_ANNOTATION} on the Namespace"
    )
}

/// The host patterns that an administrator has assigned to the namespace.
pub fn assigned_hosts(cache: &ObjectCache, namespace: &str) -> Vec<HostPattern> {
    let Some(namespace) = cache.namespaces.get(&NamespacedName::new("", namespace)) else { return Vec::new() };
    annotation_items(&namespace.metadata, ASSIGN_ANNOTATION).map(HostPattern::parse).collect()
}

fn annotation_items<'a>(metadata: &'a ObjectMeta, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let text = metadata.annotations.as_ref().and_then(|all| all.get(key)).map_or("", String::as_str);
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}
