//! Summaries of lists, their formats, and the deletion of what they select.

use crate::auth::UserInfo;
use crate::http::client::{Client, client, names, request};
use serde_json::{Value, json};

const SUMMARY: [(&str, &str); 1] = [("accept", "application/json;as=Summary;g=raftsman.io;v=v1,application/json")];
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const MERGE: [(&str, &str); 1] = [("content-type", "application/merge-patch+json")];

async fn create(c: &Client, path: &str, object: Value) {
    let created = c.send("POST", path, &[], object.to_string()).await;
    assert_eq!(created.code, 201, "{}", created.json());
}

async fn create_pod(c: &Client, name: &str, node: &str, phase: &str, ready: &str) {
    let path = "/api/v1/namespaces/default/pods";
    let spec = json!({ "nodeName": node, "containers": [{ "name": "c", "image": "i" }] });
    create(c, path, json!({ "metadata": { "name": name }, "spec": spec })).await;
    let status = json!({ "status": { "phase": phase, "conditions": [{ "type": "Ready", "status": ready }] } });
    let patched = c.send("PATCH", &format!("{path}/{name}/status"), &MERGE, status.to_string()).await;
    assert_eq!(patched.code, 200, "{}", patched.json());
}

#[tokio::test]
async fn pod_summary_counts_all_matches_and_lists_the_unhealthy() {
    let c = client().await;
    create_pod(&c, "waiting", "", "Pending", "False").await;
    create_pod(&c, "ready", "n1", "Running", "True").await;
    create_pod(&c, "crashing", "n1", "Running", "False").await;
    create_pod(&c, "done", "n2", "Succeeded", "False").await;
    let summary = c.send("GET", "/api/v1/pods?limit=1", &SUMMARY, "").await.json();
    assert_eq!([&summary["total"], &summary["ready"], &summary["unhealthy"]], [&json!(4), &json!(1), &json!(2)]);
    assert_eq!(summary["phases"], json!({ "Pending": 1, "Running": 2, "Succeeded": 1 }));
    assert_eq!(summary["nodes"]["n1"], json!({ "total": 2, "unhealthy": 1 }));
    assert_eq!((&summary["rows"][0]["cells"][0], &summary["rows"][1]), (&json!("crashing"), &Value::Null));

    let on_node = "/api/v1/pods?fieldSelector=spec.nodeName%3Dn1";
    assert_eq!(names(&c.get(on_node).await), ["crashing", "ready"]);
    assert_eq!(c.send("GET", on_node, &SUMMARY, "").await.json()["total"], 2);
    assert_eq!(c.send("GET", "/api/v1/namespaces/kube-system/pods", &SUMMARY, "").await.json()["total"], 0);
    assert_eq!(c.send("GET", "/api/v1/secrets", &SUMMARY, "").await.json()["kind"], "SecretList");
    for path in ["/api/v1/pods", "/api/v1/nodes"] {
        let response = c.handler.handle(request("GET", path, &SUMMARY, ""), Ok(UserInfo::new("jane", []))).await;
        assert_eq!(response.status(), 403);
    }
}

#[tokio::test]
async fn node_summary_keeps_what_status_shows() {
    let c = client().await;
    let metadata = json!({ "name": "n1", "annotations": { "raftsman.io/orphans": "{}", "example.com/a": "b" } });
    create(&c, "/api/v1/nodes", json!({ "metadata": metadata })).await;

    let condition = |kind: &str, status: &str| json!({ "type": kind, "status": status });
    let addresses = json!([{ "type": "InternalIP", "address": "10.0.0.9" }]);
    let status = json!({ "status": {
        "addresses": addresses,
        "conditions": [condition("Ready", "False"), condition("DiskPressure", "False")],
        "nodeInfo": { "containerRuntimeVersion": "raftsman://0.1.0" },
    }});
    assert_eq!(c.send("PATCH", "/api/v1/nodes/n1/status", &MERGE, status.to_string()).await.code, 200);

    let summary = c.send("GET", "/api/v1/nodes", &SUMMARY, "").await.json();
    let node = &summary["items"][0];
    assert_eq!(node["metadata"], json!({ "name": "n1", "annotations": { "raftsman.io/orphans": "{}" } }));
    assert_eq!(node["status"]["conditions"], json!([condition("Ready", "False")]));
    assert_eq!(node["status"]["addresses"], addresses);
    assert_eq!(node["status"]["nodeInfo"], status["status"]["nodeInfo"]);
}

