//! Transactions, the unit of Raft replication: compares, then puts and deletes, applied atomically.

use crate::{Body, Key, Meta, Resource};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A precondition of a [`Txn`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Compare {
    /// The key does not exist.
    Absent(Key),
    /// The key's object is at this revision.
    Revision(Key, u64),
    /// The key's object has this uid.
    Uid(Key, #[serde(deserialize_with = "crate::shared_str::deserialize")] Arc<str>),
    /// The key holds an object that is not being deleted.
    NotDeleting(Key),
    /// The log entry was proposed in this Raft term. Guards the writes of leader tasks.
    Term(u64),
}

/// A change to make.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Create or replace.
    Put { key: Key, meta: Arc<Meta>, body: Body },
    /// Remove. An absent key is no change and takes no revision.
    Delete { key: Key },
    /// Drop the history of a resource up to and including a revision; takes no revision.
    Compact {
        resource: Resource,
        /// The new floor. Ignored unless it is above the current one.
        floor: u64,
    },
    /// Move the revision far ahead and set every floor there (restore and forced recovery); begins an epoch.
    BeginEpoch {
        /// The revision to continue from. Ignored unless it is above the current one.
        revision: u64,
        /// The new epoch. At least the current epoch plus one is used.
        epoch: u64,
    },
}

/// Identifies a forwarded [`Txn`], so that a retry gets the original outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The member that received the request.
    pub member: u64,
    /// Identifies one run of the member's process. A higher session supersedes a lower one.
    pub session: u64,
    /// The request number within the session.
    pub sequence: u64,
    /// All sequences below this were answered; their outcomes are dropped.
    pub low_water: u64,
}

/// Compares and operations that are applied together or not at all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn {
    /// All must hold.
    pub compares: Vec<Compare>,
    /// Applied in order; a later one sees the earlier.
    pub ops: Vec<Op>,
    /// Set by the store for forwarding.
    pub origin: Option<Origin>,
}

/// The result of a [`Txn`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// All operations were applied. One entry per operation: the revision that it took, 0 if it changed nothing.
    Committed(Vec<u64>),
    /// A compare did not hold; nothing was changed.
    Failed {
        /// Index of the first compare that did not hold.
        compare: usize,
        /// The revision of the key's object, or 0 if the key is absent or the compare has no key.
        found: u64,
    },
    /// The origin's sequence is below its low-water mark or from an ended session: it was answered long ago.
    Expired,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transaction_keeps_its_encoding() {
        let key = Key::new(&Resource::from("pods"), "ns", "a");
        let meta = Meta { uid: "u".into(), labels: vec![("k".into(), "v".into())], deleting: true, ..Meta::default() };
        let txn = Txn {
            compares: vec![Compare::Revision(key.clone(), 300), Compare::Term(7)],
            ops: vec![Op::Put { key: key.clone(), meta: Arc::new(meta), body: Body::plain("{}") }, Op::Delete { key }],
            origin: Some(Origin { member: 1, session: 2, sequence: 4, low_water: 3 }),
        };

        let key: &[u8] = b"\x04pods\x02ns\x01a";
        let meta: &[u8] = b"\x01u\x01\x01k\x01v\x00\x00\x00\x01";
        let compares = [&[2, 1], key, &[0xac, 0x02, 4, 7]].concat();
        let ops = [&[2, 0], key, meta, b"\x02{}\x00", &[1], key].concat();
        let bytes = [compares, ops, vec![1, 1, 2, 4, 3]].concat();

        assert_eq!(postcard::to_vec(&txn).unwrap(), bytes);
        assert_eq!(postcard::from_bytes_exact::<Txn>(&bytes).unwrap(), txn);
    }
}
