//! Reverse tunnels to nodes that this master cannot dial.
//!
//! The master that needs a tunnel sends an order to all masters, and the one that holds the node's stream passes it on.
//! The node then connects to the master that asked. That is a separate TCP connection, so its data never queues ahead of
//! heartbeats, and it outlives the stream and the stream's master.

mod pending;
mod service;
mod streams;

pub use service::TunnelService;

use crate::nodes::Router;
use crate::peers::Peers;
use futures::future::join_all;
use pending::PendingTunnels;
use raftsman_apiserver::{Io, NodeTunnels};
use raftsman_pki::HostCredentials;
use raftsman_proto::v1::tunnels_client::TunnelsClient;
use raftsman_proto::v1::{DialBack, TunnelOrder};
use raftsman_state::store::{MemberInfo, Members, Store};
use std::sync::Arc;
use std::time::Duration;
use streams::{STREAM_TIMEOUT, StreamRegistry};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

/// For a master to pass an order on, not counting its wait for the node's stream.
const ORDER_TIMEOUT: Duration = Duration::from_secs(1);
/// For a node to connect after it was sent the order.
const DIAL_BACK_TIMEOUT: Duration = Duration::from_secs(3);

/// Orders and accepts this master's tunnels.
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

    async fn send_order(&self, member: u64, order: TunnelOrder) -> Result<(), Status> {
        let limit = if order.wait_for_stream { ORDER_TIMEOUT + STREAM_TIMEOUT } else { ORDER_TIMEOUT };
        let send = async {
            if member == self.member_id {
                return self.streams.deliver(order).await;
            }
            let channel = self.peers.channel_without_timeout(member);
            let channel = channel.ok_or_else(|| Status::unavailable("no connection"))?;
            TunnelsClient::new(channel).order(order).await.map(drop)
        };
        timeout(limit, send).await.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")))
    }
}

#[async_trait::async_trait]
impl NodeTunnels for TunnelBroker {
    async fn open(&self, node: &str, wait_for_stream: bool) -> Result<Box<dyn Io>, String> {
        let members = self.members.borrow().clone();
        let own = members.get(self.member_id).ok_or("this master is not a member of the cluster")?;
        let mut pending = self.pending.insert(node).ok_or("too many tunnels are being opened")?;
        let dial_back = Some(DialBack { master: own.address.clone(), id: pending.id });
        let order = TunnelOrder { node: node.to_owned(), dial_back, wait_for_stream };
        let orders: Vec<_> = members.all.iter().map(|member| self.send_order(member.id, order.clone())).collect();
        let failure = async {
            let results = join_all(orders).await;
            if results.iter().all(Result::is_err) {
                return explain(&members.all, &results);
            }
            sleep(DIAL_BACK_TIMEOUT).await;
            format!("the node did not connect back; check that it can reach master {} at {}", own.name, own.address)
        };
        tokio::select! {
            biased;
            Ok(tunnel) = &mut pending.arrival => Ok(tunnel),
            reason = failure => Err(reason),
        }
    }
}

/// Why no master passed the order on. `results` has one entry per member.
fn explain(members: &[MemberInfo], results: &[Result<(), Status>]) -> String {
    let mut reason = "the node is not connected to any master".to_owned();
    for (member, result) in members.iter().zip(results) {
        let Err(status) = result else { continue };
        match status.code() {
            Code::NotFound => {}
            Code::FailedPrecondition => return status.message().to_owned(),
            Code::Unimplemented => reason += &format!(", unless to {}, which needs an upgrade", member.name),
            _ => reason += &format!(", unless to {} ({})", member.name, status.message()),
        }
    }
    reason
}

#[cfg(test)]
mod tests;
