//! Clients that send CBOR and ask for it.
#![allow(clippy::unwrap_used)]

use super::client::{Client, client, names};
use crate::cbor::{self, CONTENT_TYPE};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};

const TAKES: (&str, &str) = ("accept", "application/json;q=0.9,application/cbor;q=1");
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

impl Client {
    async fn in_cbor(&self, method: &str, path: &str, content_type: &str, sent: Option<Value>) -> (u16, Value) {
        let body = sent.map(|sent| cbor::body(sent.to_string().as_bytes())).unwrap_or_default();
        let got = self.send(method, path, &[TAKES, ("content-type", content_type)], body).await;
        assert_eq!(got.headers["content-type"], CONTENT_TYPE, "{method} {path}");
        assert!(got.body.starts_with(&[0xd9, 0xd9, 0xf7]));
        (got.code, cbor::decode(&got.body).unwrap())
    }
}

#[tokio::test]
async fn every_verb_takes_and_gives_cbor() {
    let c = client().await;
    let path = format!("{SECRETS}/s");
    let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "s" }, "data": { "a": "/wA=" } });
    let (code, mut made) = c.in_cbor("POST", SECRETS, CONTENT_TYPE, Some(secret.clone())).await;
    assert_eq!((code, &made["data"]), (201, &secret["data"]));
    assert_eq!(made, c.get(&path).await);
    made["data"]["b"] = "AQ==".into();
    assert_eq!(c.in_cbor("PUT", &path, CONTENT_TYPE, Some(made)).await.0, 200);
    let patch = json!({ "data": { "c": "Ag==" } });
    assert_eq!(c.in_cbor("PATCH", &path, "application/strategic-merge-patch+cbor", Some(patch)).await.0, 200);
    let mut applied = secret;
    applied["data"]["a"] = "Aw==".into();
    let apply = async |query: &str| {
        let path = format!("{path}?fieldManager=m{query}");
        c.in_cbor("PATCH", &path, "application/apply-patch+cbor", Some(applied.clone())).await
    };
    assert_eq!(apply("").await.1["reason"], "Conflict");
    assert_eq!(apply("&force=true").await.1["data"], json!({ "a": "Aw==", "b": "AQ==", "c": "Ag==" }));
    assert_eq!(c.in_cbor("GET", SECRETS, CONTENT_TYPE, None).await.1, c.get(SECRETS).await);
    let other = json!({ "kind": "DeleteOptions", "preconditions": { "uid": "other" } });
    assert_eq!(c.in_cbor("DELETE", &path, CONTENT_TYPE, Some(other)).await.0, 409);
    assert_eq!(c.in_cbor("DELETE", &path, CONTENT_TYPE, None).await.1["status"], "Success");
    assert_eq!(c.in_cbor("GET", &path, CONTENT_TYPE, None).await.1["reason"], "NotFound");

    let cut = c.send("POST", SECRETS, &[("content-type", CONTENT_TYPE)], &b"\xa1\x41a"[..]).await;
    assert_eq!(cut.code, 400);
    assert!(cut.json()["message"].as_str().unwrap().contains("at byte 3"), "{}", cut.json());
}

#[tokio::test]
async fn long_lists_and_metadata_are_given_in_cbor_and_tables_are_json() {
    let c = client().await;
    for name in ["a", "b", "c"] {
        let map = json!({ "metadata": { "name": name }, "data": { "k": "x".repeat(50_000) } });
        assert_eq!(c.in_cbor("POST", MAPS, CONTENT_TYPE, Some(map)).await.0, 201);
    }
    assert_eq!(c.in_cbor("GET", MAPS, CONTENT_TYPE, None).await.1, c.get(MAPS).await);
    let accept = |form: &str| {
        format!("{CONTENT_TYPE};as={form};g=meta.k8s.io;v=v1,application/json;as={form};g=meta.k8s.io;v=v1")
    };
    let got = c.send("GET", MAPS, &[("accept", &accept("PartialObjectMetadataList"))], "").await;
    let list = cbor::decode(&got.body).unwrap();
    assert_eq!(list["kind"], "PartialObjectMetadataList");
    assert!(names(&list).contains(&"a") && list["items"][0].get("data").is_none());
    assert_eq!(c.send("GET", MAPS, &[("accept", &accept("Table"))], "").await.json()["kind"], "Table");
}

#[tokio::test]
async fn watches_are_sequences_of_cbor() {
    let c = client().await;
    let query = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&labelSelector=l";
    let answer = c.open("GET", &format!("{MAPS}?{query}"), &[TAKES], "").await;
    assert_eq!(answer.headers()["content-type"], "application/cbor-seq");
    let mut body = answer.into_body();
    let mut next = async || cbor::decode(&body.frame().await.unwrap().unwrap().into_data().unwrap()).unwrap();
    assert_eq!(next().await["type"], "BOOKMARK");
    c.config_map("a", "x").await;
    assert_eq!(next().await, json!({ "type": "ADDED", "object": c.get(&format!("{MAPS}/a")).await }));
}
