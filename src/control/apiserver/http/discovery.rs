//! The lists of API groups, local and aggregated, in the legacy and the aggregated form of discovery.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/endpoints/discovery/aggregated/handler.go` and
//! `staging/src/k8s.io/kube-aggregator/pkg/apiserver/handler_apis.go`.

use super::etag::Tagged;
use super::handler::Handler;
use crate::aggregate::{ApiService, local_group_priority};
use crate::catalog::{Group, GroupVersion};
use crate::derived::{ByName, PersistentMap};
use bytes::Bytes;
use parking_lot::Mutex;
use raftsman_api::version::Priority;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// The `versionPriority` of a locally served version: that of a CRD.
const LOCAL_VERSION_PRIORITY: i64 = 100;

/// A version of `apidiscovery.k8s.io`.
#[derive(Clone, Copy)]
pub(super) enum DiscoveryVersion {
    V2,
    V2Beta1,
}

impl DiscoveryVersion {
    pub(super) fn parse(name: &str) -> Option<Self> {
        [Self::V2, Self::V2Beta1].into_iter().find(|version| version.name() == name)
    }

    fn name(self) -> &'static str {
        match self {
            Self::V2 => "v2",
            Self::V2Beta1 => "v2beta1",
        }
    }

    pub(super) fn content_type(self) -> &'static str {
        match self {
            Self::V2 => "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
            Self::V2Beta1 => "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList",
        }
    }
}

/// Keeps the responses to `/api` and `/apis` for as long as what they are made of stays the same.
#[derive(Default)]
pub(crate) struct Discovery {
    /// No CRD can change the core group.
    core: PerVersion,
    legacy: Latest<LegacyList>,
    aggregated: Latest<AggregatedList>,
}

type PerVersion = [OnceLock<Tagged>; 2];
type Latest<T> = Mutex<Option<Arc<T>>>;

/// The local and the aggregated groups of one view.
struct Sources {
    local: PersistentMap<&'static str, Group>,
    services: Arc<ByName<ApiService>>,
}

struct LegacyList {
    sources: Sources,
    json: Bytes,
}

struct AggregatedList {
    sources: Sources,
    /// The `APIResourceList` of each APIService that responds, by its name.
    remote: BTreeMap<String, Arc<Value>>,
    json: PerVersion,
}

impl Discovery {
    /// The `APIGroupDiscoveryList` at `/api`.
    pub(super) fn aggregated_core(&self, handler: &Handler, version: DiscoveryVersion) -> Tagged {
        let build = || {
            let catalog = handler.api.catalog(&handler.api.store().view());
            let versions = catalog.documents.group_version("", "v1").map(|core| core.aggregated.as_str());
            discovery_list(version, &format!(r#"{{"metadata":{{}},"versions":[{}]}}"#, versions.unwrap_or_default()))
        };

        self.core[version as usize].get_or_init(build).clone()
    }

    /// The `APIGroupDiscoveryList` at `/apis`. Versions whose server does not respond are marked stale.
    pub(super) async fn aggregated_groups(&self, handler: &Handler, version: DiscoveryVersion) -> Tagged {
        let sources = Sources::of(handler);
        let remote = handler.aggregator.resource_lists(handler, &sources.services).await;

        let cached = self.aggregated.lock().clone();
        let list = cached.filter(|list| list.is_made_of(&sources, &remote)).unwrap_or_else(|| {
            let list = Arc::new(AggregatedList { sources, remote, json: PerVersion::default() });
            *self.aggregated.lock() = Some(list.clone());
            list
        });

        list.json[version as usize].get_or_init(|| discovery_list(version, &list.items())).clone()
    }

    /// The `APIGroupList` at `/apis`.
    pub(super) fn legacy_groups(&self, handler: &Handler) -> Bytes {
        let sources = Sources::of(handler);
        if let Some(list) = self.legacy.lock().as_ref().filter(|list| list.sources.is_same(&sources)) {
            return list.json.clone();
        }

        let groups: Vec<Value> = sources.groups().iter().map(ListedGroup::legacy).collect();
        let json = Bytes::from(json!({ "kind": "APIGroupList", "apiVersion": "v1", "groups": groups }).to_string());

        *self.legacy.lock() = Some(Arc::new(LegacyList { sources, json: json.clone() }));
        json
    }
}

/// The `APIVersions` at `/api`.
pub(super) fn core_versions(address: &str) -> Value {
    json!({
        "kind": "APIVersions", "versions": ["v1"],
        "serverAddressByClientCIDRs": [{ "clientCIDR": "0.0.0.0/0", "serverAddress": address }],
    })
}

/// The `APIGroup` at `/apis/GROUP`; `None` if it is not served.
pub(super) fn group(handler: &Handler, name: &str) -> Option<Value> {
    let sources = Sources::of(handler);
    let services = sources.services.values().filter(|service| service.group == name);
    let listed = ListedGroup::new(name, sources.local.get(name).filter(|_| !name.is_empty()), services)?;

    let mut group = listed.legacy();
    group["kind"] = "APIGroup".into();
    group["apiVersion"] = "v1".into();
    Some(group)
}

fn discovery_list(version: DiscoveryVersion, items: &str) -> Tagged {
    let version = version.name();

    Tagged::new(format!(
        r#"{{"apiVersion":"apidiscovery.k8s.io/{version}","items":[{items}],"kind":"APIGroupDiscoveryList","metadata":{{}}}}"#
    ))
}

impl Sources {
    fn of(handler: &Handler) -> Self {
        let view = handler.api.store().view();
        Self { local: handler.api.catalog(&view).documents.groups.clone(), services: handler.aggregator.all(&view) }
    }

    fn is_same(&self, other: &Self) -> bool {
        self.local.ptr_eq(&other.local) && Arc::ptr_eq(&self.services, &other.services)
    }

    /// All groups but the core group, by priority and name. Clients resolve a name without a group, such as
    /// `networkpolicies`, to the first group that has it, so a CRD must not precede a built-in kind.
    fn groups(&self) -> Vec<ListedGroup<'_>> {
        let local_names = self.local.keys().map(|name| (*name, Vec::new()));
        let mut services: BTreeMap<&str, Vec<&ApiService>> = local_names.collect();
        for service in self.services.values() {
            services.entry(&service.group).or_default().push(service);
        }
        services.remove("");

        let listed = |(name, services)| ListedGroup::new(name, self.local.get(name), services);
        let mut groups: Vec<ListedGroup<'_>> = services.into_iter().filter_map(listed).collect();
        groups.sort_by_key(|group| Reverse(group.priority));
        groups
    }
}

impl AggregatedList {
    fn is_made_of(&self, sources: &Sources, remote: &BTreeMap<String, Arc<Value>>) -> bool {
        self.sources.is_same(sources)
            && self.remote.keys().eq(remote.keys())
            && self.remote.values().map(Arc::as_ptr).eq(remote.values().map(Arc::as_ptr))
    }

