//! Why there is no path to the pods of another node.

use crate::interface::IpFamily;
use raftsman_config::BackendName;
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("pods of node {node} cannot be reached: {source}")]
pub struct UnreachableNode {
    pub node: String,
    pub source: PathError,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    #[error(
        "it accepts {}{}, and this node sends with {}",
        names(.accepts),
        in_parentheses(.problem.as_deref()),
        names(.sends)
    )]
    NoCommonBackend {
        accepts: BTreeSet<BackendName>,
        /// The peer's own report of why it lacks the configured backend.
        problem: Option<String>,
        sends: Vec<BackendName>,
    },
    /// The error of each backend that both nodes have.
    #[error("{}", by_backend(.0))]
    Backends(Vec<(BackendName, BackendError)>),
}

/// What one backend needs, and the peer lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BackendError {
    #[error("it has no address in the primary family, {0}")]
    AddressMissing(IpFamily),
    #[error("it has no pod CIDR")]
    NoPodCidr,
    #[error("it has not published its public key")]
    KeyUnpublished,
}

fn names<'a>(backends: impl IntoIterator<Item = &'a BackendName>) -> String {
    let names: Vec<&str> = backends.into_iter().map(BackendName::as_str).collect();

    if names.is_empty() { "nothing".to_owned() } else { names.join(", ") }
}

fn in_parentheses(text: Option<&str>) -> String {
    text.map(|text| format!(" ({text})")).unwrap_or_default()
}

fn by_backend(errors: &[(BackendName, BackendError)]) -> String {
    let messages: Vec<String> = errors.iter().map(|(backend, error)| format!("{backend}: {error}")).collect();

    messages.join("; ")
}
