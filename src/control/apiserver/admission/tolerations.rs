//! The `DefaultTolerationSeconds` plugin: sets how long a pod stays on a not-ready or unreachable node, unless the pod
//! specifies it.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/defaulttolerationseconds/admission.go`.

use super::{AdmissionContext, AdmissionPlugin, Operation};
use crate::webhook_client::PlanError;
use raftsman_apimachinery::value::{At, set};
use serde_json::{Value, json};

pub(super) struct DefaultTolerationSeconds;

const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

impl AdmissionPlugin for DefaultTolerationSeconds {
    fn name(&self) -> &'static str {
        "DefaultTolerationSeconds"
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        let applies = matches!(review.operation, Operation::Create | Operation::Update);
        if applies && review.target.is_core("pods") && review.target.subresource.is_none() {
            add_missing(review.object, review.config.default_toleration_seconds);
        }
        Ok(())
    }
}

fn add_missing(pod: &mut Value, seconds: i64) {
    let mut tolerations = pod.list("spec.tolerations").to_vec();
    let old_len = tolerations.len();
    for taint in [NOT_READY, UNREACHABLE] {
        if !tolerations.iter().any(|toleration| tolerates(toleration, taint)) {
            tolerations.push(json!({
                "key": taint, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds,
            }));
        }
    }

    if tolerations.len() > old_len {
        set(pod, "spec.tolerations", tolerations);
    }
}

fn tolerates(toleration: &Value, taint: &str) -> bool {
    ["", taint].contains(&toleration.text("key")) && matches!(toleration.text("effect"), "" | "NoExecute")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_toleration_uses_configured_seconds() {
        let own = json!({ "key": UNREACHABLE, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 7 });
        for seconds in [0, 300] {
            let mut pod = json!({ "spec": { "tolerations": [own] } });
            add_missing(&mut pod, seconds);
            let added =
                json!({ "key": NOT_READY, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds });
            assert_eq!(pod["spec"]["tolerations"], json!([own, added]));
        }
    }

    #[test]
    fn explicit_tolerations_win() {
        for (own, added) in [
            (json!([]), 2),
            (json!([{ "key": NOT_READY, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 60 }]), 1),
            (json!([{ "operator": "Exists" }]), 0),
            (json!([{ "key": NOT_READY, "effect": "NoSchedule", "operator": "Exists" }]), 2),
        ] {
            let old_len = own.as_array().map_or(0, Vec::len);
            let mut pod = json!({ "spec": { "tolerations": own } });
            add_missing(&mut pod, 0);
            assert_eq!(pod.list("spec.tolerations").len(), old_len + added);

            let once = pod.clone();
            add_missing(&mut pod, 0);
            assert_eq!(pod, once);
        }
    }
}
