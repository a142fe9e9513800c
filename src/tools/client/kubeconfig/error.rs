//! Why the flags and kubeconfig files do not lead to a cluster.

use http::uri::InvalidUri;
use kube::config::KubeconfigError;
use raftsman_util::error::error_chain;
use std::path::PathBuf;

/// Failure to determine the cluster.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// No kubeconfig in the default locations.
    #[error("no kubeconfig was found ({tried}); {advice}, or name a file with --kubeconfig or KUBECONFIG")]
    NotFound {
        /// The paths searched.
        tried: String,
        /// How to get a kubeconfig on this machine.
        advice: &'static str,
    },
    /// None of the explicitly named files exists.
    #[error(
        "{origin}: there is no {}; name an existing file, or none to use the default locations. `raftsman up` creates a local cluster's kubeconfig",
        .files.iter().map(|file| file.display().to_string()).collect::<Vec<_>>().join(" and no ")
    )]
    NamedFilesMissing {
        /// The flag or environment variable that named the files.
        origin: &'static str,
        files: Vec<PathBuf>,
    },
    /// A file is unreadable or lacks a required entry.
    #[error("kubeconfig {file}: {source}")]
    Invalid { file: String, source: InvalidKubeconfig },
    /// A server's URL is invalid.
    #[error("kubeconfig: server {server:?} is not a URL: {source}")]
    InvalidServer { server: String, source: InvalidUri },
}

/// What is wrong with a kubeconfig.
#[derive(Debug, thiserror::Error)]
pub enum InvalidKubeconfig {
    /// It cannot be read, merged or turned into a client's configuration.
    #[error("{}", error_chain(.0))]
    Load(#[source] Box<KubeconfigError>),
    /// A flag names a context, cluster or user that it lacks.
    #[error("there is no {kind} {name:?}; it has: {}", .known.join(", "))]
    UnknownEntry { kind: &'static str, name: String, known: Vec<String> },
    #[error("its current context has no cluster")]
    NoCluster,
}

impl From<KubeconfigError> for InvalidKubeconfig {
    fn from(error: KubeconfigError) -> Self {
        Self::Load(Box::new(error))
    }
}
