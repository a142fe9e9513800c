//! What ends a watch of an operation, and how many a client may hold.

use super::access::{call, create, user_with};
use crate::auth::{AuthnError, UserInfo};
use crate::config::ApiConfig;
use crate::http::HttpResponse;
use crate::http::client::{Client, client, client_with_config, request};
use http_body_util::BodyExt as _;
use raftsman_api::tenant;
use serde_json::{Value, json};

const WATCH: &str = "/raftsman/v1/count?watch=true";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";

async fn allow(c: &Client, name: &str) -> UserInfo {
    user_with(c, name, json!([{ "nonResourceURLs": ["/raftsman/v1/count"], "verbs": ["get"] }])).await
}

async fn watch_as(c: &Client, user: &UserInfo) -> HttpResponse {
    c.handler.handle(request("GET", WATCH, &[], ""), Ok(user.clone())).await
}

async fn has_line(response: &mut HttpResponse) -> bool {
    response.status() == 200 && response.body_mut().frame().await.is_some()
}

#[tokio::test(start_paused = true)]
async fn ends_at_its_timeout() {
    let c = client().await;

    let response = c.send("GET", &format!("{WATCH}&timeoutSeconds=5"), &[], "").await;
    assert_eq!(response.body, "{\"count\":1}\n{\"count\":2}\n{\"count\":3}\n");

    assert_eq!(c.send("GET", &format!("{WATCH}&timeoutSeconds=soon"), &[], "").await.code, 400);
}

#[tokio::test(start_paused = true)]
async fn ends_when_its_user_loses_the_right() {
    let c = client().await;
    let mut watch = watch_as(&c, &allow(&c, "jane").await).await;
    assert!(has_line(&mut watch).await && has_line(&mut watch).await);

    assert_eq!(c.send("DELETE", &format!("{BINDINGS}/jane"), &[], "").await.code, 200);
    assert!(!has_line(&mut watch).await);
}

#[tokio::test(start_paused = true)]
async fn ends_when_its_token_is_no_longer_accepted() {
    let directory = tempfile::tempdir().unwrap();
    let key = directory.path().join("sa.key");
    std::fs::write(&key, rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem())
        .unwrap();
    let c = client_with_config(ApiConfig { token_key: Some(key), ..ApiConfig::default() }).await;

    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    create(&c, accounts, json!({ "metadata": { "name": "web" } })).await;
    allow(&c, "system:serviceaccount:default:web").await;
    let token = c.send("POST", &format!("{accounts}/web/token"), &[], r#"{"spec":{}}"#).await.json();
    let bearer = format!("Bearer {}", token["status"]["token"].as_str().unwrap());

    let with_token = request("GET", WATCH, &[("authorization", bearer.as_str())], "");
    let mut watch = c.handler.handle(with_token, Err(AuthnError::NoCredentials)).await;
    assert!(has_line(&mut watch).await && has_line(&mut watch).await);

    assert_eq!(c.send("DELETE", &format!("{accounts}/web"), &[], "").await.code, 200);
    assert!(!has_line(&mut watch).await);
}

#[tokio::test]
async fn counts_against_its_tenant_or_its_user() {
    let c = client().await;
    let namespace = json!({ "metadata": { "name": "shop", "labels": { tenant::LABEL: "true" } } });
    create(&c, "/api/v1/namespaces", namespace).await;

    for (name, owner) in [("system:serviceaccount:shop:web", "tenant shop"), ("jane", "user jane")] {
        let user = allow(&c, name).await;
        let mut held = Vec::new();
        for _ in 0..256 {
            held.push(watch_as(&c, &user).await);
        }
        assert!(held.iter().all(|watch| watch.status() == 200), "{owner}");

        let (code, message) = call(&c, &user, "GET", WATCH, Value::Null).await;
        assert!(code == 429 && message.contains(owner), "{code} {message}");

        held.pop();
        assert_eq!(watch_as(&c, &user).await.status(), 200, "{owner}");
    }
}
