//! Status and key rotation of encryption at rest across masters, each of which has its own key.

use crate::members::MemberStatus;
use crate::members::service::request_with_timeout;
use futures::future::join_all;
use raftsman_master_base::encrypted::is_stored;
use raftsman_proto::v1::EncryptionRequest;
use raftsman_proto::v1::membership_client::MembershipClient;
use raftsman_resources::registry::Kinds;
use raftsman_state::store::Store;
use raftsman_store::EncryptionStatus;
use serde_json::{Value, json};
use std::io;
use std::time::Duration;
use tokio::task::JoinError;

/// Includes the time to write a new key to disk.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a master's status is not known, or its key was not rotated.
#[derive(Debug, thiserror::Error)]
pub(super) enum EncryptionError {
    #[error(transparent)]
    Rotate(io::Error),
    #[error(transparent)]
    Task(#[from] JoinError),
    #[error("the master is unreachable")]
    NoChannel,
    #[error("{}", .0.message())]
    Request(#[source] tonic::Status),
    #[error("no response within {} s", REQUEST_TIMEOUT.as_secs())]
    TimedOut,
    #[error(transparent)]
    InvalidResponse(serde_json::Error),
}

impl MemberStatus {
    /// This master's status; with `rotate`, after generating a new key.
    pub(super) async fn local_encryption(&self, rotate: bool) -> Result<EncryptionStatus, EncryptionError> {
        if rotate {
            let store = self.store.clone();
            tokio::task::spawn_blocking(move || store.rotate_key()).await?.map_err(EncryptionError::Rotate)?;
        }
        Ok(self.store.encryption_status())
    }

    async fn encryption_of(&self, member: u64, rotate: bool) -> Result<EncryptionStatus, EncryptionError> {
        if member == self.store.status().member {
            return self.local_encryption(rotate).await;
        }

        let channel = self.peers.channel_without_timeout(member).ok_or(EncryptionError::NoChannel)?;
        let mut client = MembershipClient::new(channel);
        let call = client.encryption(request_with_timeout(EncryptionRequest { rotate }, REQUEST_TIMEOUT));

        match tokio::time::timeout(REQUEST_TIMEOUT, call).await {
            Ok(Ok(response)) => {
                serde_json::from_slice(&response.into_inner().status).map_err(EncryptionError::InvalidResponse)
            }
            Ok(Err(status)) => Err(EncryptionError::Request(status)),
            Err(_) => Err(EncryptionError::TimedOut),
        }
    }

    /// The status of every master, with its name and those of its configured resources that are not in `kinds`.
    pub(super) async fn encryption(&self, kinds: &Kinds, rotate: bool) -> Value {
        let members = self.store.members().borrow().clone();
        let results = join_all(members.all.iter().map(|member| self.encryption_of(member.id, rotate))).await;

        let rows: Vec<Value> = members
            .all
            .iter()
            .zip(results)
            .map(|(member, results)| {
                let named = results.iter().flat_map(|status| &status.resources);
                let unknown: Vec<String> = named.filter(|resource| !is_stored(kinds, resource)).cloned().collect();

                let mut row =
                    results.map_or_else(|error| json!({ "error": error.to_string() }), |status| json!(status));
                row["unknownResources"] = unknown.into();
                row["name"] = member.name.as_str().into();
                row["id"] = member.id.into();
                row
            })
            .collect();

        json!({ "masters": rows })
    }
}
