//! The history recorded during a run, as input for invariant checks.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The value of a key. Every write uses a unique one.
pub type Value = u64;

/// A timestamped observation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Time since the start of the run.
    pub at: Duration,
    pub observation: Observation,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Observation {
    /// A member claims to be the leader.
    Leading { member: u64, term: u64 },
    /// A committed entry in a member's log.
    Entry {
        member: u64,
        index: u64,
        term: u64,
        /// Digest of the entry's content.
        digest: u64,
    },
    /// A change in a member's history.
    Change {
        member: u64,
        revision: u64,
        key: String,
        /// The new value; `None` if the key was deleted.
        value: Option<Value>,
    },
    /// A member's complete state at a revision.
    View { member: u64, revision: u64, content: BTreeMap<String, Value> },
    /// A watch starts.
    Watching {
        watcher: u64,
        /// The watcher must receive every change after this revision.
        after: u64,
    },
    /// A watcher receives a change.
    Watched {
        watcher: u64,
        /// The member that served the watch.
        member: u64,
        revision: u64,
        key: String,
        /// The new value; `None` if the key was deleted.
        value: Option<Value>,
    },
    /// A client operation, recorded when it returned or was abandoned.
    Operation(Operation),
}

/// A client request and its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    pub client: u64,
    /// The member that received the request.
    pub member: u64,
    pub key: String,
    /// When the request was sent.
    pub invoked: Duration,
    /// When the response arrived. `None` if it never did; the operation may still take effect.
    pub returned: Option<Duration>,
    pub action: Action,
}

/// The kind and result of an [`Operation`]. Operations known to have had no effect are not recorded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// An unconditional write.
    Put {
        value: Value,
        /// The revision of the write.
        revision: MaybeKnown<u64>,
    },
    /// Compare-and-swap.
    Swap {
        /// `None` expects the key to be absent.
        expected: Option<Value>,
        /// `None` deletes the key.
        value: Option<Value>,
        /// The revision of the write; `None` if the comparison failed.
        revision: MaybeKnown<Option<u64>>,
    },
    /// A linearizable read.
    Read { found: Option<Value> },
}

/// A result that the client may never learn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MaybeKnown<T> {
    Known(T),
    Unknown,
}

impl<T: Copy> MaybeKnown<T> {
    pub fn get(&self) -> Option<T> {
        match self {
            Self::Known(value) => Some(*value),
            Self::Unknown => None,
        }
    }
}

impl Operation {
    /// The value written if the operation takes effect.
    pub fn writes(&self) -> Option<Value> {
        match self.action {
            Action::Put { value, .. } => Some(value),
            Action::Swap { value, .. } => value,
            Action::Read { .. } => None,
        }
    }

    /// The revision with which the write was acknowledged.
    pub fn revision(&self) -> Option<u64> {
        match self.action {
            Action::Put { revision, .. } => revision.get(),
            Action::Swap { revision, .. } => revision.get().flatten(),
            Action::Read { .. } => None,
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>12.3} ms  ", self.at.as_secs_f64() * 1e3)?;
        match &self.observation {
            Observation::Operation(operation) => write!(f, "{operation:?}"),
            Observation::View { member, revision, content } => {
                write!(f, "View {{ member: {member}, revision: {revision}, keys: {} }}", content.len())
            }
            other => write!(f, "{other:?}"),
        }
    }
}
