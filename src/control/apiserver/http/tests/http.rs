//! Tests of authentication, authorization, content negotiation and error responses.

use crate::auth::{AuthnError, CertificateError, UserInfo};
use crate::http::Params;
use crate::http::client::{Client, START_TIME, client, names, request, revision};
use http_body_util::BodyExt as _;
use raftsman_state::store::Store as _;
use raftsman_state::{Key, Op, Resource, Txn};
use serde_json::{Value, json};

#[tokio::test]
async fn rejects_unauthenticated_and_unauthorized_requests() {
    let c = client().await;

    let forged = Err(AuthnError::rejected(CertificateError::Expired));
    let unauthenticated = c.handler.handle(request("GET", "/api/v1/pods", &[], ""), forged).await;
    assert_eq!(unauthenticated.status(), 401);

    let anonymous = c.handler.handle(request("GET", "/api/v1/pods", &[], ""), Err(AuthnError::NoCredentials)).await;
    assert_eq!(anonymous.status(), 403);

    let bearer = request("GET", "/api/v1/pods", &[("authorization", "Bearer x")], "");
    assert_eq!(c.handler.handle(bearer, Err(AuthnError::NoCredentials)).await.status(), 401);

    let open = c.handler.handle(request("GET", "/readyz", &[], ""), Err(AuthnError::NoCredentials)).await;
    assert_eq!(open.status(), 200);

    let unprivileged = UserInfo::new("jane", []);
    let response = c.handler.handle(request("GET", "/api/v1/namespaces/default/pods", &[], ""), Ok(unprivileged)).await;
    let body: Value = serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap();
    assert_eq!(
        body["message"],
        "pods is forbidden: User \"jane\" cannot list resource \"pods\" in API group \"\" in the namespace \"default\""
    );

    let other = c.send("GET", "/api/v1/pods", &[("impersonate-user", "x")], "").await;
    assert_eq!(other.code, 403);
}

#[tokio::test]
async fn version_is_public_but_rejects_invalid_credentials() {
    let client = client().await;

    for (headers, expected) in [([].as_slice(), 200), ([("authorization", "Bearer x")].as_slice(), 401)] {
        let request = request("GET", "/version", headers, "");
        let response = client.handler.handle(request, Err(AuthnError::NoCredentials)).await;

        assert_eq!(response.status(), expected);
    }
}

#[tokio::test]
async fn master_header_changes_only_on_restart() {
    let instance_id = async |client: &Client| {
        let response = client.open("GET", "/livez", &[], "").await;
        response.headers()["raftsman-master"].to_str().unwrap().to_owned()
    };
    let before = client().await;
    let after = client().await;
    assert_eq!(instance_id(&before).await, instance_id(&before).await);
    assert_ne!(instance_id(&before).await, instance_id(&after).await);
}

#[tokio::test]
async fn status_reports_server_start_time() {
    assert_eq!(client().await.get("/raftsman/v1/status").await["started"], START_TIME);
}

#[tokio::test]
async fn tables_metadata_and_yaml() {
    let c = client().await;
    c.create_config_map("a", "x").await;
    let path = "/api/v1/namespaces/default/configmaps";

    let accept = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io,application/json")];
    let table = c.send("GET", path, &accept, "").await.json();
    assert_eq!(table["kind"], "Table");
    assert_eq!(table["columnDefinitions"][0]["name"], "Name");
    assert_eq!(table["rows"][0]["cells"][0], "a");
    assert_eq!(table["rows"][0]["object"]["kind"], "PartialObjectMetadata");

    let full = c.send("GET", &format!("{path}?includeObject=Object"), &accept, "").await.json();
    assert_eq!(full["rows"][0]["object"]["kind"], "ConfigMap");

    let metadata = [("accept", "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io")];
    let list = c.send("GET", path, &metadata, "").await.json();
    assert_eq!(
        (list["kind"].as_str(), list["items"][0]["kind"].as_str()),
        (Some("PartialObjectMetadataList"), Some("PartialObjectMetadata"))
    );

    let yaml = c.send("GET", &format!("{path}/a"), &[("accept", "application/yaml")], "").await;
    assert!(String::from_utf8_lossy(&yaml.body).contains("kind: ConfigMap\n"));

    let none = c.send("GET", path, &[("accept", "application/xml")], "").await;
    assert_eq!(none.code, 406);

    let created = c.send("POST", path, &[("content-type", "application/yaml")], "metadata:\n  name: b\n").await;
    assert_eq!(created.code, 201);
}

