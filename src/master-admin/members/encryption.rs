//! Status and key rotation of encryption at rest across masters, each of which has its own key.

use crate::members::MemberStatus;
use crate::members::service::request_with_timeout;
use futures::future::join_all;
use raftsman_master_base::encrypted::is_stored;
use raftsman_proto::v1::EncryptionRequest;
use raftsman_proto::v1::membership_client::MembershipClient;
use raftsman_registry::registry::Kinds;
use raftsman_state::store::Store;
use raftsman_store::EncryptionStatus;
use serde_json::{Value, json};
use std::time::Duration;

/// Includes the time to write a new key to disk.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

impl MemberStatus {
    /// This master's status; with `rotate`, after generating a new key.
    pub(super) async fn local_encryption(&self, rotate: bool) -> Result<EncryptionStatus, String> {
        if rotate {
            let store = self.store.clone();
            let result = tokio::task::spawn_blocking(move || store.rotate_key()).await;
            result.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        }
        Ok(self.store.encryption_status())
    }

    async fn encryption_of(&self, member: u64, rotate: bool) -> Result<EncryptionStatus, String> {
        if member == self.store.status().member {
            return self.local_encryption(rotate).await;
        }

        let channel = self.peers.channel_without_timeout(member).ok_or("the master is unreachable")?;
        let mut client = MembershipClient::new(channel);
        let call = client.encryption(request_with_timeout(EncryptionRequest { rotate }, REQUEST_TIMEOUT));

        match tokio::time::timeout(REQUEST_TIMEOUT, call).await {
            Ok(Ok(response)) => {
                serde_json::from_slice(&response.into_inner().status).map_err(|error| error.to_string())
            }
            Ok(Err(status)) if status.code() == tonic::Code::Unimplemented => {
                Err("the master runs an older version that does not support encryption".to_owned())
            }
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err(format!("no response within {} s", REQUEST_TIMEOUT.as_secs())),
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

                let mut row = results.map_or_else(|error| json!({ "error": error }), |status| json!(status));
                row["unknownResources"] = unknown.into();
                row["name"] = member.name.as_str().into();
                row["id"] = member.id.into();
                row
            })
            .collect();

        json!({ "masters": rows })
    }
}
