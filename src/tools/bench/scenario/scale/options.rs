//! The command line of `bench scale`.

use super::workload::REPLICAS;
use crate::nodes::Traffic;
use anyhow::ensure;
use clap::value_parser;
use std::path::PathBuf;

/// Of a node's 110 pods, the rest is left for rolling updates and probes.
const MAX_PODS_PER_NODE: u32 = 100;

/// Options of `bench scale`.
#[derive(Debug, clap::Args)]
pub struct ScaleOptions {
    /// Directory on the disk to measure; files created there are removed afterwards
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    pub(super) dir: PathBuf,
    /// Write all results to this file as JSON, after each phase
    #[arg(long, value_name = "FILE")]
    pub(super) json: Option<PathBuf>,
    /// Write a chart of memory and failover time by size to this file as SVG
    #[arg(long, value_name = "FILE")]
    pub(super) chart: Option<PathBuf>,
    /// Number of simulated nodes
    #[arg(long, default_value_t = 500, value_parser = value_parser!(u32).range(1..=20_000))]
    pub(super) nodes: u32,
    /// Numbers of pods at which to measure, ascending multiples of 30, such as 15000,45000,150000
    #[arg(long, default_value = "15000", value_delimiter = ',', value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub(super) pods: Vec<u32>,
    /// What to measure besides CPU time and memory
    #[arg(long, value_enum, value_delimiter = ',', default_value = "status,dashboard,failover,restart,churn,fairness")]
    pub(super) phases: Vec<Phase>,
    /// Number of times that the failover phase kills the leader at each size
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..=1000))]
    pub(super) kills: u32,
    /// The values of --pods at which all masters are restarted [default: the last]
    #[arg(long, value_name = "PODS", value_delimiter = ',')]
    restart_at: Vec<u32>,
    /// Number of pods that the fairness phase requests at once in one namespace
    #[arg(long, value_name = "PODS", default_value_t = 25_000, value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub(super) backlog: u32,
    /// Duration of each measurement at rest, and of the pause before it
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = value_parser!(u64).range(1..=3600))]
    pub(super) rest_seconds: u64,
    /// Time limit of each phase, and of each 15000 pods that a phase creates
    #[arg(long, value_name = "SECONDS", default_value_t = 900, value_parser = value_parser!(u64).range(1..=86_400))]
    pub(super) timeout_seconds: u64,
    /// Traffic of agents that the simulated nodes leave out
    #[arg(long, value_enum, value_name = "TRAFFIC", value_delimiter = ',')]
    pub(super) without: Vec<Traffic>,
    /// Keep raftsman's cluster running afterwards until interrupted, also after a failure
    #[arg(long, conflicts_with = "kubernetes")]
    pub(super) hold: bool,
    /// Also measure etcd, kube-apiserver, kube-controller-manager and kube-scheduler from this directory
    #[arg(long, value_name = "DIR")]
    pub(super) kubernetes: Option<PathBuf>,
}

/// An optional measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Phase {
    /// Only CPU time and memory
    None,
    /// At each size, run `raftsman status`
    Status,
    /// At each size, make the requests of the dashboard's first page
    Dashboard,
    /// At each size, kill the leader and create a Deployment
    Failover,
    /// Kill and start all masters
    Restart,
    /// At the last size, scale, update and delete a tenth of the Deployments
    Churn,
    /// At the last size, create small Deployments behind another namespace's backlog
    Fairness,
}

impl ScaleOptions {
    pub(super) fn has(&self, phase: Phase) -> bool {
        self.phases.contains(&phase)
    }

    pub(super) fn restarts_at(&self, pods: u32) -> bool {
        let is_default = self.restart_at.is_empty() && self.pods.last() == Some(&pods);
        self.has(Phase::Restart) && (is_default || self.restart_at.contains(&pods))
    }

    pub(super) fn validate(&self) -> anyhow::Result<()> {
        ensure!(self.pods.is_sorted_by(|a, b| a < b), "--pods: list the numbers in ascending order");
        for pods in &self.pods {
            ensure!(
                pods.is_multiple_of(REPLICAS),
                "--pods: {pods} is not a multiple of {REPLICAS}, a Deployment's size"
            );
        }

        for pods in &self.restart_at {
            ensure!(self.pods.contains(pods), "--restart-at: {pods} is not one of --pods");
        }

        let backlog = if self.has(Phase::Fairness) { self.backlog } else { 0 };
        let pods = self.pods.last().copied().unwrap_or(0) + backlog;
        let needed = pods.div_ceil(MAX_PODS_PER_NODE);
        ensure!(needed <= self.nodes, "{pods} pods (--pods and --backlog) need at least --nodes {needed}");

        if let Some(directory) = &self.kubernetes {
            for binary in ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"] {
                ensure!(directory.join(binary).is_file(), "--kubernetes: {} has no {binary}", directory.display());
            }
        }

        Ok(())
    }
}