#[tokio::test]
async fn yaml_and_pretty_lists_equal_the_json_list() {
    let c = client().await;
    let path = "/api/v1/namespaces/default/configmaps";
    // Empty, buffered and streamed.
    for (number, text) in ["a\n\n\n", "...\n", &"line\n".repeat(20_000), ""].iter().enumerate() {
        let expected = c.get(path).await;
        let yaml = c.send("GET", path, &[("accept", "application/yaml")], "").await;
        assert_eq!(serde_yaml::from_slice::<Value>(&yaml.body).unwrap(), expected);

        let pretty = c.send("GET", &format!("{path}?pretty=true"), &[], "").await;
        assert!(pretty.body.starts_with(b"{\n  \""));
        assert_eq!(pretty.json(), expected);

        create(&c, path, json!({ "metadata": { "name": format!("m{number}") }, "data": { "k": text } })).await;
    }
}

#[tokio::test]
async fn curl_and_wget_get_indented_json() {
    let client = client().await;

    for path in ["/api/v1/namespaces", "/api/v1/namespaces/default", "/apis", "/version"] {
        for (agent, query, expected) in [
            ("curl/8.0", "", true),
            ("Wget", "", true),
            ("curl/8.0", "?pretty=false", false),
            ("kubectl/v1.36.0", "", false),
            ("kubectl/v1.36.0", "?pretty=1", true),
        ] {
            let response = client.send("GET", &format!("{path}{query}"), &[("user-agent", agent)], "").await;
            assert_eq!(response.body.starts_with(b"{\n"), expected, "{agent} {path}{query}");
        }
    }
}

#[tokio::test]
async fn compressed_responses_vary_by_encoding() {
    let client = client().await;
    let large = json!({ "metadata": { "name": "large" }, "data": { "k": "x".repeat(200_000) } });
    create(&client, CONFIG_MAPS, large).await;

    for path in [CONFIG_MAPS.to_owned(), format!("{CONFIG_MAPS}/large")] {
        let response = client.send("GET", &path, &[("accept-encoding", "gzip")], "").await;
        assert_eq!(response.headers["vary"], "Accept-Encoding");
    }
}

#[tokio::test]
async fn collections_are_deleted_by_selection() {
    let client = client().await;
    for (name, label) in [("a", "x"), ("b", "x"), ("c", "y")] {
        client.create_config_map(name, label).await;
    }

    let deleted = client.send("DELETE", &format!("{CONFIG_MAPS}?labelSelector=l%3Dx"), &[], "").await.json();

    assert_eq!(names(&deleted), ["a", "b"]);
    assert_eq!(names(&client.get(CONFIG_MAPS).await), ["c"]);
}

#[tokio::test]
async fn deleting_a_collection_stops_at_the_limit() {
    let client = client().await;
    for name in ["a", "b", "c"] {
        client.create_config_map(name, "x").await;
    }

    let first = client.send("DELETE", &format!("{CONFIG_MAPS}?limit=2"), &[], "").await.json();
    assert_eq!(names(&first), ["a", "b"]);
    assert_eq!(names(&client.get(CONFIG_MAPS).await), ["c"]);

    client.create_config_map("newer", "x").await;
    let token = first["metadata"]["continue"].as_str().unwrap();
    let rest = client.send("DELETE", &format!("{CONFIG_MAPS}?limit=2&continue={token}"), &[], "").await.json();
    assert_eq!(names(&rest), ["c"]);
    assert_eq!(names(&client.get(CONFIG_MAPS).await), ["newer"]);
}
