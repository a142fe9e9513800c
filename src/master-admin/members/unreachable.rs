//! Explains why another master is unreachable, in the status and in the log.

use crate::members::MemberStatus;
use futures::future::join_all;
use raftsman_state::store::Store;
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// How long a master must be not ready before the first warning. Outlasts an election.
const WARNING_DELAY: Duration = Duration::from_secs(3);
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// The root cause of a transport failure. The outer errors only name a layer, such as `transport error`.
pub(super) fn root_cause(error: &(dyn Error + 'static)) -> String {
    let mut current = error;
    loop {
        match (current.downcast_ref::<io::Error>().map(io::Error::kind), current.source()) {
            (Some(io::ErrorKind::ConnectionRefused), _) => return "connection refused".to_owned(),
            (Some(io::ErrorKind::TimedOut), _) => return "connection timed out".to_owned(),
            (Some(io::ErrorKind::UnexpectedEof), _) => return "connection closed unexpectedly".to_owned(),
            (_, Some(source)) => current = source,
            (_, None) => return current.to_string(),
        }
    }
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
        let failures: Vec<String> = responses.into_iter().filter_map(Result::err).collect();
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
        let cause = |error: io::Error| root_cause(&tonic::Status::from_error(Box::new(Transport(error))));
        assert_eq!(cause(io::Error::from_raw_os_error(libc::ECONNREFUSED)), "connection refused");
        assert_eq!(cause(io::Error::new(io::ErrorKind::TimedOut, "deadline has elapsed")), "connection timed out");
        assert_eq!(cause(io::Error::other("invalid peer certificate")), "invalid peer certificate");
    }
}
