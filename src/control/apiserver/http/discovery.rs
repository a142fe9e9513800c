//! API discovery, in the legacy and aggregated forms, built from the currently registered kinds.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/endpoints/discovery/version.go` and
//! `staging/src/k8s.io/apiserver/pkg/endpoints/discovery/aggregated/handler.go`.

use super::components;
use crate::usage;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_api::version::Priority;
use raftsman_resources::kind::{KindInfo, Strategy, Subresource};
use raftsman_resources::registry::Kinds;
use raftsman_resources::reviews::REVIEWS;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;

const VERBS: &[&str] = &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];
const VERBS_WITHOUT_DELETE_COLLECTION: &[&str] = &["create", "delete", "get", "list", "patch", "update", "watch"];

#[derive(Clone, Copy)]
struct GroupVersionKind {
    group: &'static str,
    version: &'static str,
    kind: &'static str,
}

impl GroupVersionKind {
    fn new(group: &'static str, version: &'static str, kind: &'static str) -> Self {
        Self { group, version, kind }
    }

    fn to_json(self) -> Value {
        json!({ "group": self.group, "version": self.version, "kind": self.kind })
    }
}

struct SubresourceInfo {
    name: &'static str,
    response: GroupVersionKind,
    verbs: &'static [&'static str],
}

struct Resource {
    group: &'static str,
    version: &'static str,
    kind: &'static str,
    plural: &'static str,
    singular: &'static str,
    short_names: &'static [&'static str],
    categories: &'static [&'static str],
    namespaced: bool,
    verbs: &'static [&'static str],
    subresources: Vec<SubresourceInfo>,
}

fn subresource_info(info: &KindInfo, subresource: Subresource) -> SubresourceInfo {
    let parent_kind = GroupVersionKind::new(info.group, info.version, info.kind);
    let (response, verbs): (_, &[&str]) = match subresource {
        Subresource::Status | Subresource::EphemeralContainers | Subresource::Resize | Subresource::Approval => {
            (parent_kind, &["get", "patch", "update"])
        }
        Subresource::Scale => (GroupVersionKind::new("autoscaling", "v1", "Scale"), &["get", "patch", "update"]),
        Subresource::Binding => (GroupVersionKind::new("", "v1", "Binding"), &["create"]),
        Subresource::Eviction => (GroupVersionKind::new("policy", "v1", "Eviction"), &["create"]),
        Subresource::Log => (parent_kind, &["get"]),
        Subresource::Exec => (GroupVersionKind::new("", "v1", "PodExecOptions"), &["create", "get"]),
        Subresource::Attach => (GroupVersionKind::new("", "v1", "PodAttachOptions"), &["create", "get"]),
        Subresource::PortForward => (GroupVersionKind::new("", "v1", "PodPortForwardOptions"), &["create", "get"]),
        Subresource::Proxy => {
            (GroupVersionKind::new("", "v1", info.proxy_options()), &["create", "delete", "get", "patch", "update"])
        }
        Subresource::Finalize => (parent_kind, &["update"]),
        Subresource::Token => (GroupVersionKind::new("authentication.k8s.io", "v1", "TokenRequest"), &["create"]),
    };

    SubresourceInfo { name: subresource.path(), response, verbs }
}

/// Whether the kind supports `deletecollection`. Namespaces do not, because deleting one deletes everything in it.
pub(crate) fn supports_delete_collection(info: &KindInfo) -> bool {
    !(info.group.is_empty() && info.plural == "namespaces")
}

fn create_only(group: &'static str, kind: &'static str, plural: &'static str, singular: &'static str) -> Resource {
    Resource {
        group,
        version: "v1",
        kind,
        plural,
        singular,
        short_names: &[],
        categories: &[],
        namespaced: false,
        verbs: &["create"],
        subresources: Vec::new(),
    }
}

