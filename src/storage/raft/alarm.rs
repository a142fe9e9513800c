//! Signals a fatal storage error to the member.

use std::sync::Arc;
use tokio::sync::watch;

/// Raised once, by the first storage failure; the member then stops with that reason. Clones share the state.
#[derive(Clone, Default)]
pub struct Alarm(Arc<watch::Sender<Option<String>>>);

impl Alarm {
    pub fn new() -> Self {
        Self::default()
    }

    /// Reports a failure. Only the first reason is kept.
    pub fn raise(&self, operation: &str, error: &std::io::Error) {
        let reason = format!("{operation}: {error}");
        let first = self.0.send_if_modified(|raised| {
            let first = raised.is_none();
            if first {
                *raised = Some(reason.clone());
            }
            first
        });
        if first {
            tracing::error!("{reason}: stopping this member");
        }
    }

    /// The reason, if it was raised.
    pub fn reason(&self) -> Option<String> {
        self.0.borrow().clone()
    }

    /// Waits until it is raised.
    pub async fn raised(&self) -> String {
        let mut receiver = self.0.subscribe();
        // `self` holds the sender, so the channel cannot close.
        receiver.wait_for(Option::is_some).await.map(|raised| raised.clone().unwrap_or_default()).unwrap_or_default()
    }
}
