//! Tests of CBOR request and response bodies.

use crate::http::client::{Client, client, names};
use http_body_util::BodyExt as _;
use raftsman_resources::cbor::{self, CONTENT_TYPE};
use serde_json::{Value, json};

const ACCEPT_CBOR: (&str, &str) = ("accept", "application/json;q=0.9,application/cbor;q=1");
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

impl Client {
    async fn send_cbor(&self, method: &str, path: &str, content_type: &str, sent: Option<Value>) -> (u16, Value) {
        let body = sent.map(|sent| cbor::body(sent.to_string().as_bytes())).unwrap_or_default();
        let response = self.send(method, path, &[ACCEPT_CBOR, ("content-type", content_type)], body).await;
        assert_eq!(response.headers["content-type"], CONTENT_TYPE, "{method} {path}");
        assert!(response.body.starts_with(&[0xd9, 0xd9, 0xf7]));
        (response.code, cbor::decode(&response.body).unwrap())
    }
}

#[tokio::test]
async fn every_verb_accepts_and_returns_cbor() {
    let c = client().await;
    let path = format!("{SECRETS}/s");
    let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "s" }, "data": { "a": "/wA=" } });

    let (code, mut created) = c.send_cbor("POST", SECRETS, CONTENT_TYPE, Some(secret.clone())).await;
    assert_eq!((code, &created["data"]), (201, &secret["data"]));
    assert_eq!(created, c.get(&path).await);

    created["data"]["b"] = "AQ==".into();
    assert_eq!(c.send_cbor("PUT", &path, CONTENT_TYPE, Some(created)).await.0, 200);

    let patch = json!({ "data": { "c": "Ag==" } });
    assert_eq!(c.send_cbor("PATCH", &path, "application/strategic-merge-patch+cbor", Some(patch)).await.0, 200);

    let mut applied = secret;
    applied["data"]["a"] = "Aw==".into();
    let apply = async |query: &str| {
        let path = format!("{path}?fieldManager=m{query}");
        c.send_cbor("PATCH", &path, "application/apply-patch+cbor", Some(applied.clone())).await
    };
    assert_eq!(apply("").await.1["reason"], "Conflict");
    assert_eq!(apply("&force=true").await.1["data"], json!({ "a": "Aw==", "b": "AQ==", "c": "Ag==" }));

    assert_eq!(c.send_cbor("GET", SECRETS, CONTENT_TYPE, None).await.1, c.get(SECRETS).await);

    let other = json!({ "kind": "DeleteOptions", "preconditions": { "uid": "other" } });
    assert_eq!(c.send_cbor("DELETE", &path, CONTENT_TYPE, Some(other)).await.0, 409);
    assert_eq!(c.send_cbor("DELETE", &path, CONTENT_TYPE, None).await.1["status"], "Success");
    assert_eq!(c.send_cbor("GET", &path, CONTENT_TYPE, None).await.1["reason"], "NotFound");

    let truncated = c.send("POST", SECRETS, &[("content-type", CONTENT_TYPE)], &b"\xa1\x41a"[..]).await;
    assert_eq!(truncated.code, 400);
    assert!(truncated.json()["message"].as_str().unwrap().contains("at byte 3"), "{}", truncated.json());
}

#[tokio::test]
async fn lists_and_metadata_use_cbor_but_tables_use_json() {
    let c = client().await;
    for name in ["a", "b", "c"] {
        let map = json!({ "metadata": { "name": name }, "data": { "k": "x".repeat(50_000) } });
        assert_eq!(c.send_cbor("POST", CONFIG_MAPS, CONTENT_TYPE, Some(map)).await.0, 201);
    }

    assert_eq!(c.send_cbor("GET", CONFIG_MAPS, CONTENT_TYPE, None).await.1, c.get(CONFIG_MAPS).await);

    let accept = |form: &str| {
        format!("{CONTENT_TYPE};as={form};g=meta.k8s.io;v=v1,application/json;as={form};g=meta.k8s.io;v=v1")
    };
    let response = c.send("GET", CONFIG_MAPS, &[("accept", &accept("PartialObjectMetadataList"))], "").await;
    let list = cbor::decode(&response.body).unwrap();
    assert_eq!(list["kind"], "PartialObjectMetadataList");
    assert!(names(&list).contains(&"a") && list["items"][0].get("data").is_none());
    assert_eq!(c.send("GET", CONFIG_MAPS, &[("accept", &accept("Table"))], "").await.json()["kind"], "Table");
}

#[tokio::test]
async fn watches_are_sequences_of_cbor() {
    let c = client().await;
    let query = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&labelSelector=l";
    let response = c.open("GET", &format!("{CONFIG_MAPS}?{query}"), &[ACCEPT_CBOR], "").await;
    assert_eq!(response.headers()["content-type"], "application/cbor-seq");
    let mut body = response.into_body();
    let mut next = async || cbor::decode(&body.frame().await.unwrap().unwrap().into_data().unwrap()).unwrap();
    assert_eq!(next().await["type"], "BOOKMARK");
    c.create_config_map("a", "x").await;
    assert_eq!(next().await, json!({ "type": "ADDED", "object": c.get(&format!("{CONFIG_MAPS}/a")).await }));
}
