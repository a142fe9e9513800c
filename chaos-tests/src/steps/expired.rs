//! Compaction: a request for a compacted revision gets 410 Gone from every master, with a token to continue a list.

use crate::cluster::Cluster;
use crate::lab::{ApiResult, MasterClients};
use crate::measurements::Measurements;
use crate::steps::raw::{Watch, revision_of, write};
use anyhow::{Context, Result, bail, ensure};
use http::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const CONFIG_MAPS: &str = "/api/v1/namespaces/expired/configmaps";
const EVENTS: &str = "/api/v1/namespaces/expired/events";
/// Enough Events of `EVENT_SIZE` bytes to overflow the Event history (8 MiB plus 10%).
const FLOOD_EVENTS: usize = 40;
const EVENT_SIZE: usize = 240_000;
/// The limit on Events spares the last minute, and the leader samples ages about every 12 seconds.
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(100);

/// Lists, continue tokens and watches at a compacted revision fail; other kinds keep their history.
pub fn compacted_revision(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.k("create namespace expired")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let api = MasterClients::open(c).await?;
        write(&api, Method::POST, CONFIG_MAPS, &json!({"metadata": {"name": "kept"}})).await?;
        let kept = revision_of(&api.get(0, CONFIG_MAPS).await?);
        check_event_compaction(&api, kept).await
    })?;
    c.k("delete namespace expired --timeout=60s").map(drop)
}

/// Checks that new Events cause the history of older Events to be compacted.
async fn check_event_compaction(api: &MasterClients, kept: u64) -> Result<()> {
    for n in 0..2 {
        write(api, Method::POST, EVENTS, &event(&format!("early-{n}"), 1)).await?;
    }
    let page = api.get(0, &format!("{EVENTS}?limit=1")).await?;
    let old = revision_of(&page);

    for n in 0..FLOOD_EVENTS {
        write(api, Method::POST, EVENTS, &event(&format!("late-{n}"), EVENT_SIZE)).await?;
    }

    let exact = format!("{EVENTS}?resourceVersion={old}&resourceVersionMatch=Exact&limit=1");
    let token = page["metadata"]["continue"].as_str().context("no token for a second page")?;
    for master in [0, 1, 2] {
        let name = api.name(master);
        let list = wait_for_gone(api, master, &exact).await?;
        ensure!(list["message"].as_str().is_some_and(|text| text.contains("too old")), "{name} returned {list}");

        let page = wait_for_gone(api, master, &format!("{EVENTS}?limit=1&continue={token}")).await?;
        // As upstream, the error carries a token that continues the list at the current revision.
        let fresh = page["metadata"]["continue"].as_str().context("410 without a continue token")?;
        let rest = api.get(master, &format!("{EVENTS}?limit=500&continue={fresh}")).await?;
        ensure!(
            rest["items"].as_array().is_some_and(|items| items.len() == FLOOD_EVENTS + 1),
            "the continued list at {name} has the wrong length"
        );

        let mut watch = Watch::start(api, master, EVENTS, old).await?;
        let (code, reason) = watch.error().await?;
        ensure!((code, reason.as_str()) == (410, "Expired"), "a watch at {name} got {code} {reason}");

        let exact = format!("{CONFIG_MAPS}?resourceVersion={kept}&resourceVersionMatch=Exact");
        api.get(master, &exact).await.context("Events compacted the history of another kind")?;
    }

    Ok(())
}

/// Polls until the response is 410 `Expired`, which takes until the leader has compacted and this master has applied
/// it.
async fn wait_for_gone(api: &MasterClients, master: usize, path: &str) -> Result<Value> {
    let mut last = String::new();
    let deadline = Instant::now() + COMPACTION_TIMEOUT;
    while Instant::now() < deadline {
        match api.request(master, Method::GET, path, None).await {
            ApiResult::Response(410, status) => {
                let is_expired = status["kind"] == "Status" && status["reason"] == "Expired" && status["code"] == 410;
                ensure!(is_expired, "{}: {status}", api.name(master));
                return Ok(status);
            }
            other => last = other.describe(),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    bail!("{path} at {} did not return 410; last response: {last:.200}", api.name(master))
}

fn event(name: &str, size: usize) -> Value {
    json!({
        "metadata": {"name": name, "annotations": {"filler": "x".repeat(size)}},
        "involvedObject": {"kind": "ConfigMap", "namespace": "expired", "name": "kept"},
        "reason": "Flood", "type": "Normal", "message": name,
    })
}
