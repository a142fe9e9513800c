//! HTTP-level tests of admission policies: which requests they see, and which permissions their authors need.

use super::access::{CORE, call, create, named, user_with};
use crate::auth::UserInfo;
use crate::http::client::{Client, client};
use raftsman_apimachinery::value::At;
use raftsman_state::store::Store as _;
use raftsman_state::{Body, Key, Op, Txn};
use serde_json::{Value, json};

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";

fn admin() -> UserInfo {
    UserInfo::new("admin", ["system:masters".to_owned()])
}

fn matching(resources: &[&str]) -> Value {
    json!({ "resourceRules": [{ "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": resources }] })
}

fn deny_all(resources: &[&str]) -> Value {
    json!({ "matchConstraints": matching(resources), "validations": [{ "expression": "false", "message": "say \"no\"" }] })
}

/// Creates the validating policy `p` and its binding. `validationActions` defaults to `Deny`.
async fn enforce(c: &Client, policy: Value, mut binding: Value) {
    binding["policyName"] = "p".into();
    raftsman_apimachinery::value::set_default(&mut binding, "validationActions", json!(["Deny"]));
    create(c, &format!("{GROUP}/validatingadmissionpolicies"), named("p", policy)).await;
    create(c, &format!("{GROUP}/validatingadmissionpolicybindings"), named("p", binding)).await;
}

async fn create_config_map(c: &Client, name: &str) -> (u16, String) {
    call(c, &admin(), "POST", &format!("{CORE}/configmaps"), json!({ "metadata": { "name": name } })).await
}

#[tokio::test]
async fn policies_see_token_requests_and_proxies() {
    let c = client().await;
    create(&c, &format!("{CORE}/serviceaccounts"), json!({ "metadata": { "name": "a" } })).await;
    create(&c, &format!("{CORE}/services"), named("s", json!({ "ports": [{ "port": 80 }] }))).await;
    create(&c, &format!("{CORE}/pods"), named("p", json!({ "containers": [{ "name": "c", "image": "i" }] }))).await;
    create(&c, "/api/v1/nodes", named("n1", json!({}))).await;
    enforce(&c, deny_all(&["serviceaccounts/token", "*/proxy"]), json!({})).await;

    for (method, path, body) in [
        ("POST", format!("{CORE}/serviceaccounts/a/token"), json!({})),
        ("GET", format!("{CORE}/pods/p/proxy/"), Value::Null),
        ("GET", format!("{CORE}/services/s:80/proxy/"), Value::Null),
        ("GET", "/api/v1/nodes/n1/proxy/metrics".to_owned(), Value::Null),
    ] {
        let (_, message) = call(&c, &admin(), method, &path, body).await;
        assert!(message.ends_with("denied request: say \"no\""), "{path}: {message}");
    }
}

#[tokio::test]
async fn a_connect_returns_the_warnings_of_policies() {
    let c = client().await;
    super::node::pod_on_echo(&c.handler.api).await;
    enforce(&c, deny_all(&["pods/exec", "pods/portforward", "*/proxy"]), json!({ "validationActions": ["Warn"] }))
        .await;

    for subresource in ["p/exec?command=x&stdout=1", "p/portforward", "p:83/proxy/"] {
        let response = c.open("GET", &format!("/api/v1/namespaces/default/pods/{subresource}"), &[], "").await;

        let warning = response.headers().get("warning").map(|warning| warning.to_str().unwrap());
        assert!(warning.is_some_and(|warning| warning.contains("say")), "{subresource}: {warning:?}");
    }
}

