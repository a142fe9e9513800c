use super::fake::{FakeCluster, FakeResponse};
use super::*;
use crate::kubeconfig::Target;
use http::Method;
use serde_json::json;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

fn ok(text: &str) -> impl Fn(&str) -> FakeResponse + Send + Sync + 'static {
    let text = json!({ "from": text }).to_string();
    move |_| FakeResponse::Json(200, text.clone())
}

/// Returns an address with no listener.
async fn closed_address() -> std::net::SocketAddr {
    tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap()
}

#[tokio::test]
async fn fails_over_from_dead_master() {
    let fake = FakeCluster::new();
    let second = fake.server(ok("second")).await;
    let cluster = fake.cluster(&[closed_address().await, second.address]).await;
    let created = cluster.write(Method::POST, "/api/v1/namespaces", "application/json", &json!({})).await.unwrap();
    assert_eq!(created["from"], "second");
    assert_eq!(cluster.read("/version").await.unwrap()["from"], "second");
    assert_eq!(second.requests.lock().unwrap().len(), 2);
}

#[tokio::test]
async fn retries_unanswered_read_but_not_create() {
    let fake = FakeCluster::new();
    let first = fake.server(|_| FakeResponse::Disconnect).await;
    let second = fake.server(ok("second")).await;
    let cluster = fake.cluster(&[first.address, second.address]).await;
    assert_eq!(cluster.read("/version").await.unwrap()["from"], "second");

    let cluster = fake.cluster(&[first.address, second.address]).await;
    let error = cluster.write(Method::POST, "/api/v1/pods", "application/json", &json!({})).await.unwrap_err();
    assert!(matches!(error, ClientError::Connect(ConnectError::OutcomeUnknown { .. })), "{error}");
    assert!(error.to_string().contains("may or may not have been applied"), "{error}");
    let posts = |server: &super::fake::Server| {
        server.requests.lock().unwrap().iter().filter(|line| line.starts_with("POST")).count()
    };
    assert_eq!((posts(&first), posts(&second)), (1, 0));
    // The next request goes straight to the other master.
    assert_eq!(cluster.read("/version").await.unwrap()["from"], "second");
}

#[tokio::test]
async fn fails_over_on_503_but_not_on_404() {
    let fake = FakeCluster::new();
    let status = |code: u16, reason: &str| {
        json!({"kind": "Status", "code": code, "reason": reason, "message": "no"}).to_string()
    };
    let unready = status(503, "ServiceUnavailable");
    let not_found = status(404, "NotFound");
    let first = fake.server(move |_| FakeResponse::Json(503, unready.clone())).await;
    let second = fake.server(move |_| FakeResponse::Json(404, not_found.clone())).await;
    let cluster = fake.cluster(&[first.address, second.address]).await;

    let error = cluster.read("/api/v1/pods").await.unwrap_err();
    assert_eq!((error.code(), error.reason()), (Some(404), "NotFound"));
    assert_eq!(error.to_string(), "Error from server (NotFound): no");
}

#[tokio::test]
async fn unreachable_error_lists_every_master() {
    let fake = FakeCluster::new();
    let a = closed_address().await;
    let b = closed_address().await;
    let error = fake.cluster(&[a, b]).await.read("/version").await.unwrap_err().to_string();
    assert!(error.contains(&a.to_string()) && error.contains(&b.to_string()), "{error}");
    assert!(error.contains("refused") && error.contains("raftsman up"), "{error}");
}