    /// The `APIGroupDiscovery` of each group, separated by commas.
    fn items(&self) -> String {
        let item = |group: &ListedGroup<'_>| {
            let versions = group.versions.iter().map(|(_, server)| match server {
                Server::Local(version) => Cow::Borrowed(version.aggregated.as_str()),
                Server::Remote(service) => {
                    let resource_list = self.remote.get(&service.name).map(Arc::as_ref);
                    Cow::Owned(service.version_discovery(resource_list).to_string())
                }
            });

            let versions = versions.collect::<Vec<_>>().join(",");
            format!(r#"{{"metadata":{{"name":{}}},"versions":[{versions}]}}"#, Value::from(group.name))
        };

        self.sources.groups().iter().map(item).collect::<Vec<_>>().join(",")
    }
}

/// Who serves a version of a group.
enum Server<'a> {
    Local(&'a GroupVersion),
    Remote(&'a ApiService),
}

struct ListedGroup<'a> {
    name: &'a str,
    priority: i64,
    /// The preferred one first.
    versions: Vec<(&'a str, Server<'a>)>,
}

impl<'a> ListedGroup<'a> {
    /// An APIService takes the place of a local version with its name. `None` if there are no versions.
    fn new(
        name: &'a str,
        local: Option<&'a Group>,
        services: impl IntoIterator<Item = &'a ApiService>,
    ) -> Option<Self> {
        let local = local.into_iter().flat_map(|group| &group.versions);
        let mut servers: BTreeMap<&str, Server<'_>> =
            local.map(|(version, documents)| (*version, Server::Local(documents))).collect();
        servers.extend(services.into_iter().map(|service| (service.version.as_str(), Server::Remote(service))));

        let priorities = servers.values().map(|server| match server {
            Server::Local(_) => local_group_priority(name),
            Server::Remote(service) => service.group_priority,
        });
        let priority = priorities.max()?;

        let mut versions: Vec<_> = servers.into_iter().collect();
        versions.sort_by_key(|(version, server)| {
            let priority = match server {
                Server::Local(_) => LOCAL_VERSION_PRIORITY,
                Server::Remote(service) => service.version_priority,
            };
            (Reverse(priority), Priority::from_version(version))
        });

        Some(Self { name, priority, versions })
    }

    /// The group's entry in an `APIGroupList`.
    fn legacy(&self) -> Value {
        let versions: Vec<Value> = self
            .versions
            .iter()
            .map(|(version, _)| json!({ "groupVersion": format!("{}/{version}", self.name), "version": version }))
            .collect();

        json!({ "name": self.name, "preferredVersion": versions.first(), "versions": versions })
    }
}
