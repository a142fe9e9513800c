//! Helpers for this crate's tests.

use raftsman_state::store::Store;
use raftsman_state::{Body, Key, Op, Resource, Txn};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Creates objects of a resource, one every millisecond, and returns how long that took. The clock must be paused.
pub async fn create_one_per_millisecond(store: &dyn Store, resource: &str, count: usize) -> Duration {
    let start = Instant::now();

    for _ in 0..count {
        let key = Key::new(&Resource::from(resource), "", &store.view().revision().to_string());
        let put = Op::Put { key, meta: Arc::default(), body: Body::plain("{}") };
        store.propose(Txn { ops: vec![put], ..Txn::default() }).await.unwrap();
        sleep(Duration::from_millis(1)).await;
    }

    start.elapsed()
}
