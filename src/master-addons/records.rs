//! The store's table for add-ons, which holds the catalog, the files' contents and the inventory.

use raftsman_state::store::{Store, StoreError};
use raftsman_state::{Body, Compare, Key, Meta, Object, Op, Outcome, Resource, Txn, View};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// No API request reaches this table: it is no built-in kind's, and the group of a CRD must contain a dot.
pub const ADDONS: &str = "raftsman/addons";

#[derive(Debug, thiserror::Error)]
pub(super) enum RecordError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the stored add-on state changed concurrently")]
    Conflict,
    #[error("the stored add-on state is invalid: {0}")]
    Invalid(#[from] serde_json::Error),
}

pub(super) fn key(name: &str) -> Key {
    Key::new(&Resource::from(ADDONS), "", name)
}

pub(super) fn with_prefix<'a>(view: &'a View, prefix: &'static str) -> impl Iterator<Item = &'a Arc<Object>> {
    view.list(&Resource::from(ADDONS), None).filter(move |record| record.key.name().starts_with(prefix))
}

pub(super) fn put(key: Key, value: &Value) -> Op {
    Op::Put { key, meta: Arc::new(Meta::default()), body: Body::plain(value.to_string()) }
}

pub(super) async fn commit(store: &dyn Store, compare: Compare, ops: Vec<Op>) -> Result<(), RecordError> {
    match store.propose(Txn { compares: vec![compare], ops, origin: None }).await? {
        Outcome::Committed(_) => Ok(()),
        Outcome::Failed { .. } | Outcome::Expired => Err(RecordError::Conflict),
    }
}

pub(super) fn hash(text: &str) -> String {
    format!("{:x}", Sha256::digest(text))
}
