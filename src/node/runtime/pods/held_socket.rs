//! Gets back the socket that the supervisors hold for an earlier agent.
//!
//! An agent sends the socket with its subscription. One of release 0.2.0 sends none, so a rollback closes it.

use crate::pods::client::Client;
use crate::pods::config::{PodPaths, PodsConfig};
use crate::pods::status;
use crate::supervisor::protocol::Request;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use std::os::fd::OwnedFd;
use std::time::Duration;

/// Supervisors that are stalled delay the agent's start by this much, if no other has the socket.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the [`PodsConfig::held_socket`] of an earlier agent. Call it before [`crate::LocalPods::new`], which replaces it.
pub async fn held_socket(config: &PodsConfig) -> Option<OwnedFd> {
    let uids = status::uids(config).ok()?;
    let mut replies: FuturesUnordered<_> = uids.iter().map(|uid| ask(config.pod(uid))).collect();

    let first = async {
        loop {
            if let Some(socket) = replies.next().await? {
                return Some(socket);
            }
        }
    };

    tokio::time::timeout(TIMEOUT, first).await.ok()?
}

async fn ask(paths: PodPaths) -> Option<OwnedFd> {
    // A supervisor of release 0.2.0 would log the request as an error.
    status::processes(&paths).ok()?.filter(|processes| processes.revision > 0)?;

    let mut client = Client::connect(&paths.directory).ok()?;
    client.call(&Request::HeldSocket, &[]).await.ok()?;

    client.take_fd()
}
