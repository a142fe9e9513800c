//! Tests of RBAC authorization and the escalation check.

use super::{Rbac, Rule, uncovered};
use crate::auth::{Attributes, Authorizer as _, Decision, UserInfo};
use crate::derived::testing::{Stored, any_name, assert_agrees_with_rebuild};
use k8s_openapi::api::rbac::v1::RoleRef;
use raftsman_state::{Body, Key, Meta, Op, Resource, State, Txn};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use std::sync::Arc;

fn put(state: &mut State, plural: &str, namespace: &str, name: &str, mut object: Value) {
    object["metadata"]["name"] = name.into();
    let key = Key::new(&Resource::new("rbac.authorization.k8s.io", plural), namespace, name);
    let op = Op::Put { key, meta: Arc::new(Meta::default()), body: Body::plain(object.to_string()) };
    state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
}

fn attributes(verb: &str, resource: &str, namespace: &str, name: &str) -> Attributes {
    let text = str::to_owned;
    Attributes {
        verb: text(verb),
        resource: text(resource),
        namespace: text(namespace),
        name: text(name),
        ..Attributes::default()
    }
}

fn is_allowed(rbac: &Arc<Rbac>, state: &State, user: &UserInfo, request: &Attributes) -> bool {
    matches!(rbac.decide(&state.view(), user, request), Decision::Allowed(_))
}

#[test]
fn a_service_account_reads_pods_of_its_namespace_and_nothing_else() {
    let mut state = State::default();
    let rbac = Arc::<Rbac>::default();
    let account = UserInfo::service_account("a", "reader");
    assert!(!is_allowed(&rbac, &state, &account, &attributes("get", "pods", "a", "x")));

    let rules = json!([{ "verbs": ["get", "list"], "apiGroups": [""], "resources": ["pods", "*/scale"] }]);
    put(&mut state, "roles", "a", "read", json!({ "rules": rules }));
    let subjects = json!([{ "kind": "ServiceAccount", "name": "reader" }]);
    put(
        &mut state,
        "rolebindings",
        "a",
        "b",
        json!({ "roleRef": { "kind": "Role", "name": "read" }, "subjects": subjects }),
    );

    for (allowed, verb, resource, namespace) in [
        (true, "get", "pods", "a"),
        (true, "get", "deployments/scale", "a"),
        (false, "delete", "pods", "a"),
        (false, "get", "pods/log", "a"),
        (false, "get", "secrets", "a"),
        (false, "get", "pods", "b"),
        (false, "list", "pods", ""),
    ] {
        assert_eq!(
            is_allowed(&rbac, &state, &account, &attributes(verb, resource, namespace, "x")),
            allowed,
            "{verb} {resource}"
        );
    }

    let decision = rbac.decide(&state.view(), &account, &attributes("get", "pods", "a", "x"));
    let expected = "RBAC: allowed by RoleBinding \"b/a\" of Role \"read\" to ServiceAccount \"reader\"";
    assert_eq!(decision, Decision::Allowed(expected.to_owned()));

    assert!(!is_allowed(
        &rbac,
        &state,
        &UserInfo::service_account("b", "reader"),
        &attributes("get", "pods", "a", "x")
    ));

    // A change to a role applies immediately.
    put(&mut state, "roles", "a", "read", json!({ "rules": [] }));
    assert!(!is_allowed(&rbac, &state, &account, &attributes("get", "pods", "a", "x")));
}

