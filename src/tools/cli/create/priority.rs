//! `create priorityclass`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/create/create_priorityclass.go`.

use clap::Args;
use serde_json::{Value, json};

/// `create priorityclass`.
#[derive(Debug, Args)]
pub(super) struct PriorityClass {
    /// Name of the priority class
    name: String,
    /// Priority of pods in this class; higher goes first
    #[arg(long, value_name = "N", default_value_t = 0, allow_negative_numbers = true)]
    value: i32,
    /// Use this class for pods that specify none
    #[arg(long)]
    global_default: bool,
    /// Description of when to use this class
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Whether pods may preempt others: PreemptLowerPriority or Never
    #[arg(long, value_name = "POLICY", default_value = "PreemptLowerPriority")]
    preemption_policy: String,
}

impl PriorityClass {
    pub(super) fn object(&self) -> Value {
        let mut object = json!({
            "apiVersion": "scheduling.k8s.io/v1",
            "kind": "PriorityClass",
            "metadata": {"name": self.name},
            "value": self.value,
            "preemptionPolicy": self.preemption_policy,
        });

        if self.global_default {
            object["globalDefault"] = true.into();
        }
        if let Some(text) = self.description.as_deref().filter(|text| !text.is_empty()) {
            object["description"] = text.into();
        }

        object
    }
}
