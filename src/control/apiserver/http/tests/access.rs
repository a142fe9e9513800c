//! Tests of access control through the HTTP handler: nodes, removed hosts and users with narrow roles.

use crate::auth::UserInfo;
use crate::http::client::{Client, client, request};
use crate::http::test_server::start_server;
use http_body_util::BodyExt as _;
use raftsman_apimachinery::value::{At, set};
use raftsman_pki::{MEMBER_RECORDS, REVOCATIONS};
use raftsman_state::store::Store;
use raftsman_state::{Body, Key, Meta, Op, Txn};
use serde_json::{Value, json};
use std::sync::Arc;

pub(super) const CORE: &str = "/api/v1/namespaces/default";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

/// Status code and message of a request by this user.
pub(super) async fn call(c: &Client, user: &UserInfo, method: &str, path: &str, body: Value) -> (u16, String) {
    let kind = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let response = c.handler.handle(request(method, path, &[("content-type", kind)], body), Ok(user.clone())).await;
    let code = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (code, serde_json::from_slice::<Value>(&body).unwrap_or_default().text("message").to_owned())
}

pub(super) async fn create(c: &Client, path: &str, object: Value) -> Value {
    let created = c.send("POST", path, &[], object.to_string()).await;
    assert_eq!(created.code, 201, "{}", created.json());
    created.json()
}

pub(super) fn named(name: &str, spec: Value) -> Value {
    json!({ "metadata": { "name": name }, "spec": spec })
}

fn binding(name: &str, role: &str, user: &str) -> Value {
    let group = "rbac.authorization.k8s.io";
    json!({
        "metadata": { "name": name }, "roleRef": { "apiGroup": group, "kind": "ClusterRole", "name": role },
        "subjects": [{ "apiGroup": group, "kind": "User", "name": user }],
    })
}

/// A user with these cluster-wide rules.
pub(super) async fn user_with(c: &Client, name: &str, rules: Value) -> UserInfo {
    create(c, &format!("{RBAC}/clusterroles"), json!({ "metadata": { "name": name }, "rules": rules })).await;
    create(c, &format!("{RBAC}/clusterrolebindings"), binding(name, name, name)).await;
    UserInfo::new(name, [])
}

pub(super) async fn put(store: &dyn Store, table: &str, name: &str, record: Value) {
    let meta = Arc::new(Meta::default());
    let body = Body::plain(record.to_string());
    let op = Op::Put { key: Key::new(&table.into(), "", name), meta, body };
    store.propose(Txn { ops: vec![op], ..Txn::default() }).await.unwrap();
}

/// Node n1 with a taint and the pod `own`, which uses the Secret and the claim `own`; n2 with the same for `other`.
async fn two_nodes() -> Client {
    let c = client().await;
    for (node, name) in [("n1", "own"), ("n2", "other")] {
        create(&c, "/api/v1/nodes", named(node, json!({ "taints": [{ "key": "t", "effect": "NoSchedule" }] }))).await;
        for plural in ["secrets", "serviceaccounts"] {
            create(&c, &format!("{CORE}/{plural}"), json!({ "metadata": { "name": name } })).await;
        }

        let claim = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Mi" } } });
        create(&c, &format!("{CORE}/persistentvolumeclaims"), named(name, claim)).await;

        let pod = json!({
            "nodeName": node, "serviceAccountName": name,
            "containers": [{ "name": "c", "image": "i", "envFrom": [{ "secretRef": { "name": name } }] }],
            "volumes": [{ "name": "v", "persistentVolumeClaim": { "claimName": name } }],
        });
        create(&c, &format!("{CORE}/pods"), named(name, pod)).await;
    }

    c
}

