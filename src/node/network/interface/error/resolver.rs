//! Errors in starting and controlling the DNS resolver process.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum ResolverError {
    #[error("listen on {address} for DNS: {cause}; stop the program that `ss -lntup` shows on that port")]
    Listen { address: SocketAddr, cause: io::Error },
    #[error("create a socket in {}: {source}", .directory.display())]
    ControlSocket { directory: PathBuf, source: io::Error },
    #[error("start the resolver {}: {source}", .program.display())]
    Spawn { program: PathBuf, source: io::Error },
    #[error("connect to the node's resolver: {0}")]
    Connect(#[source] io::Error),
    /// A new process did not take its configuration and Services.
    #[error("start the node's resolver (its log is in {}): {source}", .directory.display())]
    Initialize { directory: PathBuf, source: ControlError },
    #[error("fetch the metrics of the node's resolver: {0}")]
    Metrics(#[source] ControlError),
    #[error("the resolver's supervisor task has stopped")]
    SupervisorStopped,
}

/// A request on the resolver's control socket failed.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The process responded with this message. The protocol carries only text, because the versions may differ.
    #[error("{0}")]
    Rejected(String),
    #[error("the resolver still runs a different binary")]
    OtherBinary,
}
