//! What is served: the old lists and the aggregated form, both from the kinds of the moment.

use super::components;
use crate::usage;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_api::kind::{KindInfo, Strategy, Subresource};
use raftsman_api::registry::Kinds;
use raftsman_api::reviews::REVIEWS;
use raftsman_api::version::Priority;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;

const VERBS: &[&str] = &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];
const WITHOUT_COLLECTION: &[&str] = &["create", "delete", "get", "list", "patch", "update", "watch"];

/// A served part of a resource.
struct Part {
    name: &'static str,
    kind: (&'static str, &'static str, &'static str),
    verbs: &'static [&'static str],
}

/// A served resource.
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
    parts: Vec<Part>,
}

fn part(info: &KindInfo, part: Subresource) -> Part {
    let own = (info.group, info.version, info.kind);
    let (kind, verbs): (_, &[&str]) = match part {
        Subresource::Status | Subresource::EphemeralContainers | Subresource::Resize | Subresource::Approval => {
            (own, &["get", "patch", "update"])
        }
        Subresource::Scale => (("autoscaling", "v1", "Scale"), &["get", "patch", "update"]),
        Subresource::Binding => (("", "v1", "Binding"), &["create"]),
        Subresource::Eviction => (("policy", "v1", "Eviction"), &["create"]),
        Subresource::Log => (own, &["get"]),
        Subresource::Exec => (("", "v1", "PodExecOptions"), &["create", "get"]),
        Subresource::Attach => (("", "v1", "PodAttachOptions"), &["create", "get"]),
        Subresource::PortForward => (("", "v1", "PodPortForwardOptions"), &["create", "get"]),
        Subresource::Proxy => (("", "v1", info.proxy_options()), &["create", "delete", "get", "patch", "update"]),
        Subresource::Finalize => (own, &["update"]),
        Subresource::Token => (("authentication.k8s.io", "v1", "TokenRequest"), &["create"]),
    };
    Part { name: part.path(), kind, verbs }
}

/// Many objects of the kind can be deleted in one request. With a namespace goes everything in it: they are named one by one.
pub(crate) fn deletes_collection(info: &KindInfo) -> bool {
    !(info.group.is_empty() && info.plural == "namespaces")
}

fn review(group: &'static str, kind: &'static str, plural: &'static str, singular: &'static str) -> Resource {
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
        parts: Vec::new(),
    }
}

fn resources(kinds: &Kinds) -> Vec<Resource> {
    let mut all: Vec<Resource> = kinds
        .all()
        .iter()
        .map(|strategy| {
            let info = strategy.info();
            let parts = info.subresources.iter().copied();
            Resource {
                group: info.group,
                version: info.version,
                kind: info.kind,
                plural: info.plural,
                singular: info.singular,
                short_names: info.short_names,
                categories: info.categories,
                namespaced: info.namespaced,
                verbs: if deletes_collection(info) { VERBS } else { WITHOUT_COLLECTION },
                parts: parts.map(|one| part(info, one)).collect(),
            }
        })
        .collect();
    let bindings = Resource { namespaced: true, ..review("", "Binding", "bindings", "binding") };
    all.push(bindings);
    let components = review("", "ComponentStatus", components::PLURAL, "componentstatus");
    all.push(Resource { short_names: &["cs"], verbs: &["get", "list"], ..components });
    for one in REVIEWS {
        all.push(Resource { namespaced: one.namespaced, ..review(one.group, one.kind, one.plural, one.singular) });
    }
    for (kind, plural, namespaced) in [("NodeMetrics", "nodes", false), ("PodMetrics", "pods", true)] {
        let verbs: &[&str] = &["get", "list"];
        let created = review(usage::GROUP, kind, plural, "");
        all.push(Resource { version: usage::VERSION, namespaced, verbs, ..created });
    }
    // `kubectl get all` prints kinds in this order.
    all.sort_by_key(|one| one.plural);
    all
}

/// Changes with the version in which a kind is stored: who migrates stored objects looks at it.
fn storage_hash(kind: &dyn Strategy) -> String {
    let info = kind.stored_as().map_or(kind.info(), |stored| stored.info());
    let sum = Sha256::digest(format!("{}/{}/{}", info.group, info.version, info.kind));
    STANDARD.encode(sum.get(..8).unwrap_or_default())
}

