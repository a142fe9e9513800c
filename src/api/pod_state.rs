//! Whether a pod is ready, and whether it has ended: one answer for its JSON and its typed form.

use crate::meta;
use crate::value::At;
use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;
use std::sync::Arc;

/// A pod in any form.
pub trait PodState {
    /// Its phase; the empty string before there is one.
    fn phase(&self) -> &str;

    /// The condition of this type is true.
    fn holds(&self, condition: &str) -> bool;
}

/// The condition `Ready` is true.
pub fn is_ready(pod: &impl PodState) -> bool {
    pod.holds("Ready")
}

/// It has ended, and nothing of it will run again.
pub fn is_terminal(pod: &impl PodState) -> bool {
    is_terminal_phase(pod.phase())
}

/// The same for who has only the phase.
pub fn is_terminal_phase(phase: &str) -> bool {
    matches!(phase, "Succeeded" | "Failed")
}

impl PodState for Value {
    fn phase(&self) -> &str {
        self.text("status.phase")
    }

    fn holds(&self, condition: &str) -> bool {
        meta::condition_is_true(self, condition)
    }
}

impl PodState for Pod {
    fn phase(&self) -> &str {
        self.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("")
    }

    fn holds(&self, condition: &str) -> bool {
        let mut all = self.status.iter().flat_map(|status| status.conditions.iter().flatten());
        all.find(|one| one.type_ == condition).is_some_and(|one| one.status == "True")
    }
}

impl<T: PodState> PodState for &T {
    fn phase(&self) -> &str {
        T::phase(self)
    }

    fn holds(&self, condition: &str) -> bool {
        T::holds(self, condition)
    }
}

impl<T: PodState> PodState for Arc<T> {
    fn phase(&self) -> &str {
        T::phase(self)
    }

    fn holds(&self, condition: &str) -> bool {
        T::holds(self, condition)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    #[test]
    fn both_forms_of_a_pod_say_the_same() {
        for (phase, ready, expected) in [
            ("Running", "True", (true, false)),
            ("Pending", "Unknown", (false, false)),
            ("Succeeded", "False", (false, true)),
            ("Failed", "False", (false, true)),
        ] {
            let conditions = json!([{ "type": "Initialized", "status": "True" }, { "type": "Ready", "status": ready }]);
            let json = json!({ "metadata": {}, "status": { "phase": phase, "conditions": conditions } });
            let typed: Pod = serde_json::from_value(json.clone()).unwrap();
            assert_eq!((is_ready(&json), is_terminal(&json)), expected, "{phase}");
            assert_eq!((is_ready(&typed), is_terminal(&typed)), expected, "{phase}");
        }
    }
}
