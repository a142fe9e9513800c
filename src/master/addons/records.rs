//! The store's table for add-ons, which holds the catalog, the files' contents and the inventory.

use raftsman_master_base::encrypted::ADDONS;
use raftsman_state::store::{Store, StoreError};
use raftsman_state::{Body, Compare, Key, Meta, Object, Op, Outcome, Resource, Txn, View};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::sync::Arc;

#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the stored add-on state changed concurrently")]
    Conflict,
    #[error("the stored add-on state is invalid: {0}")]
    Invalid(#[from] serde_json::Error),
}

pub(crate) fn key(name: &str) -> Key {
    Key::new(&Resource::from(ADDONS), "", name)
}

pub(crate) fn with_prefix<'a>(view: &'a View, prefix: &'static str) -> impl Iterator<Item = &'a Arc<Object>> {
    view.list(&Resource::from(ADDONS), None).filter(move |record| record.key.name().starts_with(prefix))
}

pub(crate) fn put(key: Key, value: &Value) -> Op {
    Op::Put { key, meta: Arc::new(Meta::default()), body: Body::plain(value.to_string()) }
}

pub(crate) async fn commit(store: &dyn Store, compare: Compare, ops: Vec<Op>) -> Result<(), RecordError> {
    match store.propose(Txn { compares: vec![compare], ops, origin: None }).await? {
        Outcome::Committed(_) => Ok(()),
        Outcome::Failed { .. } | Outcome::Expired => Err(RecordError::Conflict),
    }
}

pub(crate) fn hash(text: &str) -> String {
    Sha256::digest(text).iter().map(|byte| format!("{byte:02x}")).collect()
}
