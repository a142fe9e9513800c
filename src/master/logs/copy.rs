//! The other masters, as targets for the copies of this master's logs.

use raftsman_logs::replicate::{CopyTargets, Target, ZONE_LABEL};
use raftsman_master_base::Peers;
use raftsman_state::store::{Members, Store};
use raftsman_state::{Key, Resource};
use std::sync::Arc;
use tokio::sync::watch;
use tonic::transport::Channel;

pub(crate) struct PeerTargets {
    pub host: Arc<str>,
    pub store: Arc<dyn Store>,
    pub members: watch::Receiver<Arc<Members>>,
    pub peers: Peers,
}

#[async_trait::async_trait]
impl CopyTargets for PeerTargets {
    fn list(&self) -> Vec<Target> {
        let view = self.store.view();
        let members = self.members.borrow().clone();
        let zone = |name: &str| view.get(&Key::new(&Resource::from("nodes"), "", name))?.meta.label(ZONE_LABEL);
        let own_zone = zone(&self.host);
        let others = members.all.iter().filter(|member| member.name != *self.host);
        let is_near = |name: &str| own_zone.is_some() && zone(name) == own_zone;
        others
            .map(|member| Target { address: member.address.clone(), is_in_same_zone: is_near(&member.name) })
            .collect()
    }

    async fn connect(&self, address: &str) -> Result<Channel, raftsman_logs::replicate::ConnectError> {
        let id = self.members.borrow().all.iter().find(|member| member.address == address).map(|member| member.id);
        id.and_then(|id| self.peers.channel_without_timeout(id))
            .ok_or_else(|| format!("no master has the address {address}").into())
    }
}
