//! Which pods a node under pressure still takes. Pure; words and rules are the kubelet's.

use super::signal::Condition;
use crate::plan::{EVICTED, Rejection};
use crate::spec::resources;
use crate::statics::is_static;
use k8s_openapi::api::core::v1::{Pod, Toleration};
use raftsman_runtime::border::QosClass;

/// Pods of the system have this priority at least.
const SYSTEM: i32 = 2_000_000_000;
const TAINT: &str = "node.kubernetes.io/memory-pressure";

/// The machine needs it: it stays whatever is short.
pub fn is_critical(pod: &Pod) -> bool {
    is_static(pod) || pod.spec.as_ref().and_then(|spec| spec.priority).is_some_and(|priority| priority >= SYSTEM)
}

fn tolerates(toleration: &Toleration) -> bool {
    let (key, value) = (toleration.key.as_deref().unwrap_or_default(), toleration.value.as_deref().unwrap_or_default());
    let effect = matches!(toleration.effect.as_deref(), None | Some("" | "NoSchedule"));
    match toleration.operator.as_deref() {
        Some("Exists") => effect && (key.is_empty() || key == TAINT),
        _ => effect && key == TAINT && value.is_empty(),
    }
}

/// Why a node under this pressure does not take the pod, if it does not.
pub fn pressed(pod: &Pod, conditions: &[Condition]) -> Option<Rejection> {
    if conditions.is_empty() || is_critical(pod) {
        return None;
    }
    let tolerations = pod.spec.iter().flat_map(|spec| spec.tolerations.iter().flatten());
    let bears = || resources::qos(pod) != QosClass::BestEffort || tolerations.into_iter().any(tolerates);
    if conditions == [Condition::MemoryPressure] && bears() {
        return None;
    }
    let names: Vec<&str> = conditions.iter().map(|condition| condition.name()).collect();
    let message = format!("The node had condition: [{}]. ", names.join(" "));
    Some(Rejection { reason: EVICTED.to_owned(), message })
}
