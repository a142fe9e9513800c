//! Checks that defaults and validation messages match kube-apiserver's.

use crate::registry;
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};

/// Returns an object's validation errors as `field: message`.
fn errors(kind: &str, mut object: Value) -> Vec<String> {
    let strategy = registry::by_kind(super::GROUP, "v1", kind).unwrap();
    strategy.default(&mut object);
    let causes = strategy.validate(&object);
    causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect()
}

#[test]
fn rules_need_resources_or_non_resource_urls() {
    let rules = json!([
        { "verbs": [] },
        { "verbs": ["get"], "nonResourceURLs": ["/x"] },
        { "verbs": ["get"], "apiGroups": [""] },
        { "verbs": ["get"], "apiGroups": [""], "resources": ["pods"] },
    ]);
    assert_eq!(
        errors("Role", json!({ "metadata": {}, "rules": rules })),
        [
            "rules[0].verbs: Required value: verbs must contain at least one value",
            "rules[0].apiGroups: Required value: resource rules must supply at least one api group",
            "rules[0].resources: Required value: resource rules must supply at least one resource",
            "rules[1].nonResourceURLs: Invalid value: [\"/x\"]: namespaced rules cannot apply to non-resource URLs",
            "rules[2].resources: Required value: resource rules must supply at least one resource",
        ]
    );

    let aggregated = json!({ "metadata": {}, "aggregationRule": { "clusterRoleSelectors": [] } });
    assert_eq!(
        errors("ClusterRole", aggregated),
        [
            "aggregationRule.clusterRoleSelectors: Required value: at least one clusterRoleSelector required if aggregationRule is non-nil"
        ]
    );
}

#[test]
fn rejects_unknown_subject_and_role_kinds() {
    let binding = json!({
        "metadata": {},
        "roleRef": { "kind": "Foo", "name": "" },
        "subjects": [
            { "kind": "Bar", "name": "x" }, { "kind": "User", "name": "" }, { "kind": "ServiceAccount", "name": "x" },
            { "kind": "User", "apiGroup": "foo", "name": "y" },
        ],
    });
    assert_eq!(
        errors("RoleBinding", binding),
        [
            "roleRef.kind: Unsupported value: \"Foo\": supported values: \"ClusterRole\", \"Role\"",
            "roleRef.name: Required value",
            "subjects[0].kind: Unsupported value: \"Bar\": supported values: \"Group\", \"ServiceAccount\", \"User\"",
            "subjects[1].name: Required value",
            "subjects[3].apiGroup: Unsupported value: \"foo\": supported values: \"rbac.authorization.k8s.io\"",
        ]
    );

    let binding = json!({
        "metadata": {}, "roleRef": { "kind": "Role", "name": "x" }, "subjects": [{ "kind": "ServiceAccount", "name": "x" }],
    });
    assert_eq!(
        errors("ClusterRoleBinding", binding),
        [
            "roleRef.kind: Unsupported value: \"Role\": supported values: \"ClusterRole\"",
            "subjects[0].namespace: Required value",
        ]
    );
}

#[test]
fn role_ref_is_immutable() {
    let strategy = registry::by_kind(super::GROUP, "v1", "RoleBinding").unwrap();
    let binding = |role: &str| {
        let mut binding = json!({
            "metadata": { "name": "a", "namespace": "b" },
            "roleRef": { "apiGroup": "", "kind": "ClusterRole", "name": role },
            "subjects": [{ "kind": "User", "name": "jane" }],
        });
        strategy.default(&mut binding);
        binding
    };

    assert_eq!(binding("view").text("roleRef.apiGroup"), super::GROUP);
    assert_eq!(binding("view").list("subjects")[0].text("apiGroup"), super::GROUP);

    assert!(strategy.validate_update(&binding("view"), &binding("view"), None).is_empty());
    let causes = strategy.validate_update(&binding("edit"), &binding("view"), None);
    assert_eq!(causes.len(), 1);
    assert!(causes[0].message.ends_with("cannot change roleRef"), "{}", causes[0].message);
}
