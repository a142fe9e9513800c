//! JSON records in store tables that the Kubernetes API does not serve.

use raftsman_apimachinery::status::Status;
use raftsman_state::store::{Store, StoreError};
use raftsman_state::{Body, Compare, Key, Meta, Op, Outcome, Resource, Txn, View};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use std::error::Error;
use std::sync::Arc;

/// A record that exists but cannot be parsed. Background tasks report it, and only an administrator's command replaces it.
#[derive(Debug, thiserror::Error)]
#[error("the stored record {key} is unreadable: {source}; to replace it, run {remedy}")]
pub(super) struct Unreadable {
    pub key: Key,
    pub remedy: &'static str,
    pub source: Box<dyn Error + Send + Sync>,
}

impl Unreadable {
    /// The record from which the command that replaces this one starts.
    pub(super) fn discard<T: Default>(self) -> T {
        tracing::warn!(record = %self.key, error = %self.source, "replacing an unreadable record");
        T::default()
    }
}

impl From<Unreadable> for Status {
    fn from(error: Unreadable) -> Self {
        super::conflict(error.to_string())
    }
}

pub(super) fn key(table: &str, name: &str) -> Key {
    Key::new(&Resource::from(table), "", name)
}

/// A record, or the default if none is stored. `remedy` names the command that replaces an unreadable one.
pub(super) fn get_or_default<T: DeserializeOwned + Default>(
    view: &View,
    key: Key,
    remedy: &'static str,
) -> Result<T, Unreadable> {
    let Some(json) = view.get(&key).map(|stored| stored.json()) else { return Ok(T::default()) };

    serde_json::from_slice(&json).map_err(|error| Unreadable { key, remedy, source: error.into() })
}

pub(super) fn put(key: Key, record: &impl Serialize) -> Op {
    Op::Put { key, meta: Arc::new(Meta::default()), body: Body::plain(json!(record).to_string()) }
}

/// Holds if the record is still as in `view`.
pub(super) fn unchanged(view: &View, key: &Key) -> Compare {
    view.get(key).map_or_else(|| Compare::Absent(key.clone()), |stored| Compare::Revision(key.clone(), stored.revision))
}

/// Proposes a transaction.
///
/// # Errors
/// 409 if a compare fails, 503 without a quorum.
pub(super) async fn commit(store: &dyn Store, compares: Vec<Compare>, ops: Vec<Op>) -> Result<(), Status> {
    match store.propose(Txn { compares, ops, origin: None }).await.map_err(unavailable)? {
        Outcome::Committed(_) => Ok(()),
        _ => Err(super::conflict("another request changed the same setting; try again")),
    }
}

pub(super) fn unavailable(error: StoreError) -> Status {
    Status::unavailable(error.to_string())
}