#[tokio::test]
async fn node_reads_only_its_own_objects() {
    let c = two_nodes().await;
    let node = UserInfo::named("system:node:n1");

    for (path, expected) in [
        ("nodes/n1", 200),
        ("nodes/n2", 403),
        ("nodes", 403),
        ("pods", 403),
        ("pods?fieldSelector=spec.nodeName%3Dn1", 200),
        ("pods?fieldSelector=spec.nodeName%3Dn2", 403),
        ("pods?fieldSelector=spec.nodeName!%3Dn1", 403),
        ("pods?fieldSelector=metadata.name!%3Dx%5C,spec.nodeName%3Dn1", 403),
        ("secrets?fieldSelector=spec.nodeName%3Dn1", 403),
        ("namespaces/default/secrets", 403),
    ] {
        assert_eq!(call(&c, &node, "GET", &format!("/api/v1/{path}"), Value::Null).await.0, expected, "{path}");
    }

    for plural in ["pods", "secrets", "persistentvolumeclaims", "serviceaccounts"] {
        for (name, expected) in [("own", 200), ("other", 403)] {
            let path = format!("{CORE}/{plural}/{name}");
            assert_eq!(call(&c, &node, "GET", &path, Value::Null).await.0, expected, "{path}");
        }
    }
}

#[tokio::test]
async fn node_writes_only_its_own_objects() {
    let c = two_nodes().await;
    let node = UserInfo::named("system:node:n1");

    let with = |field: &str, value: Value| {
        let mut object = json!({});
        set(&mut object, field, value);
        object
    };
    let restricted = || with("metadata.labels", json!({ "node-restriction.kubernetes.io/trusted": "yes" }));
    let owner = json!([{ "apiVersion": "v1", "kind": "Namespace", "name": "x", "uid": "1" }]);
    let tolerated_time = || with("metadata.annotations", json!({ "raftsman.io/tolerated-time": "{}" }));
    let grown = || with("status.capacity.storage", json!("2Mi"));
    let token = |pod: &Value, audiences: Value| {
        let name = pod.text("metadata.name");
        let uid = pod.text("metadata.uid");
        let bound = json!({ "apiVersion": "v1", "kind": "Pod", "name": name, "uid": uid });
        json!({ "spec": { "boundObjectRef": bound, "audiences": audiences } })
    };

    let own = c.get(&format!("{CORE}/pods/own")).await;
    let other = c.get(&format!("{CORE}/pods/other")).await;
    let plain_pod = named("new", json!({ "nodeName": "n1", "containers": [{ "name": "c", "image": "i" }] }));
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
    let csi_nodes = "/apis/storage.k8s.io/v1/csinodes";

    for (method, path, body, expected) in [
        ("PATCH", "/api/v1/nodes/n1", with("metadata.annotations", json!({ "raftsman.io/a": "b" })), 200),
        ("PATCH", "/api/v1/nodes/n1", with("metadata.labels.disk", json!("ssd")), 200),
        ("PATCH", "/api/v1/nodes/n1", restricted(), 403),
        ("PATCH", "/api/v1/nodes/n1/status", restricted(), 403),
        ("PATCH", "/api/v1/nodes/n1", tolerated_time(), 403),
        ("PATCH", "/api/v1/nodes/n1/status", tolerated_time(), 403),
        ("PATCH", "/api/v1/nodes/n1", with("spec.taints", json!([])), 403),
        ("PATCH", "/api/v1/nodes/n1", with("metadata.ownerReferences", owner), 403),
        ("PATCH", "/api/v1/nodes/n2", with("metadata.labels.disk", json!("ssd")), 403),
        ("POST", "/api/v1/nodes", named("n3", json!({})), 403),
        ("DELETE", "/api/v1/nodes/n1", Value::Null, 403),
        ("PATCH", "pods/own/status", with("status.phase", json!("Running")), 200),
        ("PATCH", "pods/own/status", with("metadata.labels.app", json!("x")), 403),
        // Validation rejects this for every user, before validating admission runs.
        ("PATCH", "pods/own/status", with("metadata.annotations", json!({ "kubernetes.io/config.mirror": "x" })), 422),
        ("PATCH", "pods/other/status", with("status.phase", json!("Running")), 403),
        ("DELETE", "pods/other", Value::Null, 403),
        ("POST", "pods", plain_pod, 403),
        ("PATCH", "persistentvolumeclaims/own/status", grown(), 200),
        ("PATCH", "persistentvolumeclaims/own/status", with("status.phase", json!("Lost")), 403),
        ("PATCH", "persistentvolumeclaims/other/status", grown(), 403),
        ("POST", leases, named("n1", json!({})), 201),
        ("POST", leases, named("n2", json!({})), 403),
        ("POST", csi_nodes, named("n1", json!({ "drivers": [] })), 201),
        ("POST", csi_nodes, named("n2", json!({ "drivers": [] })), 403),
        // Admitted; this server has no signing key.
        ("POST", "serviceaccounts/own/token", token(&own, json!([])), 503),
        ("POST", "serviceaccounts/own/token", token(&own, json!(["vault"])), 403),
        ("POST", "serviceaccounts/own/token", token(&other, json!([])), 403),
        ("POST", "serviceaccounts/own/token", json!({ "spec": {} }), 403),
    ] {
        let path = if path.starts_with('/') { path.to_owned() } else { format!("{CORE}/{path}") };
        let (code, message) = call(&c, &node, method, &path, body.clone()).await;
        assert_eq!(code, expected, "{method} {path} {body}: {message}");
    }
}

