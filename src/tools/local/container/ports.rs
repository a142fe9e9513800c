//! Serves the API, NodePorts and LoadBalancer ports on the container's own address, where an engine can publish them.

use super::proxy::TcpProxy;
use crate::command::{cluster_dir, wait};
use crate::plan::LocalCluster;
use raftsman_config::{Ports, Role};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;
use tokio::net::TcpListener;

const SERVICES_PATH: &str = "/api/v1/services";
/// How soon added and removed hosts are noticed, and a watch on a lost master is abandoned.
const RESYNC_INTERVAL: Duration = Duration::from_secs(10);
const MIN_SYNC_INTERVAL: Duration = Duration::from_millis(250);

/// Keeps the listeners in line with the cluster in `dir`, which need not exist yet.
pub(super) async fn forward(dir: &Path) -> Infallible {
    let mut forwarder = PortForwarder::default();

    loop {
        // Errors are expected while the cluster starts or has no quorum. The listeners then stay as they are.
        let _ = tokio::time::timeout(RESYNC_INTERVAL, forwarder.sync_and_wait_for_change(dir)).await;
        tokio::time::sleep(MIN_SYNC_INTERVAL).await;
    }
}

#[derive(Default)]
struct PortForwarder {
    /// The last ServiceList that was read.
    services: Value,
    proxies: BTreeMap<u16, TcpProxy>,
    /// Warnings that have been printed and still apply.
    warnings: BTreeSet<String>,
}

impl PortForwarder {
    async fn sync_and_wait_for_change(&mut self, dir: &Path) -> anyhow::Result<()> {
        let Some(cluster) = cluster_dir::read(dir)? else { return Ok(()) };
        // The API's port must not depend on a response from the API.
        self.apply(plan(&cluster, &self.services)).await;

        let api = wait::client(&cluster).await?;
        self.services = api.read(SERVICES_PATH).await?;
        self.apply(plan(&cluster, &self.services)).await;

        let version = self.services["metadata"]["resourceVersion"].as_str().unwrap_or_default();
        let watch_path = format!("{SERVICES_PATH}?watch=true&resourceVersion={version}");
        api.lines(&watch_path, "application/json").await?.next().await?;
        Ok(())
    }

    async fn apply(&mut self, PortPlan { backends, mut warnings }: PortPlan) {
        self.proxies.retain(|port, _| backends.contains_key(port));

        for (port, addresses) in backends {
            if let Some(proxy) = self.proxies.get(&port) {
                proxy.set_backends(addresses);
                continue;
            }

            // The first address accepts both families; the second is for kernels without IPv6.
            let wildcards: [SocketAddr; 2] =
                [(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()];
            match TcpListener::bind(&wildcards[..]).await {
                Ok(listener) => {
                    self.proxies.insert(port, TcpProxy::start(listener, addresses));
                }
                Err(error) => {
                    warnings.insert(format!("port {port} of the container is not forwarded: {error}"));
                }
            }
        }

        for warning in warnings.difference(&self.warnings) {
            eprintln!("warning: {warning}");
        }
        self.warnings = warnings;
    }
}

#[derive(Debug, Default)]
struct PortPlan {
    /// For each port of the container, its backends in order of preference.
    backends: BTreeMap<u16, Vec<SocketAddr>>,
    warnings: BTreeSet<String>,
}

/// The API has its port first, then the Services by age, so that a new Service takes no port from an older one.
fn plan(cluster: &LocalCluster, service_list: &Value) -> PortPlan {
    let host_ips = |role: Role| cluster.hosts_with_role(role).map(|host| IpAddr::V4(host.address)).collect::<Vec<_>>();
    let node_ips: Vec<_> = cluster.nodes().map(|host| IpAddr::V4(host.address)).collect();
    let api_ips = [vec![IpAddr::V4(cluster.vip())], host_ips(Role::Master)].concat();

    let mut services: Vec<&Value> = wait::items(service_list).collect();
    services.sort_by_key(|&service| service["metadata"]["creationTimestamp"].as_str());

    let mut plan = PortPlan::default();
    plan.add_port(Ports::default().api, &api_ips);
    for service in services {
        plan.add_service(service, &node_ips);
    }
    plan
}

impl PortPlan {
    fn add_port(&mut self, port: u16, ips: &[IpAddr]) {
        self.backends.insert(port, ips.iter().map(|ip| SocketAddr::new(*ip, port)).collect());
    }

    fn add_service(&mut self, service: &Value, node_ips: &[IpAddr]) {
        let ingresses = service["status"]["loadBalancer"]["ingress"].as_array().into_iter().flatten();
        let balancer_ips: Vec<IpAddr> = ingresses.filter_map(|ingress| ingress["ip"].as_str()?.parse().ok()).collect();

        for service_port in service["spec"]["ports"].as_array().into_iter().flatten() {
            for (field, ips) in [("nodePort", node_ips), ("port", &balancer_ips[..])] {
                let port = service_port[field].as_u64().and_then(|port| u16::try_from(port).ok());
                let Some(port) = port.filter(|port| *port != 0 && !ips.is_empty()) else { continue };

                if service_port["protocol"] != "TCP" {
                    self.warn(service, port, "only TCP is supported");
                } else if self.backends.contains_key(&port) {
                    self.warn(service, port, "the API or an older Service uses it; choose another port");
                } else {
                    self.add_port(port, ips);
                }
            }
        }
    }

    fn warn(&mut self, service: &Value, port: u16, reason: &str) {
        let namespace = service["metadata"]["namespace"].as_str().unwrap_or_default();
        let name = wait::name(service).unwrap_or_default();

        self.warnings
            .insert(format!("port {port} of the container is not forwarded to Service {namespace}/{name}: {reason}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::choose_ranges;

    const SERVICES: &str = "
items:
- metadata: {name: newer, creationTimestamp: '2026-01-02T00:00:00Z'}
  spec: {ports: [{protocol: TCP, port: 80, nodePort: 30080}, {protocol: TCP, port: 6443}, {protocol: UDP, port: 53}]}
  status: {loadBalancer: {ingress: [{ip: 10.89.0.201}]}}
- metadata: {name: older, creationTimestamp: '2026-01-01T00:00:00Z'}
  spec: {ports: [{protocol: TCP, port: 80}]}
  status: {loadBalancer: {ingress: [{ip: 10.89.0.200}]}}
- metadata: {name: internal}
  spec: {ports: [{protocol: TCP, port: 3306}]}
";

    #[test]
    fn forwards_external_tcp_ports_and_reports_the_rest() {
        let cluster = LocalCluster::plan("web", Path::new("/x"), "c", choose_ranges(&[]).unwrap(), 1, 2).unwrap();
        let plan = plan(&cluster, &serde_yaml::from_str(SERVICES).unwrap());

        assert_eq!(
            format!("{:?}", plan.backends),
            "{80: [10.89.0.200:80], 6443: [10.89.0.10:6443, 10.89.0.11:6443], 30080: [10.89.0.21:30080, 10.89.0.22:30080]}"
        );
        assert_eq!(plan.warnings.len(), 3);
        assert!(plan.warnings.iter().all(|warning| warning.contains("newer")), "{plan:?}");
    }
}
