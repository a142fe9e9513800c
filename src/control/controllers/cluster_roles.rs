//! ClusterRole aggregation: combines the rules of roles selected by label, for `view`, `edit`, `admin` and user-defined
//! roles.
//!
//! Mirrors Kubernetes' `pkg/controller/clusterroleaggregation/clusterroleaggregation_controller.go`.

use k8s_openapi::api::rbac::v1::{ClusterRole, PolicyRule};
use raftsman_apimachinery::selector::Selector;
use raftsman_reconciler::objects::{CLUSTER_ROLES, decode};
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::Key;
use raftsman_state::{Change, Resource, View};
use serde_json::json;

/// Writes the rules of aggregated ClusterRoles.
pub struct ClusterRoleAggregation;

/// A single work key for all roles, since any role may aggregate any other.
fn singleton_key() -> WorkKey {
    Key::new(&CLUSTER_ROLES, "", "")
}

impl Controller for ClusterRoleAggregation {
    fn name(&self) -> &'static str {
        "clusterrole-aggregation-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        *resource == *CLUSTER_ROLES
    }

    fn affected_keys(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        if change.key().resource == *CLUSTER_ROLES { vec![singleton_key()] } else { Vec::new() }
    }

    fn all_keys(&self, _view: &View) -> Vec<WorkKey> {
        vec![singleton_key()]
    }

    fn plan(&self, view: &View, _key: &WorkKey, _now: &Now) -> Plan {
        let roles = view.list(&CLUSTER_ROLES, None).filter_map(|object| Some((object, decode::<ClusterRole>(object)?)));
        let roles: Vec<_> = roles.collect();

        let mut plan = Plan::none();
        for (object, role) in &roles {
            let Some(aggregation) = &role.aggregation_rule else { continue };
            let selectors = aggregation.cluster_role_selectors.iter().flatten();
            let selectors: Vec<Selector> =
                selectors.filter_map(|selector| Selector::from_label_selector(selector).ok()).collect();

            let mut rules: Vec<&PolicyRule> = Vec::new();
            for (other, other_role) in &roles {
                let label = |key: &str| other_role.metadata.labels.as_ref()?.get(key).map(String::as_str);
                if other.key != object.key && selectors.iter().any(|selector| selector.matches(label)) {
                    for rule in other_role.rules.iter().flatten() {
                        if !rules.contains(&rule) {
                            rules.push(rule);
                        }
                    }
                }
            }

            if !role.rules.iter().flatten().eq(rules.iter().copied()) {
                plan.push(Action::patch(object, json!({ "rules": rules })));
            }
        }

        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_apimachinery::value::At;
    use raftsman_reconciler::testing::Cluster;
    use serde_json::Value;

    #[test]
    fn aggregation_is_transitive() {
        let mut cluster = Cluster::default();
        let selects = |label: &str| json!({ "clusterRoleSelectors": [{ "matchLabels": { label: "true" } }] });
        let mut role = |name: &str, label: &str, more: Value| {
            let mut role = json!({
                "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
                "metadata": { "name": name, "labels": { label: "true" } },
            });
            for (field, value) in more.as_object().into_iter().flatten() {
                role[field] = value.clone();
            }
            cluster.put(role);
        };

        let rule = |resource: &str| json!({ "verbs": ["get"], "apiGroups": [""], "resources": [resource] });
        role("a-admin", "x", json!({ "aggregationRule": selects("to-admin") }));
        role("edit", "to-admin", json!({ "aggregationRule": selects("to-edit") }));
        role("pods", "to-edit", json!({ "rules": [rule("pods")] }));
        role("other", "y", json!({ "rules": [rule("secrets")] }));

        cluster.settle(&[&ClusterRoleAggregation]);
        for name in ["a-admin", "edit"] {
            let aggregated = cluster.json(&Key::new(&CLUSTER_ROLES, "", name));
            assert_eq!(aggregated.at("rules"), &json!([rule("pods")]), "{name}");
        }
    }
}
