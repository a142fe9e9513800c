//! The CA rotation state that masters and nodes exchange. [`crate::CaBundle`] has the rules.

use crate::{CaBundle, CertificateInfo, Pems, Position};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Store table of the one [`CaRecord`], which nodes receive. The Kubernetes API does not serve it.
pub const CA_RECORDS: &str = "raftsman.io/ca";
/// The Node annotation with its host's [`HostTrust`], as JSON.
pub const HOST_TRUST_ANNOTATION: &str = "raftsman.io/ca-trust";

/// The cluster's CAs, without their keys. Absent until a CA is rotated or extended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CaRecord {
    /// The wanted contents of `ca.crt`.
    pub bundle: String,
    /// Since when hosts and new pods trust the newest CA, in Unix seconds. From then on it signs client certificates.
    pub trusted_since: Option<i64>,
    /// The bundle before the last retirement. It only serves to readmit nodes that were off.
    pub retired: String,
}

/// A host's progress in a CA rotation, according to its stored CA bundle and certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostTrust {
    pub bundle: Position,
    /// The generation of the CA that has issued the host's certificate.
    pub issuer: u32,
}

impl HostTrust {
    /// `None` if a certificate is malformed.
    pub fn of(pems: &Pems) -> Option<Self> {
        let bundle = CaBundle::parse(&pems.ca).ok()?.position();
        Some(Self { bundle, issuer: CertificateInfo::parse(&pems.certificate).ok()?.issuer_generation })
    }
}

/// When a user connected to one master with certificates of one CA, in Unix milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionTimes {
    pub first: i64,
    pub last: i64,
}

/// By user name, and by the generation of the CA.
pub type UserConnections = BTreeMap<String, BTreeMap<u32, ConnectionTimes>>;
