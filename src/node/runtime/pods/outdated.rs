//! Reports the pods whose supervisor is older than release 0.2.0.
//!
//! Such a pod is left running, because only its owner can judge when it may stop. Its supervisor lacks later security fixes
//! and may reject requests.

use crate::pods::client::{Client, RequestError};
use crate::pods::config::PodPaths;
use crate::pods::status;
use serde_json::json;
use std::path::Path;

/// Logs a warning if the pod's supervisor is outdated.
pub(crate) async fn report(paths: PodPaths, uid: String) {
    let Ok(Some(processes)) = status::processes(&paths) else { return };
    if processes.revision > 0 || !lacks_late_fencing(&paths.directory).await {
        return;
    }

    let Ok(record) = status::read_record(&paths, &uid) else { return };
    tracing::warn!(
        pod = format!("{}/{}", record.spec.namespace, record.spec.name),
        "the pod's supervisor is older than 0.2.0, which this release does not support; the pod keeps running, but recreate it"
    );
}

/// Whether the supervisor does not know `StartFencing`, the only request that 0.2.0 added. Up to 0.2.0, nothing else tells the
/// releases apart.
///
/// The request lacks its fields, so no supervisor carries it out. The parse error names either a field or the request.
async fn lacks_late_fencing(directory: &Path) -> bool {
    let Ok(mut client) = Client::connect(directory) else { return false };
    let reply = client.call(&json!({ "StartFencing": {} }), &[]).await;

    matches!(reply, Err(RequestError::Failed { message, .. }) if message.contains("unknown variant"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::supervisor::protocol::{Reply, Request, SOCKET};
    use crate::supervisor::wire::{self, FrameReader};
    use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
    use serde::de::DeserializeOwned;
    use std::os::fd::AsFd as _;
    use std::os::unix::net::UnixListener;

    #[derive(serde::Deserialize)]
    enum OutdatedRequest {
        Ping,
    }

    /// Probes a supervisor whose requests are `R`.
    async fn probe<R: DeserializeOwned + 'static>() -> bool {
        let directory = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(directory.path().join(SOCKET)).unwrap();

        let supervisor = std::thread::spawn(move || {
            let (socket, _) = listener.accept().unwrap();
            // `fill` does not wait.
            poll(&mut [PollFd::new(socket.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE).unwrap();
            let mut inbox = FrameReader::default();
            inbox.fill(&socket).unwrap();

            let error = inbox.next::<R>().err().expect("the probe must not be a valid request");
            wire::send(&socket, &Reply::Failed { message: error.to_string(), code: 128 }, &[]).unwrap();
        });

        let is_outdated = lacks_late_fencing(directory.path()).await;
        supervisor.join().unwrap();
        is_outdated
    }

    #[tokio::test]
    async fn recognizes_an_outdated_supervisor_without_a_valid_request() {
        assert!(probe::<OutdatedRequest>().await);
        assert!(!probe::<Request>().await);
    }
}
