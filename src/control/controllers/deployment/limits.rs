//! Resolves `maxSurge` and `maxUnavailable` to pod counts.
//!
//! Mirrors Kubernetes' `pkg/controller/deployment/util/deployment_util.go`.

use crate::int_or_percent::{Rounding, scaled_value};
use k8s_openapi::api::apps::v1::DeploymentSpec;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

/// The desired replicas. API counts have 32 bits, so their sums cannot overflow 64.
pub(super) fn replicas(spec: &DeploymentSpec) -> i64 {
    spec.replicas.unwrap_or(1).into()
}

/// Desired replicas plus surge, as stored in the `max-replicas` annotation.
pub(super) fn max_replicas(spec: &DeploymentSpec) -> i64 {
    replicas(spec).saturating_add(surge(spec)).min(i32::MAX.into())
}

fn is_rolling_update(spec: &DeploymentSpec) -> bool {
    spec.strategy.as_ref().and_then(|strategy| strategy.type_.as_deref()) != Some("Recreate")
}

fn resolve(value: Option<&IntOrString>, total: i64, rounding: Rounding) -> i64 {
    // The API's default.
    value.map_or_else(
        || scaled_value(&IntOrString::String("25%".to_owned()), total, rounding),
        |value| scaled_value(value, total, rounding),
    )
}

/// The pod counts of a rolling update. They are never both zero, or nothing could move.
struct RollingLimits {
    surge: i64,
    unavailable: i64,
}

fn rolling_limits(spec: &DeploymentSpec) -> RollingLimits {
    let update = spec.strategy.as_ref().and_then(|strategy| strategy.rolling_update.as_ref());
    let replicas = replicas(spec);
    let surge = resolve(update.and_then(|update| update.max_surge.as_ref()), replicas, Rounding::Up);
    let unavailable = resolve(update.and_then(|update| update.max_unavailable.as_ref()), replicas, Rounding::Down);

    RollingLimits { surge, unavailable: if surge == 0 && unavailable == 0 { 1 } else { unavailable } }
}

/// The resolved `maxSurge`.
pub(super) fn surge(spec: &DeploymentSpec) -> i64 {
    if is_rolling_update(spec) { rolling_limits(spec).surge } else { 0 }
}

/// The resolved `maxUnavailable`.
pub(super) fn unavailable(spec: &DeploymentSpec) -> i64 {
    let replicas = replicas(spec);
    if !is_rolling_update(spec) || replicas == 0 { 0 } else { rolling_limits(spec).unavailable.min(replicas) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn fenceposts() {
        for (replicas_, surge_, unavailable_, expected) in [
            (4, json!("25%"), json!("25%"), (1, 1)),
            (3, json!("25%"), json!("25%"), (1, 0)),
            (1, json!("25%"), json!("25%"), (1, 0)),
            (10, json!(0), json!("5%"), (0, 1)),
            (2, json!(0), json!(5), (0, 2)),
            (0, json!(1), json!(1), (1, 0)),
            (i32::MAX, json!(i32::MAX), json!("25%"), (i32::MAX.into(), 536_870_911)),
            (i32::MAX, json!("9999999999999999%"), json!(i32::MAX), (92_233_720_368_547_758, i32::MAX.into())),
        ] {
            let spec: DeploymentSpec = serde_json::from_value(json!({
                "replicas": replicas_, "selector": {}, "template": {},
                "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge_, "maxUnavailable": unavailable_}},
            }))
            .unwrap();
            assert_eq!((surge(&spec), unavailable(&spec)), expected, "{spec:?}");
        }
    }
}
