//! Open requests end when their credentials are revoked.

use super::access::{CORE, create, put};
use crate::auth::{MASTERS, UserInfo};
use crate::http::Body;
use crate::http::client::{Client, client, request, revision};
use crate::http::test_server::start_server;
use futures::StreamExt as _;
use http_body_util::BodyExt as _;
use raftsman_pki::{MEMBER_RECORDS, REVOCATIONS};
use serde_json::json;

/// Opens a watch, and checks that it delivers.
async fn open_watch(c: &Client, user: UserInfo) -> Body {
    let first = create(c, &format!("{CORE}/configmaps"), json!({ "metadata": { "generateName": "first" } })).await;
    let path = format!("{CORE}/configmaps?watch=1&resourceVersion={}", revision(&first));
    let mut body = c.handler.handle(request("GET", &path, &[], ""), Ok(user)).await.into_body();

    assert!(delivers_next_event(c, &mut body).await);
    body
}

/// `false` if the watch is aborted instead.
async fn delivers_next_event(c: &Client, body: &mut Body) -> bool {
    create(c, &format!("{CORE}/configmaps"), json!({ "metadata": { "generateName": "next" } })).await;

    body.frame().await.unwrap().is_ok()
}

#[tokio::test]
async fn only_grants_and_federation_members_lose_their_watches_with_their_account() {
    for (namespace, goes_on) in [("raftsman-access", false), ("raftsman-member-east", false), ("shop", true)] {
        let c = client().await;
        let accounts = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
        create(&c, "/api/v1/namespaces", json!({ "metadata": { "name": namespace } })).await;
        let account = create(&c, &accounts, json!({ "metadata": { "name": "a" } })).await;

        let mut user = UserInfo::new(format!("system:serviceaccount:{namespace}:a"), [MASTERS.to_owned()]);
        user.uid = account["metadata"]["uid"].as_str().unwrap().to_owned();
        let mut body = open_watch(&c, user).await;

        create(&c, &accounts, json!({ "metadata": { "name": "other" } })).await;
        assert!(delivers_next_event(&c, &mut body).await, "{namespace}");

        // A new grant, and a member that joins again, get a new account of the same name.
        c.send("DELETE", &format!("{accounts}/a"), &[], "").await;
        create(&c, &accounts, json!({ "metadata": { "name": "a" } })).await;
        assert_eq!(delivers_next_event(&c, &mut body).await, goes_on, "{namespace}");
    }
}

#[tokio::test]
async fn an_idle_watch_ends_with_each_role_that_its_host_had() {
    let c = client().await;
    let host = UserInfo::new("system:node:h", ["raftsman:masters", "system:nodes", MASTERS].map(str::to_owned));

    let mut as_both = open_watch(&c, host.clone()).await;
    put(&*c.store, MEMBER_RECORDS, "4", json!({ "name": "h", "wants": "gone" })).await;
    assert!(as_both.frame().await.unwrap().is_err());

    let mut as_node = open_watch(&c, host).await;
    put(&*c.store, REVOCATIONS, "node.other", json!({ "issuedUntil": 1 })).await;
    assert!(delivers_next_event(&c, &mut as_node).await);

    put(&*c.store, REVOCATIONS, "node.h", json!({ "issuedUntil": 1 })).await;
    assert!(as_node.frame().await.unwrap().is_err());
}

#[tokio::test]
async fn an_upgraded_connection_fails_when_its_node_is_revoked() {
    let server = start_server().await;
    let certificate = server.ca.sign("system:node:n1", "system:nodes", &[]);
    let stream = server.connect(Some(certificate), b"http/1.1").await;
    let url = format!("wss://{}/api/v1/pods?watch=1&fieldSelector=spec.nodeName%3Dn1", server.address);
    let (mut socket, _) = tokio_tungstenite::client_async(url, stream).await.unwrap();

    put(&**server.api.store(), REVOCATIONS, "node.n1", json!({ "issuedUntil": 1_700_000_000_000_i64 })).await;

    assert!(socket.next().await.unwrap().is_err(), "a close frame would look like the watch's normal end");
}
