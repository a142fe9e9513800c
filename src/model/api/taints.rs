//! Taints and tolerations.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/api/core/v1/toleration.go`.

use k8s_openapi::api::core::v1::{Node, Taint, Toleration};

/// On a tainted Node with waiting pods: how long leaders have watched them tolerate its taints, as JSON.
pub const WATCHED_ANNOTATION: &str = "raftsman.io/tolerated-time";

/// Taint with which an administrator asserts that a node is down and its pods have stopped (KEP-2268).
pub const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// Whether the node is not ready and an administrator has asserted that its machine is off.
pub fn is_out_of_service(node: &Node) -> bool {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let is_ready = conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True");

    !is_ready && taints.iter().any(|taint| taint.key == OUT_OF_SERVICE)
}

/// Whether a toleration covers a taint, as upstream's `ToleratesTaint`. The operators `Lt` and `Gt` are alpha and off
/// by default there, and match nothing.
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let covers =
        |field: Option<&str>, taint_field: &str| field.is_none_or(|text| text.is_empty() || text == taint_field);
    let covers_value = match toleration.operator.as_deref().unwrap_or_default() {
        "Exists" => true,
        "" | "Equal" => toleration.value.as_deref().unwrap_or_default() == taint.value.as_deref().unwrap_or_default(),
        _ => false,
    };
    covers_value && covers(toleration.key.as_deref(), &taint.key) && covers(toleration.effect.as_deref(), &taint.effect)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn empty_key_and_effect_match_any() {
        let taint: Taint = from_value(json!({"key": "k", "value": "1", "effect": "NoExecute"})).unwrap();
        for (toleration, expected) in [
            (json!({"operator": "Exists"}), true),
            (json!({"operator": "Exists", "effect": "NoSchedule"}), false),
            (json!({"key": "other", "operator": "Exists"}), false),
            (json!({"key": "k", "value": "1", "effect": "NoExecute"}), true),
            (json!({"key": "k"}), false),
            (json!({"key": "", "operator": "Equal", "value": "1"}), true),
            (json!({"key": "k", "operator": "Gt", "value": "0"}), false),
        ] {
            assert_eq!(tolerates(&from_value(toleration.clone()).unwrap(), &taint), expected, "{toleration}");
        }
    }
}
