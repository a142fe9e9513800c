//! The entry of each local resource in discovery, in the legacy and the aggregated form.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/endpoints/discovery/version.go` and
//! `staging/src/k8s.io/apiserver/pkg/endpoints/discovery/aggregated/handler.go`.

use crate::http::components;
use crate::usage;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_resources::kind::{KindInfo, Strategy, Subresource};
use raftsman_resources::registry::{self, Kinds};
use raftsman_resources::reviews::REVIEWS;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::sync::LazyLock;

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
    /// `None` for a resource that is not stored.
    storage_hash: Option<String>,
}

/// A resource in discovery, as JSON.
pub(super) struct DiscoveryEntry {
    pub group: &'static str,
    pub version: &'static str,
    pub plural: &'static str,
    /// The `APIResource` of the resource and of each subresource, separated by commas.
    pub legacy: String,
    /// The `APIResourceDiscovery`.
    pub aggregated: String,
}

impl DiscoveryEntry {
    fn new(resource: &Resource) -> Self {
        let legacy: Vec<String> = legacy_resources(resource).iter().map(Value::to_string).collect();

        Self {
            group: resource.group,
            version: resource.version,
            plural: resource.plural,
            legacy: legacy.join(","),
            aggregated: aggregated_resource(resource).to_string(),
        }
    }

    pub(super) fn of_kind(kind: &dyn Strategy) -> Self {
        let info = kind.info();

        Self::new(&Resource {
            group: info.group,
            version: info.version,
            kind: info.kind,
            plural: info.plural,
            singular: info.singular,
            short_names: info.short_names,
            categories: info.categories,
            namespaced: info.namespaced,
            verbs: if supports_delete_collection(info) { VERBS } else { VERBS_WITHOUT_DELETE_COLLECTION },
            subresources: info.subresources.iter().map(|subresource| subresource_info(info, *subresource)).collect(),
            storage_hash: Some(storage_hash(kind)),
        })
    }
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
        storage_hash: None,
    }
}

/// The resources that are served without a CRD.
pub(super) fn built_in() -> &'static [DiscoveryEntry] {
    static BUILT_IN: LazyLock<Vec<DiscoveryEntry>> = LazyLock::new(|| {
        let stored = registry::all().iter().map(|kind| DiscoveryEntry::of_kind(&**kind));
        stored.chain(unstored_resources().iter().map(DiscoveryEntry::new)).collect()
    });

    &BUILT_IN
}

pub(super) fn built_in_groups() -> BTreeSet<&'static str> {
    built_in().iter().map(|entry| entry.group).collect()
}

fn unstored_resources() -> Vec<Resource> {
    let bindings = Resource { namespaced: true, ..create_only("", "Binding", "bindings", "binding") };
    let components = create_only("", "ComponentStatus", components::PLURAL, "componentstatus");
    let mut all = vec![bindings, Resource { short_names: &["cs"], verbs: &["get", "list"], ..components }];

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

    all
}

/// `storageVersionHash`: changes with a kind's storage version. Storage migrators watch it.
fn storage_hash(kind: &dyn Strategy) -> String {
    let info = kind.stored_as().map_or(kind.info(), |stored| stored.info());
    let sum = Sha256::digest(format!("{}/{}/{}", info.group, info.version, info.kind));
    STANDARD.encode(sum.get(..8).unwrap_or_default())
}

/// The locally served groups and versions, including the core group. The metrics group is left out so that a metrics
/// server can register its own APIService.
pub fn local_group_versions(kinds: &Kinds) -> BTreeSet<(&'static str, &'static str)> {
    let built_in = built_in().iter().map(|entry| (entry.group, entry.version));
    let of_kinds = kinds.all().map(|kind| (kind.info().group, kind.info().version));

    built_in.chain(of_kinds).filter(|(group, _)| *group != usage::GROUP).collect()
}

fn legacy_resources(resource: &Resource) -> Vec<Value> {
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
    if let Some(hash) = &resource.storage_hash {
        entry["storageVersionHash"] = hash.as_str().into();
    }

    let mut list = vec![entry];
    for subresource in &resource.subresources {
        let mut entry = json!({
            "name": format!("{}/{}", resource.plural, subresource.name), "singularName": "", "namespaced": resource.namespaced,
            "kind": subresource.response.kind, "verbs": subresource.verbs,
        });
        if (subresource.response.group, subresource.response.version) != (resource.group, resource.version) {
            entry["group"] = subresource.response.group.into();
            entry["version"] = subresource.response.version.into();
        }
        list.push(entry);
    }

    list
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
