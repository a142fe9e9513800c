//! Raw requests and watches against one master, without client failover or watch restarts.

use crate::lab::{ApiResult, MasterClients};
use anyhow::{Context, Result, bail, ensure};
use futures::{AsyncBufRead, StreamExt as _};
use http::Method;
use serde_json::Value;
use std::pin::Pin;
use std::time::{Duration, Instant};

/// How long a write is retried while there is no leader.
const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long to wait for an expected watch event.
const EVENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The revision of an object or a list.
pub fn revision_of(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Writes through one master, retrying on 503, which means that no leader is known and nothing was written.
pub async fn write(api: &MasterClients, method: Method, path: &str, body: &Value) -> Result<()> {
    let body = Some(body).filter(|body| !body.is_null());
    let start = Instant::now();
    loop {
        match api.request(1, method.clone(), path, body).await {
            ApiResult::Response(200..=299, _) => return Ok(()),
            ApiResult::Response(503, _) if start.elapsed() < NO_LEADER_TIMEOUT => {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            other => bail!("failed to write {path}: {}", other.describe()),
        }
    }
}

/// A watch at one master.
pub struct Watch(futures::io::Lines<Pin<Box<dyn AsyncBufRead + Send>>>);

impl Watch {
    /// Starts a watch after the revision `from`.
    pub async fn start(api: &MasterClients, master: usize, path: &str, from: u64) -> Result<Self> {
        let lines = api.watch(master, &format!("{path}?watch=1&resourceVersion={from}&timeoutSeconds=120")).await;
        lines.map(Self).map_err(|(code, message)| anyhow::anyhow!("a watch at {}: {code} {message}", api.name(master)))
    }

    async fn next(&mut self, timeout: Duration) -> Result<Option<Value>> {
        let Ok(line) = tokio::time::timeout(timeout, self.0.next()).await else { return Ok(None) };
        let line = line.context("the watch ended")?.context("failed to read the watch")?;
        Ok(Some(serde_json::from_str(&line)?))
    }

    /// Reads `count` events, each as `ADDED name` with its revision.
    pub async fn first(&mut self, count: usize) -> Result<Vec<(String, u64)>> {
        let mut all = Vec::new();
        while all.len() < count {
            let event = self.next(EVENT_TIMEOUT).await?;
            let event = event.with_context(|| format!("expected {count} events, got {all:?}"))?;
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let name = text(&event["object"]["metadata"]["name"]);
            all.push((format!("{} {name}", text(&event["type"])), revision_of(&event["object"])));
        }
        Ok(all)
    }

    /// Reads `count` events, and fails if another follows.
    pub async fn take_exactly(&mut self, count: usize) -> Result<Vec<(String, u64)>> {
        let all = self.first(count).await?;
        let extra = self.next(Duration::from_millis(200)).await?;
        ensure!(extra.is_none(), "expected {count} events, but {all:?} were followed by {extra:?}");
        Ok(all)
    }

    /// Expects an `ERROR` event, and returns its code and reason.
    pub async fn error(&mut self) -> Result<(u64, String)> {
        let event = self.next(EVENT_TIMEOUT).await?.context("no event arrived")?;
        ensure!(event["type"] == "ERROR", "{event}");
        let reason = event["object"]["reason"].as_str().unwrap_or_default();
        Ok((event["object"]["code"].as_u64().unwrap_or(0), reason.to_owned()))
    }
}
