use super::client::{JoinError, MasterClient};
use super::prepare::{JoinOptions, prepare};
use super::token::JoinToken;
use http::Method;
use raftsman_client::connect::fake::{FakeCluster, FakeResponse};
use raftsman_config::{HostConfig, JoinResponse, MasterAddress, Role};
use std::os::unix::fs::PermissionsExt as _;

#[test]
fn rejects_truncated_token() {
    let pin = "0".repeat(64);
    let whole = format!(" abc123.s3cret.{pin}\n");
    assert_eq!(JoinToken::parse(&whole).unwrap(), JoinToken { bearer: "abc123.s3cret".into(), pin: pin.clone() });
    for broken in ["", "abc123.s3cret", "abc123.s3cret.00", &format!("abc123..{pin}"), &format!("a b.c.{pin}")] {
        assert!(JoinToken::parse(broken).unwrap_err().to_string().contains("cut off"), "{broken}");
    }
}

fn options(dir: &std::path::Path, token: &str) -> JoinOptions {
    JoinOptions {
        second_address: None,
        join: None,
        token: Some(token.to_owned()),
        name: Some("m4".to_owned()),
        address: None,
        data_dir: dir.to_owned(),
        node: false,
        learner: false,
        tiebreaker: false,
    }
}

fn joined() -> JoinResponse {
    JoinResponse {
        trusted_cas: "CA".into(),
        tenants_by_default: false,
        store_quota: None,
        alerts: Vec::new(),
        logs: None,
        cluster: "c".into(),
        cluster_id: "c-1".into(),
        certificate: "CERTIFICATE".into(),
        masters: vec![MasterAddress { name: "m4".into(), id: 4, address: "127.0.0.1".parse().unwrap() }],
        vip: None,
        ports: Default::default(),
        network: Default::default(),
        authentication: None,
        audit: None,
        scheduler: None,
        backup: None,
        encryption: Default::default(),
        timing: Default::default(),
    }
}

fn version(git_version: &str) -> FakeResponse {
    FakeResponse::Json(200, serde_json::json!({ "gitVersion": git_version }).to_string())
}

