//! The operations of [`Network`], carried out with the sockets and the state of a [`LinuxNetwork`].

use super::forwarding::PROBE_UID_PREFIX;
use super::{LinuxNetwork, PodNetworkState};
use crate::interface::{
    ClusterHosts, HostPort, Network, NetworkError, NodeNetwork, PeerUpdate, PodAddresses, PodInterface, PolicyUpdate,
    RemoteClusters, RemoteHealth, ServiceUpdate,
};
use crate::links::pods::{self, AttachedPod};
use crate::links::{Ipam, address_of, conntrack, host};
use crate::policy::PolicyTables;
use crate::rules::{FamilyConfig, ServiceTables};
use async_trait::async_trait;
use ipnet::IpNet;
use raftsman_api::backend::{Backend, Reachability};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::watch;

#[async_trait]
impl Network for LinuxNetwork {
    async fn configure(&self, node: &NodeNetwork) -> Result<(), NetworkError> {
        let families = FamilyConfig::from_node(node)?;

        {
            let mut pods = self.pods.lock().await;
            let addresses = pods.host.addresses().await?;
            let link_of = |ip| {
                addresses.iter().find(|message| address_of(message) == Some(ip)).map(|message| message.header.index)
            };
            let uplinks = families.iter().map(|family| (family.node_ip, link_of(family.node_ip)));
            self.monitor.watch_addresses(uplinks.collect(), node.dns_ip);

            // Before forwarding is enabled.
            pods.sync_blackholes(&families).await?;
            let link = host::configure(&pods.host, &self.namespace, &families).await?;
            if !pods.ipams.iter().map(Ipam::range).eq(families.iter().map(|family| family.pod_cidr)) {
                pods.ipams = families.iter().map(|family| Ipam::new(family.pod_cidr)).collect();
            }

            pods.prepare(&self.namespace, &self.prefix, &link, &families).await?;
            self.guard_vxlan_port(pods.routing.vxlan_port()).await?;

            let (attached, broken) = pods::list(&pods.host, &self.prefix).await?;
            for broken in broken {
                pods.host.delete_link(broken.index, &broken.name).await?;
            }
            for pod in attached {
                self.isolate(&pod.uid, &pod.ips).await?;
            }
        }

        self.with_tables(move |tables| tables.configure(&families)).await?;

        // After the tables, whose creation loads the kernel module that has these settings.
        let configure_conntrack = || {
            conntrack::configure();
            Ok(())
        };
        self.namespace.run(configure_conntrack).await?;

        self.configure_resolver(node).await
    }

    async fn set_hosts(&self, hosts: &ClusterHosts) -> Result<(), NetworkError> {
        self.protect_hosts(Arc::new(hosts.clone())).await
    }

    async fn set_backend(&self, backend: &Backend) -> Result<(), NetworkError> {
        let mut pods = self.pods.lock().await;
        pods.routing.set_backend(backend);
        self.guard_vxlan_port(pods.routing.vxlan_port()).await?;
        let Some(families) = pods.uplink.as_ref().map(|uplink| uplink.families.clone()) else { return Ok(()) };
        let link = host::configure(&pods.host, &self.namespace, &families).await?;
        pods.prepare(&self.namespace, &self.prefix, &link, &families).await?;
        pods.sync_peers(&self.namespace, &self.prefix).await?;
        self.guard_vxlan_port(pods.routing.vxlan_port()).await
    }

    async fn test_path(&self, test: crate::interface::PathTest) -> bool {
        crate::path_test::passes(test).await
    }

    async fn reach(&self) -> Reachability {
        self.pods.lock().await.routing.reach()
    }

    async fn set_peers(&self, peers: PeerUpdate) -> Result<(), NetworkError> {
        let mut pods = self.pods.lock().await;
        pods.set_peers(&self.namespace, &self.prefix, peers).await?;
        self.guard_vxlan_port(pods.routing.vxlan_port()).await
    }

    async fn set_remote_clusters(&self, remote: &RemoteClusters) -> Result<Vec<String>, NetworkError> {
        let mut pods = self.pods.lock().await;
        pods.remote = remote.clone();
        pods.sync_remote_clusters(&self.namespace).await
    }

    fn remote_health(&self) -> watch::Receiver<RemoteHealth> {
        self.remote_health.clone()
    }

