//! Lists at an exact revision, paginated lists and watches resume on another master, even after all masters were
//! killed.

use crate::cluster::Cluster;
use crate::lab::MasterClients;
use crate::measurements::Measurements;
use crate::steps::raw::{Watch, revision_of, write};
use anyhow::{Context, Error, Result, ensure};
use http::Method;
use serde_json::{Value, json};
use std::time::Duration;

const CONFIG_MAPS: &str = "/api/v1/namespaces/history/configmaps";

/// Starts a list, a paginated list and a watch, kills all masters, and resumes each.
pub fn survives_restart(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.k("create namespace history")?;
    // A controller creates this ConfigMap asynchronously, and the watch must not see that.
    c.wait("the namespace's root CA ConfigMap", Duration::from_secs(30), || {
        c.k("-n history get configmap kube-root-ca.crt").map(|_| true)
    })?;

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let api = MasterClients::open(c).await?;
        for n in 0..9 {
            write(&api, Method::POST, CONFIG_MAPS, &config_map(&format!("a{n}"), "first")).await?;
        }

        let first = api.get(0, CONFIG_MAPS).await?;
        let revision = revision_of(&first);
        let page = api.get(0, &format!("{CONFIG_MAPS}?limit=4")).await?;
        let mut watch = Watch::start(&api, 0, CONFIG_MAPS, revision).await?;

        // Changes after the revision of the first pages.
        write(&api, Method::PATCH, &format!("{CONFIG_MAPS}/a1"), &json!({"data": {"k": "second"}})).await?;
        write(&api, Method::PATCH, &format!("{CONFIG_MAPS}/a7"), &json!({"data": {"k": "second"}})).await?;
        write(&api, Method::DELETE, &format!("{CONFIG_MAPS}/a5"), &Value::Null).await?;
        let before = watch.first(2).await?;
        drop(watch);

        for master in c.masters() {
            // This command waits for the process to exit.
            c.raftsman(&format!("host kill --process --name {} {master}", c.name))?.ok()?;
        }
        for master in c.masters() {
            c.host("start", master)?;
        }
        c.wait_for_masters(&c.masters())?;

        // The old connections are dead.
        let api = MasterClients::open(c).await?;
        write(&api, Method::POST, CONFIG_MAPS, &config_map("b0", "third")).await?;

        for master in [1, 2, 0] {
            let exact = format!("{CONFIG_MAPS}?resourceVersion={revision}&resourceVersionMatch=Exact");
            let exact = api.get(master, &exact).await?;
            ensure!(
                revision_of(&exact) == revision,
                "{} returned revision {} instead of {revision}",
                api.name(master),
                revision_of(&exact)
            );
            ensure_same_items(&exact["items"], &first["items"])
                .with_context(|| format!("the list at {}", api.name(master)))?;

            let paged = list_remaining_pages(&api, master, &page).await?;
            ensure_same_items(&paged, &first["items"]).with_context(|| format!("the pages at {}", api.name(master)))?;
        }

        // Watching from the start, or from the last event seen, delivers each change exactly once.
        let all_events = Watch::start(&api, 0, CONFIG_MAPS, revision).await?.take_exactly(4).await?;
        let seen: Vec<&str> = all_events.iter().map(|(event, _)| event.as_str()).collect();
        ensure!(seen == ["MODIFIED a1", "MODIFIED a7", "DELETED a5", "ADDED b0"], "the full watch saw {seen:?}");

        let last = before.last().map_or(0, |(_, revision)| *revision);
        for master in [1, 2] {
            let after = Watch::start(&api, master, CONFIG_MAPS, last).await?.take_exactly(2).await?;
            let all: Vec<_> = before.iter().chain(&after).cloned().collect();
            ensure!(all == all_events, "the watch resumed at {} saw {all:?}, not {all_events:?}", api.name(master));
        }

        Ok::<(), Error>(())
    })?;

    c.k("delete namespace history --timeout=60s").map(drop)
}

/// Returns the items of `page` plus those of all following pages, fetched from `master`.
async fn list_remaining_pages(api: &MasterClients, master: usize, page: &Value) -> Result<Value> {
    let mut items = page["items"].as_array().cloned().unwrap_or_default();
    let mut token = page["metadata"]["continue"].as_str().unwrap_or_default().to_owned();
    ensure!(!token.is_empty(), "the first page is the last");

    while !token.is_empty() {
        let next = api.get(master, &format!("{CONFIG_MAPS}?limit=4&continue={token}")).await?;
        ensure!(
            revision_of(&next) == revision_of(page),
            "a page has revision {}, but the first has {}",
            revision_of(&next),
            revision_of(page)
        );

        items.extend(next["items"].as_array().cloned().unwrap_or_default());
        token = next["metadata"]["continue"].as_str().unwrap_or_default().to_owned();
    }

    Ok(items.into())
}

fn ensure_same_items(actual: &Value, expected: &Value) -> Result<()> {
    let names = |all: &Value| -> Vec<String> {
        let items = all.as_array().into_iter().flatten();
        items.map(|item| format!("{}@{}", item["metadata"]["name"], item["metadata"]["resourceVersion"])).collect()
    };
    ensure!(actual == expected, "got {:?}, expected {:?}", names(actual), names(expected));
    Ok(())
}

fn config_map(name: &str, value: &str) -> Value {
    json!({"metadata": {"name": name}, "data": {"k": value}})
}
