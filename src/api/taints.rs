//! Taints and tolerations.

use k8s_openapi::api::core::v1::{Taint, Toleration};

/// Whether a toleration covers a taint (`v1 Toleration`).
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let non_empty = |field: &Option<String>| field.as_deref().filter(|text| !text.is_empty()).map(str::to_owned);
    if non_empty(&toleration.effect).is_some_and(|effect| effect != taint.effect) {
        return false;
    }
    let value = || toleration.value.as_deref().unwrap_or("") == taint.value.as_deref().unwrap_or("");
    match (non_empty(&toleration.key), toleration.operator.as_deref()) {
        (None, operator) => operator == Some("Exists"),
        (Some(key), _) if key != taint.key => false,
        (Some(_), Some("Exists")) => true,
        (Some(_), None | Some("" | "Equal")) => value(),
        (Some(_), Some(_)) => false,
    }
}
