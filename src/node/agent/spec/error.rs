//! Why a pod or container has no runtime spec. The texts become the message of a `CreateContainerConfigError` or an
//! Event, so each one quotes its source.

use super::pod::MAX_NODENAME_LEN;
use raftsman_node_objects::pod::{DownwardError, ExpansionTooLong};
use raftsman_util::panic_guard::Panicked;
use std::io;
use std::net::AddrParseError;

/// The pod's configuration cannot be resolved.
#[derive(Debug, thiserror::Error)]
pub enum SpecError {
    #[error(transparent)]
    Missing(#[from] MissingReference),
    #[error(transparent)]
    Invalid(#[from] InvalidSpec),
    #[error(transparent)]
    Downward(#[from] DownwardError),
    #[error("file {path:?} of volume {volume:?}: {source}")]
    EnvFile { volume: String, path: String, source: EnvFileError },
    #[error(
        "no runtime for {handler:?} is configured: RuntimeClass {class:?} names this handler, and the node has {}",
        .configured.join(", ")
    )]
    UnknownHandler { class: String, handler: String, configured: Vec<String> },
    #[error(transparent)]
    Panicked(#[from] Panicked),
}

/// An API object, or a key of one, that the pod requires does not exist.
#[derive(Debug, thiserror::Error)]
pub enum MissingReference {
    #[error("{} \"{name}\" not found", .kind.to_lowercase())]
    Object { kind: &'static str, name: String },
    #[error("couldn't find key {key} in {kind} {namespace}/{name}")]
    Key { kind: &'static str, namespace: String, name: String, key: String },
    #[error("RuntimeClass {name:?} not found")]
    RuntimeClass { name: String },
}

/// The pod cannot run as it is specified.
#[derive(Debug, thiserror::Error)]
pub enum InvalidSpec {
    /// `field` is `command` or `args`.
    #[error("{field}: {source}")]
    CommandLine { field: &'static str, source: ExpansionTooLong },
    #[error("env {name}: {source}")]
    Variable { name: String, source: ExpansionTooLong },
    #[error("env: this valueFrom is not supported")]
    ValueFrom,
    #[error("env and envFrom exceed {limit} bytes; mount large values as files")]
    EnvironmentTooLarge { limit: usize },
    #[error("variables and service links exceed {limit} bytes; set enableServiceLinks to false")]
    ServiceLinksTooLarge { limit: usize },

    #[error("securityContext.{field}: {value} is not a valid ID")]
    Id { field: &'static str, value: i64 },
    #[error("securityContext.seccompProfile: type {kind} is not supported")]
    SeccompProfile { kind: String },
    /// `message` is the one with which admission rejects the pod.
    #[error("{message}")]
    Sysctl { message: String },

    #[error(
        "failed to construct FQDN from pod hostname and cluster domain, FQDN {fqdn} is too long \
         ({} characters is the max, {} characters requested)",
        MAX_NODENAME_LEN,
        .fqdn.len()
    )]
    FqdnTooLong { fqdn: String },
    #[error("hostAliases: {ip:?} is not a valid IP address")]
    HostAlias { ip: String, source: AddrParseError },
}

/// The file of a `fileKeyRef` does not provide the variable.
#[derive(Debug, thiserror::Error)]
pub enum EnvFileError {
    #[error("invalid volume name")]
    InvalidVolumeName,
    #[error("not found")]
    NotFound,
    #[error(transparent)]
    Read(io::Error),
    #[error("not valid UTF-8")]
    NotUtf8,
    #[error(transparent)]
    Syntax(EnvSyntaxError),
    #[error("environment variable key {key:?} not found")]
    MissingKey { key: String },
}

/// Gives the number of the line but never its content, which may be a password.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}; write NAME='value'")]
pub struct EnvSyntaxError {
    pub line: usize,
    pub reason: &'static str,
}
