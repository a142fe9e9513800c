//! The cluster under test: its API, its hosts, and the faults that it supports.

use super::aim::Topology;
use super::hosts::HostAccess;
use super::kinds::FaultKind;
use super::members::{self, MemberCluster};
use super::options::TestOptions;
use super::via::Via;
use super::zones;
use anyhow::{Context, bail, ensure};
use raftsman_cli::members::{MEMBERS_PATH, parse_members};
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::Target;
use raftsman_local::command::{ClusterFlags, ClusterLocation, Selection, cluster_dir, preflight, wait};
use raftsman_local::plan::LocalCluster;
use std::collections::BTreeMap;

pub struct Testbed {
    pub api: Cluster,
    pub access: HostAccess,
    /// By Raft ID. Empty if the user may not list the masters.
    pub master_names: BTreeMap<u64, String>,
    pub members: Vec<MemberCluster>,
    pub topology: Topology,
}

impl Testbed {
    /// Fails if one of the `requested` faults cannot reach its hosts.
    pub async fn open(flags: &ClusterFlags, options: &TestOptions, requested: &[FaultKind]) -> anyhow::Result<Self> {
        let loses_zone = requested.contains(&FaultKind::ZoneLoss);
        let loses_cluster = requested.iter().any(|kind| matches!(kind, FaultKind::ClusterLoss | FaultKind::ClusterCut));
        ensure!(loses_zone || options.zone.is_empty(), "--zone has no effect without --fault zone-loss");
        ensure!(
            loses_cluster || options.member.is_empty(),
            "--member has no effect without --fault cluster-loss or cluster-cut"
        );

        let (api, access) = connect(flags, options).await?;
        let is_api_only = matches!(access, HostAccess::ApiOnly);
        if is_api_only && let Some(kind) = requested.iter().find(|kind| !kind.needs_only_api()) {
            bail!(
                "--fault {}: the cluster is not on this machine; specify how to reach its hosts, as in --via 'ssh root@{{address}}'",
                kind.flag_name()
            );
        }

        let master_names: BTreeMap<u64, String> = match api.read(MEMBERS_PATH).await {
            Err(error) if is_api_only && error.code() == Some(403) => BTreeMap::new(),
            list => parse_members(&list?).into_iter().map(|row| (row.id, row.name)).collect(),
        };
        let members = match (&options.via, &access) {
            _ if !loses_cluster => Vec::new(),
            (Some(template), _) => members::open_remote(&options.member, flags.kubeconfig(), template).await?,
            (None, HostAccess::Local(cluster)) => members::open_local(&options.member, cluster, &api).await?,
            (None, _) => Vec::new(),
        };

        let mut topology = Topology {
            masters: master_names.values().cloned().collect(),
            nodes: access.nodes(),
            zones: Vec::new(),
            clusters: members.iter().map(|member: &MemberCluster| member.name.clone()).collect(),
        };
        if loses_zone {
            topology.zones = zones::select(&options.zone, &api.read("/api/v1/nodes").await?, &access.hosts())?;
        }

        Ok(Self { api, access, master_names, members, topology })
    }

    /// Whether the fault is worth injecting without being requested.
    pub fn supports(&self, kind: FaultKind) -> bool {
        let is_reachable = kind.needs_only_api() || !matches!(self.access, HostAccess::ApiOnly);
        // With fewer than three masters, losing one stops the cluster, which does not test the application.
        let needs_spare_master = matches!(kind, FaultKind::MasterLoss | FaultKind::LeaderTransfer);
        is_reachable && (!needs_spare_master || self.master_names.len() > 2)
    }

    /// Waits until every host of every cluster is ready.
    pub async fn wait_until_recovered(&self) -> anyhow::Result<()> {
        for member in &self.members {
            member.access.wait_until_ready(&member.api).await.with_context(|| format!("cluster {}", member.name))?;
        }
        self.access.wait_until_ready(&self.api).await
    }
}

async fn connect(flags: &ClusterFlags, options: &TestOptions) -> anyhow::Result<(Cluster, HostAccess)> {
    let local = match flags.resolve()? {
        Selection::Local(location) => Some(local_cluster(&location)?),
        Selection::Unspecified => Some(local_cluster(&ClusterLocation::default_cluster())?),
        Selection::Remote(_) => None,
    };

    let target = Target { kubeconfig: flags.kubeconfig().map(ToOwned::to_owned), ..Target::default() };
    let api = match &local {
        Some(cluster) => wait::client(cluster).await?,
        None => Cluster::open(&target).await?,
    };

    let access = match (&options.via, local) {
        (Some(template), _) => HostAccess::Via(Via::open(template, &api).await?),
        (None, Some(cluster)) => HostAccess::Local(Box::new(cluster)),
        (None, None) => HostAccess::ApiOnly,
    };
    Ok((api, access))
}

fn local_cluster(location: &ClusterLocation) -> anyhow::Result<LocalCluster> {
    preflight::require_root()?;
    Ok(cluster_dir::read_existing(location)?.without_pending())
}
