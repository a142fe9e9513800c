//! Watchers of the registers, one per master. When a master is unavailable, its watcher resumes on another from the
//! same revision.

use super::registers::Contents;
use super::{Context, NAMESPACE, Workload};
use crate::invariants::Observation;
use anyhow::Result;
use async_trait::async_trait;
use futures::StreamExt;
use serde_json::Value;
use std::time::Duration;

/// Longer than the bookmark interval. A stopped master sends nothing at all.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) struct Watchers;

fn path(after: u64) -> String {
    format!(
        "/api/v1/namespaces/{NAMESPACE}/configmaps?labelSelector=chaos%3Dregister&watch=true&allowWatchBookmarks=true\
         &resourceVersion={after}&timeoutSeconds=20"
    )
}

async fn watcher(c: &Context, number: usize) {
    let masters = c.api.names().len();
    let mut master = number;
    let mut after = loop {
        let list = c.api.get(master, &format!("/api/v1/namespaces/{NAMESPACE}/configmaps?limit=1")).await;
        let revision = list.ok().and_then(|list| list["metadata"]["resourceVersion"].as_str()?.parse::<u64>().ok());
        match revision {
            Some(revision) => break revision,
            None if c.is_stopped() => return,
            None => c.pause(Duration::from_millis(100)).await,
        }
    };

    let watcher = number as u64;
    c.record_event(Observation::Watching { watcher, after });

    while !c.is_closed() {
        match c.api.watch(master, &path(after)).await {
            Ok(mut lines) => {
                while !c.is_closed() {
                    let Ok(Some(Ok(line))) = tokio::time::timeout(IDLE_TIMEOUT, lines.next()).await else { break };
                    let Ok(event) = serde_json::from_str::<Value>(&line) else { break };
                    if event["type"] == "ERROR" {
                        c.note(format!(
                            "watcher {number} got an error from {}: {}",
                            c.api.name(master),
                            event["object"]
                        ));
                        break;
                    }

                    let Some(revision) =
                        event["object"]["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok())
                    else {
                        break;
                    };
                    if let ("ADDED" | "MODIFIED" | "DELETED", Some(key)) =
                        (event["type"].as_str().unwrap_or_default(), event["object"]["metadata"]["name"].as_str())
                    {
                        let value = if event["type"] == "DELETED" {
                            None
                        } else {
                            Contents::of(&event["object"]).map(|contents| contents.value)
                        };
                        let member = master as u64;
                        let key = key.to_owned();
                        c.record_event(Observation::Change { member, revision, key: key.clone(), value });
                        c.record_event(Observation::Watched { watcher, member, revision, key, value });
                    }

                    after = revision;
                }
            }
            Err((410, message)) => {
                c.record
                    .lock()
                    .workload_errors
                    .push(format!("watcher {number} got 410 Gone from {}: {message}", c.api.name(master)));
                return;
            }
            Err(_) => c.pause(Duration::from_millis(50)).await,
        }

        master = (master + 1) % masters.max(1);
    }
}

#[async_trait]
impl Workload for Watchers {
    fn name(&self) -> &'static str {
        "watchers"
    }

    fn is_watcher(&self) -> bool {
        true
    }

    async fn prepare(&self, _: &Context) -> Result<()> {
        Ok(())
    }

    async fn run(&self, c: &Context) -> Result<()> {
        futures::future::join_all((0..c.api.names().len()).map(|number| watcher(c, number))).await;
        Ok(())
    }

    async fn finish(&self, _: &Context) -> Result<()> {
        Ok(())
    }
}
