//! ClusterRole aggregation: combines the rules of roles selected by label, for `view`, `edit`, `admin` and user-defined
//! roles.
//!
//! Mirrors Kubernetes' `pkg/controller/clusterroleaggregation/clusterroleaggregation_controller.go`.

use k8s_openapi::api::rbac::v1::{ClusterRole, PolicyRule};
use raftsman_apimachinery::selector::{Operator, Selector};
use raftsman_reconciler::index::TermIndex;
use raftsman_reconciler::objects::{CLUSTER_ROLES, decode};
use raftsman_reconciler::selector::matches;
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::{Change, Object, Resource, View};
use serde_json::json;
use std::collections::{BTreeMap, HashSet};
use std::hash::Hash;
use std::sync::Arc;

/// The term of a selector that requires no particular label. Every role has it.
const ANY_LABELS: &str = "";

/// Writes the rules of aggregated ClusterRoles, which are its work keys.
pub struct ClusterRoleAggregation {
    /// Aggregated roles by the labels that they may select.
    by_selector: TermIndex,
    by_label: TermIndex,
}

impl Default for ClusterRoleAggregation {
    fn default() -> Self {
        let all_selector_terms =
            |role: &Object| selectors(role).into_iter().flatten().flat_map(selector_terms).collect();

        Self {
            by_selector: TermIndex::new(&CLUSTER_ROLES, all_selector_terms),
            by_label: TermIndex::new(&CLUSTER_ROLES, label_terms),
        }
    }
}

struct Selectors(Option<Vec<Selector>>);

/// The valid selectors of an aggregated role; `None` for any other role.
fn selectors(role: &Object) -> Option<&[Selector]> {
    let read = || {
        let role = decode::<ClusterRole>(role)?;
        let selectors = role.aggregation_rule.as_ref()?.cluster_role_selectors.iter().flatten();
        Some(selectors.filter_map(|selector| Selector::from_label_selector(selector).ok()).collect())
    };

    role.summary(|_| Selectors(read())).0.as_deref()
}

fn label_terms(role: &Object) -> Vec<String> {
    let labels = role.meta.labels.iter().map(|(key, value)| format!("{key}={value}"));
    labels.chain([ANY_LABELS.to_owned()]).collect()
}

/// Every role that the selector matches has one of these among its [`label_terms`].
fn selector_terms(selector: &Selector) -> Vec<String> {
    match selector.requirements().iter().find(|required| required.operator == Operator::In) {
        Some(required) => required.values.iter().map(|value| format!("{}={value}", required.key)).collect(),
        None => vec![ANY_LABELS.to_owned()],
    }
}

fn aggregates(role: &Object, source: &Object) -> bool {
    role.key != source.key && selectors(role).into_iter().flatten().any(|selector| matches(selector, source))
}

/// Whether a change can alter the roles that aggregate the changed one.
fn affects_aggregates(change: &Change) -> bool {
    let Some(previous) = change.previous.as_ref().filter(|_| !change.deleted) else { return true };
    let versions = decode::<ClusterRole>(previous).zip(decode::<ClusterRole>(&change.object));

    previous.meta.labels != change.object.meta.labels || versions.is_none_or(|(old, new)| old.rules != new.rules)
}

/// All fields of a rule, which does not implement `Hash` itself.
fn identity(rule: &PolicyRule) -> impl Hash + Eq {
    let PolicyRule { api_groups, non_resource_urls, resource_names, resources, verbs } = rule;
    (api_groups, non_resource_urls, resource_names, resources, verbs)
}

