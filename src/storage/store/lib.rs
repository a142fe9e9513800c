//! The replicated store: [`raftsman_state::State`] under Raft, on RocksDB.
//!
//! This crate holds the openraft types, the on-disk state, the peer transport, snapshots, linearizable reads
//! and forwarding to the leader. It knows nothing of Kubernetes kinds, HTTP or controllers, and leaves the meaning of
//! transactions to `state`.
//!
//! # How a master uses it
//!
//! 1. Call [`RaftStore::open`]. It returns once the disk is loaded; leader election (and, with an empty disk, cluster
//!    discovery) continues in the background. Other components get the store as `Arc<dyn Store>`.
//!
//! 2. Call [`RaftStore::serve_peers`] immediately, because members with empty disks wait for each other. The service
//!    accepts only certificates of the organization [`MASTERS`] and checks the cluster ID.
//!
//! 3. Start and stop leader tasks by [`raftsman_state::store::Store::leadership`].
//!    [`raftsman_state::store::Store::status`] lists the members and their addresses.
//!
//! 4. Exit the process when [`RaftStore::ended`] reports an error. [`RaftStore::shutdown`] transfers leadership and
//!    flushes.

mod backup;
mod config;
#[cfg_attr(
    not(any(test, feature = "sim")),
    allow(dead_code, unused_imports, reason = "the simulation uses more of it than a running master")
)]
mod disk;
mod encryption;
mod environment;
pub mod files;
#[cfg(test)]
mod join_on_drop;
mod lineage;
mod log;
mod log_reserve;
mod member;
mod metrics;
mod peers;
mod peers_file;
mod raft;
#[cfg(any(test, feature = "sim"))]
pub mod sim;
mod store;
mod transfer_hook;

use raftsman_raft::{alarm, codec, rt};

pub use backup::{LostVoter, Recovery, RecoveryPlan, RestoreSummary, restore};
pub use config::{HistoryLimits, MemberAddress, Profile, StoreConfig};
#[cfg(any(test, feature = "sim"))]
pub use encryption::MemoryKeyStore;
pub use encryption::{EncryptionConfig, EncryptionStatus, KeyStore, PendingReencryption};
pub use log_reserve::LOG_RESERVE_DIR;
pub use member::{is_tiebreaker, last_member_id, raise_priority, was_removed};
pub use peers::{MASTERS, PeerPort, PeersService};
pub use peers_file::{PeersFile, SavedMaster, SavedPeers};
pub use store::RaftStore;
pub use transfer_hook::LeaderTransferHook;