#[test]
fn aggregates_cluster_roles_by_label() {
    let mut state = State::default();
    let rbac = Arc::<Rbac>::default();

    let selects = |label: &str| json!({ "clusterRoleSelectors": [{ "matchLabels": { label: "true" } }] });
    put(&mut state, "clusterroles", "", "admin", json!({ "aggregationRule": selects("to-admin") }));
    let edit = json!({ "metadata": { "labels": { "to-admin": "true" } }, "aggregationRule": selects("to-edit") });
    put(&mut state, "clusterroles", "", "edit", edit);
    let names = json!([{ "verbs": ["*"], "apiGroups": ["*"], "resources": ["pods"], "resourceNames": ["x"] }]);
    put(
        &mut state,
        "clusterroles",
        "",
        "part",
        json!({ "metadata": { "labels": { "to-edit": "true" } }, "rules": names }),
    );

    let subjects = json!([{ "kind": "Group", "name": "people" }]);
    let binding = json!({ "roleRef": { "kind": "ClusterRole", "name": "admin" }, "subjects": subjects });
    put(&mut state, "clusterrolebindings", "", "b", binding);

    let jane = UserInfo::new("jane", ["people".to_owned()]);
    assert!(is_allowed(&rbac, &state, &jane, &attributes("delete", "pods", "any", "x")));
    assert!(!is_allowed(&rbac, &state, &jane, &attributes("delete", "pods", "any", "y")));
    assert!(!is_allowed(&rbac, &state, &UserInfo::named("people"), &attributes("delete", "pods", "any", "x")));
}

