//! Fatal errors of a master.

use ipnet::IpNet;
use raftsman_api::release::{OLDEST_LEVEL, OLDEST_RELEASE, OutsideWindow};
use raftsman_apiserver::{AuditError, ServerError};
use raftsman_config::PerFamily;
use raftsman_master_leader::SchedulingError;
use raftsman_network::interface::NetworkError;
use raftsman_pki::PkiError;
use raftsman_state::store::StoreError;
use raftsman_util::tls::TlsError;
use std::error::Error;
use std::io;
use std::net::SocketAddr;
use tokio::task::JoinError;

/// An error that stops the process; the message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum MasterError {
    /// Every restart would fail in the same way.
    #[error("configuration: {0}")]
    Config(#[source] ConfigError),
    /// A key or certificate cannot be read.
    #[error("{0}; create it with `raftsman pki`")]
    Pki(#[source] PkiError),
    #[error("cannot listen on {address}: {source}; is another process using it?")]
    Listen { address: SocketAddr, source: io::Error },
    /// A running master cannot share a cluster with this one. A restart succeeds once it is stopped or upgraded.
    #[error("nothing was changed: {0}")]
    Window(#[source] OutsideWindow),
    /// The store cannot be opened, restored or recovered.
    #[error("store: {0}")]
    Store(#[source] StoreError),
    /// The list of known peers, in the PKI directory, cannot be opened.
    #[error("store: {0}")]
    PeersFile(#[source] io::Error),
    /// A file of the scheduler's configuration cannot be read. It may appear later.
    #[error("{0}")]
    SchedulerFile(#[source] SchedulingError),
    /// The audit policy or log cannot be opened.
    #[error("{0}")]
    Audit(#[source] AuditError),
    #[error("failed to start the heartbeat relay thread: {0}")]
    HeartbeatThread(#[source] io::Error),
    #[error("failed to serve the peer port: {0}")]
    PeerPort(#[source] io::Error),
    #[error("ca.crt: {0}")]
    CaCertificate(#[source] TlsError),
    /// The API server cannot be set up.
    #[error("{0}")]
    ApiServer(#[source] ServerError),
    /// A running master has stopped without an order.
    #[error("{0}")]
    Stopped(#[source] StopReason),
    /// A backup does not fit the configuration.
    #[error("store: {0}")]
    Ranges(Box<RangeMismatch>),
    /// A recovery would leave these masters running as a second cluster.
    #[error("nothing was changed: stop the masters that still run ({}), then recover again", running.join(", "))]
    MastersRunning { running: Vec<String> },
}

/// An error that lasts until the configuration is corrected.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("this host is not listed as a master")]
    NotAMaster,
    #[error(
        "this binary is held at level {max_level} (`levelAtMost` in its configuration, --level-at-most or RAFTSMAN_LEVEL_AT_MOST), below the cluster's level, {required}, which cannot be lowered: remove the setting"
    )]
    LevelTooLow { max_level: u32, required: u32 },
    #[error(
        "this release cannot be held at level {max_level} (`levelAtMost` in its configuration, --level-at-most or RAFTSMAN_LEVEL_AT_MOST), because it can be rolled back only to {OLDEST_RELEASE}: set {OLDEST_LEVEL}, or remove the setting"
    )]
    LevelBelowWindow { max_level: u32 },
    #[error("{0}")]
    Scheduler(#[source] SchedulingError),
    #[error("{0}")]
    VirtualIp(#[source] NetworkError),
}

/// The part of a running master that ended, with its result.
#[derive(Debug, thiserror::Error)]
pub enum StopReason {
    #[error("the store stopped: {0}")]
    Store(#[source] StoreError),
    #[error("the API server stopped: {0:?}")]
    ApiServer(Result<Result<(), ServerError>, JoinError>),
    #[error("the leader tasks stopped: {0:?}")]
    LeaderTasks(Result<(), JoinError>),
    #[error("failed to fetch the cluster's keys: {0}")]
    KeyFetch(#[source] JoinError),
    #[error("the node heartbeat relay stopped")]
    HeartbeatRelay,
    #[error("the virtual IP task stopped: {0:?}")]
    VirtualIp(Result<(), JoinError>),
    #[error("the peer server stopped: {0}")]
    PeerServer(#[source] Box<dyn Error + Send + Sync>),
    /// The cluster's level was raised above this binary's.
    #[error("{0}")]
    Level(#[source] StoreError),
}

/// A configured address range does not contain that of a backup.
#[derive(Debug, thiserror::Error)]
#[error(
    "network.{field} is {configured}, but the objects in the backup have addresses in {saved}: configure that range on all \
     hosts, then restore again"
)]
pub struct RangeMismatch {
    pub field: &'static str,
    pub configured: PerFamily<IpNet>,
    pub saved: PerFamily<IpNet>,
}

impl From<PkiError> for MasterError {
    fn from(error: PkiError) -> Self {
        Self::Pki(error)
    }
}

impl From<SchedulingError> for MasterError {
    fn from(error: SchedulingError) -> Self {
        if error.is_permanent() { Self::Config(ConfigError::Scheduler(error)) } else { Self::SchedulerFile(error) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_util::error::{error_chain, root_cause};

    #[test]
    fn cause_is_kept_and_reported_once() {
        let listener_error = ServerError::Listener(io::Error::other("no descriptors"));
        let error = MasterError::ApiServer(listener_error);

        assert_eq!(error_chain(&error), "listener: no descriptors");
        assert!(root_cause(&error).is::<io::Error>());
    }

    #[test]
    fn unreadable_scheduler_file_does_not_end_the_restarts() {
        let unreadable = SchedulingError::Read { path: "/s.yaml".into(), source: io::Error::other("missing") };
        let error = MasterError::from(unreadable);
        assert!(!matches!(error, MasterError::Config(_)));
        assert_eq!(error.to_string(), "scheduler.config /s.yaml: missing");

        let error = MasterError::from(SchedulingError::InvalidInline { problems: vec!["a".into(), "b".into()] });
        assert_eq!(error.to_string(), "configuration: scheduler.config: a; b");
    }
}
