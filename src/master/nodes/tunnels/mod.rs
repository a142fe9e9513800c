//! Reverse tunnels to nodes that this master cannot dial.
//!
//! The master that needs a tunnel sends a request to all masters, and the one that holds the node's stream passes it on.
//! The node then connects to the master that asked. That is a separate TCP connection, so its data never queues ahead of
//! heartbeats, and it outlives the stream and the stream's master.

mod pending;
mod service;
mod streams;

pub use service::TunnelService;

use crate::Router;
use futures::future::join_all;
use pending::PendingTunnels;
use raftsman_apiserver::{Io, NodeTunnels};
use raftsman_master_base::Peers;
use raftsman_pki::HostCredentials;
use raftsman_proto::v1::tunnels_client::TunnelsClient;
use raftsman_proto::v1::{DialBack, TunnelRequest};
use raftsman_state::store::{MemberInfo, Members, Store};
use std::sync::Arc;
use std::time::Duration;
use streams::{STREAM_TIMEOUT, StreamRegistry};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

/// For a master to pass a request on, not counting its wait for the node's stream.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// For a node to connect after it was sent the request.
const DIAL_BACK_TIMEOUT: Duration = Duration::from_secs(3);

/// Requests and accepts this master's tunnels.
pub struct TunnelBroker {
    member_id: u64,
    members: watch::Receiver<Arc<Members>>,
    peers: Peers,
    store: Arc<dyn Store>,
    /// Notifies open tunnels of revocations.
    router: Arc<Router>,
    pub(super) streams: Arc<StreamRegistry>,
    pending: PendingTunnels,
}

impl TunnelBroker {
    pub fn new(
        member_id: u64,
        credentials: &HostCredentials,
        members: watch::Receiver<Arc<Members>>,
        store: Arc<dyn Store>,
        router: Arc<Router>,
    ) -> Self {
        let peers = Peers::new(credentials, members.clone());
        Self { member_id, members, peers, store, router, streams: Arc::default(), pending: PendingTunnels::default() }
    }

    async fn send_request(&self, member: u64, request: TunnelRequest) -> Result<(), Status> {
        let limit = if request.wait_for_stream { REQUEST_TIMEOUT + STREAM_TIMEOUT } else { REQUEST_TIMEOUT };
        let send = async {
            if member == self.member_id {
                return self.streams.deliver(request).await;
            }
            let channel = self.peers.channel_without_timeout(member);
            let channel = channel.ok_or_else(|| Status::unavailable("no connection"))?;
            TunnelsClient::new(channel).request_tunnel(request).await.map(drop)
        };
        timeout(limit, send).await.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")))
    }
}

#[async_trait::async_trait]
impl NodeTunnels for TunnelBroker {
    async fn open(
        &self,
        node: &str,
        wait_for_stream: bool,
    ) -> Result<Box<dyn Io>, Box<dyn std::error::Error + Send + Sync>> {
        let members = self.members.borrow().clone();
        let own = members.get(self.member_id).ok_or("this master is not a member of the cluster")?;
        let mut pending = self.pending.insert(node).ok_or("too many tunnels are being opened")?;

        let dial_back = Some(DialBack { master: own.address.clone(), id: pending.id });
        let request = TunnelRequest { node: node.to_owned(), dial_back, wait_for_stream };
        let requests: Vec<_> = members.all.iter().map(|member| self.send_request(member.id, request.clone())).collect();

        let failure = async {
            let results = join_all(requests).await;
            if results.iter().all(Result::is_err) {
                return explain(&members.all, &results);
            }
            sleep(DIAL_BACK_TIMEOUT).await;
            format!("the node did not connect back; check that it can reach master {} at {}", own.name, own.address)
        };

        tokio::select! {
            biased;
            Ok(tunnel) = &mut pending.arrival => Ok(tunnel),
            reason = failure => Err(reason.into()),
        }
    }
}

/// Why no master passed the request on. `results` has one entry per member.
fn explain(members: &[MemberInfo], results: &[Result<(), Status>]) -> String {
    let mut reason = "no master that responded is connected to the node".to_owned();

    for (member, result) in members.iter().zip(results) {
        let Err(status) = result else { continue };
        if status.code() != Code::NotFound {
            reason += &format!("; master {} could not be asked: {}", member.name, status.message());
        }
    }

    reason
}

#[cfg(test)]
mod tests;