/// Named groups and their versions, each group's best first. Each has resources: clients keep no discovery that holds an empty group.
fn groups(all: &[Resource]) -> Vec<(&'static str, &'static str)> {
    let named = all.iter().filter(|one| !one.group.is_empty());
    let ordered: BTreeSet<_> = named.map(|one| (one.group, Priority::of(one.version), one.version)).collect();
    ordered.into_iter().map(|(group, _, version)| (group, version)).collect()
}

/// Groups with their versions, the core group among them, but for that of usage: who brings a server of metrics names it.
pub fn own_versions(kinds: &Kinds) -> BTreeSet<(&'static str, &'static str)> {
    resources(kinds).iter().map(|one| (one.group, one.version)).filter(|(group, _)| *group != usage::GROUP).collect()
}

fn group_json(all: &[Resource], group: &str) -> Value {
    let versions: Vec<Value> = groups(all)
        .into_iter()
        .filter(|(own, _)| *own == group)
        .map(|(group, version)| json!({ "groupVersion": format!("{group}/{version}"), "version": version }))
        .collect();
    let preferred = versions.first().cloned().unwrap_or_default();
    json!({ "name": group, "versions": versions, "preferredVersion": preferred })
}

/// `/api`.
pub(crate) fn core_versions(address: &str) -> Value {
    json!({
        "kind": "APIVersions", "versions": ["v1"],
        "serverAddressByClientCIDRs": [{ "clientCIDR": "0.0.0.0/0", "serverAddress": address }],
    })
}

/// `/apis`.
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
    for one in resources(kinds).into_iter().filter(|one| one.group == group && one.version == version) {
        let mut entry = json!({
            "name": one.plural, "singularName": one.singular, "namespaced": one.namespaced, "kind": one.kind,
            "verbs": one.verbs,
        });
        if !one.short_names.is_empty() {
            entry["shortNames"] = one.short_names.into();
        }
        if !one.categories.is_empty() {
            entry["categories"] = one.categories.into();
        }
        if let Some(kind) = kinds.by_resource(group, version, one.plural) {
            entry["storageVersionHash"] = storage_hash(&**kind).into();
        }
        list.push(entry);
        for part in one.parts {
            let mut entry = json!({
                "name": format!("{}/{}", one.plural, part.name), "singularName": "", "namespaced": one.namespaced,
                "kind": part.kind.2, "verbs": part.verbs,
            });
            if (part.kind.0, part.kind.1) != (group, version) {
                entry["group"] = part.kind.0.into();
                entry["version"] = part.kind.1.into();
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
            let of_group: Vec<Value> = versions
                .iter()
                .filter(|(group, _)| *group == name)
                .map(|(group, version)| {
                    let own = all.iter().filter(|one| one.group == *group && one.version == *version);
                    let resources: Vec<Value> = own.map(aggregated_resource).collect();
                    json!({ "version": version, "resources": resources, "freshness": "Current" })
                })
                .collect();
            let metadata = if name.is_empty() { json!({}) } else { json!({ "name": name }) };
            json!({ "metadata": metadata, "versions": of_group })
        })
        .collect();
    json!({
        "kind": "APIGroupDiscoveryList", "apiVersion": format!("apidiscovery.k8s.io/{version}"), "metadata": {},
        "items": items,
    })
}

fn aggregated_resource(one: &Resource) -> Value {
    let kind = |(group, version, kind): (&str, &str, &str)| json!({ "group": group, "version": version, "kind": kind });
    let mut entry = json!({
        "resource": one.plural,
        "responseKind": kind((one.group, one.version, one.kind)),
        "scope": if one.namespaced { "Namespaced" } else { "Cluster" },
        "singularResource": one.singular,
        "verbs": one.verbs,
    });
    if !one.short_names.is_empty() {
        entry["shortNames"] = one.short_names.into();
    }
    if !one.categories.is_empty() {
        entry["categories"] = one.categories.into();
    }
    if !one.parts.is_empty() {
        entry["subresources"] = one
            .parts
            .iter()
            .map(|part| json!({ "subresource": part.name, "responseKind": kind(part.kind), "verbs": part.verbs }))
            .collect();
    }
    entry
}
