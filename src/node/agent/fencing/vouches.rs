//! Extends the fencing lease with vouches from witnesses. Sends nothing while a leader responds.

use super::LeaseState;
use crate::stream::{ConnectError, Identity, connect_channel};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use raftsman_api::fencing::Witness;
use raftsman_proto::v1::VouchRequest;
use raftsman_proto::v1::fencing_client::FencingClient;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tonic::transport::Channel;

const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Bounds one request with its TLS handshake.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1500);

/// Runs for as long as the agent does.
pub(super) async fn collect(identity: &Identity, state: &LeaseState) {
    let mut channels: BTreeMap<Witness, Channel> = BTreeMap::new();
    let mut rounds = interval(ROUND_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        rounds.tick().await;
        let mut open = std::mem::take(&mut channels);
        if state.has_leader() {
            continue;
        }

        let round = state.update(|tracker, now| {
            tracker.extend_thaw(now);
            tracker.witnesses().filter(|_| tracker.is_valid(now)).map(|set| (set.clone(), now))
        });
        let Some((set, sent)) = round else { continue };

        let mut responses = FuturesUnordered::new();
        for witness in &set.members {
            let response = timeout(REQUEST_TIMEOUT, request(identity, witness, open.remove(witness)));
            responses.push(async move { (witness, response.await.unwrap_or(Err(VouchError::Timeout))) });
        }

        let mut vouches = 0;
        loop {
            // After each response, so that an unreachable witness delays nothing; and before the first, for an empty set.
            state.update(|tracker, now| tracker.vouched(set.id, vouches, sent, now));
            match responses.next().await {
                Some((witness, Ok((channel, vouched)))) => {
                    vouches += usize::from(vouched);
                    channels.insert(witness.clone(), channel);
                }
                Some((witness, Err(error))) => {
                    tracing::debug!(witness = witness.name, error = error.to_string(), "vouch request failed")
                }
                None => break,
            }
        }
    }
}

/// A witness did not answer.
#[derive(Debug, thiserror::Error)]
enum VouchError {
    #[error(transparent)]
    Endpoint(#[from] tonic::transport::Error),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Call(#[from] Box<tonic::Status>),
    #[error("timed out")]
    Timeout,
}

/// Returns whether the witness vouched, and the connection for the next round.
async fn request(identity: &Identity, witness: &Witness, open: Option<Channel>) -> Result<(Channel, bool), VouchError> {
    let channel = match open {
        Some(channel) => channel,
        None => connect_channel(&identity.endpoint(&witness.address.to_string())?).await?,
    };
    let response = FencingClient::new(channel.clone()).vouch(VouchRequest { witness: witness.name.clone() }).await;
    Ok((channel, response.map_err(Box::new)?.into_inner().vouched))
}
