//! `raftsman check --tenants`: what a namespace can still reach or exhaust. It only reads objects.

mod findings;
#[cfg(test)]
mod tests;

use anyhow::Context;
use findings::{Inventory, Section};
use raftsman_apimachinery::value::At;
use raftsman_client::connect::Cluster;
use raftsman_client::outln;
use raftsman_client::output::escape;
use std::process::ExitCode;

/// Prints the report. The exit code says whether nothing is open beyond what all tenants share.
pub(super) async fn run(cluster: &Cluster) -> anyhow::Result<ExitCode> {
    let inventory = read_inventory(cluster).await?;
    let sections = inventory.sections();

    outln!("Namespace {}", escape(cluster.namespace()));
    for Section { topic, gaps } in &sections {
        outln!("{:8}{topic}", if gaps.is_empty() { "ok" } else { "OPEN" });
        for gap in gaps {
            outln!("          {}", escape(gap));
        }
    }
    for shared in inventory.shared() {
        outln!("shared  {}", escape(&shared));
    }

    let is_confined = sections.iter().all(|section| section.gaps.is_empty());
    Ok(if is_confined { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn read_inventory(cluster: &Cluster) -> anyhow::Result<Inventory> {
    let read = async |path: &str| cluster.read(path).await.with_context(|| format!("failed to read {path}"));
    let list = async |path: &str| read(path).await.map(|list| list.list("items").to_vec());
    let own = format!("namespaces/{}", crate::resources::escape(cluster.namespace()));

    let mut bindings = list("/apis/rbac.authorization.k8s.io/v1/rolebindings").await?;
    bindings.extend(list("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings").await?);

    Ok(Inventory {
        namespace: read(&format!("/api/v1/{own}")).await?,
        pods: list(&format!("/api/v1/{own}/pods")).await?,
        services: list(&format!("/api/v1/{own}/services")).await?,
        quotas: list(&format!("/api/v1/{own}/resourcequotas")).await?,
        limit_ranges: list(&format!("/api/v1/{own}/limitranges")).await?,
        endpoint_slices: list(&format!("/apis/discovery.k8s.io/v1/{own}/endpointslices")).await?,
        namespaces: list("/api/v1/namespaces").await?,
        nodes: list("/api/v1/nodes").await?,
        ingresses: list("/apis/networking.k8s.io/v1/ingresses").await?,
        policies: list("/apis/networking.k8s.io/v1/networkpolicies").await?,
        priority_classes: list("/apis/scheduling.k8s.io/v1/priorityclasses").await?,
        storage_classes: list("/apis/storage.k8s.io/v1/storageclasses").await?,
        bindings,
    })
}
