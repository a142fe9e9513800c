//! HTTP-level tests of the built-in admission plugins for PriorityClasses and CertificateSigningRequests.

use super::access::{call, create, user_with};
use super::round_trips::Seed;
use crate::http::client::client;
use raftsman_apimachinery::value::At;
use serde_json::json;

const PRIORITY_CLASSES: &str = "/apis/scheduling.k8s.io/v1/priorityclasses";

#[tokio::test]
async fn only_one_priority_class_is_the_default() {
    let client = client().await;

    for (name, code) in [("first", 201), ("second", 403)] {
        let class = json!({ "metadata": { "name": name }, "globalDefault": true });
        assert_eq!(client.send("POST", PRIORITY_CLASSES, &[], class.to_string()).await.code, code, "{name}");
    }
}

#[tokio::test]
async fn a_system_priority_class_cannot_be_deleted() {
    let client = client().await;

    let response = client.send("DELETE", &format!("{PRIORITY_CLASSES}/system-node-critical"), &[], "").await;
    assert_eq!(response.code, 403);
}

#[tokio::test]
async fn only_a_signer_changes_the_conditions_of_a_request() {
    let client = client().await;
    let seeds = Seed::all();
    let seed = seeds.iter().find(|seed| seed.object.text("kind") == "CertificateSigningRequest").unwrap();
    let request = create(&client, &seed.collection, seed.object.clone()).await;

    let path = format!("{}/{}/status", seed.collection, request.text("metadata.name"));
    let patch = json!({ "status": { "conditions": [{ "type": "Queued", "status": "True" }] } });

    for (verb, code) in [("approve", 403), ("sign", 200)] {
        let rules = json!([
            { "verbs": ["patch"], "apiGroups": ["certificates.k8s.io"], "resources": ["certificatesigningrequests/status"] },
            { "verbs": [verb], "apiGroups": ["certificates.k8s.io"], "resources": ["signers"] },
        ]);
        let user = user_with(&client, verb, rules).await;

        assert_eq!(call(&client, &user, "PATCH", &path, patch.clone()).await.0, code, "{verb}");
    }
}