#[tokio::test]
async fn a_revoked_nodes_certificate_is_refused_and_a_later_one_is_not() {
    let server = start_server().await;
    let certificate = server.ca.sign("system:node:n1", "system:nodes", &[]);
    let code = async || server.get(Some(certificate.clone()), b"h2", "/api").await.0;
    // The test CA's certificates date from 1975.
    put(&**server.api.store(), REVOCATIONS, "node.n1", json!({ "issuedUntil": 1000 })).await;
    assert_eq!(code().await, 200);
    put(&**server.api.store(), REVOCATIONS, "node.n1", json!({ "issuedUntil": 1_700_000_000_000_i64 })).await;
    assert_eq!(code().await, 401);
}

#[tokio::test]
async fn a_removed_master_is_no_front_proxy_but_may_stay_a_node() {
    let c = two_nodes().await;
    let master = UserInfo::new("raftsman:master:n1", ["raftsman:masters".to_owned()]);
    let both = UserInfo::new("system:node:n1", ["raftsman:masters".to_owned(), "system:nodes".to_owned()]);
    let code = async |host: &UserInfo, secret: &str| {
        let headers = [("x-remote-user", "anybody"), ("x-remote-group", "system:masters")];
        let request = request("GET", &format!("{CORE}/secrets/{secret}"), &headers, "");
        c.handler.handle(request, Ok(host.clone())).await.status().as_u16()
    };
    assert_eq!([code(&master, "other").await, code(&both, "other").await], [200, 200]);
    put(&*c.store, MEMBER_RECORDS, "4", json!({ "name": "n1", "wants": "gone" })).await;
    assert_eq!([code(&master, "other").await, code(&both, "other").await, code(&both, "own").await], [401, 403, 200]);
}

