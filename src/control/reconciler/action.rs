//! The actions of a plan, as plain data.

use raftsman_api::propagation::Propagation;
use raftsman_resources::kind::Subresource;
use raftsman_state::Key;
use raftsman_state::Object;
use serde_json::Value;
use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

/// The object that an Event is about (`v1 Event.involvedObject`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectRef {
    pub key: Key,
    /// `apps/v1`, `v1`.
    pub api_version: &'static str,
    /// `Deployment`.
    pub kind: &'static str,
    pub uid: Arc<str>,
}

/// The severity of an Event (`v1 Event.type`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventType {
    Normal,
    Warning,
}

impl EventType {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Normal => "Normal",
            Self::Warning => "Warning",
        }
    }
}

/// An Event to record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventSpec {
    pub regarding: ObjectRef,
    pub kind: EventType,
    /// A machine-readable reason, in CamelCase.
    pub reason: Cow<'static, str>,
    /// A human-readable description.
    pub message: String,
}

/// One write, fully specified: the executor makes no decisions.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Create an object. The planner chooses its name.
    Create {
        key: Key,
        /// The whole object, `apiVersion` and `kind` included.
        object: Value,
    },
    /// Replace an object or a subresource.
    Update {
        key: Key,
        /// Conflict unless the object is still at this revision.
        revision: u64,
        /// The whole object.
        object: Value,
        /// `/status`, `/finalize`.
        subresource: Option<Subresource>,
    },
    /// Change some fields by a JSON merge patch (RFC 7396).
    Patch {
        key: Key,
        /// Conflict unless the object has this uid.
        uid: Arc<str>,
        /// Conflict unless the object is still at this revision; for patches that replace a list others write too.
        revision: Option<u64>,
        patch: Value,
        /// `/status`.
        subresource: Option<Subresource>,
    },
    /// Delete an object.
    Delete {
        key: Key,
        /// Conflict unless the object has this uid.
        uid: Arc<str>,
        /// Conflict unless the object is still at this revision.
        revision: Option<u64>,
        /// The grace period in seconds. `None` is the kind's default; 0 deletes immediately, without the node's
        /// confirmation.
        grace: Option<i64>,
        /// The propagation policy for its dependents; `None` is the kind's default.
        propagation: Option<Propagation>,
    },
    /// Record an Event. The runner turns it into a create or a patch before it reaches an executor.
    Event(EventSpec),
    /// Query an external service about an object. The response is stored where the planner reads it, and the planner
    /// then runs again.
    Query {
        about: Key,
        /// The request, in a form that the planner and the executor agree on.
        request: Value,
    },
    /// `pods/binding`: assign an unscheduled pod to a node.
    Bind {
        pod: Key,
        /// Conflict unless it has this uid.
        uid: Arc<str>,
        /// The node's name.
        node: Arc<str>,
    },
    /// Set `spec.podCIDR` and `spec.podCIDRs` of a node that has none, together with the key that reserves the range.
    AssignPodCidr {
        node: Key,
        /// Conflict unless it has this uid.
        uid: Arc<str>,
        /// The range, or one of each family; the first is `spec.podCIDR`.
        cidrs: Vec<String>,
    },
}

impl Action {
    /// A patch that fails unless the object is still at the observed revision.
    pub fn patch(observed: &Object, patch: Value) -> Self {
        let key = observed.key.clone();
        let uid = observed.meta.uid.clone();
        let revision = Some(observed.revision);
        Self::Patch { key, uid, revision, patch, subresource: None }
    }

    /// Like [`Action::patch`], for the status.
    pub fn patch_status(observed: &Object, patch: Value) -> Self {
        let key = observed.key.clone();
        let uid = observed.meta.uid.clone();
        let revision = Some(observed.revision);
        Self::Patch { key, uid, revision, patch, subresource: Some(Subresource::Status) }
    }

    /// A patch that applies regardless of concurrent writes to the object.
    pub fn merge(object: &Object, patch: Value) -> Self {
        let key = object.key.clone();
        let uid = object.meta.uid.clone();
        Self::Patch { key, uid, revision: None, patch, subresource: None }
    }

    /// Like [`Action::merge`], for the status.
    pub fn merge_status(object: &Object, patch: Value) -> Self {
        let key = object.key.clone();
        let uid = object.meta.uid.clone();
        Self::Patch { key, uid, revision: None, patch, subresource: Some(Subresource::Status) }
    }

    /// Deletes the object, and its dependents in the background.
    pub fn delete(object: &Object) -> Self {
        let key = object.key.clone();
        let uid = object.meta.uid.clone();
        let propagation = Some(Propagation::Background);
        Self::Delete { key, uid, revision: None, grace: None, propagation }
    }

    /// Like [`Action::delete`], but fails unless the object is still at the observed revision.
    pub fn delete_if_unchanged(observed: &Object) -> Self {
        let key = observed.key.clone();
        let uid = observed.meta.uid.clone();
        let propagation = Some(Propagation::Background);
        Self::Delete { key, uid, revision: Some(observed.revision), grace: None, propagation }
    }

    /// The action's verb, for logs and for the failure that a later plan sees.
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Create { .. } => "create",
            Self::Update { .. } => "update",
            Self::Patch { .. } => "patch",
            Self::Delete { .. } => "delete",
            Self::Event(_) => "record",
            Self::Query { .. } => "query",
            Self::Bind { .. } => "bind",
            Self::AssignPodCidr { .. } => "assign",
        }
    }

    /// The key of the object that the action writes or concerns.
    pub fn key(&self) -> &Key {
        match self {
            Self::Create { key, .. }
            | Self::Update { key, .. }
            | Self::Patch { key, .. }
            | Self::Delete { key, .. }
            | Self::Query { about: key, .. }
            | Self::Bind { pod: key, .. }
            | Self::AssignPodCidr { node: key, .. } => key,
            Self::Event(event) => &event.regarding.key,
        }
    }
}

fn suffix(subresource: &Option<Subresource>) -> String {
    subresource.map(|subresource| format!("/{}", subresource.path())).unwrap_or_default()
}

/// One line, for golden tests and logs.
impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create { key, .. } => write!(f, "create {key}"),
            Self::Update { key, revision, subresource, .. } => {
                write!(f, "update {key}{} @{revision}", suffix(subresource))
            }
            Self::Patch { key, patch, subresource, .. } => write!(f, "patch {key}{} {patch}", suffix(subresource)),
            Self::Delete { key, grace, propagation, .. } => {
                write!(f, "delete {key}")?;
                if let Some(grace) = grace {
                    write!(f, " grace={grace}")?;
                }
                match propagation {
                    Some(propagation) => write!(f, " {propagation:?}"),
                    None => Ok(()),
                }
            }
            Self::Event(event) => {
                write!(f, "event {} {} {}: {}", event.regarding.key, event.kind.as_str(), event.reason, event.message)
            }
            Self::Query { about, request } => write!(f, "query for {about} {request}"),
            Self::Bind { pod, node, .. } => write!(f, "bind {pod} to {node}"),
            Self::AssignPodCidr { node, cidrs, .. } => write!(f, "assign {node} {}", cidrs.join(",")),
        }
    }
}
