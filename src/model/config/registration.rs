//! What a node registers with, besides its labels.

use raftsman_apimachinery::format;
use serde::{Deserialize, Serialize};

/// A taint, in the form of a Node's `spec.taints`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeTaint {
    pub key: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub value: String,
    pub effect: TaintEffect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaintEffect {
    NoSchedule,
    PreferNoSchedule,
    NoExecute,
}

impl TaintEffect {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoSchedule => "NoSchedule",
            Self::PreferNoSchedule => "PreferNoSchedule",
            Self::NoExecute => "NoExecute",
        }
    }
}

/// `kubelet.cloudProvider`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CloudProvider {
    /// A cloud controller manager initializes each new Node.
    External,
}

pub(crate) fn validate_taints(taints: &[NodeTaint]) -> Vec<String> {
    let mut problems = Vec::new();

    for (index, NodeTaint { key, value, effect }) in taints.iter().enumerate() {
        let malformed = format::qualified_name(key).into_iter().chain(format::label_value(value));
        problems.extend(malformed.map(|problem| format!("taints[{index}]: {key:?}: {value:?}: {problem}")));

        if taints[..index].iter().any(|other| other.key == *key && other.effect == *effect) {
            problems.push(format!("taints[{index}]: {key:?} is listed twice with the same effect"));
        }
    }

    problems
}
