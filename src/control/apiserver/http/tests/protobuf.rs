//! Tests of responses to clients that prefer protobuf, as typed Go clients do.

use crate::http::client::{client, names};
use http_body_util::BodyExt as _;
use raftsman_resources::protobuf::{self, CONTENT_TYPE};
use serde_json::{Value, json};

const GO_ACCEPT: (&str, &str) = ("accept", "application/vnd.kubernetes.protobuf,application/json");
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

#[tokio::test]
async fn objects_lists_and_errors_are_served_as_protobuf() {
    let c = client().await;
    c.create_config_map("a", "x").await;
    let path = format!("{CONFIG_MAPS}/a");
    let got = c.send("GET", &path, &[GO_ACCEPT], "").await;
    assert_eq!((got.code, &got.headers["content-type"]), (200, &CONTENT_TYPE.parse().unwrap()));
    let decoded = protobuf::decode(&got.body).unwrap();
    assert_eq!(decoded, c.get(&path).await);

    let list = protobuf::decode(&c.send("GET", CONFIG_MAPS, &[GO_ACCEPT], "").await.body).unwrap();
    assert_eq!((list["kind"].as_str(), names(&list).contains(&"a")), (Some("ConfigMapList"), true));
    assert_eq!(list["metadata"]["resourceVersion"], c.get(CONFIG_MAPS).await["metadata"]["resourceVersion"]);

    let missing = c.send("GET", &format!("{CONFIG_MAPS}/none"), &[GO_ACCEPT], "").await;
    assert_eq!((missing.code, &missing.headers["content-type"]), (404, &CONTENT_TYPE.parse().unwrap()));
    let status = protobuf::decode(&missing.body).unwrap();
    assert_eq!((&status["kind"], &status["reason"]), (&json!("Status"), &json!("NotFound")));
    // A client that does not ask for protobuf gets JSON.
    assert_eq!(c.send("GET", &format!("{CONFIG_MAPS}/none"), &[], "").await.json()["reason"], "NotFound");
}

#[tokio::test]
async fn partial_metadata_is_served_as_protobuf_and_tables_as_json() {
    let c = client().await;
    c.create_config_map("a", "x").await;
    let accept = |form: &str| {
        format!("{CONTENT_TYPE};as={form};g=meta.k8s.io;v=v1,application/json;as={form};g=meta.k8s.io;v=v1")
    };
    let got = c.send("GET", CONFIG_MAPS, &[("accept", &accept("PartialObjectMetadataList"))], "").await;
    let list = protobuf::decode(&got.body).unwrap();
    assert_eq!((&list["apiVersion"], &list["kind"]), (&json!("meta.k8s.io/v1"), &json!("PartialObjectMetadataList")));
    assert!(names(&list).contains(&"a") && list["items"][0].get("data").is_none());
    let table = c.send("GET", CONFIG_MAPS, &[("accept", &accept("Table"))], "").await;
    assert_eq!(table.json()["kind"], "Table");
}

/// Regression test: these two kinds used to be rejected in protobuf.
#[tokio::test]
async fn every_kind_is_created_from_protobuf() {
    let c = client().await;
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": "v" },
        "spec": { "capacity": { "storage": "1Gi" }, "accessModes": ["ReadWriteOnce"], "hostPath": { "path": "/v" } },
    });
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": { "name": "c" },
        "provisioner": "example.com/none", "reclaimPolicy": "Retain",
    });

    for (path, object) in [("/api/v1/persistentvolumes", volume), ("/apis/storage.k8s.io/v1/storageclasses", class)] {
        let body = protobuf::body(object.to_string().as_bytes()).unwrap();
        let created = c.send("POST", path, &[GO_ACCEPT, ("content-type", CONTENT_TYPE)], body).await;
        let decoded = protobuf::decode(&created.body).unwrap();
        assert_eq!(created.code, 201, "{decoded}");
        assert_eq!(decoded["metadata"]["name"], object["metadata"]["name"]);
    }

    let truncated = c.send("POST", CONFIG_MAPS, &[("content-type", CONTENT_TYPE)], &b"k8s\0\x0a\x7f"[..]).await;
    assert_eq!(truncated.code, 400);
    let message = truncated.json()["message"].as_str().unwrap().to_owned();
    assert!(message.contains("the envelope: the message ends within a field"), "{message}");
}

/// Decodes the watch events in a chunk into their type and JSON object.
fn events(mut chunk: &[u8]) -> Vec<(String, Value)> {
    let mut all = Vec::new();
    while let Some((length, rest)) = chunk.split_first_chunk::<4>() {
        let (event, rest) = rest.split_at(u32::from_be_bytes(*length) as usize);
        // Field 1 is the event type. Field 2 is a `RawExtension`, whose field 1 is the object.
        let (event_type, object) = event[2..].split_at(event[1].into());
        let begin = object.windows(4).position(|bytes| bytes == b"k8s\0").unwrap();
        all.push((String::from_utf8(event_type.to_vec()).unwrap(), protobuf::decode(&object[begin..]).unwrap()));
        chunk = rest;
    }
    all
}

#[tokio::test]
async fn watches_are_served_as_protobuf() {
    let c = client().await;
    c.create_config_map("a", "x").await;
    let query =
        "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true&labelSelector=l";
    let response = c.open("GET", &format!("{CONFIG_MAPS}?{query}"), &[GO_ACCEPT], "").await;
    assert_eq!(response.headers()["content-type"], "application/vnd.kubernetes.protobuf;stream=watch");
    let mut body = response.into_body();
    let mut seen = Vec::new();
    while seen.len() < 3 {
        if seen.len() == 2 {
            c.create_config_map("b", "x").await;
        }
        seen.extend(events(&body.frame().await.unwrap().unwrap().into_data().unwrap()));
    }
    let seen: Vec<(&str, &Value)> =
        seen.iter().map(|(event_type, object)| (event_type.as_str(), &object["metadata"])).collect();
    assert_eq!((seen[0].0, &seen[0].1["name"]), ("ADDED", &json!("a")));
    assert_eq!((seen[1].0, &seen[1].1["annotations"]["k8s.io/initial-events-end"]), ("BOOKMARK", &json!("true")));
    assert_eq!((seen[2].0, &seen[2].1["name"]), ("ADDED", &json!("b")));

    let invalid = c.open("GET", &format!("{CONFIG_MAPS}?watch=1&resourceVersion=x"), &[GO_ACCEPT], "").await;
    assert_eq!((invalid.status().as_u16(), &invalid.headers()["content-type"]), (400, &CONTENT_TYPE.parse().unwrap()));
}
