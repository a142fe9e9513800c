//! API discovery: aggregated, with a fallback to the legacy lists for servers that lack it.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/client-go/discovery/discovery_client.go`.

use crate::resources::Resource;
use anyhow::bail;
use raftsman_client::connect::{ClientError, Cluster};
use serde_json::Value;

const ACCEPT_AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";

/// All resources that the server serves, preferred versions first.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    pub resources: Vec<Resource>,
}

impl Catalog {
    pub async fn fetch(cluster: &Cluster) -> Result<Self, ClientError> {
        let (core, groups) =
            futures::try_join!(cluster.get("/api", ACCEPT_AGGREGATED), cluster.get("/apis", ACCEPT_AGGREGATED))?;

        let mut resources = Vec::new();
        for response in [core, groups] {
            if response["kind"] == "APIGroupDiscoveryList" {
                resources.extend(parse_aggregated(&response));
            } else {
                for ResourceList { path, group, version } in legacy_lists(&response) {
                    resources.extend(parse_resource_list(&cluster.read(&path).await?, &group, &version));
                }
            }
        }

        Ok(Self { resources })
    }

    /// Looks up a resource by plural, singular, short name or kind, optionally followed by `.group` or
    /// `.version.group`.
    pub fn find(&self, type_name: &str) -> anyhow::Result<&Resource> {
        let lower = type_name.to_lowercase();
        let (name, rest) = lower.split_once('.').unwrap_or((&lower, ""));
        let in_group = |resource: &&Resource| {
            rest.is_empty()
                || resource.group == rest
                || rest == format!("{}.{}", resource.version, resource.group)
                || (resource.group.is_empty() && rest == resource.version)
        };
        let matches = |resource: &Resource| {
            resource.plural == name
                || resource.singular == name
                || resource.short_names.iter().any(|short| short == name)
                || resource.kind.to_lowercase() == name
        };

        // A plural name takes precedence over another resource's short name.
        let plural = self.resources.iter().filter(in_group).find(|resource| resource.plural == name);
        match plural.or_else(|| self.resources.iter().filter(in_group).find(|resource| matches(resource))) {
            Some(resource) => Ok(resource),
            None => bail!("the server doesn't have a resource type {type_name:?}{}", self.suggestion(name)),
        }
    }

    /// Looks up a resource by a manifest's `apiVersion` and `kind`.
    pub fn find_by_kind(&self, api_version: &str, kind: &str) -> anyhow::Result<&Resource> {
        let exact_match = self.resources.iter().find(|r| r.kind == kind && r.api_version() == api_version);
        if let Some(resource) = exact_match {
            return Ok(resource);
        }

        let other_versions: Vec<String> =
            self.resources.iter().filter(|r| r.kind == kind).map(Resource::api_version).collect();
        if other_versions.is_empty() {
            bail!("kind: the server has no kind {kind:?}{}", self.suggestion(&kind.to_lowercase()));
        }
        bail!("apiVersion: kind {kind} is not in {api_version:?}; it is in {}", other_versions.join(", "))
    }

    /// The resources in a category.
    pub fn category(&self, name: &str) -> Vec<&Resource> {
        self.resources.iter().filter(|resource| resource.categories.iter().any(|category| category == name)).collect()
    }

    fn suggestion(&self, name: &str) -> String {
        let is_similar =
            |plural: &str| name.get(..4).is_some_and(|start| plural.starts_with(start) || plural.contains(name));
        let similar = self.resources.iter().find(|resource| is_similar(&resource.plural));
        similar.map(|resource| format!("; did you mean {}?", resource.plural)).unwrap_or_default()
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn texts(value: &Value) -> Vec<String> {
    value.as_array().into_iter().flatten().map(text).collect()
}

/// Parses an `APIGroupDiscoveryList` (apidiscovery.k8s.io/v2).
fn parse_aggregated(response: &Value) -> Vec<Resource> {
    let mut resources: Vec<Resource> = Vec::new();
    for group in response["items"].as_array().into_iter().flatten() {
        for version in group["versions"].as_array().into_iter().flatten() {
            for entry in version["resources"].as_array().into_iter().flatten() {
                resources.push(Resource {
                    group: text(&group["metadata"]["name"]),
                    version: text(&version["version"]),
                    plural: text(&entry["resource"]),
                    singular: text(&entry["singularResource"]),
                    short_names: texts(&entry["shortNames"]),
                    kind: text(&entry["responseKind"]["kind"]),
                    namespaced: entry["scope"] == "Namespaced",
                    verbs: texts(&entry["verbs"]),
                    categories: texts(&entry["categories"]),
                    subresources: entry["subresources"]
                        .as_array()
                        .into_iter()
                        .flatten()
                        .map(|sub| text(&sub["subresource"]))
                        .collect(),
                });
            }
        }
    }

    resources
}

/// Where the resources of a group's version are listed.
struct ResourceList {
    path: String,
    group: String,
    version: String,
}

/// The resource lists that an `APIVersions` or `APIGroupList` refers to.
fn legacy_lists(response: &Value) -> Vec<ResourceList> {
    let mut lists = Vec::new();

    for version in texts(&response["versions"]) {
        lists.push(ResourceList { path: format!("/api/{version}"), group: String::new(), version });
    }

    for group in response["groups"].as_array().into_iter().flatten() {
        for version in group["versions"].as_array().into_iter().flatten() {
            lists.push(ResourceList {
                path: format!("/apis/{}", text(&version["groupVersion"])),
                group: text(&group["name"]),
                version: text(&version["version"]),
            });
        }
    }

    lists
}

/// Parses an `APIResourceList`.
fn parse_resource_list(response: &Value, group: &str, version: &str) -> Vec<Resource> {
    let entries: Vec<&Value> = response["resources"].as_array().into_iter().flatten().collect();
    let mut resources = Vec::new();
    for entry in entries.iter().filter(|entry| !text(&entry["name"]).contains('/')) {
        let plural = text(&entry["name"]);
        let prefix = format!("{plural}/");
        resources.push(Resource {
            group: group.to_owned(),
            version: version.to_owned(),
            singular: text(&entry["singularName"]),
            short_names: texts(&entry["shortNames"]),
            kind: text(&entry["kind"]),
            namespaced: entry["namespaced"] == true,
            verbs: texts(&entry["verbs"]),
            categories: texts(&entry["categories"]),
            subresources: entries
                .iter()
                .filter_map(|other| Some(text(&other["name"]).strip_prefix(&prefix)?.to_owned()))
                .collect(),
            plural,
        });
    }

    resources
}
