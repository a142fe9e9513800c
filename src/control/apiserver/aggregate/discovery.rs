//! Discovery for aggregated APIs.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kube-aggregator/pkg/apiserver/handler_discovery.go`.

use super::{Aggregator, ApiService};
use crate::derived::ByName;
use crate::http::Handler;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};
use std::collections::BTreeMap;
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

    /// The `APIResourceList` of each APIService whose server responds, by its name.
    pub(crate) async fn resource_lists(
        &self,
        handler: &Handler,
        services: &ByName<ApiService>,
    ) -> BTreeMap<String, Arc<Value>> {
        let requests = services.values().map(|service| async move {
            let list = self.resources(handler, service).await.ok()?;
            Some((service.name.clone(), list))
        });

        futures::future::join_all(requests).await.into_iter().flatten().collect()
    }
}

impl ApiService {
    /// The `APIVersionDiscovery` for its server's `APIResourceList`. Without one, the version is marked stale.
    pub(crate) fn version_discovery(&self, resource_list: Option<&Value>) -> Value {
        match resource_list {
            Some(list) => json!({ "version": self.version, "freshness": "Current", "resources": entries(self, list) }),
            None => json!({ "version": self.version, "freshness": "Stale", "resources": [] }),
        }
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
