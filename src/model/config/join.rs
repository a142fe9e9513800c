//! Requests and responses of the join protocol.

use crate::settings::with_cluster_settings;
use crate::{HostConfig, MasterAddress, Role};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// `POST /raftsman/v1/join`, with the token as `Authorization: Bearer ID.SECRET`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct JoinRequest {
    /// The host's name.
    pub name: String,
    /// The host's address. All other hosts must be able to reach it.
    pub address: IpAddr,
    /// The host's address in the other IP family.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_address: Option<IpAddr>,
    pub role: Role,
    /// Join as a learner and stay one until promoted.
    #[serde(default)]
    pub learner: bool,
    /// Certificate signing request (PKCS#10), PEM.
    pub request: String,
    /// The host's clock in Unix seconds. Certificates and tokens require synchronized clocks.
    pub time: i64,
}

impl JoinRequest {
    /// The addresses to include in the host's certificate.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        std::iter::once(self.address).chain(self.second_address)
    }
}

with_cluster_settings! {
    /// Response to a [`JoinRequest`]: the host's certificate and the cluster-wide settings.
    ///
    /// The administrator must copy any files that the settings reference to the same paths on the host.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "camelCase")]
    pub struct JoinResponse {
        /// The cluster's name.
        pub cluster: String,
        pub cluster_id: String,
        /// The host's certificate, PEM.
        pub certificate: String,
        /// All CAs that the cluster trusts, PEM.
        pub trusted_cas: String,
        /// All masters, the host included if it is one.
        pub masters: Vec<MasterAddress>,
        /// The control plane's virtual address.
        #[serde(default)]
        pub vip: Option<IpAddr>,
        ..cluster_settings(),
    }
}

impl JoinResponse {
    /// Copies the cluster-wide settings from a host's configuration.
    pub fn from_config(
        config: &HostConfig,
        certificate: String,
        trusted_cas: String,
        masters: Vec<MasterAddress>,
    ) -> Self {
        Self {
            cluster: config.cluster.clone(),
            cluster_id: config.cluster_id.clone(),
            certificate,
            trusted_cas,
            masters,
            vip: config.vip,
            ports: config.ports,
            network: config.network.clone(),
            timing: config.timing,
            authentication: config.authentication.clone(),
            audit: config.audit.clone(),
            scheduler: config.scheduler.clone(),
            backup: config.backup.clone(),
            encryption: config.encryption.clone(),
            tenants_by_default: config.tenants_by_default,
            store_quota: config.store_quota,
            alerts: config.alerts.clone(),
            logs: config.logs.clone(),
        }
    }
}

/// Response to the unauthenticated `GET /raftsman/v1/ca`. A joining host checks the CA against the pin in its token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaResponse {
    /// The CA certificate, PEM.
    pub certificate: String,
}
