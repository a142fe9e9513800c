//! A control plane with simulated nodes, and measurements of its processes.

use super::results::{Footprint, Rest};
use crate::api::{ApiSystem, RetryingClient, Servers};
use crate::cluster::Process;
use crate::nodes::{self, Protocol, Settings, Statistics, Traffic};
use anyhow::Context;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Cluster {
    pub(super) api: RetryingClient,
    /// Declared before `servers`, whose directory it writes to.
    nodes: Option<Process>,
    pub(crate) servers: Servers,
    pub(super) is_raftsman: bool,
    node_count: u32,
    /// The duration of a measurement at rest.
    pub(super) rest_period: Duration,
    /// The control plane's CPU usage with nodes only, in cores.
    pub(super) idle_cores: f64,
    /// The number of probe Deployments so far.
    pub(super) probes: u32,
}

impl Cluster {
    /// Starts the control plane, without nodes.
    pub(crate) async fn start(
        system: &ApiSystem,
        root: &Path,
        node_count: u32,
        rest_period: Duration,
    ) -> anyhow::Result<Self> {
        let servers = Servers::start_control_plane(system, root).await?;
        let cluster = Self {
            api: RetryingClient::new(servers.addresses.clone(), servers.tls.clone()),
            nodes: None,
            servers,
            is_raftsman: matches!(system, ApiSystem::Raftsman(_)),
            node_count,
            rest_period,
            idle_cores: 0.0,
            probes: 0,
        };

        eprintln!("{}: kubeconfig {}", cluster.servers.name, cluster.servers.kubeconfig().display());
        Ok(cluster)
    }

    /// Starts the nodes' process, and waits until pods can be scheduled on every node.
    pub(crate) async fn start_nodes(&mut self, without: &[Traffic]) -> anyhow::Result<()> {
        let directory = self.servers.directory();
        let protocol = if self.is_raftsman {
            Protocol::Streams {
                master_config: directory.join("m1.yaml"),
                statistics: self.statistics_file(),
                rebalance: self.rebalance_file(),
            }
        } else {
            Protocol::Api { server: self.servers.addresses[0], pki: directory.join("api") }
        };
        let settings = Settings { protocol, nodes: self.node_count, without: without.to_vec() };
        let file = directory.join("nodes.json");
        std::fs::write(&file, serde_json::to_vec(&settings)?)?;

        let arguments = ["bench".to_owned(), "nodes".to_owned(), file.display().to_string()];
        self.nodes = Some(Process::spawn(&std::env::current_exe()?, &arguments, &directory.join("nodes.log"))?);

        for number in 0..self.node_count {
            let path = format!("/api/v1/nodes/{}", nodes::name(number));
            while !is_schedulable(&self.api.get(&path).await?) {
                self.pause(POLL_INTERVAL).await?;
            }
        }
        if self.is_raftsman {
            self.wait_for_streams(|_| true).await?;
        }

        Ok(())
    }

    /// Sleeps, unless a process has exited unexpectedly.
    pub(super) async fn pause(&mut self, duration: Duration) -> anyhow::Result<()> {
        self.check_running()?;
        tokio::time::sleep(duration).await;
        Ok(())
    }

    pub(super) fn check_running(&mut self) -> anyhow::Result<()> {
        self.servers.processes.iter_mut().chain(&mut self.nodes).try_for_each(Process::check_running)
    }

    /// The process IDs, for profilers.
    pub(super) fn pids(&self) -> String {
        let pids: Vec<String> = self.servers.processes.iter().map(|process| process.pid().to_string()).collect();
        let nodes = self.nodes.as_ref().map(|nodes| format!(", nodes {}", nodes.pid())).unwrap_or_default();
        format!("pids {}{nodes}", pids.join(","))
    }

    fn statistics_file(&self) -> PathBuf {
        self.servers.directory().join("streams.json")
    }

    fn rebalance_file(&self) -> PathBuf {
        self.servers.directory().join("rebalance")
    }

    /// Spreads the nodes evenly over the masters again, so that every size is measured under the same conditions. Then
    /// pauses, which also keeps a new leader's first pass out of the next measurement.
    pub(super) async fn rebalance(&mut self) -> anyhow::Result<()> {
        std::fs::write(self.rebalance_file(), "")?;
        let share = self.node_count.div_ceil(u32::try_from(self.servers.addresses.len())?);
        self.wait_for_streams(|streams| streams.synced.iter().all(|count| *count <= share)).await?;
        self.pause(self.rest_period).await?;
        std::fs::remove_file(self.rebalance_file())?;
        // Until the nodes have noticed.
        self.pause(4 * POLL_INTERVAL).await
    }

