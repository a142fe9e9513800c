//! Tests of the audit webhook backend and its configuration.

use super::Auditor;
use super::event::{Collected, Entry, Request};
use super::policy::AuditSettings;
use super::request_info::RequestInfo;
use bytes::Bytes;
use http::Response;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use jiff::Timestamp;
use raftsman_apimachinery::value::At;
use raftsman_config::audit_policy::{Level, Stage};
use raftsman_config::{AuditConfig, AuditWebhookConfig, Interval};
use serde_json::Value;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

fn entry(id: &str) -> Entry {
    let settings = AuditSettings { level: Level::Metadata, omit_stages: Vec::new(), omit_managed_fields: false };
    let request = Request {
        id: id.to_owned(),
        settings,
        info: RequestInfo::default(),
        uri: "/".to_owned(),
        user_agent: String::new(),
        source_ips: Vec::new(),
        content_type: String::new(),
        received: Timestamp::UNIX_EPOCH,
    };

    let time = Timestamp::UNIX_EPOCH;
    Entry { request: Arc::new(request), collected: Collected::default(), stage: Stage::RequestReceived, time }
}

#[tokio::test]
async fn webhook_receives_events_in_batches() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let kubeconfig = format!(
        "{{current-context: a, contexts: [{{name: a, context: {{cluster: b, user: c}}}}],
          clusters: [{{name: b, cluster: {{server: 'http://{}/events'}}}}], users: [{{name: c, user: {{token: t}}}}]}}",
        listener.local_addr().unwrap()
    );
    std::fs::write(dir.path().join("server"), kubeconfig).unwrap();
    std::fs::write(dir.path().join("policy"), "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: None}]}")
        .unwrap();

    let (received, mut batches) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let service = service_fn(async |request: http::Request<Incoming>| {
                assert_eq!(
                    (request.uri().path(), &request.headers()["authorization"]),
                    ("/events", &"Bearer t".parse().unwrap())
                );
                let body = request.into_body().collect().await.unwrap().to_bytes();
                received.send(serde_json::from_slice::<Value>(&body).unwrap()).unwrap();
                Ok::<_, Infallible>(Response::new(Full::new(Bytes::new())))
            });
            http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service).await.unwrap();
        }
    });

    let webhook = AuditWebhookConfig {
        config_file: dir.path().join("server"),
        batch_max_size: 2,
        batch_max_wait: Interval(Duration::from_secs(3600)),
    };
    let config = AuditConfig { policy_file: dir.path().join("policy"), log: None, webhook: Some(webhook) };
    let auditor = Auditor::open(&config).unwrap();

    ["a", "b", "c"].into_iter().for_each(|id| auditor.emit(entry(id)));
    let ids = |list: &Value| -> Vec<String> {
        assert_eq!((list.text("kind"), list.text("apiVersion")), ("EventList", "audit.k8s.io/v1"));
        list.list("items").iter().map(|event| event.text("auditID").to_owned()).collect()
    };
    assert_eq!(ids(&batches.recv().await.unwrap()), ["a", "b"]);

    // The third event waits for a full batch, unless the master shuts down.
    assert!(batches.try_recv().is_err());
    auditor.flush().await;
    assert_eq!(ids(&batches.try_recv().unwrap()), ["c"]);
}

#[tokio::test]
async fn open_errors_name_the_config_field() {
    let dir = tempfile::tempdir().unwrap();
    let policy = dir.path().join("policy");
    let server = dir.path().join("server");
    let webhook =
        AuditWebhookConfig { config_file: server.clone(), batch_max_size: 1, batch_max_wait: Interval(Duration::ZERO) };
    let config = AuditConfig { policy_file: policy.clone(), log: None, webhook: Some(webhook) };
    let open_error = || Auditor::open(&config).unwrap_err().to_string();

    assert!(open_error().starts_with("audit.policyFile "), "{}", open_error());

    std::fs::write(&policy, "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: None}]}").unwrap();
    assert!(open_error().starts_with("audit.webhook.configFile "), "{}", open_error());

    std::fs::write(&server, "{}").unwrap();
    assert!(open_error().contains("names no server"), "{}", open_error());
}
