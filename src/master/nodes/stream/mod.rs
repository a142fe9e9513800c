//! A node's bidirectional stream. The two directions never block each other.

mod desired_state;
mod inbound;
#[cfg(test)]
mod tests;

pub(crate) use desired_state::welcome;

use crate::NodeStreams;
use crate::feed::Feed;
use crate::reports::Reports;
use crate::revoked::until_revoked;
use desired_state::send_state;
use inbound::receive_reports;
use raftsman_proto::v1::{MasterMessage, NodeMessage};
use raftsman_state::View;
use raftsman_store::is_tiebreaker;
use raftsman_util::panic_guard;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

/// A heartbeat that does not reach the leader within this timeout is not acknowledged.
pub const ACK_TIMEOUT: Duration = Duration::from_millis(1500);

pub(crate) type OutboundSender = mpsc::Sender<Result<MasterMessage, Status>>;

/// The state that a node already has, according to its `Hello`.
#[derive(Default)]
pub struct Resume {
    /// The highest revision that it has seen.
    pub revision: u64,
    pub bucket_digests: Vec<u64>,
}

/// Serves one node until either side ends. `view` is the result of a linearizable read.
pub async fn run(
    streams: Arc<NodeStreams>,
    feed: Feed,
    resume: Resume,
    inbound: Streaming<NodeMessage>,
    out: OutboundSender,
    reports: Reports,
    view: View,
) {
    let node = feed.node().to_owned();
    if is_redirected(&streams, &node, &view) {
        tracing::info!("sending the node to the other masters");
        let _ = out.try_send(Err(Status::unavailable("this master is a tiebreaker; try the other masters first")));
        return;
    }

    tracing::info!(revision = view.revision(), "node connected");
    drop(view);

    let serve = async {
        tokio::select! {
            () = streams.shutdown.cancelled() => Status::unavailable("this master is stopping"),
            status = until_revoked(&**streams.api.store(), &streams.router, &reports.identity) => status,
            status = send_state(&**streams.api.store(), &streams.router, streams.masters.clone(), feed, resume, &out) => status,
            status = receive_reports(&streams, &node, inbound, &out, &reports) => status,
        }
    };
    let ended = panic_guard::catch_async("node-stream", &node, serve).await;
    let ended = ended.unwrap_or_else(|| Status::internal("internal error on the master; reconnect"));

    tracing::info!(reason = ended.message(), "node disconnected");
    let _ = out.try_send(Err(ended));
}

/// Whether this master is a tiebreaker and the node has yet to try the other masters.
fn is_redirected(streams: &NodeStreams, node: &str, view: &View) -> bool {
    let Some(redirects) = &streams.redirects else { return false };
    let has_ordinary_master = streams.masters.borrow().all.iter().any(|member| !is_tiebreaker(view, member.id));
    has_ordinary_master && redirects.should_redirect(node, streams.relay.interval(), std::time::Instant::now())
}

async fn send(out: &OutboundSender, message: MasterMessage) -> bool {
    out.send(Ok(message)).await.is_ok()
}
