//! Background load for end-to-end steps: continuously sends requests to masters and records the timing of those that
//! succeed.

use crate::cluster::Cluster;
use crate::lab::{ApiResult, MasterClients};
use anyhow::{Context, Result, bail};
use http::Method;
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Interval between requests of each kind to each master, whether or not earlier ones have completed.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// Creates a ConfigMap.
    Write,
    /// A linearizable read.
    Read,
}

/// A request that succeeded.
#[derive(Debug, Clone)]
struct CompletedRequest {
    master: String,
    verb: Verb,
    name: String,
    started_at: Instant,
    ended: Instant,
}

/// A thread that writes and reads ConfigMaps `w-…` through each of the given masters.
pub struct Writer {
    stop: Arc<AtomicBool>,
    completed: Arc<Mutex<Vec<CompletedRequest>>>,
    thread: Option<JoinHandle<Result<()>>>,
}

impl Writer {
    /// Starts sending requests for `namespace` to these masters. `prefix` must differ from that of every earlier
    /// writer.
    pub fn start(cluster: &Cluster, namespace: &str, prefix: &str, masters: &[&str]) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let completed = Arc::new(Mutex::new(Vec::new()));

        let stopping = stop.clone();
        let log = completed.clone();
        let cluster = cluster.clone();
        let path = format!("/api/v1/namespaces/{namespace}/configmaps");
        let prefix = prefix.to_owned();
        let masters: Vec<String> = masters.iter().map(|master| (*master).to_owned()).collect();

        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(send_requests(&cluster, &path, &prefix, &masters, &stopping, &log))
        });

        Self { stop, completed, thread: Some(thread) }
    }

    /// Time from `since` to the first successful response among the requests sent to `master` after it; `None` if there
    /// is none yet.
    pub fn first_after(&self, since: Instant, master: &str, verb: Verb) -> Option<Duration> {
        let log = self.completed.lock();
        let matching =
            log.iter().filter(|request| request.master == master && request.verb == verb && request.started_at > since);
        matching.map(|request| request.ended).min().map(|ended| ended - since)
    }

    /// Stops the writer and returns the names of the acknowledged writes.
    ///
    /// # Errors
    /// The writer could not send requests at all.
    pub fn stop(mut self) -> Result<Vec<String>> {
        self.end().context("the writer")?;
        let log = self.completed.lock();
        Ok(log.iter().filter(|request| request.verb == Verb::Write).map(|request| request.name.clone()).collect())
    }

    fn end(&mut self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        match self.thread.take().map(JoinHandle::join) {
            Some(Ok(result)) => result,
            Some(Err(_)) => bail!("the thread panicked"),
            None => Ok(()),
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // Only matters for a step that has already failed, so the error is ignored.
        let _ = self.end();
    }
}

async fn send_requests(
    cluster: &Cluster,
    path: &str,
    prefix: &str,
    masters: &[String],
    stopping: &AtomicBool,
    log: &Arc<Mutex<Vec<CompletedRequest>>>,
) -> Result<()> {
    let api = MasterClients::open(cluster).await?;
    let mut ticker = tokio::time::interval(REQUEST_INTERVAL);
    let mut in_flight = tokio::task::JoinSet::new();
    let mut number = 0u64;

    while !stopping.load(Ordering::Relaxed) {
        ticker.tick().await;
        for (at, master) in api.names().iter().enumerate().filter(|(_, name)| masters.contains(name)) {
            for verb in [Verb::Write, Verb::Read] {
                number += 1;
                let api = api.clone();
                let log = log.clone();
                let path = path.to_owned();
                let master = master.clone();
                let name = format!("{prefix}-{number}");

                in_flight.spawn(async move {
                    let started_at = Instant::now();
                    let response = match verb {
                        Verb::Write => {
                            let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
                            api.request(at, Method::POST, &path, Some(&object)).await
                        }
                        Verb::Read => {
                            api.request(at, Method::GET, "/api/v1/namespaces/default/configmaps/kube-root-ca.crt", None)
                                .await
                        }
                    };

                    if matches!(response, ApiResult::Response(200..=299, _)) {
                        log.lock().push(CompletedRequest { master, verb, name, started_at, ended: Instant::now() });
                    }
                });
            }
        }

        while in_flight.try_join_next().is_some() {}
    }

    // Writes that are acknowledged while stopping count too.
    while in_flight.join_next().await.is_some() {}
    Ok(())
}

/// Checks that every acknowledged write exists on each of these masters.
///
/// # Errors
/// Lists the lost writes and the master.
pub fn ensure_none_lost(cluster: &Cluster, namespace: &str, names: &[String], masters: &[&str]) -> Result<()> {
    for master in masters {
        let listed = cluster.kubectl_at(master, &["-n", namespace, "get", "configmaps", "-oname"])?.ok()?;
        let present: std::collections::BTreeSet<&str> =
            listed.lines().filter_map(|line| line.split_once('/')).map(|(_, n)| n).collect();
        let lost: Vec<&String> = names.iter().filter(|name| !present.contains(name.as_str())).collect();
        if !lost.is_empty() {
            bail!("{master} is missing {} of {} acknowledged writes: {lost:?}", lost.len(), names.len());
        }
    }
    Ok(())
}
