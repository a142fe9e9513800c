//! openraft's `RaftNetworkV2` on top of [`Peers`].

use super::commits;
use super::peers::Peers;
use crate::protocol::Request;
use crate::types::{MemberId, Node, RaftSnapshot, SnapshotData, TypeConfig, Vote};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use raftsman_raft::messages::{self, AppendReply};
use serde::de::DeserializeOwned;
use std::future::Future;
use std::io;
use std::sync::Arc;

/// Appends in flight to one follower. Meanwhile entries accumulate for the next.
const MAX_IN_FLIGHT: usize = 4;

type RpcError = RPCError<TypeConfig>;
type AppendResponses<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>;

pub(super) struct Factory(pub(super) Arc<Peers>);

impl RaftNetworkFactory<TypeConfig> for Factory {
    type Network = Client;

    async fn new_client(&mut self, member: MemberId, node: &Node) -> Client {
        Client { peers: self.0.clone(), member, node: node.clone() }
    }
}

pub(super) struct Client {
    pub(super) peers: Arc<Peers>,
    pub(super) member: MemberId,
    pub(super) node: Node,
}

/// Every failure counts as this one, after which openraft backs off.
fn unreachable(reason: impl Into<String>) -> Unreachable<TypeConfig> {
    Unreachable::new(&io::Error::other(reason.into()))
}

impl Client {
    async fn ask<T: DeserializeOwned>(&self, request: Request) -> Result<T, RpcError> {
        let timeout = self.peers.environment.options.timeout;
        Ok(self.peers.ask(self.member, &self.node, timeout, request).await.map_err(unreachable)?)
    }

    async fn append(&self, request: AppendEntriesRequest<TypeConfig>) -> Result<AppendResult<TypeConfig>, RpcError> {
        let term = request.vote.leader_id.term;
        let previous = request.prev_log_id;
        let last = request.last_log_id();
        let acknowledged_before = self.peers.acknowledged(self.member, term);

        let response: AppendReply = self.ask(Request::Append(request)).await?;
        match response {
            AppendReply::Success => self.peers.acknowledge(self.member, term, last),
            AppendReply::Conflict if previous <= acknowledged_before => {
                tracing::warn!(
                    volume = self.peers.volume,
                    node = self.node.name,
                    "retiring a copy that has lost entries"
                );
                self.ask::<()>(Request::Retire).await?;
                return Err(unreachable("the copy has lost entries").into());
            }
            _ => {}
        }

        Ok(response.into_result(previous, last).map_err(|error| unreachable(error.to_string()))?)
    }

    /// A request that overtook its predecessor meets a conflict, which openraft would take for a loss of entries.
    fn reject_stale_conflict(
        &self,
        term: u64,
        result: AppendResult<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        match &result {
            Err(AppendError::Conflict { log_id, .. })
                if Some(*log_id) <= self.peers.acknowledged(self.member, term) =>
            {
                Err(unreachable("appends were reordered").into())
            }
            _ => Ok(result),
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        self.append(request).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResponses<'s>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let client = &*self;
        let send = move |request: AppendEntriesRequest<TypeConfig>| async move {
            let term = request.vote.leader_id.term;
            client.append(request).await.map(|result| (term, result))
        };

        let peers = &client.peers;
        let requests = commits::batch(input, peers.environment.options.retry_delay(), peers.machine.log_budget);
        let responses = requests.map(send).buffered(MAX_IN_FLIGHT);
        let checked =
            responses.map(|response| response.and_then(|(term, result)| client.reject_stale_conflict(term, result)));
        Box::pin(std::future::ready(Ok(checked.boxed())))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        // A copy campaigns only after probing, so followers need not protect their leader.
        self.ask(Request::Vote(messages::VoteRequest { overrides_lease: true, ..request.into() })).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let needed = snapshot.meta.last_log_id.ok_or_else(|| unreachable("there is no checkpoint"))?;
        let response = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            response = self.transfer(vote, needed) => response.map_err(unreachable)?,
        };

        if response == vote {
            self.peers.acknowledge(self.member, vote.leader_id.term, Some(needed));
        } else if response.partial_cmp(&vote) != Some(std::cmp::Ordering::Greater) {
            // openraft would take anything but a higher vote for a success.
            return Err(unreachable("the copy follows another leader").into());
        }
        Ok(SnapshotResponse::new(response))
    }
}