#[tokio::test]
async fn stream_fails_when_master_dies_or_stops_responding() {
    let fake = FakeCluster::new();
    let first = fake.server(|_| FakeResponse::Truncated("a\nb".to_owned())).await;
    let second = fake.server(ok("second")).await;
    let cluster = fake.cluster(&[first.address, second.address]).await;
    let mut lines = cluster.lines("/watch", "*/*").await.unwrap();
    assert_eq!(lines.next().await.unwrap().unwrap(), "a\n");
    assert!(lines.next().await.unwrap_err().to_string().contains(&first.address.to_string()));
    assert_eq!(cluster.read("/version").await.unwrap()["from"], "second");

    // The connection stays open, but the master responds to no other request.
    let silent =
        fake.server(|line| {
            if line.contains("/watch") { FakeResponse::Stream("a\n".to_owned()) } else { FakeResponse::Disconnect }
        })
        .await;
    let cluster = fake.cluster(&[silent.address, second.address]).await;
    let mut lines = cluster.lines("/watch", "*/*").await.unwrap();
    assert_eq!(lines.next().await.unwrap().unwrap(), "a\n");
    assert!(lines.next().await.unwrap_err().to_string().contains("stopped responding"));
}

#[tokio::test]
async fn stream_fails_when_address_moves_to_another_master() {
    let fake = FakeCluster::new();
    let moved = fake
        .server(|line| {
            if line.contains("/watch") {
                return FakeResponse::FromMaster("m1", Box::new(FakeResponse::Stream("a\n".to_owned())));
            }
            FakeResponse::FromMaster("m2", Box::new(FakeResponse::Json(200, "{}".to_owned())))
        })
        .await;
    let cluster = fake.cluster(&[moved.address]).await;

    let mut lines = cluster.lines("/watch", "*/*").await.unwrap();
    assert_eq!(lines.next().await.unwrap().unwrap(), "a\n");
    assert!(lines.next().await.unwrap_err().to_string().contains("stopped responding"));
}

/// A handler that closes the connection without responding.
fn drop_response() -> impl Fn(&str) -> FakeResponse + Send + Sync + 'static {
    |_| FakeResponse::Disconnect
}

#[tokio::test]
async fn retried_delete_treats_not_found_as_success() {
    let fake = FakeCluster::new();
    let missing = json!({"kind": "Status", "code": 404, "reason": "NotFound", "message": "no"}).to_string();
    let first = fake.server(drop_response()).await;
    let second = fake.server(move |_| FakeResponse::Json(404, missing.clone())).await;
    let delete = async |cluster: &Cluster| {
        cluster.write(Method::DELETE, "/api/v1/namespaces/default/pods/a", "application/json", &json!({})).await
    };

    let done = delete(&fake.cluster(&[first.address, second.address]).await).await.unwrap();
    assert_eq!(done["status"], "Success");

    // The first master never received the request, so the 404 is genuine.
    let never = delete(&fake.cluster(&[closed_address().await, second.address]).await).await.unwrap_err();
    assert_eq!(never.code(), Some(404));
}

#[tokio::test]
async fn retried_delete_succeeds_if_name_has_new_uid() {
    let fake = FakeCluster::new();
    let first = fake.server(drop_response()).await;
    let second = fake
        .server(|line| {
            let conflict = json!({"kind": "Status", "code": 409, "reason": "Conflict", "message": "no"});
            let successor = json!({"metadata": {"name": "a", "uid": "new"}});
            if line.starts_with("GET") {
                FakeResponse::Json(200, successor.to_string())
            } else {
                FakeResponse::Json(409, conflict.to_string())
            }
        })
        .await;
    let cluster = fake.cluster(&[first.address, second.address]).await;
    let delete = async |uid: &str| {
        let body = json!({"preconditions": {"uid": uid}});
        cluster.masters().avoid(1);
        cluster.write(Method::DELETE, "/api/v1/namespaces/default/pods/a", "application/json", &body).await
    };

    assert_eq!(delete("old").await.unwrap()["status"], "Success");

    // The object still exists, so the conflict had another cause.
    let error = delete("new").await.unwrap_err();
    assert!(matches!(error, ClientError::Connect(ConnectError::OutcomeUnknown { .. })), "{error}");
}

