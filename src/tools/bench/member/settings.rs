//! The settings file of a member process.

use raftsman_config::ReadMode;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;

/// A member's settings. The JSON file holds a private key, so only its owner may read it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// This member's id.
    pub(crate) member: u64,
    /// All members, including this one.
    pub(crate) peers: Vec<Peer>,
    /// The data directory.
    pub(crate) data: PathBuf,
    /// The client listen address.
    pub(crate) clients: SocketAddr,
    pub(crate) reads: ReadMode,
    /// The CA certificate, in PEM.
    pub(crate) ca: String,
    /// This member's certificate, in PEM.
    pub(crate) certificate: String,
    /// This member's private key, in PEM.
    pub(crate) key: String,
}

/// A member of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Peer {
    pub(crate) id: u64,
    /// Name in its certificate.
    pub(crate) name: String,
    /// The peer listen address.
    pub(crate) address: SocketAddr,
}
