//! What the masters encrypt on their disks, each with a key of its own.

use crate::encrypted::is_stored;
use crate::members::Facts;
use crate::members::service::remote;
use futures::future::join_all;
use raftsman_api::registry::Kinds;
use raftsman_proto::v1::EncryptionRequest;
use raftsman_proto::v1::membership_client::MembershipClient;
use raftsman_store::SealingStatus;
use raftsman_store::border::Store;
use serde_json::{Value, json};
use std::time::Duration;

/// For an answer; a key must reach the disk before.
const PATIENCE: Duration = Duration::from_secs(5);

impl Facts {
    /// Of this master. `rotate`: it makes another key first.
    pub(super) async fn own_encryption(&self, rotate: bool) -> Result<SealingStatus, String> {
        if rotate {
            let store = self.store.clone();
            let made = tokio::task::spawn_blocking(move || store.rotate_key()).await;
            made.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        }
        Ok(self.store.sealing())
    }

    async fn encryption_of(&self, member: u64, rotate: bool) -> Result<SealingStatus, String> {
        if member == self.store.status().member {
            return self.own_encryption(rotate).await;
        }
        let channel = self.peers.patient(member).ok_or("it cannot be reached")?;
        let mut client = MembershipClient::new(channel);
        let asked = client.encryption(remote(EncryptionRequest { rotate }, PATIENCE));
        match tokio::time::timeout(PATIENCE, asked).await {
            Ok(Ok(answer)) => serde_json::from_slice(&answer.into_inner().status).map_err(|error| error.to_string()),
            Ok(Err(status)) if status.code() == tonic::Code::Unimplemented => {
                Err("it runs an older program, which encrypts nothing".to_owned())
            }
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err(format!("no answer within {} s", PATIENCE.as_secs())),
        }
    }

    /// Of all masters, each with its name and with those of its resources that are not among `kinds`.
    pub(super) async fn encryption(&self, kinds: &Kinds, rotate: bool) -> Value {
        let members = self.store.members().borrow().clone();
        let said = join_all(members.all.iter().map(|member| self.encryption_of(member.id, rotate))).await;
        let rows: Vec<Value> = members
            .all
            .iter()
            .zip(said)
            .map(|(member, said)| {
                let named = said.iter().flat_map(|status| &status.resources);
                let unknown: Vec<String> = named.filter(|resource| !is_stored(kinds, resource)).cloned().collect();
                let mut row = said.map_or_else(|error| json!({ "error": error }), |status| json!(status));
                row["unknownResources"] = unknown.into();
                row["name"] = member.name.as_str().into();
                row["id"] = member.id.into();
                row
            })
            .collect();
        json!({ "masters": rows })
    }
}