    async fn attach(&self, pod: &PodInterface) -> Result<Vec<IpAddr>, NetworkError> {
        let mut pods = self.pods.lock().await;
        pods.load_pod_ips(&self.prefix).await?;
        pods.netns.insert(pod.uid.clone(), pod.netns.clone());

        // Taken out of the cache, and restored only on success.
        let mut all = pods.pod_ips.take().unwrap_or_default();
        let uplink = pods.uplink()?;
        let PodNetworkState { host: conn, ipams, .. } = &mut *pods;
        if self.namespace.is_at(&pod.netns).await? {
            return Err(NetworkError::HostNamespace { uid: pod.uid.clone(), path: pod.netns.clone() });
        }

        let mut previous = pod.previous.clone();
        if let Some(existing) = pods::find(conn, &self.prefix, &pod.uid).await? {
            let existing = &existing;
            let in_pod_cidr = |ip: &IpAddr| uplink.families.iter().any(|family| family.pod_cidr.contains(ip));
            if existing.ips.iter().all(in_pod_cidr) && pods::is_intact(existing, pod).await? {
                self.isolate(&pod.uid, &existing.ips).await?;
                pods::configure_host_side(conn, &self.namespace, existing, &uplink).await?;
                pods::set_mtu(conn, &existing.link, &pod.netns, uplink.mtu).await?;
                pods.pod_ips = Some(all);
                return Ok(existing.ips.clone());
            }

            // The pod's network namespace has been recreated.
            conn.delete_link(existing.link.index, &existing.link.name).await?;
            previous.extend(&existing.ips);
        }

        all.remove(&pod.uid);
        let taken: BTreeSet<_> = all.values().flatten().copied().collect();
        let mut ips = Vec::new();
        for ipam in ipams.iter_mut() {
            let previous_ip = previous.iter().copied().find(|ip| ipam.range().contains(ip));
            let Some(ip) = ipam.allocate(&taken, previous_ip) else {
                let range = ipam.range();
                free(ipams, &ips);
                return Err(NetworkError::Exhausted(range));
            };
            ips.push(ip);
        }

        // Apply network policies before the interface exists, so that no packet bypasses them.
        let attached = match self.isolate_new(&pod.uid, &ips).await {
            Ok(()) => pods::attach(conn, &self.namespace, &self.prefix, pod, &ips, &uplink).await,
            failed => failed,
        };
        if let Err(error) = attached {
            if let Err(error) = self.release(&pod.uid).await {
                tracing::warn!(uid = pod.uid, %error, "failed to remove the isolation rules of a pod that could not be attached");
            }
            free(ipams, &ips);
            return Err(error);
        }

        all.insert(pod.uid.clone(), ips.clone());
        pods.pod_ips = Some(all);
        Ok(ips)
    }

    async fn detach(&self, uid: &str) -> Result<(), NetworkError> {
        let mut pods = self.pods.lock().await;
        let attached = pods::find(&pods.host, &self.prefix, uid).await?;
        if let Some(AttachedPod { link, .. }) = &attached {
            pods.host.delete_link(link.index, &link.name).await?;
        }

        // Remove the policy rules before another pod can get the address.
        let released = self.release(uid).await;
        if let Some(AttachedPod { ips, .. }) = attached {
            free(&mut pods.ipams, &ips);
        }

        if let Some(taken) = &mut pods.pod_ips {
            taken.remove(uid);
        }
        pods.netns.remove(uid);
        released
    }

    async fn attached(&self) -> Result<Vec<PodAddresses>, NetworkError> {
        let pods = self.pods.lock().await;
        let (attached, _) = pods::list(&pods.host, &self.prefix).await?;

        let without_probes = attached.into_iter().filter(|pod| !pod.uid.starts_with(PROBE_UID_PREFIX));
        Ok(without_probes.map(|pod| PodAddresses { uid: pod.uid, ips: pod.ips }).collect())
    }

    async fn set_services(&self, services: ServiceUpdate) -> Result<(), NetworkError> {
        let dns = self.resolver.set_services(services.clone());
        let rules = self.with_tables(move |tables| tables.set_services(&services));
        let (dns, rules) = tokio::join!(dns, rules);
        if let Err(error) = dns {
            // The resolver retries on its own; the Service rules do not wait for it.
            tracing::error!(%error, "failed to update DNS; Service names do not resolve on this node");
        }
        rules
    }

    async fn set_service_cidrs(&self, cidrs: &[IpNet]) -> Result<(), NetworkError> {
        let cidrs = cidrs.to_vec();
        self.with_tables(move |tables| tables.set_service_cidrs(&cidrs)).await
    }

