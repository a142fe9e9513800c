//! The peer transport: gRPC with mutual TLS.

mod accept;
mod clients;
mod connector;
mod handshake_log;
mod heartbeats;
mod identity;
mod peer;
mod port;
mod service;

pub(crate) use clients::PeerClients;
pub use port::PeerPort;
pub use service::PeersService;

use crate::config::ConfigError;
use tonic::metadata::{Ascii, MetadataValue};

/// Metadata key that carries the cluster's id in every request.
const CLUSTER_KEY: &str = "raftsman-cluster-v2";

/// The key for the cluster's id in the oldest supported release, which rejects a request without it. Releases before that
/// one use it too, so it is sent and accepted only within the [window](crate::peers::Window), and for `Identity`.
const OLDEST_RELEASE_CLUSTER_KEY: &str = "raftsman-cluster";

/// Metadata key that carries the sender's member id, in every request and in the response to `Identity`.
const MEMBER_KEY: &str = "raftsman-member";

/// In the response to `Identity`: the epoch of the responder's data. Every supported release sends it.
const EPOCH_KEY: &str = "raftsman-epoch";

/// In the response to `Identity`, while the responder has a quorum.
const QUORUM_SINCE_KEY: &str = "raftsman-quorum-since";

/// Metadata key that carries the id of the member that a request is for. That member's replacement may have the same
/// name and address. `Identity`, `Propose` and `ReadIndex` do not check it.
const TARGET_KEY: &str = "raftsman-target";

/// Metadata key that carries the lineage of the caller's data in every request; see [`crate::lineage`].
const LINEAGE_KEY: &str = "raftsman-lineage";

/// Metadata key in an error response: the caller was removed from the cluster.
const REMOVED_KEY: &str = "raftsman-removed";

/// Metadata key in an error response: the data sent is corrupt.
const CORRUPT_KEY: &str = "raftsman-damaged";

/// ALPN protocol that Raft connections offer besides HTTP/2, so that they are served on the Raft thread.
const PEER_ALPN: &[u8] = b"raftsman-peer";

/// The organisation of masters' certificates.
pub const MASTERS: &str = "raftsman:masters";

/// Maximum size of a peer message, which may be a batch of entries.
const MAX_MESSAGE_BYTES: usize = 64 << 20;

/// HTTP/2 flow control windows, large enough to send a batch of entries without waiting.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;

/// Encodes a cluster ID as a metadata value.
pub(crate) fn cluster_metadata(id: &str) -> Result<MetadataValue<Ascii>, ConfigError> {
    id.parse().map_err(|_| ConfigError::ClusterId { id: id.to_owned() })
}
