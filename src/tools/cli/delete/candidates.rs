//! Finds the objects to delete: by name, by label or field selector, or from manifests.

use crate::delete::DeleteOptions;
use crate::resources::{Catalog, Resource, Selection, parse_arguments, query, select_from_manifests};
use anyhow::bail;
use raftsman_client::connect::Cluster;
use raftsman_client::output::ErrorReporter;

/// An object to delete.
pub(super) struct Candidate {
    pub(super) resource: Resource,
    pub(super) namespace: String,
    pub(super) name: String,
    /// Set for objects found in a list. `None` means whichever object has the name.
    pub(super) uid: Option<String>,
}

pub(super) async fn find_candidates(
    cluster: &Cluster,
    catalog: &Catalog,
    options: &DeleteOptions,
    errors: &mut ErrorReporter,
) -> anyhow::Result<Vec<Candidate>> {
    let selections = if options.sources.is_specified() {
        select_from_manifests(&options.sources, options.selector.as_deref(), catalog, cluster, &options.target, errors)?
    } else {
        parse_arguments(catalog, &options.what)?
    };

    let by_selector_or_all = options.is_selective() || options.all;
    let mut all = Vec::new();
    for selection in selections {
        let has_names = !selection.names.is_empty();
        if !has_names && !by_selector_or_all {
            bail!(
                "specify which {}: names, -l SELECTOR, --field-selector SELECTOR, or --all",
                selection.resource.plural
            );
        }
        if has_names && by_selector_or_all && !options.sources.is_specified() {
            bail!("names cannot be combined with --selector, --field-selector or --all");
        }
        if has_names && options.all_namespaces && selection.resource.namespaced {
            bail!("an object cannot be deleted by name across namespaces: use --namespace, not --all-namespaces");
        }

        if has_names {
            let namespace = selection.namespace(cluster).to_owned();
            let Selection { resource, names, .. } = selection;
            all.extend(names.into_iter().map(|name| Candidate {
                resource: resource.clone(),
                namespace: namespace.clone(),
                name,
                uid: None,
            }));
            continue;
        }

        let scope = (!options.all_namespaces).then(|| cluster.namespace());
        let query =
            query(&[("labelSelector", options.selector.clone()), ("fieldSelector", options.field_selector.clone())]);
        let list = cluster.read(&format!("{}{query}", selection.resource.collection_path(scope))).await?;

        for item in list["items"].as_array().into_iter().flatten() {
            let text = |field: &str| item["metadata"][field].as_str().unwrap_or_default().to_owned();
            let name = text("name");
            let namespace = text("namespace");
            let uid = item["metadata"]["uid"].as_str().map(str::to_owned);
            all.push(Candidate { resource: selection.resource.clone(), namespace, name, uid });
        }
    }

    Ok(all)
}
