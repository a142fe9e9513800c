//! A pool of gRPC connections to the node agents.

use super::node_channel::NodeChannel;
use parking_lot::Mutex;
use raftsman_proto::v1::agent_client::AgentClient;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

/// A master's client certificate and trusted CA for connections to nodes, all PEM.
#[derive(Clone)]
pub struct NodeTls {
    /// The cluster CA.
    pub ca: Vec<u8>,
    /// This master's certificate.
    pub certificate: Vec<u8>,
    /// The certificate's private key.
    pub key: Vec<u8>,
}

/// gRPC channels by node address. They are created on first use and reconnect automatically.
#[derive(Default)]
pub struct NodeClients {
    tls: Option<NodeTls>,
    /// The front-proxy client certificate, if it differs from `tls`.
    front_proxy: Option<NodeTls>,
    channels: Mutex<HashMap<SocketAddr, NodeChannel>>,
}

/// Without it, a node that accepts a connection and then hangs would block forever.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// At this size the pool is cleared and refilled on demand, which drops the channels of departed nodes.
const MAX_CHANNELS: usize = 10_000;

impl NodeClients {
    /// Creates a pool that uses mutual TLS.
    pub fn new(tls: NodeTls) -> Self {
        Self { tls: Some(tls), ..Self::default() }
    }

    /// Sets the client certificate for proxying users' requests to aggregated API servers, instead of the one for
    /// nodes.
    pub fn with_front_proxy_identity(self, identity: NodeTls) -> Self {
        Self { front_proxy: Some(identity), ..self }
    }

    /// Without encryption: for tests on loopback.
    #[cfg(test)]
    pub(crate) fn plain() -> Self {
        Self::default()
    }

    /// The client certificate to present to aggregated API servers.
    pub(crate) fn identity(&self) -> Option<&NodeTls> {
        self.front_proxy.as_ref().or(self.tls.as_ref())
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
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(&address) {
            return Ok(channel.clone());
        }
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let mut endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))?
            .connect_timeout(Duration::from_secs(3))
            .http2_keep_alive_interval(Duration::from_secs(10))
            .keep_alive_timeout(Duration::from_secs(5))
            .tcp_nodelay(true);
        if let Some(tls) = &self.tls {
            let config = ClientTlsConfig::new()
                .ca_certificate(Certificate::from_pem(&tls.ca))
                .identity(Identity::from_pem(&tls.certificate, &tls.key))
                .timeout(HANDSHAKE_TIMEOUT);
            endpoint = endpoint.tls_config(config)?;
        }
        let channel = NodeChannel::new(endpoint);
        if channels.len() >= MAX_CHANNELS {
            channels.clear();
        }
        channels.insert(address, channel.clone());
        Ok(channel)
    }
}
