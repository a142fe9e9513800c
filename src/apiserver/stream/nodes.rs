//! A pool of gRPC connections to the node agents.

use super::node_channel::NodeChannel;
use parking_lot::Mutex;
use raftsman_pki::{HostCredentials, Pems};
use raftsman_proto::v1::agent_client::AgentClient;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tonic::transport::Endpoint;

/// A client certificate and the CA that the client trusts, all PEM.
#[derive(Clone)]
pub struct NodeTls {
    pub ca: Vec<u8>,
    pub certificate: Vec<u8>,
    /// The certificate's private key.
    pub key: Vec<u8>,
}

/// gRPC channels by node address. They are created on first use and reconnect automatically.
#[derive(Default)]
pub struct NodeClients {
    tls: Option<HostCredentials>,
    /// The front-proxy client certificate, if it differs from `tls`.
    front_proxy: Option<HostCredentials>,
    pool: Mutex<Pool>,
}

#[derive(Default)]
struct Pool {
    /// The credentials that the channels were created with.
    pems: Option<Arc<Pems>>,
    channels: HashMap<SocketAddr, NodeChannel>,
}

/// Without it, a node that accepts a connection and then hangs would block forever.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// At this size the pool is cleared and refilled on demand, which drops the channels of departed nodes.
const MAX_CHANNELS: usize = 10_000;

impl NodeClients {
    /// Creates a pool that uses mutual TLS.
    pub fn new(tls: HostCredentials) -> Self {
        Self { tls: Some(tls), ..Self::default() }
    }

    /// Sets the client certificate for proxying users' requests to aggregated API servers, instead of the one for
    /// nodes.
    pub fn with_front_proxy_identity(self, identity: HostCredentials) -> Self {
        Self { front_proxy: Some(identity), ..self }
    }

    /// Without encryption: for tests on loopback.
    #[cfg(test)]
    pub(crate) fn plain() -> Self {
        Self::default()
    }

    /// The client certificate to present to aggregated API servers.
    pub(crate) fn identity(&self) -> Option<NodeTls> {
        let Pems { ca, certificate, key } = Pems::clone(&self.front_proxy.as_ref().or(self.tls.as_ref())?.current());
        Some(NodeTls { ca: ca.into(), certificate: certificate.into(), key: key.into() })
    }

    /// Returns a client for a node's agent.
    ///
    /// # Errors
    ///
    /// The certificates are unusable.
    pub(crate) fn agent(&self, address: SocketAddr) -> Result<AgentClient<NodeChannel>, tonic::transport::Error> {
        self.channel(address).map(AgentClient::new)
    }

    pub(super) fn channel(&self, address: SocketAddr) -> Result<NodeChannel, tonic::transport::Error> {
        let mut pool = self.pool.lock();
        let pems = self.tls.as_ref().map(HostCredentials::current);
        if pool.pems.as_ref().map(Arc::as_ptr) != pems.as_ref().map(Arc::as_ptr) {
            // Running requests keep their channels.
            *pool = Pool { pems: pems.clone(), channels: HashMap::new() };
        }
        let channels = &mut pool.channels;
        if let Some(channel) = channels.get(&address) {
            return Ok(channel.clone());
        }
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let mut endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))?
            .connect_timeout(Duration::from_secs(3))
            .http2_keep_alive_interval(Duration::from_secs(10))
            .keep_alive_timeout(Duration::from_secs(5))
            .tcp_nodelay(true);
        if let Some(pems) = &pems {
            endpoint = endpoint.tls_config(pems.client_tls_by_address().timeout(HANDSHAKE_TIMEOUT))?;
        }
        let channel = NodeChannel::new(endpoint);
        if channels.len() >= MAX_CHANNELS {
            channels.clear();
        }
        channels.insert(address, channel.clone());
        Ok(channel)
    }
}
