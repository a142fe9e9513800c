//! The runner's dependencies: the action executor, the source of Views and the clock.

use crate::{Action, Failure};
use async_trait::async_trait;
use jiff::Timestamp;
use raftsman_state::View;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Why an action failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExecuteError {
    /// A revision, UID or reservation precondition failed: plan again.
    #[error("conflict: {0}")]
    Conflict(String),
    /// The name is taken: plan again.
    #[error("already exists: {0}")]
    AlreadyExists(String),
    /// The target is gone: there is nothing left to do.
    #[error("not found: {0}")]
    NotFound(String),
    /// The API rejected the action (validation, admission, quota).
    #[error("{0}")]
    Rejected(String),
    /// The action could not be attempted or its outcome is unknown (lost leadership, no quorum).
    #[error("unavailable: {0}")]
    Unavailable(String),
}

impl ExecuteError {
    /// The failure that a later plan may report to the user. Lost races are not reported.
    pub fn failure(&self, action: &Action) -> Option<Failure> {
        match self {
            Self::Rejected(message) => Some(Failure { verb: action.verb(), message: message.clone() }),
            _ => None,
        }
    }
}

/// Executes actions through the API's write path, fenced by the leader's term.
#[async_trait]
pub trait Executor: Send + Sync + 'static {
    /// Executes one action under the controller's identity and returns once the write is visible in
    /// [`ViewSource::view`].
    async fn execute(&self, controller: &str, action: &Action) -> Result<(), ExecuteError>;
}

pub trait ViewSource: Send + Sync + 'static {
    /// The newest View.
    fn view(&self) -> View;

    /// Announces revisions of new Views.
    fn revisions(&self) -> watch::Receiver<u64>;
}

/// Time and randomness for the runner.
pub trait Clock: Send + Sync + 'static {
    /// Wall-clock time.
    fn time(&self) -> Timestamp;

    /// Monotonic time since this leadership began. Heartbeats use the same clock.
    fn mono(&self) -> Duration;

    /// Fresh random bits.
    fn seed(&self) -> u64;
}

/// The system clock. Monotonic time counts from its creation.
#[derive(Debug, Clone, Copy)]
pub struct SystemClock {
    origin: Instant,
}

impl SystemClock {
    /// A clock at zero. One per leadership.
    #[allow(clippy::new_without_default, reason = "it reads the time: two of them are never equal")]
    pub fn new() -> Self {
        Self { origin: Instant::now() }
    }
}

impl Clock for SystemClock {
    fn time(&self) -> Timestamp {
        Timestamp::now()
    }

    fn mono(&self) -> Duration {
        self.origin.elapsed()
    }

    fn seed(&self) -> u64 {
        rand::random()
    }
}
