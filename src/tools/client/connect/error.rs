//! Client errors and their messages.

use crate::quorum::Quorum;
use raftsman_util::error::{error_chain, root_cause};
use serde_json::Value;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

/// A request got no response from any master.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ConnectError {
    /// No master was reachable.
    #[error("{}; run `raftsman up` to start a local cluster, or `systemctl start raftsman` on a master's machine", unreachable_text(.tried))]
    Unreachable {
        /// Each server with its error.
        tried: Vec<String>,
    },
    /// Too few masters are running.
    #[error(
        "{quorum}{}; run `raftsman up` for a local cluster, or `systemctl start raftsman` on each stopped master",
        pending_write_note(.is_write)
    )]
    NoQuorum { quorum: Quorum, is_write: bool },
    /// `--request-timeout` expired.
    #[error("{what}: no response within {} s (--request-timeout); a change may or may not have been made", .limit.as_secs_f64())]
    Timeout { what: String, limit: Duration },
    /// A write was sent, but no response arrived.
    #[error(
        "lost the connection to {server} during {method} {path} ({reason}); the request may or may not have been applied: check with `raftsman get`, then retry if needed"
    )]
    OutcomeUnknown { server: String, method: String, path: String, reason: AttemptError },
}

/// Why one attempt at a request got no response. It has no `source`, because its text is the part of the chain that users
/// need.
#[derive(Debug, Clone, thiserror::Error)]
pub enum AttemptError {
    #[error("unknown master")]
    UnknownMaster,
    #[error("{}", innermost_text(.0))]
    Request(Arc<kube::Error>),
    /// The response broke off after its headers.
    #[error("{}", error_chain(.0))]
    Body(Arc<kube::Error>),
    #[error("no response within {} s", .0.as_secs())]
    TimedOut(Duration),
}

/// The innermost cause, such as `Connection refused (os error 111)`, or all causes if that has no text.
fn innermost_text(error: &kube::Error) -> String {
    let text = root_cause(error).to_string();

    if text.is_empty() { error_chain(error) } else { text }
}

/// With `--server` or the context of one master, nothing is known about the others.
fn unreachable_text(tried: &[String]) -> String {
    match tried {
        [only] => format!(
            "cannot reach {only}; no other master was tried, so choose one with --server or --context if there is any"
        ),
        all => format!("no master is reachable: {}", all.join("; ")),
    }
}

fn pending_write_note(is_write: &bool) -> &'static str {
    if *is_write { "; the request may still be applied once quorum is restored" } else { "" }
}

/// Error of an API request.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The server returned an error (a meta/v1 `Status`).
    #[error("{}", status_text(.0))]
    Status(Box<Value>),
    /// The response could not be parsed.
    #[error("{what}: invalid response: {source}")]
    InvalidResponse { what: String, source: Box<dyn Error + Send + Sync> },
}

impl ClientError {
    /// The HTTP status code, if the server returned an error.
    pub fn code(&self) -> Option<u64> {
        match self {
            Self::Status(status) => status["code"].as_u64(),
            _ => None,
        }
    }

    /// Whether the master works, but cannot reach the node that the request is for.
    pub fn is_node_unreachable(&self) -> bool {
        self.code() == Some(503) && is_node_unreachable_message(&self.message())
    }

    /// Whether the error is displayed with kubectl's "Error from server" prefix.
    pub fn has_server_prefix(&self) -> bool {
        matches!(self, Self::Status(_)) && self.reason() != "Invalid"
    }

    /// A 404 error for an object that no longer exists at `path`.
    pub fn gone(path: &str) -> Self {
        let message = format!("the object at {path} no longer exists");
        Self::Status(Box::new(serde_json::json!({
            "kind": "Status", "code": 404, "reason": "NotFound", "message": message,
        })))
    }

    /// `NotFound`, `Conflict`, …
    pub fn reason(&self) -> &str {
        match self {
            Self::Status(status) => status["reason"].as_str().unwrap_or_default(),
            _ => "",
        }
    }

    /// The server's message without the "Error from server" prefix or hints.
    pub fn message(&self) -> String {
        match self {
            Self::Status(status) => status["message"].as_str().unwrap_or_default().to_owned(),
            other => other.to_string(),
        }
    }
}

/// Formats a `Status` as kubectl does, with one line per cause and a hint if there is one.
fn status_text(status: &Value) -> String {
    let message = status["message"].as_str().unwrap_or("no message");
    let reason = status["reason"].as_str().unwrap_or_default();
    let mut text = match reason {
        "" => format!("Error from server: {message}"),
        "Invalid" => message.to_owned(),
        _ => format!("Error from server ({reason}): {message}"),
    };

    for cause in status["details"]["causes"].as_array().into_iter().flatten() {
        let detail = cause["message"].as_str().unwrap_or_default();
        if !detail.is_empty() && !message.contains(detail) {
            let field = cause["field"].as_str().unwrap_or_default();
            text.push_str(&format!("\n  {field}{}{detail}", if field.is_empty() { "" } else { ": " }));
        }
    }

    if let Some(hint) = hint(reason, message) {
        text.push_str(&format!("\n  {hint}"));
    }

    text
}

/// Whether the message of a 503 is a master's report that it cannot reach a node. Matches the message, because masters
/// send nothing else that distinguishes this from other 503 responses.
pub(super) fn is_node_unreachable_message(message: &str) -> bool {
    message.starts_with("node ") && message.contains(" cannot be reached")
}

/// Whether a 409 is caused by a stale `resourceVersion` or a failed precondition. Matches the message, because the
/// Kubernetes API uses one reason for all conflicts.
fn is_concurrent_modification_message(message: &str) -> bool {
    message.starts_with("Operation cannot be fulfilled")
}

/// Whether a 403 comes from authorization. Admission uses the same reason, and no role changes its decision.
fn is_authorization_message(message: &str) -> bool {
    message.contains("forbidden: User ")
}

fn hint(reason: &str, message: &str) -> Option<&'static str> {
    match reason {
        "Unauthorized" => Some(
            "The kubeconfig's credentials belong to another cluster or have expired; see `raftsman kubeconfig` and `raftsman pki renew-admin --help`.",
        ),
        "Forbidden" if is_authorization_message(message) => {
            Some("Ask for a role that allows it, or use the admin kubeconfig.")
        }
        // Other conflicts carry their own advice in the message.
        "Conflict" if is_concurrent_modification_message(message) => {
            Some("The object was modified concurrently: read it again and retry.")
        }
        "AlreadyExists" => Some("Use `raftsman apply` to update an existing object."),
        "ServiceUnavailable" if is_node_unreachable_message(message) => {
            Some("Is the node up? `raftsman get nodes` shows its state.")
        }
        "Timeout" | "ServiceUnavailable" => Some("Do the masters have a majority? `raftsman status` shows it."),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_dead_master_says_nothing_about_the_others() {
        let text = |tried: &[&str]| {
            ConnectError::Unreachable { tried: tried.iter().map(|&server| server.to_owned()).collect() }.to_string()
        };

        assert!(text(&["m1: refused"]).starts_with("cannot reach m1: refused; no other master was tried"));
        assert!(text(&["m1: refused", "m2: refused"]).starts_with("no master is reachable: m1: refused; m2: refused"));
    }

    #[test]
    fn a_role_is_suggested_only_if_authorization_failed() {
        let unauthorized = r#"pods is forbidden: User "jane" cannot list resource "pods" in API group """#;
        let not_admitted = r#"pods "web" is forbidden: exceeded quota: compute"#;

        assert!(hint("Forbidden", unauthorized).is_some());
        assert_eq!(hint("Forbidden", not_admitted), None);
    }
}
