//! Why a host or its master stops, and whether a restart can help.

use raftsman_config::ConfigFileError;
use raftsman_master::MasterError;
use raftsman_node::AgentError;

/// `EX_CONFIG` of sysexits.h. The systemd unit names it in `RestartPreventExitStatus`.
pub const EXIT_INVALID_CONFIG: u8 = 78;

/// Why the host stopped.
#[derive(Debug)]
pub enum Failure {
    /// Every restart would fail in the same way until someone corrects the configuration.
    InvalidConfig(anyhow::Error),
    /// The cause may go away: an address that is not assigned yet, a port in use, a full disk. So may a missing
    /// file, such as a key on a file system that is mounted late.
    Other(anyhow::Error),
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::Other(error)
    }
}

impl Failure {
    pub fn of_config(error: anyhow::Error) -> Self {
        match error.downcast_ref::<ConfigFileError>() {
            Some(ConfigFileError::Io(_)) => Self::Other(error),
            _ => Self::InvalidConfig(error),
        }
    }

    pub fn of_master(error: MasterError) -> Self {
        match error {
            MasterError::Config(_) => Self::InvalidConfig(error.into()),
            _ => Self::Other(error.into()),
        }
    }

    pub fn of_agent(error: AgentError) -> Self {
        match error {
            AgentError::Config(_) => Self::InvalidConfig(error.into()),
            _ => Self::Other(error.into()),
        }
    }
}
