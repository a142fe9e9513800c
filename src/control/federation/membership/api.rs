//! The routes below `/raftsman/v1/federation`, and their bodies.
//!
//! | Request | Caller | Effect |
//! |---|---|---|
//! | `GET` | administrator | [`FederationStatus`] |
//! | `POST init` | administrator | [`NewCluster`]: makes this cluster a hub |
//! | `POST tokens` | hub's administrator | [`TokenRequest`] -> [`TokenResponse`] |
//! | `DELETE members/NAME` | hub's administrator | [`RemoveRequest`]: removes a member and revokes its credentials |
//! | `POST join` | administrator | [`JoinRequest`]: this cluster registers at the token's hub |
//! | `POST leave` | administrator | [`LeaveRequest`] |
//! | `POST register` | a joining cluster, with the token's secret | [`RegisterRequest`] -> [`Connection`] |
//! | `POST heartbeat` | member | [`Heartbeat`] -> [`HeartbeatResponse`] |
//! | `POST unregister` | member | removes the caller |

use super::Registration;
use super::profile::ClusterFacts;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const PATH: &str = "/raftsman/v1/federation";

/// A cluster's name and labels, which the hub's administrator chooses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCluster {
    pub name: String,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TokenRequest {
    pub cluster: NewCluster,
    pub ttl_seconds: i64,
    /// URLs to use instead of the masters' addresses.
    pub servers: Vec<String>,
    /// The token gives an existing member new credentials.
    pub rejoin: bool,
}

#[derive(Serialize, Deserialize)]
pub struct TokenResponse {
    pub token: String,
    pub expiration: String,
}

#[derive(Serialize, Deserialize)]
pub struct JoinRequest {
    pub token: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LeaveRequest {
    /// Leave even if the hub cannot be told.
    pub force: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RemoveRequest {
    /// Start the member's stateful replicas elsewhere, although they may still run.
    pub force: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RegisterRequest {
    pub name: String,
    pub registration: Registration,
}

/// How a member reaches its hub.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Connection {
    /// `https://HOST:PORT`.
    pub servers: Vec<String>,
    /// The administrator chose `servers`, so they do not follow the hub's masters.
    #[serde(default)]
    pub fixed_servers: bool,
    /// The hub's CA certificates, as PEM.
    pub ca: String,
    pub bearer: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Heartbeat {
    /// Requests a new bearer token.
    pub renew: bool,
    pub facts: ClusterFacts,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HeartbeatResponse {
    pub servers: Vec<String>,
    /// The server at which heartbeats cost no write.
    pub leader: Option<String>,
    pub ca: String,
    pub bearer: Option<String>,
}

impl Connection {
    /// Follows the hub's masters, CA rotation and token renewal.
    #[must_use]
    pub fn updated(&self, response: &HeartbeatResponse) -> Self {
        let keeps_servers = self.fixed_servers || response.servers.is_empty();
        Self {
            servers: if keeps_servers { &self.servers } else { &response.servers }.clone(),
            fixed_servers: self.fixed_servers,
            ca: if response.ca.is_empty() { &self.ca } else { &response.ca }.clone(),
            bearer: response.bearer.as_ref().unwrap_or(&self.bearer).clone(),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FederationStatus {
    /// This cluster's name; `None` outside a federation.
    pub cluster: Option<String>,
    pub is_hub: bool,
    /// The hub's server that last accepted a heartbeat; `None` while none does.
    pub connected_to: Option<String>,
    /// Why the hub cannot be reached.
    pub problem: Option<String>,
    /// On the hub.
    pub members: Vec<MemberStatus>,
    /// The other clusters of which this one has reports.
    pub peers: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MemberStatus {
    pub name: String,
    pub healthy: bool,
    pub since: Option<String>,
    pub pod_cidrs: Vec<String>,
    pub labels: BTreeMap<String, String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_follows_the_hub_except_for_fixed_servers() {
        let old =
            Connection { servers: vec!["https://a".into()], fixed_servers: false, ca: "1".into(), bearer: "x".into() };
        let response = HeartbeatResponse {
            servers: vec!["https://b".into()],
            leader: None,
            ca: "2".into(),
            bearer: Some("y".into()),
        };

        let new = old.updated(&response);
        assert_eq!((new.servers[0].as_str(), new.ca.as_str(), new.bearer.as_str()), ("https://b", "2", "y"));
        assert!(old.updated(&HeartbeatResponse::default()) == old);
        assert_eq!(Connection { fixed_servers: true, ..old }.updated(&response).servers, ["https://a"]);
    }
}
