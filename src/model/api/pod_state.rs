//! Pod readiness and terminal phase checks that work on both JSON and typed pods.

use k8s_openapi::api::core::v1::Pod;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::sync::Arc;

/// A pod, typed or as JSON.
pub trait PodState {
    /// `status.phase`, or empty if unset.
    fn phase(&self) -> &str;

    fn is_condition_true(&self, condition: &str) -> bool;
}

pub fn is_ready(pod: &impl PodState) -> bool {
    pod.is_condition_true("Ready")
}

/// Whether the pod has finished and will never run again.
pub fn is_terminal(pod: &impl PodState) -> bool {
    is_terminal_phase(pod.phase())
}

pub fn is_terminal_phase(phase: &str) -> bool {
    matches!(phase, "Succeeded" | "Failed")
}

impl PodState for Value {
    fn phase(&self) -> &str {
        self.text("status.phase")
    }

    fn is_condition_true(&self, condition: &str) -> bool {
        meta::condition_is_true(self, condition)
    }
}

impl PodState for Pod {
    fn phase(&self) -> &str {
        self.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("")
    }

    fn is_condition_true(&self, condition: &str) -> bool {
        let mut all = self.status.iter().flat_map(|status| status.conditions.iter().flatten());
        all.find(|entry| entry.type_ == condition).is_some_and(|entry| entry.status == "True")
    }
}

impl<T: PodState> PodState for &T {
    fn phase(&self) -> &str {
        T::phase(self)
    }

    fn is_condition_true(&self, condition: &str) -> bool {
        T::is_condition_true(self, condition)
    }
}

impl<T: PodState> PodState for Arc<T> {
    fn phase(&self) -> &str {
        T::phase(self)
    }

    fn is_condition_true(&self, condition: &str) -> bool {
        T::is_condition_true(self, condition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn json_and_typed_pods_agree() {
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
