//! Tests of virtual resources (reviews, component statuses), subresources and cluster operations.

use crate::auth::{AuthnError, CertificateError, UserInfo};
use crate::http::client::{client, names, request, revision};
use crate::http::handler::AuthnResult;
use serde_json::{Value, json};

#[tokio::test]
async fn component_statuses_report_control_plane_health() {
    let c = client().await;
    let all = c.get("/api/v1/componentstatuses").await;
    assert_eq!((all["kind"].as_str(), names(&all).len()), (Some("ComponentStatusList"), 3));
    let scheduler = c.get("/api/v1/componentstatuses/scheduler").await;
    assert_eq!(scheduler["conditions"][0]["status"], "True");
    for (method, path, code) in [("GET", "/none", 404), ("DELETE", "/scheduler", 405), ("GET", "?watch=1", 405)] {
        assert_eq!(c.send(method, &format!("/api/v1/componentstatuses{path}"), &[], "").await.code, code, "{path}");
    }
}

#[tokio::test]
async fn self_reviews_bindings_evictions_and_scale() {
    let c = client().await;

    let identity = c.send("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", &[], "{}").await.json();
    assert_eq!(identity["status"]["userInfo"]["username"], "admin");

    let body = r#"{"spec":{"resourceAttributes":{"verb":"create","resource":"pods"}}}"#;
    let access = c.send("POST", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", &[], body).await.json();
    assert_eq!(access["status"]["allowed"], true);

    let pod = r#"{"metadata":{"name":"p"},"spec":{"containers":[{"name":"c","image":"i"}]}}"#;
    c.send("POST", "/api/v1/namespaces/default/pods", &[], pod).await;
    let silent = c.send("GET", "/api/v1/namespaces/default/pods/p/log", &[], "").await;
    assert_eq!((silent.code, silent.body.len()), (200, 0), "an unscheduled pod has an empty log");

    let binding = r#"{"metadata":{"name":"p"},"target":{"kind":"Node","name":"n1"}}"#;
    let bound = c.send("POST", "/api/v1/namespaces/default/pods/p/binding", &[], binding).await;
    assert_eq!((bound.code, bound.json()["status"].clone()), (201, "Success".into()));
    let on_node = c.get("/api/v1/pods?fieldSelector=spec.nodeName%3Dn1").await;
    assert_eq!(names(&on_node), ["p"]);

    // The node does not exist, and the error names it.
    let log = c.send("GET", "/api/v1/namespaces/default/pods/p/log", &[], "").await;
    assert!(log.code == 500 && log.json()["message"].as_str().unwrap().contains("n1"));

    let pod = "/api/v1/namespaces/default/pods/p";
    let evict = async |options: Value| {
        let body = json!({ "metadata": { "name": "p" }, "deleteOptions": options }).to_string();
        c.send("POST", &format!("{pod}/eviction"), &[], body).await.code
    };

    let version = revision(&c.get(pod).await).to_string();
    assert_eq!(evict(json!({ "preconditions": { "resourceVersion": "1" } })).await, 409);
    assert_eq!(revision(&c.get(pod).await).to_string(), version, "a failed precondition must not modify the pod");

    assert_eq!(evict(json!({ "preconditions": { "resourceVersion": version } })).await, 201);
    let terminating = c.get(pod).await;
    let condition = terminating["status"]["conditions"]
        .as_array()
        .unwrap()
        .iter()
        .find(|condition| condition["type"] == "DisruptionTarget");
    assert_eq!(condition.unwrap()["reason"], "EvictionByEvictionAPI");
    assert!(terminating["metadata"]["deletionTimestamp"].is_string());

    assert_eq!(evict(json!({ "gracePeriodSeconds": 0 })).await, 201);
    assert_eq!(c.send("GET", pod, &[], "").await.code, 404);
}

#[tokio::test]
async fn operations_are_for_admins_unless_they_are_open() {
    let c = client().await;

    let got = c.send("POST", "/raftsman/v1/members/a%20b", &[], "{}").await;
    assert_eq!(got.code, 201);
    let body: Value = serde_json::from_slice(&got.body).unwrap();
    assert_eq!(body["path"], json!(["members", "a b"]));
    assert_eq!(c.send("GET", "/raftsman/v1/missing", &[], "").await.code, 404);

    let post = |path: &str, authn: AuthnResult| {
        let handler = c.handler.clone();
        let req = request("POST", path, &[("authorization", "Bearer t.s")], "");
        async move { handler.handle(req, authn).await }
    };

    assert_eq!(post("/raftsman/v1/members", Ok(UserInfo::new("jane", []))).await.status(), 403);
    assert_eq!(post("/raftsman/v1/members", Err(AuthnError::rejected(CertificateError::Expired))).await.status(), 401);
    let open = post("/raftsman/v1/open", Err(AuthnError::NoCredentials)).await;
    assert_eq!(open.status(), 201);
}

#[tokio::test]
async fn backup_is_complete_and_admin_only() {
    let c = client().await;
    let revision = c.create_config_map("kept", "x").await;

    let got = c.send("GET", "/raftsman/v1/backup", &[], "").await;
    assert_eq!(got.code, 200);
    let mut reader = raftsman_backup::Reader::open(&got.body[..], None).unwrap();
    assert_eq!((reader.manifest().cluster_id.as_str(), reader.manifest().revision), ("c-1", revision));

    let mut has_config_map = false;
    while let Some(item) = reader.next_item().unwrap() {
        has_config_map |= matches!(&item, raftsman_backup::Item::Object(record) if record.key.name() == "kept");
    }
    assert!(has_config_map);

    assert_eq!(c.send("POST", "/raftsman/v1/backup", &[], "").await.code, 405);
    // This server has no encryption keys to export.
    assert_eq!(c.send("GET", "/raftsman/v1/backup?keys=true", &[], "").await.code, 500);

    let non_admin = UserInfo::new("jane", []);
    let response = c.handler.handle(request("GET", "/raftsman/v1/backup", &[], ""), Ok(non_admin)).await;
    assert_eq!(response.status(), 403);
}

#[tokio::test]
async fn a_scale_is_read_replaced_and_patched() {
    let c = client().await;
    let deployments = "/apis/apps/v1/namespaces/default/deployments";
    let body = json!({ "metadata": { "name": "d" }, "spec": {
        "replicas": 2, "selector": { "matchLabels": { "a": "b" } },
        "template": { "metadata": { "labels": { "a": "b" } }, "spec": { "containers": [{ "name": "c", "image": "i" }] } },
    }});
    let created = c.send("POST", deployments, &[], body.to_string()).await.json();

    let path = format!("{deployments}/d/scale");
    let mut scale = c.get(&path).await;
    assert_eq!((scale["kind"].as_str(), scale["apiVersion"].as_str()), (Some("Scale"), Some("autoscaling/v1")));
    assert_eq!((scale["spec"]["replicas"].clone(), scale["status"]["selector"].clone()), (json!(2), json!("a=b")));
    for field in ["name", "namespace", "uid", "resourceVersion"] {
        assert_eq!(scale["metadata"][field], created["metadata"][field], "{field}");
    }

    scale["spec"]["replicas"] = 5.into();
    let put = c.send("PUT", &path, &[], scale.to_string()).await;
    assert_eq!(
        (put.code, put.json()["kind"].clone(), put.json()["spec"]["replicas"].clone()),
        (200, json!("Scale"), json!(5))
    );

    // A second update conflicts, because its resourceVersion is stale.
    scale["spec"]["replicas"] = 6.into();
    assert_eq!(c.send("PUT", &path, &[], scale.to_string()).await.code, 409);

    let merge = [("content-type", "application/merge-patch+json")];
    let patched = c.send("PATCH", &path, &merge, r#"{"spec":{"replicas":7}}"#).await;
    assert_eq!((patched.code, patched.json()["spec"]["replicas"].clone()), (200, json!(7)));

    let json_patch = [("content-type", "application/json-patch+json")];
    let body = r#"[{"op":"replace","path":"/spec/replicas","value":8}]"#;
    assert_eq!(c.send("PATCH", &path, &json_patch, body).await.json()["spec"]["replicas"], 8);

    let deployment = c.get(&format!("{deployments}/d")).await;
    assert_eq!(
        (deployment["spec"]["replicas"].clone(), deployment["metadata"]["generation"].clone()),
        (json!(8), json!(4))
    );

    let response = c.send("PATCH", &path, &merge, r#"{"spec":{"replicas":-1}}"#).await;
    assert_eq!(response.code, 422, "{}", response.json());
    assert_eq!(c.send("GET", &format!("{deployments}/none/scale"), &[], "").await.code, 404);
}

#[tokio::test]
async fn deleting_a_job_warns_of_orphaned_pods() {
    let c = client().await;
    let path = "/apis/batch/v1/namespaces/default/jobs";
    let template = json!({ "spec": { "restartPolicy": "Never", "containers": [{ "name": "c", "image": "i" }] } });

    for (query, warned, gone) in
        [("", true, false), ("?propagationPolicy=Background", false, true), ("?propagationPolicy=Orphan", false, false)]
    {
        let name = format!("j{}", query.len());
        let job = json!({ "metadata": { "name": name }, "spec": { "template": template } });
        assert_eq!(c.send("POST", path, &[], job.to_string()).await.code, 201);

        let deleted = c.send("DELETE", &format!("{path}/{name}{query}"), &[], "").await;
        assert_eq!(deleted.headers.contains_key("warning"), warned, "{query}");
        assert_eq!(deleted.json()["kind"] == "Status", gone, "{query}");
    }
}

#[tokio::test]
async fn put_that_creates_returns_201() {
    let c = client().await;
    let path = "/apis/coordination.k8s.io/v1/namespaces/default/leases/l";
    let body = r#"{"metadata":{"name":"l"},"spec":{"holderIdentity":"a"}}"#;
    let created = c.send("PUT", path, &[], body).await;
    assert_eq!(created.code, 201);
    assert_eq!(c.send("PUT", path, &[], created.body).await.code, 200);
}
