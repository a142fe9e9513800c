//! Pod admission under node pressure, with the kubelet's rules and messages.

use crate::plan::{EVICTED, Rejection};
use k8s_openapi::api::core::v1::{Pod, Toleration};
use raftsman_node_host::pressure::Condition;
use raftsman_node_objects::pod::{is_static, resources};
use raftsman_runtime::interface::QosClass;

const SYSTEM_CRITICAL_PRIORITY: i32 = 2_000_000_000;
const MEMORY_PRESSURE_TAINT: &str = "node.kubernetes.io/memory-pressure";

/// Whether the pod is static or system-critical. Such pods are never evicted or rejected for pressure.
pub fn is_critical(pod: &Pod) -> bool {
    is_static(pod)
        || pod.spec.as_ref().and_then(|spec| spec.priority).is_some_and(|priority| priority >= SYSTEM_CRITICAL_PRIORITY)
}

fn tolerates_memory_pressure(toleration: &Toleration) -> bool {
    let key = toleration.key.as_deref().unwrap_or_default();
    let value = toleration.value.as_deref().unwrap_or_default();
    let effect = matches!(toleration.effect.as_deref(), None | Some("" | "NoSchedule"));
    match toleration.operator.as_deref() {
        Some("Exists") => effect && (key.is_empty() || key == MEMORY_PRESSURE_TAINT),
        _ => effect && key == MEMORY_PRESSURE_TAINT && value.is_empty(),
    }
}

/// Why a node with these conditions rejects the pod, if it does.
pub fn pressure_rejection(pod: &Pod, conditions: &[Condition]) -> Option<Rejection> {
    if conditions.is_empty() || is_critical(pod) {
        return None;
    }

    let tolerations = pod.spec.iter().flat_map(|spec| spec.tolerations.iter().flatten());
    let is_tolerant =
        || resources::qos(pod) != QosClass::BestEffort || tolerations.into_iter().any(tolerates_memory_pressure);
    if conditions == [Condition::MemoryPressure] && is_tolerant() {
        return None;
    }

    let names: Vec<&str> = conditions.iter().map(|condition| condition.name()).collect();
    let message = format!("The node had condition: [{}]. ", names.join(" "));
    Some(Rejection { reason: EVICTED.to_owned(), message })
}
