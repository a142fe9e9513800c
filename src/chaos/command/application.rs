//! The application under test: the objects of `-f`, and the pods that they own directly or indirectly.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use raftsman_cli::apply::Outcome;
use raftsman_cli::resources::Catalog;
use raftsman_client::connect::Cluster;
use std::collections::{BTreeMap, BTreeSet};

/// The owners of objects, by the object's UID.
type OwnerGraph = BTreeMap<String, Vec<OwnerReference>>;

#[derive(Default)]
pub struct Application {
    uids: BTreeSet<String>,
}

impl Application {
    pub fn add(&mut self, applied: &[Outcome]) {
        let uids = applied.iter().filter_map(|outcome| outcome.value["metadata"]["uid"].as_str());
        self.uids.extend(uids.map(str::to_owned));
    }

    /// Returns those of `pods` that the application owns.
    ///
    /// # Errors
    /// An API request fails.
    pub async fn select(&self, api: &Cluster, mut pods: Vec<Pod>) -> anyhow::Result<Vec<Pod>> {
        let catalog = Catalog::fetch(api).await?;
        let mut graph = OwnerGraph::new();

        for pod in &pods {
            let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
            let mut pending = pod.metadata.owner_references.clone().unwrap_or_default();
            while let Some(owner) = pending.pop() {
                if self.uids.contains(&owner.uid) || graph.contains_key(&owner.uid) {
                    continue;
                }

                let owners = read_owners(api, &catalog, namespace, &owner).await?;
                pending.extend_from_slice(&owners);
                graph.insert(owner.uid, owners);
            }
        }

        pods.retain(|pod| self.owns(pod, &graph));
        Ok(pods)
    }

    fn owns(&self, pod: &Pod, graph: &OwnerGraph) -> bool {
        let mut pending: Vec<&OwnerReference> = pod.metadata.owner_references.iter().flatten().collect();
        let mut visited = BTreeSet::new();

        while let Some(owner) = pending.pop() {
            if self.uids.contains(&owner.uid) {
                return true;
            }
            if visited.insert(&owner.uid) {
                pending.extend(graph.get(&owner.uid).into_iter().flatten());
            }
        }

        false
    }
}

/// An object that is gone, or that the user may not read, has no known owners.
async fn read_owners(
    api: &Cluster,
    catalog: &Catalog,
    namespace: &str,
    reference: &OwnerReference,
) -> anyhow::Result<Vec<OwnerReference>> {
    let Ok(resource) = catalog.find_by_kind(&reference.api_version, &reference.kind) else {
        return Ok(Vec::new());
    };
    let object = match api.read(&resource.object_path(namespace, &reference.name)).await {
        Ok(object) => object,
        Err(error) if matches!(error.code(), Some(403 | 404)) => return Ok(Vec::new()),
        Err(error) => return Err(error.into()),
    };

    let metadata = &object["metadata"];
    if metadata["uid"].as_str() != Some(reference.uid.as_str()) {
        return Ok(Vec::new());
    }

    let owners = metadata["ownerReferences"].as_array().into_iter().flatten();
    Ok(owners.filter_map(parse_reference).collect())
}

fn parse_reference(owner: &serde_json::Value) -> Option<OwnerReference> {
    let field = |name: &str| owner[name].as_str().map(str::to_owned);

    Some(OwnerReference {
        api_version: field("apiVersion")?,
        kind: field("kind")?,
        name: field("name")?,
        uid: field("uid")?,
        ..OwnerReference::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owns_only_pods_that_descend_from_its_objects() {
        let owned_by = |uid: &str| vec![OwnerReference { uid: uid.to_owned(), ..OwnerReference::default() }];
        let edges = [("web-1", "web"), ("other-1", "other"), ("cycle", "cycle")];
        let graph = OwnerGraph::from(edges.map(|(uid, owner)| (uid.to_owned(), owned_by(owner))));
        let application = Application { uids: BTreeSet::from(["web".to_owned()]) };

        for (owner, expected) in [("web", true), ("web-1", true), ("other-1", false), ("cycle", false)] {
            let mut pod = Pod::default();
            pod.metadata.owner_references = Some(owned_by(owner));
            assert_eq!(application.owns(&pod, &graph), expected, "{owner}");
        }
    }
}