    async fn set_host_ports(&self, ports: &[HostPort]) -> Result<(), NetworkError> {
        let ports = ports.to_vec();
        self.with_tables(move |tables| tables.set_host_ports(&ports)).await
    }

    async fn set_policies(&self, policies: PolicyUpdate) -> Result<(), NetworkError> {
        self.with_policies(move |tables| tables.update(&policies)).await
    }

    async fn verify(&self) -> Result<(), NetworkError> {
        let mut errors = Vec::new();
        let mut record_error = |result: Result<(), NetworkError>| errors.extend(result.err());

        let is_modified = self.monitor.take_tables_modified();
        if is_modified {
            tracing::warn!("another program modified raftsman's nftables tables; rebuilding them");
        }
        // Policies first: while their table is missing, isolated pods are open.
        record_error(self.with_policies(move |tables| tables.verify(is_modified)).await);
        record_error(self.with_tables(move |tables| tables.verify(is_modified)).await);

        let mut pods = self.pods.lock().await;
        if !pods.remote.clusters.is_empty() {
            if is_modified {
                pods.federation.invalidate_rules();
            }
            record_error(pods.sync_remote_clusters(&self.namespace).await.map(drop));
        }

        let families = pods.uplink()?.families;
        match host::configure(&pods.host, &self.namespace, &families).await {
            Ok(link) => record_error(pods.prepare(&self.namespace, &self.prefix, &link, &families).await),
            Err(error) => record_error(Err(error)),
        }

        let uplink = pods.uplink()?;
        let conn = &pods.host;
        let routed: BTreeSet<_> = conn
            .routes()
            .await?
            .into_iter()
            .filter(|route| !route.pod_traffic_only)
            .map(|route| route.destination)
            .collect();

        let all = pods::list(conn, &self.prefix).await?.0;
        for attached in &all {
            if !attached.ips.iter().all(|ip| routed.contains(&(*ip).into())) {
                record_error(pods::configure_host_side(conn, &self.namespace, attached, &uplink).await);
            }
        }

        record_error(pods.sync_peers(&self.namespace, &self.prefix).await);
        // Refresh the cache from the kernel, in case of external changes.
        pods.pod_ips = Some(all.into_iter().map(|attached| (attached.uid, attached.ips)).collect());
        NetworkError::combine("verification of the node's network", errors)
    }

    async fn changed_externally(&self) {
        self.monitor.damaged().await;
    }

    async fn firewall_changed(&self) {
        self.monitor.firewall_changed().await;
    }

    async fn ensure_forwarding(&self) -> Result<(), NetworkError> {
        self.check_forwarding().await
    }

    async fn dns_metrics(&self) -> Result<String, NetworkError> {
        self.resolver.metrics().await
    }

    async fn teardown(&self) -> Result<(), NetworkError> {
        let mut errors = Vec::new();
        let mut record_error = |result: Result<(), NetworkError>| errors.extend(result.err());

        record_error(self.resolver.stop().await);
        record_error(self.revoke_firewall_exceptions().await);
        record_error(self.with_tables(ServiceTables::teardown).await);
        record_error(self.with_policies(PolicyTables::teardown).await);

        let mut pods = self.pods.lock().await;
        match pods::list(&pods.host, &self.prefix).await {
            Ok((attached, broken)) => {
                for link in attached.into_iter().map(|a| a.link).chain(broken) {
                    record_error(pods.host.delete_link(link.index, &link.name).await);
                }
            }
            Err(error) => record_error(Err(error)),
        }

        let families = pods.uplink.take().map(|uplink| uplink.families).unwrap_or_default();
        pods.remote = RemoteClusters::default();
        let PodNetworkState { host, routing, federation, .. } = &mut *pods;
        record_error(federation.remove(host).await);
        record_error(routing.teardown(host, &self.namespace).await);
        record_error(host::teardown(&pods.host, &families).await);

        pods.ipams = Vec::new();
        pods.peers = None;
        pods.blackholes = None;
        pods.pod_ips = None;
        pods.applied_mtu = None;

        NetworkError::combine("teardown of the node's network", errors)
    }
}

fn free(ipams: &mut [Ipam], ips: &[IpAddr]) {
    for ip in ips {
        ipams.iter_mut().for_each(|ipam| ipam.free(*ip));
    }
}
