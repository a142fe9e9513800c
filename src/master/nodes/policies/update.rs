//! NetworkPolicy updates as they are sent to nodes.

use bytes::Bytes;
use raftsman_api::isolation::{ADDRESSES, POLICIES};
use std::sync::Arc;

type Name = Arc<str>;

/// Identifies an object sent to nodes. Address sets sort first: they are added before the policies that reference them,
/// and removed after.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Item {
    /// One chunk of an address set.
    Addresses {
        set: Name,
        /// The set's number of chunks.
        chunks: usize,
        /// The index of this chunk.
        chunk: usize,
    },
    Policy {
        namespace: Name,
        name: Name,
    },
}

/// A put or delete of one object on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyUpdate {
    pub resource: &'static str,
    /// Empty for address sets.
    pub namespace: String,
    pub name: String,
    /// Empty for a delete.
    pub json: Bytes,
}

/// The pending updates for one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PolicyUpdates {
    /// Sent before the node's pod changes.
    pub puts: Vec<PolicyUpdate>,
    /// Sent after the node's pod changes.
    pub deletes: Vec<PolicyUpdate>,
}

impl Item {
    /// Builds the update for this item; empty `json` means a delete.
    pub fn to_update(&self, json: Bytes) -> PolicyUpdate {
        match self {
            Self::Addresses { set, chunks, chunk } => PolicyUpdate {
                resource: ADDRESSES,
                namespace: String::new(),
                name: format!("{set}-{chunks}-{chunk}"),
                json,
            },
            Self::Policy { namespace, name } => {
                PolicyUpdate { resource: POLICIES, namespace: namespace.to_string(), name: name.to_string(), json }
            }
        }
    }
}

/// Returns the items for all chunks of a set.
pub fn chunk_items(set: &Name, chunks: usize) -> Vec<Item> {
    (0..chunks).map(|chunk| Item::Addresses { set: set.clone(), chunks, chunk }).collect()
}
