//! The application under test: its manifests, and the pods that faults may target.

use super::fault_disks;
use super::inventory::{Inventory, OwnedPod, text};
use super::kinds::FaultKind;
use super::scenario::Targets;
use anyhow::Context;
use raftsman_apimachinery::selector::Selector;
use raftsman_cli::apply::apply_text;
use raftsman_cli::manifest;
use raftsman_cli::resources::Catalog;
use raftsman_client::connect::Cluster;
use serde_json::Value;

/// A pod is a target if it meets every restriction that is present.
#[derive(Default)]
pub struct Application {
    namespaces: Vec<String>,
    selector: Option<Selector>,
    /// UIDs of the objects that own the targets.
    owners: Option<Vec<String>>,
}

impl Application {
    /// `objects` are those of the manifests; `None` without manifests.
    pub async fn resolve(targets: &Targets, objects: Option<&[Value]>, inventory: &Inventory) -> anyhow::Result<Self> {
        let mut workloads = Vec::new();
        for workload in &targets.workloads {
            workloads.push(inventory.read(workload).await?);
        }
        let objects = if workloads.is_empty() { objects } else { Some(workloads.as_slice()) };
        let uid = |object: &Value| text(&object["metadata"]["uid"]).to_owned();
        let owners: Option<Vec<String>> = objects.map(|objects| objects.iter().map(uid).collect());

        let selector = targets.selector.as_deref().map(Selector::parse).transpose()?;
        let mut namespaces = targets.namespaces.clone();
        if namespaces.is_empty() && owners.is_none() && selector.is_some() {
            namespaces.push(inventory.namespace.clone());
        }

        Ok(Self { namespaces, selector, owners })
    }

    /// The namespace to list pods in; `None` for all.
    pub fn namespace(&self) -> Option<&str> {
        self.namespaces.first().filter(|_| self.namespaces.len() == 1).map(String::as_str)
    }

    pub fn includes(&self, pod: &OwnedPod) -> bool {
        let is_in_namespace = match self.namespaces.as_slice() {
            [] => pod.namespace() != "kube-system",
            namespaces => namespaces.iter().any(|namespace| namespace == pod.namespace()),
        };

        is_in_namespace
            && self.selector.as_ref().is_none_or(|selector| selector.matches_object(&pod.object))
            && self.owners.as_ref().is_none_or(|owners| owners.iter().any(|uid| pod.belongs_to(uid)))
    }
}

/// Applies the manifests, prepared for these faults, and returns their objects.
pub async fn apply(api: &Cluster, files: &[String], kinds: &[FaultKind]) -> anyhow::Result<Vec<Value>> {
    let needs_disks = kinds.iter().any(|kind| kind.needs_disk());
    let mut objects = Vec::new();
    for file in files {
        let manifests = fault_disks::annotate(api, file, &read_manifest(file)?, needs_disks).await?;
        let applied = apply_text(api, file, &manifests).await?;
        objects.extend(applied.into_iter().map(|outcome| outcome.value));
    }
    Ok(objects)
}

/// Returns those objects of the manifests that exist, and prints the others.
pub async fn read_existing(api: &Cluster, files: &[String]) -> anyhow::Result<Vec<Value>> {
    let catalog = Catalog::fetch(api).await?;
    let mut objects = Vec::new();
    let mut missing = Vec::new();

    for file in files {
        for document in manifest::parse(file, &read_manifest(file)?) {
            let document = document?;
            let namespace = document.namespace.as_deref().unwrap_or(api.namespace());
            if let Ok(resource) = catalog.find_by_kind(&document.api_version, &document.kind) {
                match api.read(&resource.object_path(namespace, &document.name)).await {
                    Ok(object) => {
                        objects.push(object);
                        continue;
                    }
                    Err(error) if error.code() == Some(404) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            missing.push(format!("{} {}", document.kind, document.name));
        }
    }

    if !missing.is_empty() {
        raftsman_client::outln!("would create {}", missing.join(", "));
        raftsman_client::outln!("faults could hit the new pods too; only running pods are listed below");
    }
    Ok(objects)
}

fn read_manifest(file: &str) -> anyhow::Result<String> {
    match file {
        "-" => std::io::read_to_string(std::io::stdin()),
        file => std::fs::read_to_string(file),
    }
    .with_context(|| format!("-f {file}"))
}

#[cfg(test)]
mod tests {
    use super::super::inventory::test_pod;
    use super::*;

    #[test]
    fn a_target_meets_every_restriction() {
        let includes = |namespace: &str, selector: &str, owners: &[&str]| {
            let application = Application {
                namespaces: vec![namespace.to_owned()],
                selector: Some(Selector::parse(selector).unwrap()),
                owners: Some(owners.iter().map(|uid| (*uid).to_owned()).collect()),
            };
            application.includes(&test_pod("web", "web-1", "n1"))
        };

        assert!(includes("shop", "app=web", &["web"]));
        assert!(!includes("other", "app=web", &["web"]));
        assert!(!includes("shop", "app=db", &["web"]));
        assert!(!includes("shop", "app=web", &["db"]));
        assert!(!includes("shop", "app=web", &[]));
    }
}
