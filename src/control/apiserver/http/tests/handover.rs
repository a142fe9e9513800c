//! Tests of handing the service over to another master while requests are in flight.

use crate::config::ApiConfig;
use crate::http::operations::{Operation, Operations};
use crate::http::test_server::start_server_with_operations;
use http::Method;
use raftsman_apimachinery::status::Status;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Operations that block until released. `move` is the one that hands the service over.
struct BlockingOperations {
    started: Semaphore,
    release: Semaphore,
}

#[async_trait::async_trait]
impl Operations for BlockingOperations {
    fn is_open(&self, _: &[&str]) -> bool {
        false
    }

    fn moves_service(&self, _: &Method, path: &[&str]) -> bool {
        path == ["move"]
    }

    async fn execute(&self, _: Operation) -> Result<Option<(u16, Value)>, Status> {
        self.started.add_permits(1);
        self.release.acquire().await.unwrap().forget();
        Ok(Some((200, json!("moved"))))
    }
}

#[tokio::test]
async fn drain_waits_for_all_requests_except_the_handover() {
    for alpn in [b"h2".as_slice(), b"http/1.1"] {
        for (name, waits) in [("move", false), ("stay", true)] {
            let operations = Arc::new(BlockingOperations { started: Semaphore::new(0), release: Semaphore::new(0) });
            let server = start_server_with_operations(ApiConfig::default(), operations.clone()).await;
            let stream = server.connect(server.admin(), alpn).await;
            let path = format!("/raftsman/v1/{name}");
            let request = server.send(stream, alpn, &path);

            let handover = async {
                operations.started.acquire().await.unwrap().forget();
                server.shutdown.cancel();
                let limit = Duration::from_millis(if waits { 100 } else { 10_000 });
                let drained = tokio::time::timeout(limit, server.drain_tracker.wait()).await;
                assert_eq!(drained.is_err(), waits, "{name}");
                operations.release.add_permits(1);
            };

            let (response, ()) = tokio::join!(request, handover);
            assert_eq!(response.status(), 200, "{name}");

            server.drain_tracker.wait().await;
            server.task.await.unwrap();
        }
    }
}
