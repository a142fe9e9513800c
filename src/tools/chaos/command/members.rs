//! The clusters that `cluster-loss` and `cluster-cut` target. A hub holds no member's credentials, so each is reached
//! through its own local directory or kubeconfig context.

use super::hosts::HostAccess;
use super::via::{Template, Via};
use anyhow::{Context, bail, ensure};
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::Target;
use raftsman_federation::membership;
use raftsman_federation::model::NAMESPACE;
use raftsman_local::command::wait::items;
use raftsman_local::command::{cluster_dir, wait};
use raftsman_local::plan::LocalCluster;
use std::path::Path;

pub struct MemberCluster {
    pub name: String,
    pub api: Cluster,
    pub access: HostAccess,
}

/// Opens the named local clusters, or without names the local members of which `selected` is the hub.
pub async fn open_local(
    names: &[String],
    selected: &LocalCluster,
    api: &Cluster,
) -> anyhow::Result<Vec<MemberCluster>> {
    let siblings = selected.dir.parent().map(cluster_dir::list_in).unwrap_or_default();
    let clusters = if names.is_empty() {
        members_among(&siblings, &member_ids(api).await?, selected)?
    } else {
        names.iter().map(|name| find(&siblings, name)).collect::<anyhow::Result<_>>()?
    };

    let mut members = Vec::new();
    for cluster in clusters {
        let name = cluster.name.clone();
        let cluster = cluster.without_pending();
        let api = wait::client(&cluster).await.with_context(|| format!("cluster {name}"))?;
        // Reverting a fault would start a cluster that was stopped on purpose.
        api.read("/version").await.with_context(|| format!("cluster {name} does not respond; start it first"))?;
        members.push(MemberCluster { name, api, access: HostAccess::Local(Box::new(cluster)) });
    }

    Ok(members)
}

/// Opens the named kubeconfig contexts, and checks that `--via` reaches each of their hosts.
pub async fn open_remote(
    contexts: &[String],
    kubeconfig: Option<&Path>,
    template: &Template,
) -> anyhow::Result<Vec<MemberCluster>> {
    ensure!(!contexts.is_empty(), "with --via, name the kubeconfig context of each cluster to disrupt with --member");
    ensure!(
        template.uses_address(),
        "--via must contain {{address}}: hosts of different clusters may have the same name"
    );

    let mut members = Vec::new();
    for name in contexts {
        let target =
            Target { kubeconfig: kubeconfig.map(Path::to_owned), context: Some(name.clone()), ..Target::default() };
        let api = Cluster::open(&target).await.with_context(|| format!("--member {name}"))?;
        let via = Via::open(template, &api).await.with_context(|| format!("--member {name}"))?;
        members.push(MemberCluster { name: name.clone(), api, access: HostAccess::Via(via) });
    }

    Ok(members)
}

async fn member_ids(hub: &Cluster) -> anyhow::Result<Vec<String>> {
    let path = format!("/apis/multicluster.x-k8s.io/v1alpha1/namespaces/{NAMESPACE}/clusterprofiles");
    let profiles =
        hub.read(&path).await.context("cannot list the members of a federation; select its hub, or pass --member")?;
    Ok(items(&profiles).filter_map(membership::Member::from_profile).map(|member| member.cluster_id).collect())
}

/// Matches by ID, because an unrelated local cluster may have the name of a remote member.
fn members_among<'a>(
    clusters: &'a [LocalCluster],
    member_ids: &[String],
    hub: &LocalCluster,
) -> anyhow::Result<Vec<&'a LocalCluster>> {
    let is_target =
        |cluster: &&LocalCluster| cluster.cluster_id != hub.cluster_id && member_ids.contains(&cluster.cluster_id);
    let mut members: Vec<&LocalCluster> = clusters.iter().filter(is_target).collect();
    if members.is_empty() {
        bail!(
            "cluster {} is not the hub of any other cluster on this machine; select the hub, or pass --member",
            hub.name
        );
    }

    // The same seed must select the same clusters.
    members.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(members)
}

fn find<'a>(clusters: &'a [LocalCluster], name: &str) -> anyhow::Result<&'a LocalCluster> {
    clusters.iter().find(|cluster| cluster.name == name).with_context(|| {
        format!("--member {name}: there is no local cluster of that name; for a remote cluster, also pass --via")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_local::plan::choose_ranges;

    #[test]
    fn only_the_hubs_other_members_are_default_targets() {
        let plan = |name: &str| {
            let ranges = choose_ranges(&[]).unwrap();
            LocalCluster::plan(name, &Path::new("/x").join(name), &format!("id-{name}"), ranges, 1, 1).unwrap()
        };
        let clusters = ["us", "hub", "unrelated", "eu"].map(plan);
        let ids = ["id-hub", "id-us", "id-eu", "id-remote"].map(str::to_owned);
        let members = members_among(&clusters, &ids, &clusters[1]).unwrap();
        assert_eq!(members.iter().map(|cluster| cluster.name.as_str()).collect::<Vec<_>>(), ["eu", "us"]);
        assert!(members_among(&clusters, &ids[..1], &clusters[1]).is_err());
        assert!(find(&clusters, "../hub").is_err());
    }
}