#[tokio::test]
async fn retried_update_succeeds_only_on_conflict_with_own_write() {
    let fake = FakeCluster::new();
    let first = fake.server(drop_response()).await;
    let second = fake
        .server(|line| {
            let conflict = json!({"kind": "Status", "code": 409, "reason": "Conflict", "message": "no"});
            let object = json!({"metadata": {"name": "a", "resourceVersion": "9"}, "data": {"k": "ours"}});
            if line.starts_with("GET") {
                FakeResponse::Json(200, object.to_string())
            } else {
                FakeResponse::Json(409, conflict.to_string())
            }
        })
        .await;

    let put = async |servers: &[std::net::SocketAddr], value: &str| {
        let body = json!({"metadata": {"name": "a", "resourceVersion": "5"}, "data": {"k": value}});
        let cluster = fake.cluster(servers).await;
        cluster.write(Method::PUT, "/api/v1/namespaces/default/configmaps/a", "application/json", &body).await
    };
    let both = [first.address, second.address];

    assert_eq!(put(&both, "ours").await.unwrap()["metadata"]["resourceVersion"], "9");

    let error = put(&both, "another").await.unwrap_err();
    assert!(matches!(error, ClientError::Connect(ConnectError::OutcomeUnknown { .. })), "{error}");

    let error = put(&[second.address], "ours").await.unwrap_err();
    assert_eq!(error.code(), Some(409), "a conflict on the first attempt is returned as is");
}

#[tokio::test]
async fn honors_request_timeout() {
    let fake = FakeCluster::new();
    for response in [FakeResponse::Stream(String::new()), FakeResponse::Stream("{".to_owned())] {
        let server = fake.server(move |_| response.clone()).await;
        let target = Target { request_timeout: Some(Duration::from_millis(200)), ..fake.target(&[server.address]) };
        let cluster = Cluster::open(&target).await.unwrap();
        let read = tokio::time::timeout(Duration::from_secs(5), cluster.read("/version")).await.unwrap();
        assert!(read.unwrap_err().to_string().contains("--request-timeout"));
    }
}

#[tokio::test]
async fn unanswered_write_has_unknown_outcome() {
    let fake = FakeCluster::new();
    let first = fake.server(drop_response()).await;
    let unready = json!({"kind": "Status", "code": 503, "reason": "ServiceUnavailable", "message": "no"}).to_string();
    let second = fake.server(move |_| FakeResponse::Json(503, unready.clone())).await;
    let half = fake.server(|_| FakeResponse::Truncated("{".to_owned())).await;
    for servers in [vec![first.address], vec![first.address, second.address], vec![half.address]] {
        let cluster = fake.cluster(&servers).await;
        let error = cluster.write(Method::PUT, "/api/v1/nodes/a", "application/json", &json!({})).await.unwrap_err();
        assert!(matches!(error, ClientError::Connect(ConnectError::OutcomeUnknown { .. })), "{servers:?}: {error}");
    }
}

#[tokio::test]
async fn each_connection_trusts_the_current_ca_file() {
    let old_cluster = FakeCluster::new();
    let new_cluster = FakeCluster::new();
    let server = new_cluster.server(ok("new")).await;

    let ca_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca_file, old_cluster.ca_pem()).unwrap();
    let mut config = kube::Config::new(format!("https://{}", server.address).parse().unwrap());
    config.root_cert_file = Some(ca_file.path().to_owned());

    let client = single_server_client(config).unwrap();
    let request = || http::Request::get("/version").body(Vec::new()).unwrap();
    assert!(client.request_text(request()).await.is_err());

    std::fs::write(&ca_file, new_cluster.ca_pem()).unwrap();
    assert!(client.request_text(request()).await.unwrap().contains("new"));
}

#[tokio::test]
async fn read_timeout_ends_a_request_to_a_silent_server() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut config = kube::Config::new(format!("http://{}", listener.local_addr().unwrap()).parse().unwrap());
    config.read_timeout = Some(Duration::from_millis(10));

    let client = single_server_client(config).unwrap();
    let response = client.request_text(http::Request::get("/version").body(Vec::new()).unwrap());

    assert!(tokio::time::timeout(Duration::from_secs(60), response).await.unwrap().is_err());
}

