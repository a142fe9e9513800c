//! Unmaps the code that a tiebreaker ran only while it started or led, so that its resident set is what it uses.
//!
//! The pages stay in the page cache, from which the kernel can reclaim them either way.

use raftsman_state::store::Leadership;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::watch;

/// Time for startup, including the first backup, or for the leader tasks to stop.
const SETTLE_DELAY: Duration = Duration::from_secs(10);

/// Runs until it is dropped. Does nothing on an ordinary master.
pub async fn release_unused_code(is_tiebreaker: bool, mut leadership: watch::Receiver<Leadership>) -> Infallible {
    while is_tiebreaker && leadership.wait_for(|now| now.leader.is_some() && now.leading.is_none()).await.is_ok() {
        tokio::time::sleep(SETTLE_DELAY).await;
        if let Err(error) = raftsman_sys::unmap_binary_pages() {
            tracing::debug!(%error, "failed to unmap unused pages of the binary");
        }
        if leadership.wait_for(|now| now.leading.is_some()).await.is_err() {
            break;
        }
    }
    std::future::pending().await
}
