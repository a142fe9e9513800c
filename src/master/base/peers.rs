//! gRPC channels to the other masters, following the current membership.

use parking_lot::Mutex;
use raftsman_pki::{HostCredentials, Pems};
use raftsman_state::store::{MemberInfo, Members};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint};

/// Lazy channels by member ID, recreated when a member's name or address, or this host's certificate, changes.
pub struct Peers {
    credentials: HostCredentials,
    members: watch::Receiver<Arc<Members>>,
    channels: Mutex<BTreeMap<u64, (MemberInfo, Channels)>>,
}

#[derive(Clone)]
struct Channels {
    pems: Arc<Pems>,
    /// Every request times out after one second.
    with_timeout: Channel,
    /// Requests set their own deadline.
    without_timeout: Channel,
}

impl Peers {
    /// Channels connect on first use and reconnect automatically.
    pub fn new(credentials: &HostCredentials, members: watch::Receiver<Arc<Members>>) -> Self {
        Self { credentials: credentials.clone(), members, channels: Mutex::default() }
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
            && Arc::ptr_eq(&channels.pems, &self.credentials.current())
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
        let pems = self.credentials.current();
        let endpoint = Endpoint::from_shared(format!("https://{}", member.address))?
            .tls_config(pems.client_tls(&member.name))?
            .connect_timeout(Duration::from_millis(500))
            .http2_keep_alive_interval(Duration::from_secs(1))
            .keep_alive_timeout(Duration::from_secs(1));
        let with_timeout = endpoint.clone().timeout(Duration::from_secs(1)).connect_lazy();
        Ok(Channels { pems, with_timeout, without_timeout: endpoint.connect_lazy() })
    }
}

/// The IP of a peer's socket address.
pub fn host_of(address: &str) -> Option<IpAddr> {
    address.parse::<SocketAddr>().ok().map(|address| address.ip())
}
