//! `policy/v1 PodDisruptionBudget`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/policy/poddisruptionbudget/strategy.go`
//! - validation: `pkg/apis/policy/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::check;
use crate::kinds::columns::{self, AGE, NAME, integer, text};
use crate::kinds::ratchet::added_causes;
use crate::kinds::template::{at_most_100_percent, int_or_percent, label_selector, nonnegative};
use k8s_openapi::api::policy::v1 as policy;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set};
use serde_json::{Value, json};

pub struct PodDisruptionBudget;

impl Kind for PodDisruptionBudget {
    type Object = policy::PodDisruptionBudget;

    const INFO: KindInfo = KindInfo {
        group: "policy",
        version: "v1",
        kind: "PodDisruptionBudget",
        plural: "poddisruptionbudgets",
        singular: "poddisruptionbudget",
        short_names: &["pdb"],
        categories: &[],
        namespaced: true,
        subresources: &[Subresource::Status],
        counts_generations: true,
    };

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("Min Available", "The minimum number of pods that must be available."),
        text("Max Unavailable", "The maximum number of pods that may be unavailable."),
        integer("Allowed Disruptions", "Calculated number of pods that may be disrupted at this time."),
        AGE,
    ];

    const UNCONDITIONAL_UPDATE: bool = false;

    fn prepare_create(object: &mut Value) {
        let empty_status =
            json!({ "disruptionsAllowed": 0, "currentHealthy": 0, "desiredHealthy": 0, "expectedPods": 0 });
        set(object, "status", empty_status);
    }

    fn validate(object: &policy::PodDisruptionBudget) -> Vec<Cause> {
        let Some(spec) = &object.spec else {
            return Vec::new();
        };

        let mut causes = Vec::new();
        if spec.min_available.is_some() && spec.max_unavailable.is_some() {
            let detail = "minAvailable and maxUnavailable cannot be both set";
            causes.push(Cause::invalid("spec", json!(spec), detail));
        }
        for (field, amount) in [("minAvailable", &spec.min_available), ("maxUnavailable", &spec.max_unavailable)] {
            let path = format!("spec.{field}");
            causes.extend(int_or_percent(amount, &path));
            causes.extend(at_most_100_percent(amount, &path));
        }

        causes.extend(spec.selector.iter().flat_map(|selector| label_selector(selector, "spec.selector")));

        if let Some(policy) = spec.unhealthy_pod_eviction_policy.as_deref()
            && !matches!(policy, "IfHealthyBudget" | "AlwaysAllow")
        {
            let supported_values = ["AlwaysAllow", "IfHealthyBudget"];
            causes.push(Cause::not_supported("spec.unhealthyPodEvictionPolicy", policy, &supported_values));
        }

        causes
    }

    fn validate_update(
        new: &policy::PodDisruptionBudget,
        old: &policy::PodDisruptionBudget,
        subresource: Option<Subresource>,
    ) -> Vec<Cause> {
        if subresource != Some(Subresource::Status) {
            return Vec::new();
        }

        added_causes(&new.status, &old.status, |status| status.iter().flat_map(validate_status).collect())
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let amount = |path: &str| match object.at(path) {
            Value::Null => "N/A".to_owned(),
            Value::String(text) => text.clone(),
            number => number.to_string(),
        };
        vec![
            columns::name(object),
            amount("spec.minAvailable").into(),
            amount("spec.maxUnavailable").into(),
            object.int("status.disruptionsAllowed").unwrap_or(0).into(),
            columns::age(object, now),
        ]
    }
}

fn validate_status(status: &policy::PodDisruptionBudgetStatus) -> Vec<Cause> {
    let mut causes = check::conditions("status.conditions", status.conditions.as_deref());

    causes.extend(nonnegative("status.disruptionsAllowed", status.disruptions_allowed));
    causes.extend(nonnegative("status.currentHealthy", status.current_healthy));
    causes.extend(nonnegative("status.desiredHealthy", status.desired_healthy));
    causes.extend(nonnegative("status.expectedPods", status.expected_pods));

    causes
}
