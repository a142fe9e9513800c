//! `scheduling.k8s.io/v1 PriorityClass`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/scheduling/priorityclass/strategy.go`
//! - defaults: `pkg/apis/scheduling/v1/defaults.go`
//! - validation: `pkg/apis/scheduling/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, NAME, boolean, integer, text};
use k8s_openapi::api::scheduling::v1 as scheduling;
use raftsman_apimachinery::cause::immutable;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set_default};
use serde_json::Value;

/// Highest priority of a user-defined class.
const MAX_USER_PRIORITY: i32 = 1_000_000_000;
const SYSTEM_PREFIX: &str = "system-";

pub struct PriorityClass;

impl Kind for PriorityClass {
    type Object = scheduling::PriorityClass;

    const INFO: KindInfo = KindInfo {
        group: "scheduling.k8s.io",
        version: "v1",
        kind: "PriorityClass",
        plural: "priorityclasses",
        singular: "priorityclass",
        short_names: &["pc"],
        categories: &[],
        namespaced: false,
        subresources: &[],
        counts_generations: true,
    };

    const COLUMNS: &'static [Column] = &[
        NAME,
        integer("Value", "value represents the integer value of this priority class."),
        boolean(
            "Global-Default",
            "globalDefault specifies whether this PriorityClass should be considered as the default priority for pods that do not have any priority class.",
        ),
        AGE,
        text("PreemptionPolicy", "preemptionPolicy is the Policy for preempting pods with lower priority."),
    ];

    fn default(object: &mut Value) {
        set_default(object, "value", 0);
        set_default(object, "preemptionPolicy", "PreemptLowerPriority");
    }

    /// The generation is set on create and stays at 1.
    fn increments_generation(_: &Value, _: &Value) -> bool {
        false
    }

    fn validate(object: &scheduling::PriorityClass) -> Vec<Cause> {
        let name = object.metadata.name.as_deref().unwrap_or("");
        let value = object.value.unwrap_or(0);

        let mut causes = Vec::new();
        if name.starts_with(SYSTEM_PREFIX) {
            let is_built_in = matches!(
                (name, value),
                ("system-cluster-critical", 2_000_000_000) | ("system-node-critical", 2_000_001_000)
            );
            if !is_built_in || object.global_default == Some(true) {
                let detail = "priority class names with 'system-' prefix are reserved for system use only";
                causes.push(Cause::forbidden("metadata.name", detail));
            }
        } else if value > MAX_USER_PRIORITY {
            let detail = format!("maximum allowed value of a user defined priority is {MAX_USER_PRIORITY}");
            causes.push(Cause::forbidden("value", detail));
        }

        let policy = object.preemption_policy.as_deref().unwrap_or("");
        if !["PreemptLowerPriority", "Never"].contains(&policy) {
            causes.push(Cause::not_supported("preemptionPolicy", policy, &["PreemptLowerPriority", "Never"]));
        }
        causes
    }

    /// Every field that has rules is immutable, except for `globalDefault`.
    fn validate_updated(_: &Self::Object, _: &Self::Object, _: Option<Subresource>) -> Vec<Cause> {
        Vec::new()
    }

    fn validate_update(
        new: &scheduling::PriorityClass,
        old: &scheduling::PriorityClass,
        _: Option<Subresource>,
    ) -> Vec<Cause> {
        let mut causes = Vec::new();
        if new.value != old.value {
            causes.push(Cause::forbidden("value", "may not be changed in an update."));
        }
        causes.extend(immutable("preemptionPolicy", &new.preemption_policy, &old.preemption_policy));
        causes
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        vec![
            columns::name(object),
            object.int("value").unwrap_or(0).into(),
            object.flag("globalDefault").into(),
            columns::age(object, now),
            object.text("preemptionPolicy").into(),
        ]
    }
}
