//! `/metrics`: the agent's operations, pods, volumes, certificate and process, and the node's DNS and log metrics.

use super::file_systems::{ClaimUsage, FileSystemUsage};
use super::pods::PodSnapshot;
use super::{MetricSources, OperationMetrics};
use jiff::Timestamp;
use raftsman_api::version::{GIT_VERSION, MAJOR, MINOR};
use raftsman_logs::host::HostLogs;
use raftsman_network::interface::Network;
use raftsman_pki::{CertificateInfo, HostCredentials};
use raftsman_util::metrics::{Registry, process_metrics};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A resolver that does not respond must not make the whole scrape time out.
const DNS_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct KubeletCollector {
    node: String,
    /// As in Go's `GOARCH`.
    arch: String,
    credentials: HostCredentials,
    operations: Arc<OperationMetrics>,
    network: Arc<dyn Network>,
    logs: HostLogs,
}

impl KubeletCollector {
    pub fn new(sources: &MetricSources) -> Self {
        Self {
            node: sources.config.name.clone(),
            arch: sources.machine.arch.clone(),
            credentials: sources.credentials.clone(),
            operations: Arc::clone(&sources.operations),
            network: Arc::clone(&sources.network),
            logs: sources.logs.clone(),
        }
    }

    /// The metrics of the resolver process, or nothing if it does not respond.
    pub async fn dns_metrics(&self) -> String {
        match tokio::time::timeout(DNS_TIMEOUT, self.network.dns_metrics()).await {
            Ok(Ok(text)) => return text,
            Ok(Err(error)) => tracing::warn!(%error, "omitting the DNS metrics from a scrape"),
            Err(_) => tracing::warn!("omitting the DNS metrics from a scrape: the resolver does not respond"),
        }
        String::new()
    }

    /// Blocks.
    pub fn render(&self, pods: &[Arc<PodSnapshot>], claims: &ClaimUsage, dns: String) -> String {
        let mut registry = Registry::default();
        self.add_node(&mut registry);
        add_pods(&mut registry, pods);
        add_claims(&mut registry, claims);

        [registry.encode(), self.operations.encode(), process_metrics(), dns, self.logs.metrics()].concat()
    }

    fn add_node(&self, registry: &mut Registry) {
        let node = [([self.node.as_str()], 1_u64)];
        registry.const_gauges("kubelet_node_name", "The node's name. Always 1.", ["node"], node);

        let platform = format!("linux/{}", self.arch);
        registry.const_gauges(
            "kubernetes_build_info",
            "The Kubernetes version. Always 1.",
            ["git_version", "major", "minor", "platform"],
            [([GIT_VERSION, MAJOR, MINOR, platform.as_str()], 1_u64)],
        );
        registry.const_gauge(
            "kubelet_node_config_error",
            "Always 0, because an agent with an invalid configuration does not start.",
            0_u64,
        );

        if let Some(expiry) = self.certificate_expiry() {
            let ttl = expiry.as_second() - Timestamp::now().as_second();
            registry.const_gauge(
                "kubelet_certificate_manager_client_ttl_seconds",
                "Time until the node's certificate expires.",
                ttl,
            );
            registry.const_gauge(
                "kubelet_certificate_manager_server_ttl_seconds",
                "Time until the node's certificate, which it also serves with, expires.",
                ttl,
            );
        }
    }

    fn certificate_expiry(&self) -> Option<Timestamp> {
        let certificate = CertificateInfo::parse(&self.credentials.current().certificate).ok()?;
        Timestamp::from_second(certificate.not_after).ok()
    }
}

pub(super) fn add_pods(registry: &mut Registry, pods: &[Arc<PodSnapshot>]) {
    let sum = |count: fn(&PodSnapshot) -> usize| pods.iter().map(|pod| count(pod) as u64).sum::<u64>();
    let running_pods = sum(|pod| usize::from(pod.has_sandbox));
    registry.const_gauge("kubelet_running_pods", "Number of pods that have a running sandbox.", running_pods);

    let containers = [
        (["created"], sum(|pod| pod.created_containers)),
        (["exited"], sum(|pod| pod.exited_containers)),
        (["running"], sum(|pod| pod.containers.len())),
    ];
    registry.const_gauges("kubelet_running_containers", "Number of containers.", ["container_state"], containers);

    let mut volumes: BTreeMap<[&str; 2], u64> = BTreeMap::new();
    for volume in pods.iter().flat_map(|pod| &pod.volumes) {
        *volumes.entry([volume.plugin, "desired_state_of_world"]).or_default() += 1;
        *volumes.entry([volume.plugin, "actual_state_of_world"]).or_default() += u64::from(volume.path.is_some());
    }
    registry.const_gauges(
        "volume_manager_total_volumes",
        "Number of volumes that pods need, and that are set up.",
        ["plugin_name", "state"],
        volumes,
    );
}

pub(super) fn add_claims(registry: &mut Registry, claims: &ClaimUsage) {
    let column = |value: fn(&FileSystemUsage) -> u64| -> Vec<([&str; 2], u64)> {
        claims.iter().map(|((namespace, name), usage)| ([namespace.as_str(), name.as_str()], value(usage))).collect()
    };
    for (name, help, series) in [
        ("kubelet_volume_stats_capacity_bytes", "Size of the volume.", column(|usage| usage.capacity_bytes)),
        ("kubelet_volume_stats_available_bytes", "Bytes available.", column(|usage| usage.available_bytes)),
        ("kubelet_volume_stats_used_bytes", "Bytes in use.", column(|usage| usage.used_bytes)),
        ("kubelet_volume_stats_inodes", "Number of inodes of the volume.", column(|usage| usage.inodes)),
        ("kubelet_volume_stats_inodes_free", "Number of free inodes.", column(|usage| usage.inodes_free)),
        ("kubelet_volume_stats_inodes_used", "Number of inodes in use.", column(|usage| usage.inodes_used)),
    ] {
        registry.const_gauges(name, help, ["namespace", "persistentvolumeclaim"], series);
    }
}
