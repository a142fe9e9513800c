//! The current failures of the background tasks that maintain certificates and keys.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::error::Error;

/// Shown by `raftsman status`.
#[derive(Default)]
pub struct Problems(Mutex<BTreeMap<&'static str, String>>);

impl Problems {
    /// Records the latest result of an attempt to do `action`, logs a new error, and returns whether it succeeded.
    pub(super) fn record(&self, action: &'static str, result: Result<(), impl Error>) -> bool {
        let result = result.map_err(|error| error.to_string());

        let mut problems = self.0.lock();
        let Err(error) = result else {
            problems.remove(action);
            return true;
        };
        if problems.insert(action, error.clone()).as_ref() != Some(&error) {
            tracing::warn!(error, "failed to {action}");
        }
        false
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        self.0.lock().iter().map(|(action, error)| format!("failed to {action}: {error}")).collect()
    }
}
