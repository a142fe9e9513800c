//! Discovery for aggregated APIs.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kube-aggregator/pkg/apiserver/handler_discovery.go`.

use super::priority::sort_groups;
use super::{Aggregator, ApiService};
use crate::http::Handler;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};

const DISCOVERY_TTL: Duration = Duration::from_secs(60);

impl Aggregator {
    /// The `APIResourceList` of a group and version.
    ///
    /// # Errors
    /// The APIService is not available, or its server cannot be reached.
    async fn resources(&self, handler: &Handler, service: &ApiService) -> Result<Arc<Value>, Status> {
        service.ensure_available()?;

        if let Some((fetched_at, cached)) = self.discovered.lock().get(&service.name)
            && fetched_at.elapsed() < DISCOVERY_TTL
        {
            return Ok(cached.clone());
        }

        let path = format!("/apis/{}/{}", service.group, service.version);
        let list = Arc::new(service.document(&handler.api, &handler.nodes, &path).await?);

        let mut discovered = self.discovered.lock();
        discovered.retain(|_, (fetched_at, _)| fetched_at.elapsed() < DISCOVERY_TTL);
        discovered.insert(service.name.clone(), (Instant::now(), list.clone()));
        Ok(list)
    }

    /// Adds the aggregated groups to an `APIGroupList`, and sorts it by priority.
    pub(crate) fn add_groups(&self, handler: &Handler, list: &mut Value) {
        let services = self.all(&handler.api.store().view());
        let Some(groups) = list.get_mut("groups").and_then(Value::as_array_mut) else { return };
        for service in services.values() {
            let version = json!({
                "groupVersion": format!("{}/{}", service.group, service.version), "version": service.version,
            });
            match groups.iter_mut().find(|group| group.text("name") == service.group) {
                Some(group) => set_version(group, version),
                None => groups.push(json!({ "name": service.group, "versions": [version] })),
            }
        }

        sort_groups(groups, "name", &services);
        for group in groups {
            group["preferredVersion"] = group["versions"][0].clone();
        }
    }

    /// An `APIGroup` with both its local and its aggregated versions.
    pub(crate) fn group(&self, handler: &Handler, local: Option<Value>, name: &str) -> Option<Value> {
        let mut list = json!({ "groups": Vec::from_iter(local) });
        self.add_groups(handler, &mut list);
        let mut group = list["groups"].as_array_mut()?.iter_mut().find(|group| group.text("name") == name)?.take();
        group["kind"] = "APIGroup".into();
        group["apiVersion"] = "v1".into();
        Some(group)
    }

    /// Adds the aggregated groups to an `APIGroupDiscoveryList`, and sorts it by priority. Versions whose server does
    /// not respond are marked stale.
    pub(crate) async fn add_discovery(&self, handler: &Handler, list: &mut Value) {
        let services = self.all(&handler.api.store().view());
        let requests =
            services.values().map(|service| async move { (service, self.resources(handler, service).await) });
        let responses = futures::future::join_all(requests).await;
        let Some(groups) = list.get_mut("items").and_then(Value::as_array_mut) else { return };
        for (service, resources) in responses {
            let version = match resources {
                Ok(list) => json!({
                    "version": service.version, "freshness": "Current", "resources": entries(service, &list),
                }),
                Err(_) => json!({ "version": service.version, "freshness": "Stale", "resources": [] }),
            };
            match groups.iter_mut().find(|group| group.text("metadata.name") == service.group) {
                Some(group) => set_version(group, version),
                None => groups.push(json!({ "metadata": { "name": service.group }, "versions": [version] })),
            }
        }

        sort_groups(groups, "metadata.name", &services);
    }
}

/// Adds a version to a group's list, in place of a local one with the same name.
fn set_version(group: &mut Value, version: Value) {
    let Some(versions) = group["versions"].as_array_mut() else { return };
    match versions.iter_mut().find(|local| local.text("version") == version.text("version")) {
        Some(local) => *local = version,
        None => versions.push(version),
    }
}

/// The resources of an `APIResourceList` in the aggregated form.
fn entries(service: &ApiService, list: &Value) -> Vec<Value> {
    let kind = |resource: &Value| {
        let group = if resource.text("group").is_empty() { &service.group } else { resource.text("group") };
        let version = if resource.text("version").is_empty() { &service.version } else { resource.text("version") };
        json!({ "group": group, "version": version, "kind": resource.text("kind") })
    };

    let all = list.list("resources");
    let main = all.iter().filter(|resource| !resource.text("name").contains('/'));
    main.map(|resource| {
        let name = resource.text("name");
        let subresources = all.iter().filter_map(|subresource| Some((subresource.text("name").strip_prefix(name)?.strip_prefix('/')?, subresource)));
        let subresources: Vec<Value> = subresources
            .map(|(name, subresource)| json!({ "subresource": name, "responseKind": kind(subresource), "verbs": subresource["verbs"] }))
            .collect();

        let mut entry = json!({
            "resource": name, "responseKind": kind(resource), "verbs": resource["verbs"], "singularResource": resource.text("singularName"),
            "scope": if resource.flag("namespaced") { "Namespaced" } else { "Cluster" },
        });
        for field in ["shortNames", "categories"] {
            if !resource.list(field).is_empty() {
                entry[field] = resource[field].clone();
            }
        }
        if !subresources.is_empty() {
            entry["subresources"] = subresources.into();
        }

        entry
    })
    .collect()
}
