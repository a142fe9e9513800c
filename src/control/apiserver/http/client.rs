//! An in-process client for tests.
#![allow(clippy::unwrap_used, reason = "tests")]

use super::HttpResponse;
use super::handler::{Handler, instance_id};
use super::metrics::Metrics;
use super::operations::{Operation, Operations};
use super::test_server::bootstrap;
use crate::auth::{MASTERS, UserInfo};
use crate::config::ApiConfig;
use crate::fairness::FlowController;
use crate::stream::NodeClients;
use crate::write::Api;
use bytes::Bytes;
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use raftsman_apimachinery::status::Status;
use raftsman_state::memory::MemoryStore;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio_util::sync::CancellationToken;

/// The start time of every test handler, in Unix milliseconds.
pub(super) const START_TIME: u64 = 1_700_000_000_000;

pub(super) struct Client {
    pub handler: Arc<Handler>,
    pub store: Arc<MemoryStore>,
}

pub(super) struct TestResponse {
    pub code: u16,
    pub headers: http::HeaderMap,
    pub body: Bytes,
}

impl TestResponse {
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }
}

pub(super) async fn client() -> Client {
    client_with_config(ApiConfig::default()).await
}

pub(super) async fn client_with_config(config: ApiConfig) -> Client {
    let store = Arc::new(MemoryStore::default());
    client_with_api(Api::new(store.clone(), config), store).await
}

pub(super) async fn client_with_api(api: Arc<Api>, store: Arc<MemoryStore>) -> Client {
    bootstrap(&api).await;

    let fairness = FlowController::new(api.config().max_in_flight);
    let handler = Handler {
        fairness,
        operations: Arc::<Echo>::default(),
        api,
        nodes: Arc::new(NodeClients::plain()),
        metrics: Metrics::default(),
        feeds: Arc::default(),
        revocations: super::revocation::Revocations::default(),
        aggregator: crate::aggregate::Aggregator::default(),
        discovery: super::discovery::Discovery::default(),
        shutdown: CancellationToken::new(),
        address: "127.0.0.1:6443".to_owned(),
        instance_id: instance_id("127.0.0.1:6443"),
        started: START_TIME,
        backup: Some(crate::BackupSource { cluster_id: "c-1".to_owned(), ..crate::BackupSource::default() }),
    };

    Client { handler: Arc::new(handler), store }
}

pub(super) fn request(
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: impl Into<Bytes>,
) -> Request<Full<Bytes>> {
    let mut builder = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        builder = builder.header(*name, *value);
    }
    builder.body(Full::new(body.into())).unwrap()
}

impl Client {
    pub async fn open(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> HttpResponse {
        let user = UserInfo::new("admin", [MASTERS.to_owned()]);
        self.handler.handle(request(method, path, headers, body), Ok(user)).await
    }

    pub async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> TestResponse {
        let (parts, body) = self.open(method, path, headers, body).await.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        TestResponse { code: parts.status.as_u16(), headers: parts.headers, body }
    }

    pub async fn get(&self, path: &str) -> Value {
        self.send("GET", path, &[], "").await.json()
    }

    pub async fn create_config_map(&self, name: &str, label: &str) -> u64 {
        let body = json!({ "metadata": { "name": name, "labels": { "l": label } } });
        let created = self.send("POST", "/api/v1/namespaces/default/configmaps", &[], body.to_string()).await;
        assert_eq!(created.code, 201, "{}", created.json());
        revision(&created.json())
    }

    pub async fn watch(&self, query: &str) -> WatchStream {
        self.watch_at(&format!("/api/v1/namespaces/default/configmaps?watch=1&{query}")).await
    }

    pub async fn watch_at(&self, path: &str) -> WatchStream {
        let response = self.open("GET", path, &[], "").await;
        assert_eq!(response.status(), StatusCode::OK);
        WatchStream { body: response.into_body(), buffer: Vec::new() }
    }
}

pub(super) fn revision(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
}

pub(super) fn names(list: &Value) -> Vec<&str> {
    list["items"].as_array().unwrap().iter().map(|item| item["metadata"]["name"].as_str().unwrap()).collect()
}

/// Reads the newline-delimited events of a watch.
pub(super) struct WatchStream {
    body: super::body::Body,
    buffer: Vec<u8>,
}

impl WatchStream {
    pub async fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                return Some(serde_json::from_slice(&line).unwrap());
            }
            let frame = self.body.frame().await?.unwrap();
            self.buffer.extend_from_slice(&frame.into_data().unwrap());
        }
    }

    pub async fn expect(&mut self, kind: &str, name: &str) -> Value {
        let event = self.next().await.unwrap();
        let actual = (event["type"].as_str().unwrap(), event["object"]["metadata"]["name"].as_str().unwrap_or(""));
        assert_eq!(actual, (kind, name), "{event}");
        event["object"].clone()
    }
}

/// Fake operations that echo the user and path, or count calls.
#[derive(Default)]
struct Echo(AtomicU64);

#[async_trait::async_trait]
impl Operations for Echo {
    fn is_open(&self, path: &[&str]) -> bool {
        path == ["open"]
    }

    fn moves_service(&self, _: &Method, path: &[&str]) -> bool {
        path == ["move"]
    }

    async fn execute(&self, operation: Operation) -> Result<Option<(u16, Value)>, Status> {
        if operation.segments() == ["missing"] {
            return Ok(None);
        }
        if operation.segments() == ["count"] {
            return Ok(Some((200, json!({ "count": self.0.fetch_add(1, Ordering::Relaxed) + 1 }))));
        }
        let user = operation.user.map(|user| user.name);
        Ok(Some((201, json!({ "user": user, "path": operation.path, "bearer": operation.bearer }))))
    }
}
