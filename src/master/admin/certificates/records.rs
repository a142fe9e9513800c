//! JSON records in store tables that the Kubernetes API does not serve.

use raftsman_apimachinery::status::Status;
use raftsman_state::store::{Store, StoreError};
use raftsman_state::{Body, Compare, Key, Meta, Op, Outcome, Resource, Txn, View};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use std::sync::Arc;

pub(super) fn key(table: &str, name: &str) -> Key {
    Key::new(&Resource::from(table), "", name)
}

/// A record and its revision.
pub(super) fn get<T: DeserializeOwned>(view: &View, key: &Key) -> Option<(T, u64)> {
    let stored = view.get(key)?;
    Some((serde_json::from_slice(&stored.json()).ok()?, stored.revision))
}

pub(super) fn get_or_default<T: DeserializeOwned + Default>(view: &View, key: &Key) -> T {
    get(view, key).map(|(record, _)| record).unwrap_or_default()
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