#[tokio::test]
async fn invalid_bodies_get_specific_errors() {
    let c = client().await;
    let path = "/api/v1/namespaces/default/configmaps";

    for (kind, body, code, expected) in [
        ("application/json", "", 400, "empty"),
        ("application/json", "{", 400, "JSON"),
        ("application/yaml", "a:\n\t- b", 400, "line"),
        ("application/yaml", "metadata: {name: a}\n---\nmetadata: {name: b}\n", 400, "several"),
        ("text/plain", "x", 415, "unknown format (text/plain)"),
        ("application/json", r#"{"kind":"Pod","metadata":{"name":"x"}}"#, 400, "does not match the expected kind"),
        ("application/json", r#"{"metadata":{"name":"Not_Valid"}}"#, 422, "metadata.name"),
        ("application/json", r#"{"metadata":{"name":"a"},"data":{"x":1}}"#, 400, "data.x"),
    ] {
        let response = c.send("POST", path, &[("content-type", kind)], body).await;
        let message = response.json()["message"].as_str().unwrap().to_owned();
        assert_eq!(response.code, code, "{body}: {message}");
        assert!(message.contains(expected), "{body}: {message}");
    }

    let large = c.send("POST", path, &[], vec![b' '; 3 * 1024 * 1024 + 1]).await;
    assert_eq!(large.code, 413);

    let duplicated = r#"{"metadata":{"name":"a"},"data":{"x":"1","x":"2"}}"#;
    let strict = c.send("POST", &format!("{path}?fieldValidation=Strict"), &[], duplicated).await;
    assert!(strict.json()["message"].as_str().unwrap().contains("duplicate field \"data.x\""));
    let warned = c.send("POST", path, &[], duplicated).await;
    assert_eq!(warned.headers["warning"], "299 - \"duplicate field \\\"data.x\\\"\"");

    let unsupported = c.send("PATCH", &format!("{path}/a"), &[("content-type", "application/odd")], "{}").await;
    assert_eq!(unsupported.code, 415);
}

#[tokio::test]
async fn create_errors_give_reason_and_field() {
    let c = client().await;
    let path = "/api/v1/namespaces/default/configmaps";
    let with_finalizer = r#"{"metadata":{"name":"a","finalizers":["example.com/f"]}}"#;

    assert_eq!(c.send("POST", path, &[], with_finalizer).await.code, 201);
    let again = c.send("POST", path, &[], with_finalizer).await;
    assert_eq!((again.code, again.json()["message"].as_str()), (409, Some("configmaps \"a\" already exists")));

    let invalid = c.send("POST", path, &[], r#"{"metadata":{"name":"a"},"data":{"a b":"x"}}"#).await;
    assert_eq!(invalid.code, 422, "validation errors take precedence over conflicts");

    assert_eq!(c.send("DELETE", &format!("{path}/a"), &[], "").await.code, 200);
    let terminating = c.send("POST", path, &[], with_finalizer).await;
    let message = terminating.json()["message"].as_str().unwrap().to_owned();
    assert_eq!((terminating.code, message.as_str()), (409, "object is being deleted: configmaps \"a\" already exists"));

    let large = json!({ "metadata": { "name": "b" }, "data": { "x": "x".repeat(1024 * 1024 + 1) } }).to_string();
    let rejected = c.send("POST", path, &[], large).await.json();
    assert_eq!(rejected["details"]["causes"][0]["field"], "data", "{rejected}");

    let dry = c.send("POST", &format!("{path}?dryRun=All"), &[], r#"{"metadata":{"name":"c"}}"#).await.json();
    assert!(dry["metadata"]["uid"].is_string() && dry["metadata"].get("resourceVersion").is_none(), "{dry}");
}

#[tokio::test]
async fn unknown_paths_and_methods() {
    let c = client().await;
    for (method, path, code) in [
        ("GET", "/api/v1/unicorns", 404),
        ("GET", "/apis/none", 404),
        ("GET", "/apis/apps/v2", 404),
        ("GET", "/nowhere", 404),
        ("GET", "/api/v1/namespaces/default/pods/p/unicorn", 404),
        ("GET", "/api/v1/namespaces/default/pods/p", 404),
        ("PUT", "/api/v1/namespaces/default/pods", 405),
        ("POST", "/api/v1/namespaces/default/pods/p", 405),
        ("POST", "/api/v1/pods", 405),
        ("POST", "/version2", 404),
    ] {
        let response = c.send(method, path, &[], "").await;
        let status = response.json();
        assert!(response.code == code || method == "POST" && response.code == 405, "{method} {path}: {status}");
        assert_eq!(status["kind"], "Status");
        // Clients read `details` without checking that it exists.
        assert!(status["details"].is_object(), "{method} {path}: {status}");
    }
}

#[tokio::test]
async fn an_empty_name_deletes_nothing() {
    let c = client().await;
    c.create_config_map("a", "x").await;

    for (path, code, expected) in [
        ("/api/v1/namespaces/", 405, "the name of the object to delete is empty"),
        ("/api/v1/namespaces", 405, "the server does not allow this method"),
        ("/api/v1/namespaces/default/configmaps/", 405, "the name of the object to delete is empty"),
        ("/api/v1/namespaces//configmaps", 400, "Namespace parameter required."),
        ("/api/v1/namespaces//configmaps/a", 400, "Namespace parameter required."),
        ("/api/v1/namespaces/default//configmaps", 404, "could not find the requested resource"),
    ] {
        let rejected = c.send("DELETE", path, &[], "").await;
        let message = rejected.json()["message"].as_str().unwrap().to_owned();
        assert!(rejected.code == code && message.contains(expected), "{path}: {} {message}", rejected.code);
    }

    let wrong = r#"{"gracePeriodSeconds":"x"}"#;
    assert_eq!(c.send("DELETE", "/api/v1/namespaces/default/configmaps/a", &[], wrong).await.code, 400);

    assert!(names(&c.get("/api/v1/namespaces/").await).contains(&"default"));
    // For reads, an empty namespace means all namespaces.
    assert_eq!(names(&c.get("/api/v1/namespaces//configmaps").await), ["a"]);
    assert_eq!(c.send("DELETE", "/api/v1/namespaces/default/configmaps/a/", &[], "").await.code, 200);
}

#[tokio::test]
async fn delete_verbs_and_responses_match_upstream() {
    let c = client().await;
    for resource in c.get("/api/v1").await["resources"].as_array().unwrap() {
        let verbs = resource["verbs"].as_array().unwrap();
        let collections = verbs.contains(&"deletecollection".into());
        let name = resource["name"].as_str().unwrap();
        let without = ["namespaces", "componentstatuses"];
        assert_eq!(collections, verbs.contains(&"list".into()) && !without.contains(&name), "{resource}");
    }

    let pod = json!({ "containers": [{ "name": "c", "image": "i" }] });
    for (path, object, kind) in [
        ("api/v1/namespaces/default/pods", json!({ "spec": pod }), "Pod"),
        ("api/v1/namespaces/default/services", json!({ "spec": { "ports": [{ "port": 80 }] } }), "Service"),
        ("api/v1/namespaces/default/serviceaccounts", json!({}), "ServiceAccount"),
        ("apis/storage.k8s.io/v1/storageclasses", json!({ "provisioner": "a.b/c" }), "StorageClass"),
        ("api/v1/namespaces/default/configmaps", json!({}), "Status"),
        ("api/v1/namespaces/default/secrets", json!({}), "Status"),
    ] {
        let mut object = object;
        object["metadata"] = json!({ "name": "gone" });
        let created = c.send("POST", &format!("/{path}"), &[], object.to_string()).await;
        assert_eq!(created.code, 201, "{}", created.json());

        let deleted = c.send("DELETE", &format!("/{path}/gone?gracePeriodSeconds=0"), &[], "").await;
        assert_eq!((deleted.code, deleted.json()["kind"].as_str()), (200, Some(kind)), "{path}");
        assert_eq!(c.send("GET", &format!("/{path}/gone"), &[], "").await.code, 404, "{path}");
    }
}

#[tokio::test]
async fn write_with_unacceptable_response_format_is_not_applied() {
    let c = client().await;
    let path = "/api/v1/namespaces/default/configmaps";
    let rejected = c.send("POST", path, &[("accept", "text/html")], r#"{"metadata":{"name":"a"}}"#).await;
    assert_eq!(rejected.code, 406);
    assert_eq!(c.send("GET", &format!("{path}/a"), &[], "").await.code, 404);
}

#[tokio::test]
async fn every_discovered_group_has_resources() {
    let c = client().await;
    // Clients do not cache a discovery document with an empty group.
    for group in c.get("/apis").await["groups"].as_array().unwrap() {
        for version in group["versions"].as_array().unwrap() {
            let listed = c.get(&format!("/apis/{}", version["groupVersion"].as_str().unwrap())).await;
            assert!(!listed["resources"].as_array().unwrap().is_empty(), "{version}");
        }
    }
}

#[tokio::test]
async fn reviews_have_no_table_format() {
    let c = client().await;
    let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    let body = r#"{"spec":{"resourceAttributes":{"verb":"get","resource":"pods"}}}"#;
    let table = "application/json;as=Table;v=v1;g=meta.k8s.io";
    assert_eq!(c.send("POST", path, &[("accept", table)], body).await.code, 406);
    let either = c.send("POST", path, &[("accept", &format!("{table},application/json"))], body).await;
    assert_eq!((either.code, either.json()["status"]["allowed"].as_bool()), (201, Some(true)));
}

#[tokio::test]
async fn update_requires_resource_version_where_the_kind_does() {
    let c = client().await;
    let lease = "/apis/coordination.k8s.io/v1/namespaces/default/leases/l";
    let with_version = |revision: &str| json!({ "metadata": { "name": "l", "resourceVersion": revision } }).to_string();

    let created = c.send("PUT", lease, &[], with_version("5")).await;
    assert_eq!(created.code, 201, "{}", created.json());

    for missing in ["", "0"] {
        let rejected = c.send("PUT", lease, &[], with_version(missing)).await;
        let message = "leases.coordination.k8s.io \"l\" is invalid: metadata.resourceVersion: Invalid value: 0: must be specified for an update";
        assert_eq!((rejected.code, rejected.json()["message"].as_str()), (422, Some(message)));
    }
    assert_eq!(c.send("PUT", lease, &[], with_version(&revision(&created.json()).to_string())).await.code, 200);

    c.create_config_map("l", "x").await;
    let map = "/api/v1/namespaces/default/configmaps/l";
    for (version, code) in [("", 200), ("0", 200), ("1", 409), ("x", 400)] {
        assert_eq!(c.send("PUT", map, &[], with_version(version)).await.code, code, "{version:?}");
    }
}

#[tokio::test]
async fn legacy_and_aggregated_discovery_agree() {
    let c = client().await;
    let old = c.get("/api/v1").await;
    let pods = old["resources"].as_array().unwrap().iter().find(|resource| resource["name"] == "pods").unwrap().clone();
    assert_eq!(pods["shortNames"], json!(["po"]));

    let accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";
    let new = c.send("GET", "/api", &[("accept", accept)], "").await;
    assert!(new.headers["content-type"].to_str().unwrap().contains("as=APIGroupDiscoveryList"));

    let tag = new.headers["etag"].to_str().unwrap().to_owned();
    let again = c.send("GET", "/api", &[("accept", accept), ("if-none-match", &tag)], "").await;
    assert_eq!((again.code, again.body.len()), (304, 0));

    let old: Vec<Value> =
        old["resources"].as_array().unwrap().iter().map(|resource| resource["name"].clone()).collect();
    let mut flat = Vec::new();
    for resource in new.json()["items"][0]["versions"][0]["resources"].as_array().unwrap() {
        flat.push(resource["resource"].clone());
        for subresource in resource["subresources"].as_array().into_iter().flatten() {
            flat.push(
                format!("{}/{}", resource["resource"].as_str().unwrap(), subresource["subresource"].as_str().unwrap())
                    .into(),
            );
        }
    }
    assert_eq!(old, flat);
}

#[tokio::test]
async fn openapi_v2_in_both_forms() {
    let c = client().await;
    let json = c.send("GET", "/openapi/v2", &[("accept", "application/json")], "").await;
    assert_eq!((json.code, json.json()["swagger"].as_str()), (200, Some("2.0")));
    assert_eq!(c.get("/openapi/v2").await["swagger"], "2.0");

    for media_type in ["spec.v2@v1.0+protobuf", "spec.v2.v1.0+protobuf"] {
        let accept = format!("application/com.github.proto-openapi.{media_type}");
        let response = c.send("GET", "/openapi/v2", &[("accept", &accept)], "").await;
        // Go's media type parser rejects `@`.
        assert_eq!(response.headers["content-type"], "application/com.github.proto-openapi.spec.v2.v1.0+protobuf");
        assert!(response.code == 200 && response.body.len() > 100_000, "{}", response.body.len());

        let etag = response.headers["etag"].to_str().unwrap();
        let again = c.send("GET", "/openapi/v2", &[("accept", &accept), ("if-none-match", etag)], "").await;
        assert_eq!(again.code, 304);
    }

    assert_eq!(c.send("GET", "/openapi/v2", &[("accept", "text/html")], "").await.code, 406);
}

#[tokio::test]
async fn large_lists_are_gzipped_on_request() {
    let c = client().await;
    let data = "x".repeat(4000);
    for index in 0..50 {
        let body = json!({ "metadata": { "name": format!("c{index}") }, "data": { "d": data } }).to_string();
        c.send("POST", "/api/v1/namespaces/default/configmaps", &[], body).await;
    }

    let path = "/api/v1/configmaps";
    let plain = c.send("GET", path, &[], "").await;
    assert_eq!(plain.json()["items"].as_array().unwrap().len(), 50);

    let gzipped = c.send("GET", path, &[("accept-encoding", "gzip")], "").await;
    assert_eq!(gzipped.headers["content-encoding"], "gzip");
    let mut out = Vec::new();
    std::io::Read::read_to_end(&mut flate2::read::GzDecoder::new(&gzipped.body[..]), &mut out).unwrap();
    assert_eq!(out, plain.body);

    let short = c.send("GET", "/api/v1/namespaces", &[("accept-encoding", "gzip")], "").await;
    assert!(!short.headers.contains_key("content-encoding"));
}

#[test]
fn overloaded_store_returns_retry_after() {
    let error = raftsman_state::store::StoreError::Overloaded("9 writes are waiting".to_owned());
    let response = crate::http::response::error_response(&crate::write::store_error(&error));
    assert_eq!((response.status().as_u16(), response.headers()["retry-after"].to_str().unwrap()), (429, "1"));
}

#[test]
fn queries_are_decoded() {
    let params = Params::parse("a=x%20y&b&c=1+2&a=z");
    assert_eq!((params.text("a"), params.text("c"), params.has("b")), ("x y", "1 2", true));
    assert_eq!(params.all("a"), ["x y", "z"]);
    assert_eq!(params.flag("b").unwrap(), Some(true));
    assert_eq!(params.flag("c").unwrap(), Some(true));
    assert!(Params::parse("force=no").flag("force").is_err());
    assert!(Params::parse("force=f").flag("force").is_err());
}

#[tokio::test]
async fn field_manager_must_be_short_and_printable() {
    let c = client().await;
    let path = "/api/v1/namespaces/default/configmaps";
    let body = json!({ "metadata": { "name": "c" } }).to_string();
    let long = "m".repeat(129);

    for (manager, expected) in [
        (long.as_str(), "Too long: may not be more than 128 bytes"),
        ("a%0Ab", "should only contain printable characters"),
    ] {
        let rejected = c.send("POST", &format!("{path}?fieldManager={manager}"), &[], body.clone()).await;
        assert_eq!(rejected.code, 422);
        let message = rejected.json()["message"].as_str().unwrap().to_owned();
        assert!(
            message.starts_with("CreateOptions.meta.k8s.io \"\" is invalid: fieldManager: ")
                && message.contains(expected),
            "{message}"
        );
    }

    assert_eq!(c.send("POST", &format!("{path}?fieldManager={}", &long[1..]), &[], body).await.code, 201);
}

#[tokio::test]
async fn patch_does_not_grant_create_and_role_can_grant_its_own_namespace() {
    let c = client().await;
    let json = ("content-type", "application/json");
    let rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";
    let rules = json!([
        { "apiGroups": [""], "resources": ["configmaps"], "verbs": ["patch"] },
        { "apiGroups": [""], "resources": ["namespaces"], "verbs": ["get"] },
    ]);
    let role = json!({ "metadata": { "name": "r" }, "rules": rules });
    assert_eq!(c.send("POST", &format!("{rbac}/roles"), &[json], role.to_string()).await.code, 201);

    let binding = json!({
        "metadata": { "name": "b" }, "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "r" },
        "subjects": [{ "apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "jane" }],
    });
    assert_eq!(c.send("POST", &format!("{rbac}/rolebindings"), &[json], binding.to_string()).await.code, 201);

    let jane = ("impersonate-user", "jane");
    assert_eq!(c.send("GET", "/api/v1/namespaces/default", &[jane], "").await.code, 200);
    assert_eq!(c.send("GET", "/api/v1/namespaces/kube-system", &[jane], "").await.code, 403);

    let apply = ("content-type", "application/apply-patch+yaml");
    let map = |value: &str| {
        json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "c" }, "data": { "a": value } })
            .to_string()
    };
    let path = "/api/v1/namespaces/default/configmaps/c?fieldManager=jane";

    let rejected = c.send("PATCH", path, &[apply, jane], map("1")).await;
    assert_eq!(rejected.code, 403, "{}", rejected.json());
    assert!(rejected.json()["message"].as_str().unwrap_or_default().contains("cannot create resource"));

    let created = c.send("PATCH", path, &[apply], map("1")).await;
    assert_eq!(created.code, 201, "{}", created.json());
    assert_eq!(c.send("PATCH", &format!("{path}&force=true"), &[apply, jane], map("2")).await.code, 200);
}

/// An informer of a single object lists and watches it by name.
#[tokio::test]
async fn list_with_resource_names_requires_matching_field_selector() {
    let c = client().await;
    let json = ("content-type", "application/json");
    c.create_config_map("a", "x").await;
    c.create_config_map("b", "x").await;

    let rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";
    let rule = json!({ "apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["a"], "verbs": ["list"] });
    let role = json!({ "metadata": { "name": "r" }, "rules": [rule] });
    assert_eq!(c.send("POST", &format!("{rbac}/roles"), &[json], role.to_string()).await.code, 201);
    let binding = json!({
        "metadata": { "name": "b" }, "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "r" },
        "subjects": [{ "apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "jane" }],
    });
    assert_eq!(c.send("POST", &format!("{rbac}/rolebindings"), &[json], binding.to_string()).await.code, 201);

    for (query, code) in [
        ("?fieldSelector=metadata.name%3Da", 200),
        ("?fieldSelector=metadata.name%3D%3Da", 200),
        ("?fieldSelector=metadata.name%3Db", 403),
        ("?fieldSelector=metadata.name%21%3Da", 403),
        ("", 403),
    ] {
        let path = format!("/api/v1/namespaces/default/configmaps{query}");
        let response = c.send("GET", &path, &[("impersonate-user", "jane")], "").await;
        assert_eq!(response.code, code, "{query}");
        if code == 200 {
            assert_eq!(names(&response.json()), ["a"]);
        }
    }
}

#[tokio::test]
async fn timeout_must_be_a_duration_except_for_watches() {
    let c = client().await;
    for path in ["/version", "/api/v1/pods"] {
        assert_eq!(c.send("GET", &format!("{path}?timeout=soon"), &[], "").await.code, 400, "{path}");
        assert_eq!(c.send("GET", &format!("{path}?timeout=0s"), &[], "").await.code, 200, "{path}");
    }
    assert_eq!(c.open("GET", "/api/v1/pods?watch=1&timeout=soon", &[], "").await.status(), 200);
}

#[tokio::test]
async fn discovery_is_sorted_and_has_storage_version_hashes() {
    let c = client().await;
    let apps = c.send("GET", "/apis/apps/v1", &[], "").await.json();
    let all = apps["resources"].as_array().unwrap();
    let position = |name: &str| all.iter().position(|resource| resource["name"] == name).unwrap();
    assert!(position("deployments") < position("replicasets"));
    assert_eq!(all[position("deployments")]["storageVersionHash"], "8aSe+NMegvE=");
}

#[tokio::test]
async fn is_live_but_not_ready_without_the_default_namespace() {
    let c = client().await;
    assert_eq!(c.send("GET", "/readyz", &[], "").await.code, 200);
    let key = Key::new(&Resource::from("namespaces"), "", "default");
    c.store.propose(Txn { ops: vec![Op::Delete { key }], ..Txn::default() }).await.unwrap();
    let ready = c.send("GET", "/readyz?verbose", &[], "").await;
    assert_eq!(ready.code, 500);
    assert!(String::from_utf8_lossy(&ready.body).contains("[-]namespaces failed"));
    assert_eq!(c.send("GET", "/livez", &[], "").await.code, 200);
}

#[tokio::test]
async fn an_event_is_deleted_at_once_under_any_propagation_policy() {
    let client = client().await;
    let events = "/api/v1/namespaces/default/events";

    for policy in ["Orphan", "Foreground"] {
        let event = json!({ "metadata": { "name": "e" }, "involvedObject": { "namespace": "default" } });
        assert_eq!(client.send("POST", events, &[], event.to_string()).await.code, 201);

        client.send("DELETE", &format!("{events}/e?propagationPolicy={policy}"), &[], "").await;
        assert_eq!(client.get(&format!("{events}/e")).await["code"], 404, "{policy}");
    }
}

#[tokio::test]
async fn a_scale_has_a_table() {
    let client = client().await;
    let controllers = "/api/v1/namespaces/default/replicationcontrollers";
    let template = json!({
        "metadata": { "labels": { "a": "b" } }, "spec": { "containers": [{ "name": "c", "image": "i" }] },
    });
    let controller = json!({ "metadata": { "name": "r" }, "spec": { "replicas": 3, "template": template } });
    assert_eq!(client.send("POST", controllers, &[], controller.to_string()).await.code, 201);

    let accept = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io,application/json")];
    let table = client.send("GET", &format!("{controllers}/r/scale"), &accept, "").await.json();

    assert_eq!(table["columnDefinitions"][1]["name"], "Desired");
    assert_eq!(table["rows"][0]["cells"].as_array().unwrap()[..3], [json!("r"), json!(3), json!(0)]);
}