#[tokio::test]
async fn parameters_must_be_readable_by_the_authors_of_policy_and_binding() {
    let c = client().await;
    let rules = json!([
        { "verbs": ["create"], "apiGroups": ["admissionregistration.k8s.io"], "resources": ["*"] },
        { "verbs": ["get"], "apiGroups": [""], "resources": ["configmaps"] },
        { "verbs": ["get"], "apiGroups": [""], "resources": ["secrets"], "resourceNames": ["mine"] },
    ]);
    let author = user_with(&c, "author", rules).await;

    let policy = |kind: &str| {
        let mut policy = deny_all(&["pods"]);
        policy["paramKind"] = json!({ "apiVersion": "v1", "kind": kind });
        named(&kind.to_lowercase(), policy)
    };
    let policies = format!("{GROUP}/validatingadmissionpolicies");

    for (kind, expected) in [("Secret", 422), ("Unknown", 422), ("ConfigMap", 201)] {
        assert_eq!(call(&c, &author, "POST", &policies, policy(kind)).await.0, expected, "{kind}");
    }

    create(&c, &policies, policy("Secret")).await;
    for (policy, mut reference, expected) in [
        ("secret", json!({ "name": "theirs" }), 422),
        ("secret", json!({ "selector": {} }), 422),
        ("later", json!({ "name": "mine" }), 422),
        ("secret", json!({ "name": "mine" }), 201),
    ] {
        reference["parameterNotFoundAction"] = "Deny".into();
        let binding = named("b", json!({ "policyName": policy, "validationActions": ["Deny"], "paramRef": reference }));
        let path = format!("{GROUP}/validatingadmissionpolicybindings");
        assert_eq!(call(&c, &author, "POST", &path, binding).await.0, expected, "{policy} {reference}");
    }
}

#[tokio::test]
async fn a_policy_restricts_a_service_account_to_its_nodes_objects() {
    let c = client().await;
    let rules = json!([{ "verbs": ["*"], "apiGroups": [""], "resources": ["configmaps"] }]);
    let mut unbound = user_with(&c, "agent", rules).await;
    unbound.extra.insert("authentication.kubernetes.io/credential-id".to_owned(), vec!["JTI=1".to_owned()]);
    let mut on_n1 = unbound.clone();
    on_n1.extra.insert("authentication.kubernetes.io/node-name".to_owned(), vec!["n1".to_owned()]);

    let policy = json!({
        "matchConstraints": matching(&["configmaps"]),
        "matchConditions": [{ "name": "agent", "expression": "request.userInfo.username == 'agent'" }],
        "variables": [
            { "name": "host", "expression": "request.userInfo.extra[?'authentication.kubernetes.io/node-name'][0].orValue('')" },
            { "name": "map", "expression": "(request.operation != 'DELETE' ? object : oldObject).?metadata.name.orValue('')" },
        ],
        "validations": [{
            "expression": "variables.host == variables.map",
            "messageExpression": "'<' + variables.host + '> is not <' + variables.map + '>'",
        }],
    });
    enforce(&c, policy, json!({})).await;

    let maps = format!("{CORE}/configmaps");
    let map = |name: &str| json!({ "metadata": { "name": name } });
    assert_eq!(call(&c, &on_n1, "POST", &maps, map("n1")).await.0, 201);

    // The object exists and has a resourceVersion, but the policy's denial takes precedence over those errors.
    let existing = create(&c, &maps, map("n2")).await;
    for (user, method, path, body, expected) in [
        (&on_n1, "POST", maps.clone(), map("n3"), "<n1> is not <n3>"),
        (&on_n1, "DELETE", format!("{maps}/n2"), Value::Null, "<n1> is not <n2>"),
        (&unbound, "POST", maps.clone(), existing.clone(), "<> is not <n2>"),
    ] {
        let (_, message) = call(&c, user, method, &path, body).await;
        assert!(message.ends_with(expected), "{expected}: {message}");
    }

    assert_eq!(call(&c, &admin(), "POST", &maps, existing).await.0, 400);
    assert_eq!(create_config_map(&c, "n2").await.0, 409);
}

#[tokio::test]
async fn match_conditions_see_parameters() {
    let c = client().await;
    let params = json!({ "metadata": { "name": "params" }, "data": { "banned": "bad" } });
    create(&c, &format!("{CORE}/configmaps"), params).await;
    let mut policy = deny_all(&["configmaps"]);
    policy["failurePolicy"] = "Ignore".into();
    policy["paramKind"] = json!({ "apiVersion": "v1", "kind": "ConfigMap" });
    policy["matchConditions"] = json!([{ "name": "c", "expression": "object.metadata.name == params.data.banned" }]);
    enforce(&c, policy, json!({ "paramRef": { "name": "params", "parameterNotFoundAction": "Deny" } })).await;
    assert_eq!([create_config_map(&c, "bad").await.0, create_config_map(&c, "good").await.0], [422, 201]);
}