#[tokio::test]
async fn a_wildcard_url_grants_no_privileged_route() {
    let c = client().await;
    let urls = |url: &str| json!({ "verbs": ["*"], "nonResourceURLs": [url] });
    let roles =
        json!({ "verbs": ["create"], "apiGroups": ["rbac.authorization.k8s.io"], "resources": ["clusterroles"] });
    let everything = json!({ "verbs": ["*"], "apiGroups": ["*"], "resources": ["*"] });

    let monitor = user_with(&c, "monitor", json!([urls("*"), roles])).await;
    let archiver = user_with(&c, "archiver", json!([urls("/raftsman/v1/backup")])).await;
    let admin = user_with(&c, "root", json!([urls("*"), everything])).await;

    for (user, method, path, expected) in [
        (&monitor, "GET", "/metrics", 200),
        (&monitor, "GET", "/raftsman/v1/members", 201),
        (&monitor, "GET", "/raftsman/v1/backup", 403),
        (&monitor, "GET", "/raftsman/v1/%62ackup/", 403),
        (&monitor, "POST", "/raftsman/v1/members", 403),
        (&monitor, "POST", "/%72aftsman/v1/members", 403),
        (&archiver, "GET", "/raftsman/v1/backup", 200),
        (&admin, "GET", "/raftsman/v1/backup", 200),
        (&admin, "POST", "/raftsman/v1/members", 201),
    ] {
        assert_eq!(call(&c, user, method, path, Value::Null).await.0, expected, "{} {method} {path}", user.name);
    }

    for (url, expected) in [("/raftsman/v1/backup", 403), ("/metrics", 201)] {
        let role = json!({ "metadata": { "name": "mine" }, "rules": [urls(url)] });
        assert_eq!(call(&c, &monitor, "POST", &format!("{RBAC}/clusterroles"), role).await.0, expected, "{url}");
    }
}

#[tokio::test]
async fn bind_verb_allows_binding_a_missing_role() {
    let c = client().await;
    let rule = |verb: &str, resource: &str| json!({ "verbs": [verb], "apiGroups": ["*"], "resources": [resource] });
    let creates = rule("create", "clusterrolebindings");
    let binder = user_with(&c, "binder", json!([creates, rule("bind", "clusterroles")])).await;
    let other = user_with(&c, "other", json!([creates])).await;
    for (user, expected) in [(&other, 404), (&binder, 201)] {
        let path = format!("{RBAC}/clusterrolebindings");
        assert_eq!(call(&c, user, "POST", &path, binding("early", "later", "jane")).await.0, expected);
    }
}

#[tokio::test]
async fn a_services_proxy_dials_pods_only() {
    let c = client().await;
    create(&c, &format!("{CORE}/services"), named("s", json!({ "ports": [{ "port": 80 }] }))).await;
    let slice = json!({
        "metadata": { "name": "s", "labels": { "kubernetes.io/service-name": "s" } }, "addressType": "IPv4",
        "endpoints": [{ "addresses": ["192.0.2.7"] }], "ports": [{ "name": "", "port": 80 }],
    });
    create(&c, "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", slice).await;

    let view = c.store.view();
    let named = crate::dialer::TargetRef { plural: "services", namespace: "default", name: "s:80" };
    assert!(crate::dialer::DialTarget::resolve(&view, 0, &named).is_ok(), "webhooks may be outside the cluster");

    // Checked first, so that no failure of this test ever connects to the address.
    assert!(crate::dialer::DialTarget::resolve_pod(&view, 0, &named).is_err());
    let response = c.get(&format!("{CORE}/services/s:80/proxy/")).await;
    assert_eq!(response.text("message"), "no endpoints available for service \"s\"");
}

#[tokio::test]
async fn a_node_cannot_change_when_its_pod_was_scheduled() {
    let c = two_nodes().await;
    let node = UserInfo::new("system:node:n1", ["system:nodes".to_owned()]);
    let path = format!("{CORE}/pods/own/status");

    for (kind, status, time, expected) in [
        ("PodScheduled", "True", "2026-01-01T00:00:00Z", 200),
        ("PodScheduled", "True", "2026-01-01T00:00:00Z", 200),
        ("PodScheduled", "True", "2026-01-02T00:00:00Z", 403),
        ("PodScheduled", "False", "2026-01-01T00:00:00Z", 403),
        ("Ready", "True", "2026-01-01T00:00:00Z", 403),
    ] {
        let patch =
            json!({ "status": { "conditions": [{ "type": kind, "status": status, "lastTransitionTime": time }] } });
        assert_eq!(call(&c, &node, "PATCH", &path, patch).await.0, expected, "{kind} {status} {time}");
    }
}
