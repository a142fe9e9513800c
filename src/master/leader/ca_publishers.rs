//! Runs the controllers that publish the cluster's CAs, and restarts them when the CAs change.

use crate::{ApiExecutor, StoreViews};
use raftsman_controllers::{SignToken, ca_publishers};
use raftsman_pki::HostCredentials;
use raftsman_reconciler::{Limits, Runner, SystemClock};
use raftsman_state::store::Store;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// They have a runner of their own, because a restart within a term does not fence the writes in flight. Theirs can be
/// repeated; those of other controllers cannot.
pub struct CaPublishers {
    pub credentials: HostCredentials,
    pub sign_token: SignToken,
    pub store: Arc<dyn Store>,
    pub executor: Arc<ApiExecutor>,
    pub clock: Arc<SystemClock>,
}

impl CaPublishers {
    /// Runs until `cancel` fires.
    pub async fn run(&self, cancel: CancellationToken) {
        let mut credentials = self.credentials.subscribe();
        loop {
            let ca = self.credentials.current().ca.clone();
            let controllers = ca_publishers(&ca, self.sign_token.clone());
            let views = Arc::new(StoreViews(self.store.clone()));
            let runner = Runner::new(controllers, views, self.executor.clone(), self.clock.clone(), Limits::default());

            let changed = async { drop(credentials.wait_for(|pems| pems.ca != ca).await) };
            tokio::select! {
                () = runner.run(cancel.clone()) => return,
                () = changed => {}
            }
        }
    }
}
