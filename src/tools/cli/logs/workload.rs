//! Resolves the `TYPE/NAME` of a search to the pods that it stands for without one.

use crate::pods::selector_of;
use crate::resources::{Catalog, parse_arguments};
use anyhow::{Context as _, ensure};
use raftsman_client::connect::Cluster;
use raftsman_logs::search::{Query, controller_kind};

/// Retained logs name a pod's controller. Any other object, such as a Service, is replaced by its selector.
pub(super) async fn resolve(cluster: &Cluster, query: Query) -> anyhow::Result<Query> {
    let argument = query.workload.clone().unwrap_or_default();
    let Some((typed_kind, name)) = argument.split_once('/') else { return Ok(query) };
    if let Some(kind) = controller_kind(typed_kind) {
        return Ok(Query { workload: Some(format!("{kind}/{name}")), ..query });
    }

    let catalog = Catalog::fetch(cluster).await?;
    let selections = match parse_arguments(&catalog, std::slice::from_ref(&argument)) {
        // The CRD may be gone, in which case only its logs show that the kind existed.
        Err(_) if !query.follow => return Ok(Query { workload: Some(argument.to_ascii_lowercase()), ..query }),
        selections => selections?,
    };
    let resource = &selections.first().with_context(|| format!("{argument}: no resource specified"))?.resource;
    if resource.kind == "Pod" {
        return Ok(Query { workload: None, pod: Some(name.to_owned()), ..query });
    }

    let is_service = resource.kind == "Service";
    let selector = match &query.namespace {
        Some(namespace) => match cluster.read(&resource.object_path(namespace, name)).await {
            Err(error) if !is_service && matches!(error.code(), Some(403 | 404)) => None,
            object => selector_of(&object?),
        },
        None => None,
    };
    let Some(mut selector) = selector else {
        ensure!(
            !is_service,
            "{argument}: a Service needs a pod selector, and cannot be combined with --all-namespaces"
        );
        return Ok(Query { workload: Some(format!("{}/{name}", resource.kind)), ..query });
    };

    if let Some(given) = &query.label_selector {
        selector = format!("{selector},{given}");
    }
    Ok(Query { workload: None, label_selector: Some(selector), ..query })
}
