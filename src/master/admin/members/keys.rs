//! Fetches the CA and service account keys once, after a master has joined.

use crate::members::service::request_with_timeout;
use raftsman_config::Pki;
use raftsman_master_base::Peers;
use raftsman_pki::{PkiError, write_key_file};
use raftsman_proto::v1::membership_client::MembershipClient;
use raftsman_proto::v1::{KeysRequest, KeysResponse};
use raftsman_state::store::Members;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("no other master is known")]
    NoOtherMaster,
    #[error("the master is unreachable")]
    NoChannel,
    #[error("{}", .0.message())]
    Request(#[from] tonic::Status),
    #[error("the master does not have the keys")]
    NoKeys,
    #[error(transparent)]
    Write(#[from] PkiError),
}

pub fn has_keys(pki: &Path) -> bool {
    pki.join("ca.key").exists() && pki.join("sa.key").exists()
}

/// Requests the keys from the other masters until one returns them, and writes them (mode 0600). Returns at once if
/// they exist.
pub async fn fetch_keys(pki: Pki, me: u64, peers: Arc<Peers>, mut members: watch::Receiver<Arc<Members>>) {
    let mut last_logged = String::new();
    while !has_keys(&pki.dir) {
        let others: Vec<u64> = members.borrow_and_update().all.iter().map(|m| m.id).filter(|id| *id != me).collect();
        let mut last_error = FetchError::NoOtherMaster;
        for other in others {
            match request_keys(&peers, me, other).await.and_then(|keys| write(&pki, &keys)) {
                Ok(()) => return tracing::info!(from = other, "fetched the cluster's keys: this master can sign"),
                Err(error) => last_error = error,
            }
        }

        let reason = last_error.to_string();
        if reason != last_logged {
            tracing::info!(reason, "failed to fetch the cluster's keys; retrying");
            last_logged = reason;
        }

        // Retry when the membership changes or after the delay.
        let _ = tokio::time::timeout(RETRY_DELAY, members.changed()).await;
    }
}

/// Asks another member for its keys.
pub async fn request_keys(peers: &Peers, me: u64, other: u64) -> Result<KeysResponse, FetchError> {
    let channel = peers.channel_without_timeout(other).ok_or(FetchError::NoChannel)?;
    let mut client = MembershipClient::new(channel);
    let call = client.keys(request_with_timeout(KeysRequest { member: me }, Duration::from_secs(5)));
    Ok(call.await?.into_inner())
}

fn write(pki: &Pki, keys: &KeysResponse) -> Result<(), FetchError> {
    if keys.ca_key.is_empty() || keys.sa_key.is_empty() {
        return Err(FetchError::NoKeys);
    }

    write_key_file(&pki.dir.join("sa.key"), &keys.sa_key)?;
    write_key_file(&pki.dir.join("ca.key"), &keys.ca_key)?;
    Ok(())
}