fn resources(kinds: &Kinds) -> Vec<Resource> {
    let mut all: Vec<Resource> = kinds
        .all()
        .iter()
        .map(|strategy| {
            let info = strategy.info();
            let subresources = info.subresources.iter().copied();
            Resource {
                group: info.group,
                version: info.version,
                kind: info.kind,
                plural: info.plural,
                singular: info.singular,
                short_names: info.short_names,
                categories: info.categories,
                namespaced: info.namespaced,
                verbs: if supports_delete_collection(info) { VERBS } else { VERBS_WITHOUT_DELETE_COLLECTION },
                subresources: subresources.map(|item| subresource_info(info, item)).collect(),
            }
        })
        .collect();

    let bindings = Resource { namespaced: true, ..create_only("", "Binding", "bindings", "binding") };
    all.push(bindings);
    let components = create_only("", "ComponentStatus", components::PLURAL, "componentstatus");
    all.push(Resource { short_names: &["cs"], verbs: &["get", "list"], ..components });

    for item in REVIEWS {
        all.push(Resource {
            namespaced: item.namespaced,
            ..create_only(item.group, item.kind, item.plural, item.singular)
        });
    }

    for (kind, plural, namespaced) in [("NodeMetrics", "nodes", false), ("PodMetrics", "pods", true)] {
        let verbs: &[&str] = &["get", "list"];
        let base = create_only(usage::GROUP, kind, plural, "");
        all.push(Resource { version: usage::VERSION, namespaced, verbs, ..base });
    }

    // `kubectl get all` prints kinds in this order.
    all.sort_by_key(|item| item.plural);
    all
}

/// `storageVersionHash`: changes with a kind's storage version. Storage migrators watch it.
fn storage_hash(kind: &dyn Strategy) -> String {
    let info = kind.stored_as().map_or(kind.info(), |stored| stored.info());
    let sum = Sha256::digest(format!("{}/{}/{}", info.group, info.version, info.kind));
    STANDARD.encode(sum.get(..8).unwrap_or_default())
}

/// The named groups and their versions, each group's preferred version first. Every group has resources, because
/// clients do not cache a discovery document with an empty group.
fn groups(all: &[Resource]) -> Vec<(&'static str, &'static str)> {
    let named = all.iter().filter(|resource| !resource.group.is_empty());
    let ordered: BTreeSet<_> =
        named.map(|resource| (resource.group, Priority::from_version(resource.version), resource.version)).collect();
    ordered.into_iter().map(|(group, _, version)| (group, version)).collect()
}

/// The locally served groups and versions, including the core group. The metrics group is left out so that a metrics
/// server can register its own APIService.
pub fn local_group_versions(kinds: &Kinds) -> BTreeSet<(&'static str, &'static str)> {
    resources(kinds)
        .iter()
        .map(|resource| (resource.group, resource.version))
        .filter(|(group, _)| *group != usage::GROUP)
        .collect()
}

fn group_json(all: &[Resource], group: &str) -> Value {
    let versions: Vec<Value> = groups(all)
        .into_iter()
        .filter(|(name, _)| *name == group)
        .map(|(group, version)| json!({ "groupVersion": format!("{group}/{version}"), "version": version }))
        .collect();
    json!({ "name": group, "versions": versions })
}

/// `/api`.
pub(crate) fn core_versions(address: &str) -> Value {
    json!({
        "kind": "APIVersions", "versions": ["v1"],
        "serverAddressByClientCIDRs": [{ "clientCIDR": "0.0.0.0/0", "serverAddress": address }],
    })
}

/// The local groups of `/apis`. The aggregator adds its own, and chooses the order and the preferred versions.
pub(crate) fn group_list(kinds: &Kinds) -> Value {
    let all = resources(kinds);
    let names: BTreeSet<&str> = groups(&all).into_iter().map(|(group, _)| group).collect();
    let groups: Vec<Value> = names.into_iter().map(|name| group_json(&all, name)).collect();
    json!({ "kind": "APIGroupList", "apiVersion": "v1", "groups": groups })
}