    /// The latest counters of the nodes' streams; `None` if there are none.
    pub(super) fn streams(&self) -> Option<Statistics> {
        serde_json::from_slice(&std::fs::read(self.statistics_file()).ok()?).ok()
    }

    /// Waits until every node has a complete stream, and `is_current` shows that the counters are not outdated.
    pub(super) async fn wait_for_streams(&mut self, is_current: impl Fn(&Statistics) -> bool) -> anyhow::Result<()> {
        let nodes = self.node_count;
        while !self.streams().is_some_and(|streams| streams.synced.iter().sum::<u32>() == nodes && is_current(&streams))
        {
            self.pause(POLL_INTERVAL).await?;
        }
        Ok(())
    }

    async fn metric(&self, master: usize, name: &str) -> anyhow::Result<f64> {
        let metrics = self.servers.connect(master).await?.get("/metrics").await?;
        sample(&String::from_utf8_lossy(&metrics), name)
            .with_context(|| format!("m{} has no metric {name}", master + 1))
    }

    /// The Raft term; `None` for Kubernetes.
    pub(super) async fn term(&self) -> anyhow::Result<Option<f64>> {
        if !self.is_raftsman {
            return Ok(None);
        }
        self.metric(0, "raftsman_raft_term").await.map(Some)
    }

    /// By how many bytes the leader has grown since [`Servers::resident_bytes`] returned `before`, and the follower that
    /// has grown most. For Kubernetes, the sum of all processes.
    pub(super) async fn memory_growth(&mut self, before: &[u64]) -> anyhow::Result<(f64, Option<f64>)> {
        let now = self.servers.resident_bytes();
        let mut growth: Vec<f64> = now.iter().zip(before).map(|(now, before)| *now as f64 - *before as f64).collect();
        if !self.is_raftsman {
            return Ok((growth.iter().sum(), None));
        }
        let leader = growth.remove(self.leader().await?);
        Ok((leader, growth.into_iter().reduce(f64::max)))
    }

    /// Waits until exactly one master leads, and returns its index. All masters must be running.
    pub(crate) async fn leader(&mut self) -> anyhow::Result<usize> {
        loop {
            let mut leaders = Vec::new();
            for index in 0..self.servers.addresses.len() {
                if self.metric(index, "raftsman_raft_is_leader").await? > 0.0 {
                    leaders.push(index);
                }
            }

            if let [leader] = leaders[..] {
                return Ok(leader);
            }
            self.pause(POLL_INTERVAL).await?;
        }
    }

    /// Measures the processes for one rest period.
    pub(super) async fn rest(&mut self) -> anyhow::Result<Rest> {
        let nodes_cpu = |nodes: &Option<Process>| nodes.as_ref().map(|nodes| nodes.usage().cpu).unwrap_or_default();
        let before: Vec<_> =
            self.servers.processes.iter().map(|process| (process.usage().cpu, process.wake_ups())).collect();

        let nodes_before = nodes_cpu(&self.nodes);
        let start = Instant::now();
        self.pause(self.rest_period).await?;

        let seconds = start.elapsed().as_secs_f64();
        let percent = |now: Duration, before: Duration| now.saturating_sub(before).as_secs_f64() * 100.0 / seconds;
        let mut footprints = Vec::new();
        for (process, (cpu, wake_ups)) in self.servers.processes.iter().zip(before) {
            let threads = process.wake_ups().into_iter();
            let wake_ups: u64 =
                threads.map(|(thread, count)| count.saturating_sub(wake_ups.get(&thread).copied().unwrap_or(0))).sum();
            footprints.push(Footprint {
                cpu_percent: percent(process.usage().cpu, cpu),
                wake_ups_per_second: wake_ups as f64 / seconds,
                resident_mb: process.resident_bytes() as f64 / 1e6,
            });
        }

        let total = footprints.iter().fold(Footprint::default(), |sum, more| sum.combine(*more, |a, b| a + b));
        let nodes_cpu_percent = percent(nodes_cpu(&self.nodes), nodes_before);
        let mut rest = Rest { leader: total, follower: None, total_cpu_percent: total.cpu_percent, nodes_cpu_percent };
        if self.is_raftsman {
            rest.leader = footprints.remove(self.leader().await?);
            rest.follower = footprints.into_iter().reduce(|a, b| a.combine(b, f64::max));
        }

        Ok(rest)
    }
}

fn is_schedulable(node: &Value) -> bool {
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
        && node["spec"]["taints"].as_array().is_none_or(Vec::is_empty)
}

/// The value of a metric without labels.
fn sample(metrics: &str, name: &str) -> Option<f64> {
    metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}
