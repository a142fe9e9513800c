//! Explains why another master is unreachable, in the status and in the log.

use crate::members::MemberStatus;
use futures::future::join_all;
use raftsman_state::store::Store;
use raftsman_util::error::{causes, root_cause};
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// How long a master must be not ready before the first warning. Outlasts an election.
const WARNING_DELAY: Duration = Duration::from_secs(3);
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// The cause of a transport failure. The outer errors only name a layer, such as `transport error`.
pub(super) fn describe_cause(error: &(dyn Error + 'static)) -> String {
    let common_cause = causes(error).find_map(|cause| match cause.downcast_ref::<io::Error>()?.kind() {
        io::ErrorKind::ConnectionRefused => Some("connection refused"),
        io::ErrorKind::TimedOut => Some("connection timed out"),
        io::ErrorKind::UnexpectedEof => Some("connection closed unexpectedly"),
        _ => None,
    });

    common_cause.map_or_else(|| root_cause(error).to_string(), str::to_owned)
}

/// While this master is not ready, periodically logs the members that it cannot reach.
pub async fn warn_while_isolated(status: Arc<MemberStatus>) {
    let mut health = status.store.health();
    loop {
        if health.wait_for(|health| !health.ready).await.is_err() {
            return;
        }
        if tokio::time::timeout(WARNING_DELAY, health.wait_for(|health| health.ready)).await.is_ok() {
            continue;
        }
        // Until the cluster is formed, the store logs which masters it waits for.
        if status.store.status().term == 0 {
            continue;
        }

        let members = status.store.members().borrow().clone();
        let responses = join_all(members.all.iter().map(|member| status.describe(member.id))).await;
        let failures: Vec<String> =
            responses.into_iter().filter_map(Result::err).map(|error| error.to_string()).collect();
        if !failures.is_empty() {
            let reason = health.borrow().reason.clone();
            tracing::warn!(
                reason,
                unreachable = failures.join("; "),
                "this master is not ready and cannot reach other masters; check that they run, and that the peer port is open in both directions"
            );
            tokio::time::sleep(WARNING_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("transport error")]
    struct Transport(#[source] io::Error);

    #[test]
    fn reports_the_innermost_error() {
        let cause = |error: io::Error| describe_cause(&tonic::Status::from_error(Box::new(Transport(error))));
        assert_eq!(cause(io::Error::from_raw_os_error(libc::ECONNREFUSED)), "connection refused");
        assert_eq!(cause(io::Error::new(io::ErrorKind::TimedOut, "deadline has elapsed")), "connection timed out");
        assert_eq!(cause(io::Error::other("invalid peer certificate")), "invalid peer certificate");
    }
}
