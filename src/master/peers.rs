//! gRPC channels to the other masters, following the current membership.

use crate::Pems;
use parking_lot::Mutex;
use raftsman_state::store::{MemberInfo, Members};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint};

/// Lazy channels by member ID, recreated when a member's name or address changes.
pub struct Peers {
    pems: Pems,
    members: watch::Receiver<Arc<Members>>,
    channels: Mutex<BTreeMap<u64, (MemberInfo, Channels)>>,
}

#[derive(Clone)]
struct Channels {
    /// Every request times out after one second.
    with_timeout: Channel,
    /// Requests set their own deadline.
    without_timeout: Channel,
}

impl Peers {
    /// Channels connect on first use and reconnect automatically.
    pub fn new(pems: &Pems, members: watch::Receiver<Arc<Members>>) -> Self {
        Self { pems: pems.clone(), members, channels: Mutex::default() }
    }

    /// The channel to a member for quick requests.
    pub fn channel(&self, member: u64) -> Option<Channel> {
        self.channels(member).map(|channels| channels.with_timeout)
    }

    /// The channel to a member for requests that set their own deadline.
    pub fn channel_without_timeout(&self, member: u64) -> Option<Channel> {
        self.channels(member).map(|channels| channels.without_timeout)
    }

    fn channels(&self, id: u64) -> Option<Channels> {
        let members = self.members.borrow().clone();
        let mut channels = self.channels.lock();
        channels.retain(|id, _| members.get(*id).is_some());
        let member = members.get(id)?;
        if let Some((cached, channels)) = channels.get(&id)
            && cached.name == member.name
            && cached.address == member.address
        {
            return Some(channels.clone());
        }
        let created = match self.connect(member) {
            Ok(created) => created,
            Err(error) => {
                tracing::warn!(%error, name = member.name, address = member.address, "failed to create a channel to the master");
                return None;
            }
        };
        channels.insert(id, (member.clone(), created.clone()));
        Some(created)
    }

    fn connect(&self, member: &MemberInfo) -> Result<Channels, tonic::transport::Error> {
        let endpoint = Endpoint::from_shared(format!("https://{}", member.address))?
            .tls_config(self.pems.client_tls(&member.name))?
            .connect_timeout(Duration::from_millis(500))
            .http2_keep_alive_interval(Duration::from_secs(1))
            .keep_alive_timeout(Duration::from_secs(1));
        let with_timeout = endpoint.clone().timeout(Duration::from_secs(1)).connect_lazy();
        Ok(Channels { with_timeout, without_timeout: endpoint.connect_lazy() })
    }
}
