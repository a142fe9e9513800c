//! Which priority classes need a quota in a tenant, and which quotas grant one.

use raftsman_apimachinery::value::At;
use serde_json::Value;

/// The priority of a pod that names none of these classes.
pub fn default_priority(classes: &[Value]) -> i64 {
    let defaults = classes.iter().filter(|class| class.flag("globalDefault"));
    defaults.filter_map(|class| class.int("value")).min().unwrap_or(0)
}

/// Whether the quota's scope lists this class by name.
pub fn names_priority_class(quota: &Value, class: &str) -> bool {
    quota.list("spec.scopeSelector.matchExpressions").iter().any(|scope| {
        scope.text("scopeName") == "PriorityClass"
            && scope.text("operator") == "In"
            && scope.list("values").iter().any(|value| value.as_str() == Some(class))
    })
}
