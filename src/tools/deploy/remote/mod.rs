//! Access to one host, as root.

pub mod paths;
mod script;
mod ssh;

pub use script::{Script, quote};
pub use ssh::Ssh;

use crate::problem::Problem;
use raftsman_config::ConfigFileError;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    #[error("failed to run ssh: {0}")]
    NoClient(#[source] std::io::Error),
    #[error("`{command}` failed: {output}")]
    Unreachable { command: String, output: String },
    #[error("the user is not root, and `sudo -n` failed: {0}")]
    Sudo(String),
    #[error("another `raftsman deploy` is working on this host")]
    Locked,
    /// The host's configuration file cannot be parsed.
    #[error("{} {}", .path.display(), describe_invalid(&source.to_string()))]
    InvalidConfig { path: PathBuf, source: ConfigFileError },
    /// A script failed with this output.
    #[error("{0}")]
    Failed(String),
}

impl RemoteError {
    /// Whether the host did not answer. A rejected key on either side is a mistake to correct first.
    pub fn is_host_down(&self) -> bool {
        let Self::Unreachable { output, .. } = self else { return false };

        !output.contains("Host key verification failed") && !output.contains("Permission denied")
    }

    pub fn into_problem(self, host: &str) -> Problem {
        let remedy = match &self {
            Self::NoClient(_) => "Install an OpenSSH client on this machine.",
            Self::Unreachable { output, .. } if output.contains("Host key verification failed") => {
                "Connect once with ssh and verify the host's key, so that it is in your known_hosts."
            }
            Self::Unreachable { output, .. } if output.contains("Permission denied") => {
                "Check ssh.user, and set ssh.identityFile or add the key to your agent: passwords are not asked for."
            }
            Self::Unreachable { .. } => "Check that the machine runs sshd, and its address, ssh.host and ssh.port.",
            Self::Sudo(output) if output.contains("must have a tty") => {
                "Add `Defaults:USER !requiretty` to sudoers for this user, or set ssh.user to root."
            }
            Self::Sudo(_) => "Set ssh.user to root, or allow the user all commands with NOPASSWD in sudoers.",
            Self::Locked => "Wait until it has finished.",
            Self::InvalidConfig { .. } | Self::Failed(_) => "Fix this on the host.",
        };
        Problem::new(host, self.to_string(), remedy)
    }
}

/// Only an unknown field or value may come from a newer version.
fn describe_invalid(reason: &str) -> String {
    let is_unknown = reason.contains("unknown field") || reason.contains("unknown variant");
    format!("is invalid{}: {reason}", if is_unknown { ", or for a newer raftsman than this" } else { "" })
}

#[async_trait::async_trait]
pub trait Remote: Send + Sync {
    /// Runs a script and returns its standard output. The script appears in no command line, so it may hold secrets.
    async fn run(&self, script: &Script) -> Result<String, RemoteError>;
    /// Copies a local file to [`paths::STAGED_BINARY`], which is deleted when the lock is released.
    async fn stage(&self, file: &Path) -> Result<(), RemoteError>;
    /// Excludes other deployments until [`Remote::close`], or until this process or its connection dies.
    async fn lock(&self) -> Result<(), RemoteError>;
    /// An address at which this machine reaches the host's `target`.
    async fn forward(&self, target: SocketAddr) -> SocketAddr;
    /// Releases the lock and disconnects.
    async fn close(&self);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unknown_fields_suggest_a_newer_version() {
        assert!(describe_invalid("unknown field `a`").contains("newer raftsman"));
        assert_eq!(describe_invalid("duplicate field `a`"), "is invalid: duplicate field `a`");
    }
}
