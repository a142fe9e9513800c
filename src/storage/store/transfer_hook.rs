//! A hook that runs around a voluntary leadership transfer.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::fmt::Debug;

/// Lets the leader's clients prepare for a voluntary transfer. It is not called when leadership is lost in an election.
pub trait LeaderTransferHook: Debug + Send + Sync {
    /// The transfer starts when the returned future completes.
    fn before_transfer(&self) -> BoxFuture<'_, ()>;

    /// Called after the transfer, whether or not it succeeded.
    fn after_transfer(&self);
}

/// The no-op hook.
impl LeaderTransferHook for () {
    fn before_transfer(&self) -> BoxFuture<'_, ()> {
        std::future::ready(()).boxed()
    }

    fn after_transfer(&self) {}
}
