//! Inter-node connectivity of this node's pods, and their MTU.

use super::PodNetworkState;
use crate::federation::LocalNode;
use crate::interface::{NetworkError, PeerNode, PeerUpdate};
use crate::links::pods::{self, Uplink};
use crate::links::{Link, Namespace, Replacement};
use crate::rules::FamilyConfig;
use ipnet::IpNet;
use raftsman_config::BackendName;

impl PodNetworkState {
    /// Keeps packets for pods and Services off the default route while their own route is missing. They are dropped
    /// without an ICMP error, so that a retransmission succeeds once the route or another endpoint is there.
    pub(super) async fn sync_blackholes(&mut self, configs: &[FamilyConfig]) -> Result<(), NetworkError> {
        let ranges = self.blackhole_ranges(configs);

        self.blackholes = None;
        self.host.set_blackholes(&ranges).await?;
        self.blackholes = Some(ranges);

        Ok(())
    }

    /// Syncs the blackholes only if the hosts have altered them, because that reads the routes to all peers.
    pub(super) async fn update_blackholes(&mut self) -> Result<(), NetworkError> {
        let Some(families) = self.uplink.as_ref().map(|uplink| uplink.families.clone()) else { return Ok(()) };
        if self.blackholes == Some(self.blackhole_ranges(&families)) {
            return Ok(());
        }

        self.sync_blackholes(&families).await
    }

    fn blackhole_ranges(&self, configs: &[FamilyConfig]) -> Vec<IpNet> {
        let mut ranges = Vec::new();

        for config in configs {
            ranges.extend([config.pod_cidr, config.service_cidr]);
            if !self.routing.uses(BackendName::Cloud) {
                ranges.push(config.cluster_cidr);
            }
        }

        // A host inside a range may be reachable only by the default route.
        ranges.retain(|range| self.hosts.ips.range(range.network()..=range.broadcast()).next().is_none());

        ranges
    }

    /// Starts accepting traffic from other nodes before any pod exists, and limits the pods' MTU to the path MTU.
    pub(super) async fn prepare(
        &mut self,
        namespace: &Namespace,
        prefix: &str,
        underlay: &Link,
        configs: &[FamilyConfig],
    ) -> Result<(), NetworkError> {
        self.sync_blackholes(configs).await?;
        self.routing.prepare(&self.host, namespace, underlay, configs).await?;
        self.uplink = Some(Uplink { mtu: self.routing.mtu(), families: configs.to_vec() });
        self.sync_pod_mtu(prefix).await
    }

    pub(super) async fn set_peers(
        &mut self,
        namespace: &Namespace,
        prefix: &str,
        update: PeerUpdate,
    ) -> Result<(), NetworkError> {
        match update {
            PeerUpdate::All(all) => {
                self.peers = Some(all.into_iter().map(|peer| (peer.name.clone(), peer)).collect());
                self.uplink()?;
            }
            PeerUpdate::Changed(changed) => {
                let peers = self.peers.as_mut().ok_or(NetworkError::NotConfigured)?;
                let old: Vec<PeerNode> = changed.keys().filter_map(|name| peers.remove(name)).collect();
                let new: Vec<PeerNode> = changed.into_values().flatten().collect();
                peers.extend(new.iter().map(|peer| (peer.name.clone(), peer.clone())));

                let families = self.uplink()?.families;
                if self.routing.replace_peers(&self.host, namespace, &families, &old, &new).await? == Replacement::Done
                {
                    return Ok(());
                }
            }
        }

        self.sync_peers(namespace, prefix).await
    }

    /// Programs the routes to other nodes' pods, once the peers are known.
    pub(super) async fn sync_peers(&mut self, namespace: &Namespace, prefix: &str) -> Result<(), NetworkError> {
        let (Some(peers), Some(uplink)) = (&self.peers, &mut self.uplink) else { return Ok(()) };
        let peers_result = self.routing.sync_peers(&self.host, namespace, &uplink.families, peers).await;
        uplink.mtu = self.routing.mtu();
        let families = uplink.families.clone();
        let mtu_result = self.sync_pod_mtu(prefix).await;
        peers_result.and(mtu_result).and(self.sync_blackholes(&families).await)
    }

    /// Programs the tunnel to other clusters, or removes it if there are none. Returns what had to be left out.
    pub(super) async fn sync_remote_clusters(&mut self, namespace: &Namespace) -> Result<Vec<String>, NetworkError> {
        if self.remote.clusters.is_empty() {
            return self.federation.remove(&self.host).await.map(|()| Vec::new());
        }
        let families = self.uplink()?.families;
        let peers: Vec<PeerNode> = self.peers.iter().flatten().map(|(_, peer)| peer.clone()).collect();
        let local = LocalNode {
            families: &families,
            peers: &peers,
            underlay_mtu: self.routing.underlay_mtu(),
            key: self.routing.private_key()?,
        };
        self.federation.sync(&self.host, namespace, &local, &self.remote).await
    }

    /// Applies the current MTU to existing pods.
    async fn sync_pod_mtu(&mut self, prefix: &str) -> Result<(), NetworkError> {
        let Some(mtu) = self.uplink.as_ref().map(|uplink| uplink.mtu).filter(|mtu| self.applied_mtu != Some(*mtu))
        else {
            return Ok(());
        };

        let (attached, _) = pods::list(&self.host, prefix).await?;
        for pod in attached.iter().filter(|pod| pod.link.mtu != mtu) {
            // A pod that an earlier process attached is updated when it is attached again.
            let Some(netns) = self.netns.get(&pod.uid) else { continue };
            if let Err(error) = pods::set_mtu(&self.host, &pod.link, netns, mtu).await {
                tracing::warn!(uid = pod.uid, %error, "failed to update a pod's MTU; it may have exited");
            }
        }

        self.applied_mtu = Some(mtu);
        Ok(())
    }
}
