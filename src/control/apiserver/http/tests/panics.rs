//! Tests that a panic fails only the request that caused it.

use crate::admission::{AdmissionContext, AdmissionPlugin};
use crate::auth::{MASTERS, UserInfo};
use crate::config::ApiConfig;
use crate::http::client::{client_with_api, request, revision};
use crate::http::operations::{Operation, Operations};
use crate::http::test_server::start_server_with_operations;
use crate::webhook_client::{NoopWebhookClient, PlanError};
use crate::write::Api;
use bytes::Bytes;
use http::{Method, Request};
use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::{TokioExecutor, TokioIo};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_state::memory::MemoryStore;
use raftsman_state::store::Store as _;
use serde_json::{Value, json};
use std::sync::Arc;

struct Panicking;

#[async_trait::async_trait]
impl Operations for Panicking {
    fn is_open(&self, _: &[&str]) -> bool {
        false
    }

    fn moves_service(&self, _: &Method, _: &[&str]) -> bool {
        false
    }

    async fn execute(&self, operation: Operation) -> Result<Option<(u16, Value)>, Status> {
        panic!("request for {:?}", operation.path)
    }
}

impl AdmissionPlugin for Panicking {
    fn name(&self) -> &'static str {
        "Panicking"
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        assert!(review.object.text("metadata.name") != "bad", "a bad name");
        Ok(())
    }
}

#[tokio::test]
async fn other_streams_of_the_connection_survive_a_panic() {
    let server = start_server_with_operations(ApiConfig::default(), Arc::new(Panicking)).await;
    let io = TokioIo::new(server.connect(server.admin(), b"h2").await);
    let (sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.unwrap();
    tokio::spawn(connection);

    let get = async |path: &str| {
        let uri = format!("https://{}{path}", server.address);
        let request = Request::builder().uri(uri).body(Empty::<Bytes>::new()).unwrap();
        sender.clone().send_request(request).await.unwrap()
    };

    let mut watch = get("/api/v1/namespaces?watch=1&resourceVersion=0").await.into_body();
    watch.frame().await.unwrap().unwrap();

    let failed = get("/raftsman/v1/anything").await;
    assert_eq!(failed.status(), 500);
    let status: Value = serde_json::from_slice(&failed.into_body().collect().await.unwrap().to_bytes()).unwrap();
    let message = status["message"].as_str().unwrap();
    assert!(message.contains("panic (GET /raftsman/v1/anything)"), "{message}");

    // The connection and its watch still work.
    let metrics = get("/metrics").await.into_body().collect().await.unwrap().to_bytes();
    let metrics = String::from_utf8_lossy(&metrics);
    for line in ["raftsman_request_panics_total 1\n", "apiserver_current_inflight_requests 0\n"] {
        assert!(metrics.contains(line), "{metrics}");
    }

    let namespace = crate::write::Target::named("", "v1", "namespaces", "", "").unwrap();
    let caller = crate::write::Caller::system("system:test", "test");
    let object = json!({ "metadata": { "name": "later" } });
    server.api.create(&caller, &namespace, object, &Default::default()).await.unwrap();
    let mut events = Vec::new();
    while !String::from_utf8_lossy(&events).contains("\"later\"") {
        events.extend_from_slice(&watch.frame().await.unwrap().unwrap().into_data().unwrap());
    }
}

#[tokio::test]
async fn write_that_panics_leaves_no_partial_state() {
    let store = Arc::new(MemoryStore::default());
    let admission: Vec<Box<dyn AdmissionPlugin>> = vec![Box::new(Panicking)];
    let api =
        Arc::new(Api::with_admission(store.clone(), ApiConfig::default(), Arc::new(NoopWebhookClient), |_| admission));
    let c = client_with_api(api, store).await;

    let path = "/api/v1/namespaces/default/configmaps";
    let before = c.store.view().revision();
    let failed = c.send("POST", path, &[], r#"{"metadata":{"name":"bad"}}"#).await;
    assert_eq!((failed.code, failed.json()["reason"].as_str()), (500, Some("InternalError")));
    assert_eq!(c.store.view().revision(), before);

    let good = c.send("POST", path, &[], r#"{"metadata":{"name":"good"}}"#).await;
    assert_eq!((good.code, revision(&good.json())), (201, before + 1));
    assert!(c.handler.render_metrics().contains("apiserver_current_inflight_requests 0\n"));
}

#[tokio::test]
async fn log_line_names_the_request_and_its_user() {
    let store = Arc::new(MemoryStore::default());
    let admission: Vec<Box<dyn AdmissionPlugin>> = vec![Box::new(Panicking)];
    let api =
        Arc::new(Api::with_admission(store.clone(), ApiConfig::default(), Arc::new(NoopWebhookClient), |_| admission));
    let c = client_with_api(api, store).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let logger = tracing_subscriber::fmt().with_max_level(tracing::Level::ERROR).with_ansi(false);
    // While only one subscriber exists, tracing disables a call site that another test's thread reaches first.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
    let _default = tracing::subscriber::set_default(logger.with_writer(file.reopen().unwrap()).finish());

    let path = "/api/v1/namespaces/default/configmaps";
    let post = request("POST", &format!("{path}?fieldManager=hidden"), &[], r#"{"metadata":{"name":"bad"}}"#);
    let user = UserInfo::new("eve\nERROR \u{1b}[2J", [MASTERS.to_owned()]);
    assert_eq!(c.handler.handle(post, Ok(user)).await.status(), 500);

    let log = std::fs::read_to_string(file.path()).unwrap();
    let span = format!("request{{method=POST path={path:?} user={}}}", r#""eve\nERROR \u{1b}[2J""#);
    assert!(log.lines().any(|line| line.contains(&span) && line.contains("request handler panicked")), "{log}");
    assert!(!log.contains("hidden"), "{log}");
}

#[tokio::test]
async fn panic_while_streaming_aborts_the_body() {
    let mut count = 0;
    let stream = futures::stream::iter(std::iter::from_fn(move || {
        count += 1;
        assert!(count < 3, "no third piece");
        Some(Bytes::from_static(b"x"))
    }));
    let mut body = crate::http::body::streamed(stream);
    let (sender, receiver) = std::sync::mpsc::channel();
    body.on_panic(move |panic| sender.send(panic.message().to_owned()).unwrap());
    assert!(body.collect().await.is_err());
    assert_eq!(receiver.recv().unwrap(), "no third piece");
}