#[tokio::test]
async fn single_server_client_retries_an_unavailable_server_if_configured() {
    for default_retry in [true, false] {
        let fake = FakeCluster::new();
        let is_available = AtomicBool::new(false);
        let respond = move |_: &str| {
            let status = if is_available.swap(true, Ordering::Relaxed) { 200 } else { 503 };
            FakeResponse::Json(status, "{}".to_owned())
        };
        let server = fake.server(respond).await;

        let mut config = kube::Config::new(format!("https://{}", server.address).parse().unwrap());
        config.accept_invalid_certs = true;
        config.default_retry = default_retry;

        let client = single_server_client(config).unwrap();
        let response = client.request_text(http::Request::get("/version").body(Vec::new()).unwrap()).await;

        assert_eq!(response.is_ok(), default_retry, "{response:?}");
    }
}

fn config_with_plugin(script: &str, status: &serde_json::Value) -> kube::Config {
    let credential = json!({ "kind": "ExecCredential", "status": status }).to_string();
    let plugin = json!({
        "apiVersion": "client.authentication.k8s.io/v1",
        "command": "sh",
        "args": ["-c", script],
        "env": [{ "name": "CREDENTIAL", "value": credential }],
        "interactiveMode": "Never",
    });

    let mut config = kube::Config::new("https://127.0.0.1:1".parse().unwrap());
    config.accept_invalid_certs = true;
    config.auth_info.exec = Some(serde_json::from_value(plugin).unwrap());
    config
}

#[test]
fn credential_plugin_may_return_a_p521_key() {
    let arguments = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-521 -nodes -subj /CN=user -keyout -";
    let openssl = std::process::Command::new("openssl").args(arguments.split(' ')).output().unwrap();
    let pem = String::from_utf8(openssl.stdout).unwrap();
    let (key, certificate) = pem.split_at(pem.find("-----BEGIN CERTIFICATE").unwrap());

    let has_certificate = |script, status| {
        let tls = transport::tls_config(&config_with_plugin(script, &status));
        tls.map(|tls| tls.client_auth_cert_resolver.has_certs()).map_err(|error| format!("{error:#}"))
    };
    let print = r#"printf %s "$CREDENTIAL""#;

    assert_eq!(has_certificate(print, json!({ "clientCertificateData": certificate, "clientKeyData": key })), Ok(true));
    assert_eq!(has_certificate(print, json!({ "token": "secret" })), Ok(false));
    assert!(has_certificate(print, json!({ "clientKeyData": key })).unwrap_err().contains("both a certificate"));
    assert_eq!(has_certificate("exit 3", json!({})), Err("credential plugin sh failed: exit status: 3".to_owned()));
}

#[tokio::test]
async fn a_quiet_request_to_a_lost_master_fails_without_a_read_timeout() {
    use tokio::io::AsyncReadExt as _;

    /// `ret #0`: the socket drops every packet, like a machine that is gone.
    const DROP_ALL: [socket2::SockFilter; 1] = [socket2::SockFilter::new(0x06, 0, 0, 0)];

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut config = kube::Config::new(format!("http://{}", listener.local_addr().unwrap()).parse().unwrap());
    config.accept_invalid_certs = true;
    config.read_timeout = None;
    let client = single_server_client(config).unwrap();

    let lose_master = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_u8().await.unwrap();
        socket2::SockRef::from(&stream).attach_filter(&DROP_ALL).unwrap();

        stream
    };
    let request = http::Request::get("/api/v1/services?watch=true").body(Vec::new()).unwrap();
    let watching = tokio::time::timeout(Duration::from_secs(60), client.request_text(request));

    let (_still_open, watched) = tokio::join!(lose_master, watching);
    assert!(watched.expect("the lost master was not noticed").is_err());
}
