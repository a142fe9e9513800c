//! Forwards membership changes to the leader.

use super::transfer_attempts::{Decision, MAX_ATTEMPTS, TransferAttempts};
use raftsman_master_base::Peers;
use raftsman_proto::v1::ChangeRequest;
use raftsman_proto::v1::membership_client::MembershipClient;
use raftsman_state::store::{ChangeError, ChangeOutcome, MemberChange, Store};
use raftsman_store::RaftStore;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::transport::Channel;

/// How long a change is retried, across elections and leadership transfers.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Before retrying when there is no leader or it was unreachable.
const RETRY_DELAY: Duration = Duration::from_millis(50);

pub struct ChangeForwarder {
    pub store: Arc<RaftStore>,
    pub peers: Arc<Peers>,
}

impl ChangeForwarder {
    /// Applies a change on the leader, retrying if the leader changes. Changes are idempotent.
    ///
    /// # Errors
    /// [`ChangeError`]; [`ChangeError::NotLeader`] if there is no leader.
    pub(crate) async fn change(&self, change: &MemberChange) -> Result<ChangeOutcome, ChangeError> {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let mut leadership = self.store.leadership();
        let mut attempts = TransferAttempts::default();

        loop {
            let now = *leadership.borrow_and_update();
            if let (MemberChange::Transfer { to }, Some(leader)) = (change, now.leader) {
                match attempts.decide(*to, now.term, leader) {
                    Decision::Request => {}
                    Decision::Done => {
                        return Ok(ChangeOutcome { member: leader, already: false, advice: String::new() });
                    }
                    Decision::GiveUp(successor) => return Err(self.missed_transfers(successor, leader)),
                }
            }

            let result = match now.leader {
                Some(leader) if leader == self.store.status().member => self.store.change_members(change.clone()).await,
                Some(leader) => self.forward(leader, change).await,
                None => Err(ChangeError::NotLeader { leader: None }),
            };

            let should_retry = match &result {
                Err(ChangeError::NotLeader { .. } | ChangeError::OutcomeUnknown(_)) => true,
                // The transfer has caused an election, which the successor did not win.
                Err(ChangeError::NotYet(_)) => {
                    matches!(change, MemberChange::Transfer { to: Some(_) }) && leadership.borrow().term != now.term
                }
                _ => false,
            };
            if !should_retry || Instant::now() >= deadline {
                return result;
            }

            let _ = tokio::time::timeout(RETRY_DELAY, leadership.changed()).await;
        }
    }

    fn missed_transfers(&self, successor: u64, leader: u64) -> ChangeError {
        let members = self.store.status().members;
        let [successor, leader] = [successor, leader].map(|id| {
            let member = members.iter().find(|member| member.id == id);
            member.map_or_else(|| format!("member {id}"), |member| member.name.clone())
        });
        ChangeError::NotYet(format!(
            "{successor} did not take over in {MAX_ATTEMPTS} attempts, and {leader} leads; check the disk, CPU and \
             network of {successor}"
        ))
    }

    async fn forward(&self, leader: u64, change: &MemberChange) -> Result<ChangeOutcome, ChangeError> {
        let channel = self.peers.channel_without_timeout(leader).ok_or(ChangeError::NotLeader { leader: None })?;
        let mut leadership = self.store.leadership();
        tokio::select! {
            response = send_change(channel, change) => response,
            _ = leadership.wait_for(|now| now.leader != Some(leader)) => Err(ChangeError::OutcomeUnknown("the leader changed".into())),
        }
    }
}

/// Sends a change without a timeout. The store bounds every change itself, and giving up earlier would report a change
/// in progress as lost. A dead leader is detected by its connection.
async fn send_change(leader: Channel, change: &MemberChange) -> Result<ChangeOutcome, ChangeError> {
    let lost = |reason: String| ChangeError::OutcomeUnknown(reason);
    let change = serde_json::to_vec(change).map_err(|error| ChangeError::Refused(error.to_string()))?;
    let result = MembershipClient::new(leader).change(ChangeRequest { change: change.into() }).await;
    let response = result.map_err(|status| lost(status.message().to_owned()))?.into_inner();
    let invalid = |error: serde_json::Error| lost(format!("invalid response from the leader: {error}"));
    if !response.changed.is_empty() {
        return serde_json::from_slice(&response.changed).map_err(invalid);
    }
    Err(serde_json::from_slice(&response.error).map_err(invalid)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_proto::v1::membership_server::{Membership, MembershipServer};
    use raftsman_proto::v1::{
        CaStatusRequest, CaStatusResponse, ChangeResponse, DescribeRequest, DescribeResponse, EncryptionRequest,
        EncryptionResponse, KeysRequest, KeysResponse,
    };
    use tokio::net::TcpListener;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::transport::{Endpoint, Server};
    use tonic::{Request, Response, Status};

    struct SlowLeader;

    #[tonic::async_trait]
    impl Membership for SlowLeader {
        async fn change(&self, _: Request<ChangeRequest>) -> Result<Response<ChangeResponse>, Status> {
            tokio::time::sleep(Duration::from_secs(300)).await;
            let changed = ChangeOutcome { member: 4, already: false, advice: String::new() };
            let changed = serde_json::to_vec(&changed).unwrap().into();
            Ok(Response::new(ChangeResponse { changed, ..ChangeResponse::default() }))
        }

        async fn describe(&self, _: Request<DescribeRequest>) -> Result<Response<DescribeResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn ca_status(&self, _: Request<CaStatusRequest>) -> Result<Response<CaStatusResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn keys(&self, _: Request<KeysRequest>) -> Result<Response<KeysResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }

        async fn encryption(&self, _: Request<EncryptionRequest>) -> Result<Response<EncryptionResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }
    }

    #[tokio::test]
    async fn waits_for_a_slow_change() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let leader = Server::builder().add_service(MembershipServer::new(SlowLeader));
        tokio::spawn(leader.serve_with_incoming(TcpListenerStream::new(listener)));
        let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap();
        tokio::time::pause();
        let changed = send_change(channel, &MemberChange::Remove { member: 4 }).await.unwrap();
        assert_eq!(changed.member, 4);
    }
}