#[tokio::test]
async fn a_failing_condition_does_not_deny_under_a_binding_that_only_warns() {
    let c = client().await;
    let mut policy = deny_all(&["configmaps"]);
    policy["matchConditions"] = json!([{ "name": "c", "expression": "object.data.absent == 'x'" }]);
    enforce(&c, policy, json!({ "validationActions": ["Warn"] })).await;
    assert_eq!(create_config_map(&c, "a").await.0, 201);
}

#[tokio::test]
async fn a_stored_rule_that_no_longer_compiles_fails_closed() {
    let c = client().await;
    enforce(&c, deny_all(&["configmaps"]), json!({})).await;
    let key = Key::new(&"admissionregistration.k8s.io/validatingadmissionpolicies".into(), "", "p");
    let stored = c.store.view().get(&key).unwrap().clone();
    let body = Body::plain(String::from_utf8_lossy(&stored.json()).replace("\"false\"", "\"unknown()\""));
    let op = Op::Put { key, meta: stored.meta.clone(), body };
    c.store.propose(Txn { ops: vec![op], ..Txn::default() }).await.unwrap();
    assert!(create_config_map(&c, "a").await.1.contains("does not compile"));
}

#[tokio::test]
async fn another_api_version_does_not_evade_a_binding() {
    let c = client().await;
    let mut v2 = matching(&["horizontalpodautoscalers"]);
    v2["resourceRules"][0]["apiVersions"] = json!(["v2"]);
    enforce(&c, deny_all(&["horizontalpodautoscalers"]), json!({ "matchResources": v2 })).await;
    let target = json!({ "apiVersion": "apps/v1", "kind": "Deployment", "name": "d" });
    let scaler = named("h", json!({ "scaleTargetRef": target, "maxReplicas": 2 }));
    let path = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers";
    let (_, message) = call(&c, &admin(), "POST", path, scaler).await;
    assert!(message.contains("denied request"), "{message}");
}

#[tokio::test]
async fn an_injected_container_gets_the_token_and_earlier_policies_see_it() {
    let c = client().await;
    let counts =
        r#"[JSONPatch{op: "add", path: "/metadata/labels", value: {"n": string(size(object.spec.containers))}}]"#;
    let injects = r#"[JSONPatch{op: "add", path: "/spec/containers/-", value: {"name": "side", "image": "i"}}]"#;

    for (name, expression, reinvocation) in [("a", counts, "IfNeeded"), ("b", injects, "Never")] {
        let mut constraints = matching(&["pods"]);
        constraints["resourceRules"][0]["operations"] = json!(["CREATE"]);
        let policy = json!({
            "matchConstraints": constraints, "reinvocationPolicy": reinvocation,
            "mutations": [{ "patchType": "JSONPatch", "jsonPatch": { "expression": expression } }],
        });
        create(&c, &format!("{GROUP}/mutatingadmissionpolicies"), named(name, policy)).await;
        create(&c, &format!("{GROUP}/mutatingadmissionpolicybindings"), named(name, json!({ "policyName": name })))
            .await;
    }

    let pod = named("p", json!({ "containers": [{ "name": "c", "image": "i" }] }));
    let pod = create(&c, &format!("{CORE}/pods"), pod).await;
    let mounts: Vec<usize> =
        pod.list("spec.containers").iter().map(|container| container.list("volumeMounts").len()).collect();
    assert_eq!((mounts, pod.list("spec.volumes").len(), pod.text("metadata.labels.n")), (vec![1, 1], 1, "2"));
}

#[tokio::test]
async fn a_pod_cannot_preempt_against_its_priority_class() {
    let c = client().await;
    let class = json!({ "metadata": { "name": "polite" }, "value": 9, "preemptionPolicy": "Never" });
    create(&c, "/apis/scheduling.k8s.io/v1/priorityclasses", class).await;
    for (policy, expected) in [(json!("PreemptLowerPriority"), 403), (Value::Null, 201)] {
        let containers = json!([{ "name": "c", "image": "i" }]);
        let pod =
            named("p", json!({ "priorityClassName": "polite", "preemptionPolicy": policy, "containers": containers }));
        assert_eq!(call(&c, &admin(), "POST", &format!("{CORE}/pods"), pod).await.0, expected);
    }
}
