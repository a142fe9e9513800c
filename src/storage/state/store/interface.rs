//! The [`Store`] trait, used by the API server, the leader tasks and the node streams.

use crate::store::{Health, Leadership, StoreError, StoreStatus};
use crate::{Outcome, Txn, View};
use std::time::Duration;
use tokio::sync::watch;

/// A replicated map. Any member can serve any request.
#[async_trait::async_trait]
pub trait Store: Send + Sync + 'static {
    /// The local view, which may be stale.
    fn view(&self) -> View;

    /// A possibly stale view, for `resourceVersion=0` reads. A member that has just started only has its last snapshot,
    /// so until its first linearizable read succeeds this is a linearizable read too.
    async fn recent(&self) -> Result<View, StoreError>;

    /// A linearizable view: it holds every write that was acknowledged anywhere before this call.
    async fn read(&self) -> Result<View, StoreError>;

    /// Confirms this member's leadership with a quorum round that starts after this call, and returns the term. Any
    /// later leader is elected after that round.
    async fn confirm_leadership(&self) -> Result<u64, StoreError>;

    /// How long ago a quorum last followed this member, if it holds the leader lease. Sends no message.
    fn lease_age(&self) -> Option<Duration> {
        None
    }

    /// Waits up to `wait` for a view at `revision` or newer, else fails with [`StoreError::Behind`].
    async fn at_least(&self, revision: u64, wait: Duration) -> Result<View, StoreError>;

    /// Replicates and applies a transaction. A follower forwards it to the leader, and resends it to the next leader
    /// after a failover without applying it twice. On return, this member's [`Store::view`] includes it. Cancelling the
    /// future does not undo the write.
    async fn propose(&self, txn: Txn) -> Result<Outcome, StoreError>;

    /// The newest published revision. Updated after each transaction that made changes, once its view is published.
    fn revisions(&self) -> watch::Receiver<u64>;

    fn leadership(&self) -> watch::Receiver<Leadership>;

    /// Whether linearizable reads are possible.
    fn health(&self) -> watch::Receiver<Health>;

    /// Metrics in the Prometheus text format, for `/metrics`. Never blocks.
    fn metrics(&self) -> String;

    /// Status for operators.
    fn status(&self) -> StoreStatus;
}
