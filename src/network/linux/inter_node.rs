//! Inter-node connectivity of this node's pods, and their MTU.

use super::PodNetworkState;
use crate::federation::LocalNode;
use crate::interface::NetworkError;
use crate::links::pods::{self, Uplink};
use crate::links::{Link, Namespace};
use crate::rules::FamilyConfig;

impl PodNetworkState {
    /// Starts accepting traffic from other nodes before any pod exists, and limits the pods' MTU to the path MTU.
    pub(super) async fn prepare(
        &mut self,
        namespace: &Namespace,
        prefix: &str,
        underlay: &Link,
        configs: &[FamilyConfig],
    ) -> Result<(), NetworkError> {
        self.routing.prepare(&self.host, namespace, underlay, configs).await?;
        self.uplink = Some(Uplink { mtu: self.routing.mtu(), families: configs.to_vec() });
        self.sync_pod_mtu(prefix).await
    }

    /// Programs the routes to other nodes' pods, once the peers are known.
    pub(super) async fn sync_peers(&mut self, namespace: &Namespace, prefix: &str) -> Result<(), NetworkError> {
        let (Some(peers), Some(uplink)) = (&self.peers, &mut self.uplink) else { return Ok(()) };
        let peers_result = self.routing.sync_peers(&self.host, namespace, &uplink.families, peers).await;
        uplink.mtu = self.routing.mtu();
        let mtu_result = self.sync_pod_mtu(prefix).await;
        peers_result.and(mtu_result)
    }

    /// Programs the tunnel to other clusters, or removes it if there are none. Returns what had to be left out.
    pub(super) async fn sync_remote_clusters(&mut self, namespace: &Namespace) -> Result<Vec<String>, NetworkError> {
        if self.remote.clusters.is_empty() {
            return self.federation.remove(&self.host).await.map(|()| Vec::new());
        }
        let families = self.configured()?.1.families;
        let local = LocalNode {
            families: &families,
            peers: self.peers.as_deref().unwrap_or_default(),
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