#[test]
fn groups_missing_permissions() {
    let rule = |verbs: &[&str], resources: &[&str]| Rule {
        verbs: verbs.iter().map(|verb| (*verb).to_owned()).collect(),
        api_groups: vec![String::new()],
        resources: resources.iter().map(|resource| (*resource).to_owned()).collect(),
        ..Rule::default()
    };
    let held = [rule(&["get", "list"], &["pods"]), rule(&["get"], &["nodes"])];

    assert!(uncovered(&[rule(&["get"], &["pods", "nodes"])], &held).unwrap().is_empty());

    let missing = uncovered(&[rule(&["get", "list", "watch"], &["nodes"])], &held).unwrap();
    let formatted: Vec<String> = missing.iter().map(ToString::to_string).collect();
    assert_eq!(formatted, [r#"{APIGroups:[""], Resources:["nodes"], Verbs:["list" "watch"]}"#]);

    let all = Rule { verbs: vec!["*".to_owned()], urls: vec!["*".to_owned()], ..Rule::default() };
    assert_eq!(
        uncovered(std::slice::from_ref(&all), &held).unwrap()[0].to_string(),
        r#"{NonResourceURLs:["*"], Verbs:["*"]}"#
    );
    assert!(uncovered(std::slice::from_ref(&all), std::slice::from_ref(&all)).unwrap().is_empty());
}

#[test]
fn the_escalation_check_does_not_build_the_product_of_a_rule() {
    let many = |prefix: &str| (0..1000).map(|number| format!("{prefix}{number}")).collect::<Vec<_>>();
    let wanted = [Rule {
        verbs: many("v"),
        api_groups: many("g"),
        resources: many("r"),
        resource_names: many("n"),
        urls: Vec::new(),
    }];

    assert_eq!(uncovered(&wanted, &[]).unwrap().len(), 200);
    assert_eq!(uncovered(&wanted, &wanted), Ok(Vec::new()));

    let halves = [0..500, 500..1000].map(|half| Rule { resource_names: many("n")[half].to_vec(), ..wanted[0].clone() });
    assert!(uncovered(&wanted, &halves).is_err(), "fails closed at its work limit");
}

#[test]
fn the_escalation_check_agrees_with_the_authorizer() {
    fn some(random: &mut StdRng, values: &[&str], chance: f64) -> Vec<String> {
        values.iter().filter(|_| random.random_bool(chance)).map(|value| (*value).to_owned()).collect()
    }

    let rule = |random: &mut StdRng| Rule {
        verbs: some(random, &["get", "list", "*"], 0.5),
        api_groups: some(random, &["", "apps", "*"], 0.5),
        resources: some(random, &["pods", "pods/log", "*/log", "*"], 0.5),
        resource_names: some(random, &["a", "b"], 0.3),
        urls: Vec::new(),
    };

    for seed in 0..2000 {
        let mut random = StdRng::seed_from_u64(seed);
        let wanted = rule(&mut random);
        let held = [(); 3].map(|()| rule(&mut random));
        let missing = uncovered(std::slice::from_ref(&wanted), &held).unwrap();

        let mut expected = 0;
        let names = if wanted.resource_names.is_empty() { vec![String::new()] } else { wanted.resource_names.clone() };
        for verb in &wanted.verbs {
            for group in &wanted.api_groups {
                for (resource, name) in
                    wanted.resources.iter().flat_map(|item| names.iter().map(move |name| (item, name)))
                {
                    let request = Attributes { group: group.clone(), ..attributes(verb, resource, "", name) };
                    expected += usize::from(!held.iter().any(|rule| rule.allows(&request)));
                }
            }
        }

        assert_eq!(missing.iter().map(|rule| rule.verbs.len()).sum::<usize>(), expected, "seed {seed}");
    }
}

#[test]
fn a_subject_that_is_bound_many_times_has_the_rules_once() {
    let mut state = State::default();
    let rbac = Rbac::default();
    put(&mut state, "roles", "a", "r", json!({ "rules": [{ "verbs": ["get"] }] }));

    let mut subjects = vec![json!({ "kind": "User", "name": "jane" }); 100];
    subjects.push(json!({ "kind": "Group", "name": "people" }));
    put(
        &mut state,
        "rolebindings",
        "a",
        "b",
        json!({ "roleRef": { "kind": "Role", "name": "r" }, "subjects": subjects }),
    );

    assert_eq!(rbac.rules(&state.view(), &UserInfo::new("jane", ["people".to_owned()]), "a").len(), 1);
}

fn any_rbac_object(rng: &mut StdRng) -> Stored {
    let rules = json!([{ "verbs": [any_name(rng)], "apiGroups": [""], "resources": [any_name(rng)] }]);
    let binding = |rng: &mut StdRng, role_kind: &str| {
        let subjects = [(); 2].map(|()| {
            let kind = ["User", "Group", "ServiceAccount"][rng.random_range(0..3)];
            json!({ "kind": kind, "name": any_name(rng) })
        });
        json!({ "roleRef": { "kind": role_kind, "name": any_name(rng) }, "subjects": subjects })
    };

    let namespace = ["a", "b"][rng.random_range(0..2)];
    let (plural, namespace, object) = match rng.random_range(0..7) {
        0 => ("roles", namespace, json!({ "rules": rules })),
        1 => ("rolebindings", namespace, binding(rng, "Role")),
        2 => ("rolebindings", namespace, binding(rng, "ClusterRole")),
        3 => ("clusterrolebindings", "", binding(rng, "ClusterRole")),
        _ => {
            let mut role = json!({ "metadata": { "labels": { "to": any_name(rng) } }, "rules": rules });
            if rng.random_bool(0.6) {
                role["aggregationRule"] =
                    json!({ "clusterRoleSelectors": [{ "matchLabels": { "to": any_name(rng) } }] });
            }
            ("clusterroles", "", role)
        }
    };

    Stored::new(&format!("rbac.authorization.k8s.io/{plural}"), namespace, any_name(rng), object)
}

#[test]
fn grants_agree_with_a_rebuild() {
    let users = [UserInfo::new("a", ["b".to_owned()]), UserInfo::named("c"), UserInfo::service_account("a", "a")];

    assert_agrees_with_rebuild(Arc::<Rbac>::default, any_rbac_object, |rbac, view| {
        let of_users = ["", "a", "b"].map(|namespace| {
            let request = attributes("a", "a", namespace, "");
            users.each_ref().map(|user| (rbac.rules(view, user, namespace), rbac.decide(view, user, &request)))
        });
        let of_cluster_roles = ["a", "b", "c"].map(|name| {
            let role = RoleRef { kind: "ClusterRole".to_owned(), name: name.to_owned(), ..RoleRef::default() };
            rbac.role(view, &role, "")
        });

        (of_users, of_cluster_roles)
    });
}