impl Controller for ClusterRoleAggregation {
    fn name(&self) -> &'static str {
        "clusterrole-aggregation-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        *resource == *CLUSTER_ROLES
    }

    fn may_block(&self) -> bool {
        true
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        if change.key().resource != *CLUSTER_ROLES {
            return Vec::new();
        }

        let mut keys = Vec::from_iter(selectors(&change.object).map(|_| change.key().clone()));
        if !affects_aggregates(change) {
            return keys;
        }

        for source in change.previous.iter().chain([&change.object]) {
            let candidates = label_terms(source).into_iter().flat_map(|term| self.by_selector.find(view, &term));
            keys.extend(candidates.filter(|role| aggregates(role, source)).map(|role| role.key.clone()));
        }

        keys
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        view.list(&CLUSTER_ROLES, None).filter(|role| selectors(role).is_some()).map(|role| role.key.clone()).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, _now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some(object) = view.get(key) else { return plan };
        let Some((selectors, role)) = selectors(object).zip(decode::<ClusterRole>(object)) else { return plan };

        let candidates = selectors.iter().flat_map(selector_terms).flat_map(|term| self.by_label.find(view, &term));
        let by_name: BTreeMap<&str, &Arc<Object>> = candidates.map(|source| (source.key.name(), source)).collect();
        let sources = by_name.into_values().filter(|source| aggregates(object, source));
        let sources: Vec<Arc<ClusterRole>> = sources.filter_map(|source| decode(source)).collect();

        let mut seen = HashSet::new();
        let rules = sources.iter().flat_map(|source| source.rules.iter().flatten());
        let rules: Vec<&PolicyRule> = rules.filter(|&rule| seen.insert(identity(rule))).collect();

        if !role.rules.iter().flatten().eq(rules.iter().copied()) {
            plan.push(Action::patch(object, json!({ "rules": rules })));
        }

        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::follow_changes;
    use proptest::prelude::*;
    use raftsman_apimachinery::value::At;
    use raftsman_reconciler::testing::Cluster;
    use raftsman_state::Key;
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

        cluster.settle(&[&ClusterRoleAggregation::default()]);
        for name in ["a-admin", "edit"] {
            let aggregated = cluster.json(&Key::new(&CLUSTER_ROLES, "", name));
            assert_eq!(aggregated.at("rules"), &json!([rule("pods")]), "{name}");
        }
    }

    fn role(name: &str, labels: Value, resources: &[usize]) -> Value {
        let rule = |resource: &usize| json!({ "verbs": ["get"], "resources": [resource.to_string()] });
        json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
            "metadata": { "name": name, "labels": labels }, "rules": resources.iter().map(rule).collect::<Value>(),
        })
    }

    #[test]
    fn a_change_plans_only_the_roles_that_select_it() {
        let mut cluster = Cluster::default();
        let controller = ClusterRoleAggregation::default();
        for number in 0..20 {
            let mut aggregated = role(&format!("a{number}"), json!({}), &[]);
            aggregated["aggregationRule"] =
                json!({ "clusterRoleSelectors": [{ "matchLabels": { "to": number.to_string() } }] });
            cluster.put(aggregated);
        }

        let revision = cluster.view().revision();
        cluster.put(role("source", json!({ "to": "7" }), &[1]));
        assert_eq!(follow_changes(&mut cluster, &controller, revision), 2, "the write, and the check of its result");
        assert_eq!(cluster.json(&Key::new(&CLUSTER_ROLES, "", "a7")).list("rules").len(), 1);
    }

    /// The rules of an aggregated role, from a scan of all roles.
    fn rebuilt_rules(role: &Value, all: &[Value]) -> Vec<Value> {
        let selectors = role.list("aggregationRule.clusterRoleSelectors");
        let selectors: Vec<_> = selectors.iter().map(|selector| Selector::from_json(selector).unwrap()).collect();

        let mut rules = Vec::new();
        for source in all.iter().filter(|source| *source != role) {
            let is_selected =
                selectors.iter().any(|selector| selector.matches(|key| source["metadata"]["labels"][key].as_str()));
            for rule in source.list("rules") {
                if is_selected && !rules.contains(rule) {
                    rules.push(rule.clone());
                }
            }
        }

        rules
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
        #[test]
        fn following_changes_matches_a_rebuild(
            steps in prop::collection::vec((0..4_usize, 0..7_usize, 0..3_usize, 0..6_usize, prop::collection::vec(0..5_usize, 0..3)), 1..30),
        ) {
            let mut cluster = Cluster::default();
            let controller = ClusterRoleAggregation::default();

            for (operation, number, label, form, resources) in steps {
                // A role selects only lower levels, because rules in a cycle depend on the order of plans.
                let level = number / 3;
                let lower: Vec<String> = (0..level).map(|level| level.to_string()).collect();
                let not_lower: Vec<String> = (level..3).map(|level| level.to_string()).collect();
                let below = json!({ "key": "level", "operator": "NotIn", "values": not_lower });
                let selectors = match form {
                    _ if level == 0 => None,
                    0 => Some(json!([{ "matchExpressions": [below] }])),
                    1 => Some(json!([{ "matchExpressions": [{ "key": "level", "operator": "In", "values": lower }] }])),
                    2 => Some(json!([{ "matchLabels": { "to": "0" }, "matchExpressions": [below] }])),
                    3 => Some(json!([{ "matchLabels": { "to": "2", "level": "0" } }, { "matchLabels": { "to": "1" }, "matchExpressions": [below] }])),
                    4 => Some(json!([])),
                    _ => None,
                };

                let name = number.to_string();
                let mut object = role(&name, json!({ "level": level.to_string(), "to": label.to_string() }), &resources);
                if let Some(selectors) = selectors {
                    object["aggregationRule"] = json!({ "clusterRoleSelectors": selectors });
                }

                let revision = cluster.view().revision();
                match operation {
                    0 => cluster.remove(&Key::new(&CLUSTER_ROLES, "", &name)),
                    _ => {
                        cluster.put(object);
                    }
                }
                follow_changes(&mut cluster, &controller, revision);

                let all: Vec<_> = cluster.view().list(&CLUSTER_ROLES, None).map(|role| cluster.json(&role.key)).collect();
                for role in all.iter().filter(|role| role.has("aggregationRule")) {
                    prop_assert_eq!(role.list("rules").to_vec(), rebuilt_rules(role, &all));
                }
            }
        }
    }
}
