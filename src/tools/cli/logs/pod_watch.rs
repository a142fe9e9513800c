//! Watches the pods of a log search, resuming on another master if one fails.

use crate::logs::LogsOptions;
use crate::logs::follow::is_transient;
use anyhow::bail;
use raftsman_client::connect::{Cluster, Lines};
use serde_json::Value;
use std::collections::VecDeque;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Limit on consecutive failures without any event.
const MAX_RETRIES: u32 = 20;

/// Yields pods as they are added or modified.
pub(super) struct PodWatch<'a> {
    cluster: &'a Cluster,
    options: &'a LogsOptions,
    /// Resource version to watch from; `None` if a list is needed.
    version: Option<String>,
    watch: Option<Lines>,
    pending: VecDeque<Value>,
    failures: u32,
}

impl<'a> PodWatch<'a> {
    pub(super) fn new(cluster: &'a Cluster, options: &'a LogsOptions) -> Self {
        Self { cluster, options, version: None, watch: None, pending: VecDeque::new(), failures: 0 }
    }

    /// Lists the current pods.
    pub(super) async fn list(&mut self) -> anyhow::Result<Vec<Value>> {
        let mut list = self.cluster.read(&self.options.pods_path(self.cluster, &[])).await?;
        self.version = list["metadata"]["resourceVersion"].as_str().map(str::to_owned);
        match list["items"].take() {
            Value::Array(items) => Ok(items),
            _ => Ok(Vec::new()),
        }
    }

    /// Returns the next added or modified pod. Cancel safe.
    pub(super) async fn next(&mut self) -> anyhow::Result<Value> {
        loop {
            if let Some(pod) = self.pending.pop_front() {
                self.failures = 0;
                return Ok(pod);
            }

            if self.failures > MAX_RETRIES {
                bail!("the pod watch keeps disconnecting; check the masters with `raftsman status`");
            }

            match self.poll_once().await {
                Ok(()) => {}
                Err(error) if is_transient(&error) => {
                    self.failures += 1;
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn poll_once(&mut self) -> anyhow::Result<()> {
        let Some(version) = self.version.clone() else {
            let all = self.list().await?;
            self.pending.extend(all);
            return Ok(());
        };

        let watch = match &mut self.watch {
            Some(watch) => watch,
            none => {
                let extra_params = [
                    ("watch", Some("true".to_owned())),
                    ("allowWatchBookmarks", Some("true".to_owned())),
                    ("resourceVersion", Some(version)),
                ];
                let path = self.options.pods_path(self.cluster, &extra_params);
                none.insert(self.cluster.lines(&path, "application/json").await?)
            }
        };

        let event = match watch.next().await {
            // A truncated last line of a broken response is delivered again by the next watch.
            Ok(Some(line)) => serde_json::from_slice::<Value>(&line).ok(),
            Ok(None) | Err(_) => None,
        };
        match event {
            Some(event) => self.handle_event(event),
            None => {
                self.watch = None;
                self.failures += 1;
            }
        }

        Ok(())
    }

    fn handle_event(&mut self, mut event: Value) {
        let object = event["object"].take();

        match event["type"].as_str() {
            Some("ADDED" | "MODIFIED" | "DELETED" | "BOOKMARK") => {
                self.version = object["metadata"]["resourceVersion"].as_str().map(str::to_owned);
                self.failures = 0;
                if matches!(event["type"].as_str(), Some("ADDED" | "MODIFIED")) {
                    self.pending.push_back(object);
                }
            }
            // The resource version is too old: list again.
            _ => (self.version, self.watch) = (None, None),
        }
    }
}
