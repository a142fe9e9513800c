//! Tests of the dashboard and the server features that it depends on.

use crate::auth::{AuthnError, CertificateError, MASTERS, UserInfo};
use crate::config::ApiConfig;
use crate::http::client::{client, client_with_api, request};
use crate::http::test_server::start_server_with;
use crate::write::{Caller, Target, WriteOptions};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http_body_util::BodyExt as _;
use raftsman_state::store::Leadership;
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;

const BROWSER: (&str, &str) = ("accept", "text/html,application/xhtml+xml,*/*;q=0.8");

#[tokio::test]
async fn serves_dashboard_to_browsers_and_paths_to_api_clients() {
    let c = client().await;
    let unauthenticated = async |method: &str, path: &str, headers: &[(&str, &str)]| {
        let response = c
            .handler
            .handle(request(method, path, headers, ""), Err(AuthnError::rejected(CertificateError::Expired)))
            .await;
        let (parts, body) = response.into_parts();
        (parts, body.collect().await.unwrap().to_bytes())
    };

    let (page, text) = unauthenticated("GET", "/", &[BROWSER]).await;
    assert_eq!(
        (page.status.as_u16(), page.headers["content-type"].to_str().unwrap()),
        (200, "text/html; charset=utf-8")
    );
    let policy = page.headers["content-security-policy"].to_str().unwrap();
    assert!(policy.contains("script-src 'self';") && !policy.contains("unsafe"), "{policy}");

    let text = String::from_utf8_lossy(&text).into_owned();
    let script = text.split('"').find(|part| part.starts_with("/dashboard/") && part.ends_with(".js")).unwrap();
    let (script, _) = unauthenticated("GET", script, &[("accept-encoding", "gzip")]).await;
    assert_eq!((script.status.as_u16(), script.headers["content-encoding"].to_str().unwrap()), (200, "gzip"));

    let (head, body) = unauthenticated("HEAD", "/", &[BROWSER]).await;
    assert_eq!((head.headers["content-length"].to_str().unwrap(), body.len()), (&*text.len().to_string(), 0));

    let tag = page.headers["etag"].to_str().unwrap();
    assert_eq!(unauthenticated("GET", "/", &[BROWSER, ("if-none-match", tag)]).await.0.status, 304);

    // Everything else requires authentication.
    assert_eq!(unauthenticated("GET", "/", &[]).await.0.status, 401);
    assert_eq!(unauthenticated("GET", "/dashboard/none.js", &[BROWSER]).await.0.status, 401);
    assert_eq!(c.send("GET", "/dashboard/none.js", &[BROWSER], "").await.code, 404);
    assert_eq!(c.send("POST", "/", &[BROWSER], "").await.code, 405);
    assert!(c.get("/").await["paths"].as_array().unwrap().contains(&json!("/api/v1")));
}

#[tokio::test]
async fn another_sites_page_cannot_use_the_users_certificate() {
    let c = client().await;
    let path = "/api/v1/namespaces/default/configmaps";
    let create = async |site: &str| {
        let body = json!({ "metadata": { "name": site } }).to_string();
        c.send("POST", path, &[("sec-fetch-site", site)], body).await.code
    };
    assert_eq!((create("same-origin").await, create("cross-site").await), (201, 401));
}

#[tokio::test]
async fn websocket_authenticates_with_subprotocol_token() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("sa.key");
    std::fs::write(&key, rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem())
        .unwrap();
    let server = start_server_with(ApiConfig { token_key: Some(key), ..ApiConfig::default() }).await;

    let caller = Caller::system("system:test", "test");
    let options = WriteOptions::default();
    let account = Target::named("", "v1", "serviceaccounts", "default", "").unwrap();
    server.api.create(&caller, &account, json!({ "metadata": { "name": "web" } }), &options).await.unwrap();

    let c = client_with_api(server.api.clone(), Default::default()).await;
    let token_path = "/api/v1/namespaces/default/serviceaccounts/web/token";
    let token = c.send("POST", token_path, &[], r#"{"spec":{}}"#).await.json();
    let token = URL_SAFE_NO_PAD.encode(token["status"]["token"].as_str().unwrap());

    let connect = async |token: &str| {
        let path = "/api/v1/namespaces/default/pods/none/exec?command=x&stdout=1";
        let mut request = format!("wss://{}{path}", server.address).into_client_request().unwrap();
        let protocols = format!("v5.channel.k8s.io, base64url.bearer.authorization.k8s.io.{token}");
        request.headers_mut().insert("sec-websocket-protocol", protocols.parse().unwrap());
        let stream = server.connect(None, b"http/1.1").await;
        tokio_tungstenite::client_async(request, stream).await.unwrap_err().to_string()
    };

    // A valid token without permission gets 403; an invalid token gets 401.
    let valid = connect(&token).await;
    let invalid = connect("bm9uZQ").await;
    assert!(valid.contains("403") && invalid.contains("401"), "{valid}; {invalid}");
}

#[tokio::test(start_paused = true)]
async fn watches_an_operation() {
    let c = client().await;
    let admin = UserInfo::new("admin", [MASTERS.to_owned()]);
    let watch = request("GET", "/raftsman/v1/count?watch=true", &[], "");
    let mut body = c.handler.handle(watch, Ok(admin)).await.into_body();
    let mut next = async || -> Value {
        let frame = body.frame().await.unwrap().unwrap().into_data().unwrap();
        serde_json::from_slice(&frame).unwrap()
    };

    assert_eq!(next().await["count"], 1);

    let start = tokio::time::Instant::now();
    c.store.set_leadership(Leadership { term: 9, leader: None, leading: None });
    assert_eq!(
        (next().await["count"].clone(), start.elapsed().as_millis()),
        (json!(2), 0),
        "a leadership change is reported immediately"
    );
    assert_eq!(
        (next().await["count"].clone(), start.elapsed().as_secs()),
        (json!(3), 2),
        "other changes are found by polling"
    );

    c.handler.shutdown.cancel();
    assert!(body.frame().await.is_none());
}
