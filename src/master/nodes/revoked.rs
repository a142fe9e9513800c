//! Ends a node's open stream when its certificate is revoked.

use crate::Router;
use raftsman_config::Role;
use raftsman_master_base::Identity;
use raftsman_state::store::Store;
use std::sync::Arc;
use tonic::Status;

/// Completes once the certificate no longer grants the node role.
pub(crate) async fn until_revoked(store: &dyn Store, router: &Arc<Router>, identity: &Identity) -> Status {
    // A route without a node wakes only for the tables that all nodes get, revocations among them.
    let route = router.join("", store.view().revision());
    loop {
        if let Err(status) = identity.require_current(&store.view(), Role::Node) {
            return status;
        }
        route.wait_for_change().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_master_base::revocations::revoke;
    use raftsman_pki::HostIdentity;
    use raftsman_state::memory::MemoryStore;
    use std::pin::pin;
    use std::time::Duration;

    #[tokio::test]
    async fn stream_ends_only_when_its_own_node_is_revoked() {
        let store = MemoryStore::default();
        let router = Arc::new(Router::default());
        let certificate = HostIdentity::from_subject("system:node:n1", &["system:nodes"], 1).unwrap();
        let identity = Identity { certificate, ..Identity::default() };
        let mut ended = pin!(until_revoked(&store, &router, &identity));

        revoke(&store, Role::Node, "n2", "").await.unwrap();
        assert!(futures::poll!(&mut ended).is_pending());

        revoke(&store, Role::Node, "n1", "").await.unwrap();
        let routed = async {
            tokio::select! {
                status = ended => status,
                () = router.follow(&store) => Status::unavailable("the store has ended"),
            }
        };
        let status = tokio::time::timeout(Duration::from_secs(60), routed).await.unwrap();
        assert_eq!(status.code(), tonic::Code::PermissionDenied);
    }
}
