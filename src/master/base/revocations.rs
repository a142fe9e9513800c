//! Writes certificate revocations; [`raftsman_pki::RevocationList`] says what they mean.

use raftsman_apimachinery::status::Status;
use raftsman_config::Role;
use raftsman_pki::{REVOCATIONS, Revocation};
use raftsman_state::store::{Store, StoreError};
use raftsman_state::{Body, Compare, Key, Meta, Object, Op, Outcome, Resource, Txn, View};
use serde_json::json;
use std::sync::Arc;

/// Stands for the predecessor of a record that was unreadable, which could be any key.
const ANY_KEY: &str = "*";

fn store_key(role: Role, host: &str) -> Key {
    Key::new(&Resource::from(REVOCATIONS), "", &Revocation::key(role, host))
}

/// Reads a stored revocation. An unreadable one revokes every host that has had the name, until [`revoke`] replaces it.
fn parse(stored: &Object) -> Revocation {
    serde_json::from_slice(&stored.json()).unwrap_or_else(|error| {
        tracing::warn!(record = %stored.key, %error, "unreadable revocation; the host can join only with a new token");
        Revocation { predecessor: ANY_KEY.to_owned(), ..Revocation::default() }
    })
}

/// Whether the host that joined with this key hash was revoked or superseded since.
pub fn was_revoked(view: &View, role: Role, host: &str, key_hash: &str) -> bool {
    let Some(stored) = view.get(&store_key(role, host)) else { return false };
    let Revocation { predecessor, successor, .. } = parse(stored);

    (predecessor == key_hash || predecessor == ANY_KEY) && successor != key_hash
}

/// Revokes the certificates issued so far to a host in one role, and returns the cutoff in Unix milliseconds.
///
/// `successor` is the key hash of a host that joins under the name. Its repeated request keeps the first cutoff.
///
/// # Errors
/// 503 without a quorum.
pub async fn revoke(store: &dyn Store, role: Role, host: &str, successor: &str) -> Result<i64, Status> {
    let unavailable = |error: StoreError| Status::unavailable(error.to_string());
    let key = store_key(role, host);

    loop {
        let stored = store.read().await.map_err(unavailable)?.get(&key).cloned();
        let previous = stored.as_deref().map(parse).unwrap_or_default();
        if !successor.is_empty() && previous.successor == successor {
            return Ok(previous.issued_until);
        }

        // The previous successor's certificate is dated after the previous cutoff, whatever this master's clock says.
        let issued_until = jiff::Timestamp::now().as_millisecond().max(previous.issued_until.saturating_add(1));
        let predecessor = if previous.successor.is_empty() { previous.predecessor } else { previous.successor };
        let revocation = Revocation { issued_until, successor: successor.to_owned(), predecessor };
        let body = Body::plain(json!(revocation).to_string());

        let unchanged = match stored {
            Some(stored) => Compare::Revision(key.clone(), stored.revision),
            None => Compare::Absent(key.clone()),
        };
        let put = Op::Put { key: key.clone(), meta: Arc::new(Meta::default()), body };
        let txn = Txn { compares: vec![unchanged], ops: vec![put], origin: None };
        if let Outcome::Committed(_) = store.propose(txn).await.map_err(unavailable)? {
            return Ok(issued_until);
        }
    }
}
