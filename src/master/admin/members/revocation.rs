//! Revokes a node's certificates on an administrator's request.

use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Status;
use raftsman_config::Role;
use raftsman_master_base::parse_body;
use raftsman_master_base::revocations::revoke;
use raftsman_state::store::Store;
use raftsman_state::{Key, Resource};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RevocationRequest {
    node: String,
}

/// Handles `POST /raftsman/v1/revocations`.
///
/// # Errors
/// 400 for the body, 503 without a quorum.
pub(super) async fn handle(store: &dyn Store, body: &[u8]) -> Result<Value, Status> {
    let RevocationRequest { node } = parse_body("revocation request", body)?;
    if let Some(problem) = format::dns_subdomain(&node).first() {
        return Err(Status::bad_request(format!("node name {node:?}: {problem}")));
    }

    let issued_until = revoke(store, Role::Node, &node, "").await?;
    tracing::info!(node, "revoked the node's certificates");

    let registered = store.view().get(&Key::new(&Resource::from("nodes"), "", &node)).is_some();
    Ok(json!({ "node": node, "issuedUntil": issued_until, "registered": registered }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_apiserver::auth::check_host;
    use raftsman_master_base::revocations::was_revoked;
    use raftsman_pki::{HostIdentity, REVOCATIONS};
    use raftsman_state::memory::MemoryStore;
    use raftsman_state::{Body, Op, Txn};
    use std::sync::Arc;

    #[tokio::test]
    async fn a_host_that_joins_supersedes_its_predecessor_until_it_is_revoked_itself() {
        let store = MemoryStore::default();
        let is_accepted = |issued_at| {
            let host = HostIdentity::from_subject("system:node:n1", &["system:nodes"], issued_at).unwrap();
            check_host(&store.view(), &host, Role::Node).is_ok()
        };
        assert!(is_accepted(1));

        let cutoff = revoke(&store, Role::Node, "n1", "key").await.unwrap();
        assert_eq!(revoke(&store, Role::Node, "n1", "key").await.unwrap(), cutoff, "a repeated join");
        assert!(!is_accepted(1) && is_accepted(cutoff + 1));

        assert_eq!(handle(&store, br#"{"node": "n1"}"#).await.unwrap()["registered"], false);
        assert!(!is_accepted(cutoff + 1) && was_revoked(&store.view(), Role::Node, "n1", "key"));

        revoke(&store, Role::Node, "n1", "key").await.unwrap();
        assert!(!was_revoked(&store.view(), Role::Node, "n1", "key"), "it joined again with a new token");

        assert_eq!(handle(&store, br#"{"node": "../x"}"#).await.unwrap_err().code, 400);
    }

    #[tokio::test]
    async fn an_unreadable_revocation_keeps_earlier_hosts_out_also_once_it_is_replaced() {
        let store = MemoryStore::default();
        let is_revoked = |key_hash: &str| was_revoked(&store.view(), Role::Node, "n1", key_hash);
        let is_accepted = |issued_at| {
            let host = HostIdentity::from_subject("system:node:n1", &["system:nodes"], issued_at).unwrap();
            check_host(&store.view(), &host, Role::Node).is_ok()
        };

        let key = Key::new(&Resource::from(REVOCATIONS), "", "node.n1");
        let damage = Op::Put { key, meta: Arc::default(), body: Body::plain(r#"{"issuedUntil": "damaged"}"#) };
        store.propose(Txn { ops: vec![damage], ..Txn::default() }).await.unwrap();
        assert!(is_revoked("old") && !is_accepted(1));

        let cutoff = revoke(&store, Role::Node, "n1", "new").await.unwrap();
        assert!(is_revoked("old") && !is_accepted(1));
        assert!(!is_revoked("new") && is_accepted(cutoff + 1));
    }
}
