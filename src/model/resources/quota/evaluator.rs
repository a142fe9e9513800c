//! Quota evaluators: how the objects of one kind are counted.
//!
//! Mirrors these files of Kubernetes:
//! - `pkg/quota/v1/evaluator/core/registry.go`
//! - `staging/src/k8s.io/apiserver/pkg/quota/v1/generic/evaluator.go`

use super::{claims, devices, pods, services};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ScopedResourceSelectorRequirement as Scope;
use raftsman_api::pod::Resources;
use raftsman_apimachinery::quantity::Quantity;
use serde_json::Value;

/// The prefix of generic object count quotas: `count/deployments.apps`.
const COUNT_PREFIX: &str = "count/";
/// Core resources that are also counted under their plain name, which predates `count/`.
const LEGACY_COUNT_NAMES: &[&str] = &["configmaps", "replicationcontrollers", "resourcequotas", "secrets"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Category {
    Pods,
    Services,
    Claims,
    Devices,
    Others,
}

/// Computes the quota usage of the objects of one kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evaluator {
    category: Category,
    count_name: String,
    legacy_name: Option<&'static str>,
}

impl Evaluator {
    /// `group` is empty for the core group. Returns `None` if quotas never count the resource.
    pub fn for_resource(group: &str, plural: &str) -> Option<Self> {
        let category = match (group, plural) {
            // Events are not usage of their writer, and internal resources are not served by the API.
            ("" | "events.k8s.io", "events") | ("raftsman", _) => return None,
            ("", "pods") => Category::Pods,
            ("", "services") => Category::Services,
            ("", "persistentvolumeclaims") => Category::Claims,
            ("resource.k8s.io", "resourceclaims") => Category::Devices,
            _ => Category::Others,
        };

        let legacy_name = LEGACY_COUNT_NAMES.iter().find(|name| group.is_empty() && **name == plural).copied();
        let dot = if group.is_empty() { "" } else { "." };
        Some(Self { category, count_name: format!("{COUNT_PREFIX}{plural}{dot}{group}"), legacy_name })
    }

    /// Whether objects of this kind count against the quota resource `name`.
    pub fn covers(&self, name: &str) -> bool {
        name == self.count_name
            || self.legacy_name == Some(name)
            || match self.category {
                Category::Pods => pods::covers(name),
                Category::Services => services::covers(name),
                Category::Claims => claims::covers(name),
                Category::Devices => devices::covers(name),
                Category::Others => false,
            }
    }

    /// Whether usage depends on the object's content. Otherwise only the object count matters.
    pub fn depends_on_content(&self) -> bool {
        self.category != Category::Others
    }

    pub fn usage(&self, object: &Value, now: Timestamp) -> Resources {
        let mut used = match self.category {
            Category::Pods => pods::usage(object, now),
            Category::Services => services::usage(object),
            Category::Claims => claims::usage(object),
            Category::Devices => devices::usage(object),
            Category::Others => Resources::new(),
        };
        for name in self.legacy_name.into_iter().chain([self.count_name.as_str()]) {
            used.insert(name.to_owned(), Quantity::from_units(1));
        }
        used
    }

    /// The time after which the object's usage drops without any write.
    pub fn expires_at(&self, object: &Value) -> Option<Timestamp> {
        if self.category == Category::Pods { pods::expires_at(object) } else { None }
    }

    pub(super) fn matches_scope(&self, scope: &Scope, object: &Value) -> bool {
        match self.category {
            Category::Pods => pods::matches_scope(scope, object),
            Category::Claims => claims::matches_scope(scope, object),
            _ => false,
        }
    }

    /// Returns a message if the object omits fields that quotas on `names` require.
    pub(super) fn missing_constraints<'a>(
        &self,
        object: &Value,
        names: impl Iterator<Item = &'a str>,
    ) -> Option<String> {
        if self.category == Category::Pods { pods::missing_constraints(object, names) } else { None }
    }
}

/// Whether any kind counts against the quota resource `name`.
pub(super) fn is_counted(name: &str) -> bool {
    name.starts_with(COUNT_PREFIX)
        || LEGACY_COUNT_NAMES.contains(&name)
        || [pods::covers, services::covers, claims::covers, devices::covers].iter().any(|covers| covers(name))
}