#[tokio::test]
async fn a_master_that_is_too_old_gets_no_token_and_nothing_is_written() {
    let fake = FakeCluster::new();
    let ca_pem = fake.ca_pem();
    let server = fake
        .server(move |line| match line {
            "GET /raftsman/v1/ca" => FakeResponse::Json(200, serde_json::json!({ "certificate": ca_pem }).to_string()),
            _ => version("v1.36.0+raftsman.0.1.0"),
        })
        .await;

    let dir = tempfile::tempdir().unwrap();
    let address = server.address.to_string();
    let options = options(dir.path(), &format!("abc123.s3cret.{}", fake.pin()));

    let error = prepare(&options, &address, None).await.unwrap_err().to_string();
    assert!(error.starts_with(&format!("the master at {address} runs a release older than")), "{error}");
    assert_eq!(*server.requests.lock().unwrap(), ["GET /raftsman/v1/ca", "GET /version"]);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn a_host_joins_once_with_its_own_key() {
    let fake = FakeCluster::new();
    let ca_pem = fake.ca_pem();
    let pin = fake.pin();
    let response = serde_json::to_string(&joined()).unwrap();
    let server = fake
        .server(move |line| match line {
            "GET /raftsman/v1/ca" => FakeResponse::Json(200, serde_json::json!({ "certificate": ca_pem }).to_string()),
            "GET /version" => version(raftsman_api::version::GIT_VERSION),
            "POST /raftsman/v1/join" => FakeResponse::Json(200, response.clone()),
            _ => FakeResponse::Disconnect,
        })
        .await;

    let dir = tempfile::tempdir().unwrap();
    let address = server.address.to_string();
    let options = options(dir.path(), &format!("abc123.s3cret.{pin}"));

    let file = prepare(&options, &address, None).await.unwrap();
    let config: HostConfig = serde_yaml::from_str(&std::fs::read_to_string(&file).unwrap()).unwrap();
    assert_eq!(config.validate(), Vec::<String>::new());
    assert!(config.joined && config.has_role(Role::Master) && config.own_master().unwrap().id == 4);
    let mode = |name: &str| std::fs::metadata(dir.path().join("pki").join(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode("host.key"), mode("host.crt")), (0o600, 0o644));

    // A second start sends no request.
    let request_count = server.requests.lock().unwrap().len();
    assert_eq!(prepare(&options, &address, None).await.unwrap(), file);
    assert_eq!(server.requests.lock().unwrap().len(), request_count);
}

#[tokio::test]
async fn does_not_send_token_on_ca_mismatch() {
    let fake = FakeCluster::new();
    let ca_pem = fake.ca_pem();
    let server =
        fake.server(move |_| FakeResponse::Json(200, serde_json::json!({ "certificate": ca_pem }).to_string())).await;
    let dir = tempfile::tempdir().unwrap();
    let options = options(dir.path(), &format!("abc123.s3cret.{}", "0".repeat(64)));
    let error = prepare(&options, &server.address.to_string(), None).await.unwrap_err().to_string();
    assert!(error.contains("another cluster"), "{error}");
    assert_eq!(*server.requests.lock().unwrap(), ["GET /raftsman/v1/ca"]);
    assert!(!dir.path().join("config.yaml").exists());
}

#[tokio::test]
async fn rejection_is_one_line_and_leaves_only_the_key() {
    let fake = FakeCluster::new();
    let ca_pem = fake.ca_pem();
    let pin = fake.pin();
    let server = fake
        .server(move |line| match line {
            "GET /raftsman/v1/ca" => FakeResponse::Json(200, serde_json::json!({ "certificate": ca_pem }).to_string()),
            "GET /version" => version(raftsman_api::version::GIT_VERSION),
            _ => FakeResponse::Json(
                401,
                r#"{"kind":"Status","code":401,"message":"the token was used already, by m9"}"#.into(),
            ),
        })
        .await;

    let dir = tempfile::tempdir().unwrap();
    let options = options(dir.path(), &format!("abc123.s3cret.{pin}"));

    let error = format!("{:#}", prepare(&options, &server.address.to_string(), None).await.unwrap_err());
    assert_eq!(error, "the token was used already, by m9");
    assert!(dir.path().join("pki/host.key").exists() && !dir.path().join("config.yaml").exists());
}

#[tokio::test]
async fn retries_only_transient_errors() {
    let fake = FakeCluster::new();
    for (code, retryable) in [(408, true), (429, true), (503, true), (403, false)] {
        let server = fake.server(move |_| FakeResponse::Json(code, "{}".into())).await;
        let master = MasterClient::unverified(&server.address.to_string()).unwrap();
        let response = master.request_json::<serde_json::Value>(Method::GET, "/raftsman/v1/ca", None, &()).await;
        assert_eq!(matches!(response, Err(JoinError::Retryable(_))), retryable, "{code}: {response:?}");
    }
}

#[tokio::test]
async fn a_ca_that_the_token_does_not_cover_is_not_trusted() {
    let fake = FakeCluster::new();
    let other = FakeCluster::new();
    let response = serde_json::json!({ "certificate": format!("{}{}", other.ca_pem(), fake.ca_pem()) }).to_string();
    let server = fake.server(move |_| FakeResponse::Json(200, response.clone())).await;
    let dir = tempfile::tempdir().unwrap();
    let options = options(dir.path(), &format!("abc123.s3cret.{}", other.pin()));
    let error = prepare(&options, &server.address.to_string(), None).await.unwrap_err();
    assert!(error.to_string().contains("does not cover"), "{error}");
    assert_eq!(*server.requests.lock().unwrap(), ["GET /raftsman/v1/ca"], "the token must not be sent");
}