/// `/apis/GROUP`; `None` if it is not served.
pub(crate) fn group(kinds: &Kinds, name: &str) -> Option<Value> {
    let mut group = group_json(&resources(kinds), name);
    if group["versions"].as_array().is_none_or(Vec::is_empty) {
        return None;
    }
    group["kind"] = "APIGroup".into();
    group["apiVersion"] = "v1".into();
    Some(group)
}

/// `/api/v1`, `/apis/GROUP/VERSION`; `None` if it is not served.
pub(crate) fn resource_list(kinds: &Kinds, group: &str, version: &str) -> Option<Value> {
    let mut list = Vec::new();
    for resource in
        resources(kinds).into_iter().filter(|resource| resource.group == group && resource.version == version)
    {
        let mut entry = json!({
            "name": resource.plural, "singularName": resource.singular, "namespaced": resource.namespaced, "kind": resource.kind,
            "verbs": resource.verbs,
        });
        if !resource.short_names.is_empty() {
            entry["shortNames"] = resource.short_names.into();
        }
        if !resource.categories.is_empty() {
            entry["categories"] = resource.categories.into();
        }
        if let Some(kind) = kinds.by_resource(group, version, resource.plural) {
            entry["storageVersionHash"] = storage_hash(&**kind).into();
        }
        list.push(entry);

        for subresource in resource.subresources {
            let mut entry = json!({
                "name": format!("{}/{}", resource.plural, subresource.name), "singularName": "", "namespaced": resource.namespaced,
                "kind": subresource.response.kind, "verbs": subresource.verbs,
            });
            if (subresource.response.group, subresource.response.version) != (group, version) {
                entry["group"] = subresource.response.group.into();
                entry["version"] = subresource.response.version.into();
            }
            list.push(entry);
        }
    }

    if list.is_empty() {
        return None;
    }

    let group_version = if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") };
    Some(json!({ "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group_version, "resources": list }))
}

/// The aggregated form (`apidiscovery.k8s.io/v2 APIGroupDiscoveryList`) of `/api` (`core`) or `/apis`.
pub(crate) fn aggregated(kinds: &Kinds, core: bool, version: &str) -> Value {
    let all = resources(kinds);
    let versions = if core { vec![("", "v1")] } else { groups(&all) };
    let names: BTreeSet<&str> = versions.iter().map(|(group, _)| *group).collect();

    let items: Vec<Value> = names
        .into_iter()
        .map(|name| {
            let group_versions: Vec<Value> = versions
                .iter()
                .filter(|(group, _)| *group == name)
                .map(|(group, version)| {
                    let matching =
                        all.iter().filter(|resource| resource.group == *group && resource.version == *version);
                    let resources: Vec<Value> = matching.map(aggregated_resource).collect();
                    json!({ "version": version, "resources": resources, "freshness": "Current" })
                })
                .collect();
            let metadata = if name.is_empty() { json!({}) } else { json!({ "name": name }) };
            json!({ "metadata": metadata, "versions": group_versions })
        })
        .collect();

    json!({
        "kind": "APIGroupDiscoveryList", "apiVersion": format!("apidiscovery.k8s.io/{version}"), "metadata": {},
        "items": items,
    })
}

fn aggregated_resource(resource: &Resource) -> Value {
    let mut entry = json!({
        "resource": resource.plural,
        "responseKind": GroupVersionKind::new(resource.group, resource.version, resource.kind).to_json(),
        "scope": if resource.namespaced { "Namespaced" } else { "Cluster" },
        "singularResource": resource.singular,
        "verbs": resource.verbs,
    });

    if !resource.short_names.is_empty() {
        entry["shortNames"] = resource.short_names.into();
    }
    if !resource.categories.is_empty() {
        entry["categories"] = resource.categories.into();
    }
    if !resource.subresources.is_empty() {
        entry["subresources"] = resource
            .subresources
            .iter()
            .map(|subresource| json!({ "subresource": subresource.name, "responseKind": subresource.response.to_json(), "verbs": subresource.verbs }))
            .collect();
    }

    entry
}
