//! Searches retained logs with `raftsman logs`.

use super::BUSYBOX;
use super::output_watcher::OutputWatcher;
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const NAMESPACE: &str = "log-search";
const LOGS: &str = "logs -n log-search";
const SCRIPT: &str = r#"echo before; echo '{"level":"error"}'; echo after; printf 'red \033[31m\n'; exec sleep 1000"#;

/// Filters, following, a deleted pod, and the rights of a user in a namespace that is created again.
pub fn filters_and_rights(c: &Cluster, _: &mut Measurements) -> Result<()> {
    create_namespace(c)?;
    let follower = OutputWatcher::start(c.raftsman_command(&format!("{LOGS} -f --text before")))?;
    let start = Instant::now();
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "writer", "namespace": NAMESPACE },
        "spec": {
            "terminationGracePeriodSeconds": 1,
            "containers": [{ "name": "main", "image": BUSYBOX, "command": ["sh", "-c", SCRIPT] }],
        },
    });
    c.apply(&pod.to_string())?;
    follower.wait(c, "the line of a new pod", WAIT_TIMEOUT, start, |line| line.contains("/writer/main] before"))?;
    let search = |flags: &str| c.raftsman(&format!("{LOGS} {flags}"))?.ok();
    c.wait("the last line, escaped", WAIT_TIMEOUT, || Ok(search("--text red")?.contains("red ^[[31m")))?;
    c.k(&format!("-n {NAMESPACE} delete pod writer"))?;
    ensure!(follower.lines().len() == 1, "following printed {:?}", follower.lines());
    drop(follower);

    let log = search("writer")?;
    ensure!(
        log.lines().eq(["before", r#"{"level":"error"}"#, "after", "red \x1b[31m"]),
        "the deleted pod's log: {log:?}"
    );
    let found = search("--field level=error -C 1 -o json")?;
    let found: Vec<Value> = found.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    let context: Vec<bool> = found.iter().map(|line| line["context"] == true).collect();
    ensure!(context == [true, false, true] && found[1]["pod"] == "writer", "a match with its context: {found:?}");
    c.raftsman(&format!("{LOGS} absent"))?.expect_failure("not found")?;
    c.wait("the pod's Events", WAIT_TIMEOUT, || Ok(search("--events --text writer")?.contains("writer")))?;
    ensure!(c.raftsman("logs --hosts --node m1 --limit 1")?.ok()?.starts_with("[m1] "), "m1 has no log");
    let histogram =
        c.k(&format!("get --raw /raftsman/v1/logs/histogram?namespace={NAMESPACE}&sinceSeconds=3600&buckets=1"))?;
    ensure!(serde_json::from_str::<Value>(&histogram)?["counts"] == json!([4]), "histogram: {histogram}");

    let everywhere = "logs -A --as jane --text e";
    let visible = c.raftsman(everywhere)?.ok()?;
    ensure!(
        visible.contains("before") && visible.lines().all(|line| line.starts_with("[log-search/")),
        "jane sees {visible}"
    );
    for flags in ["-n default --text e", "-n log-search --events", "--hosts"] {
        c.raftsman(&format!("logs --as jane {flags}"))?.expect_failure("forbidden")?;
    }
    c.k(&format!("delete namespace {NAMESPACE}"))?;
    create_namespace(c)?;
    let visible = c.raftsman(everywhere)?.ok()?;
    ensure!(visible.is_empty(), "jane sees the earlier namespace: {visible}");
    ensure!(search("--text before")?.contains("before"), "an administrator does not see the earlier namespace");
    c.k(&format!("delete namespace {NAMESPACE} --wait=false")).map(drop)
}

/// Creates the namespace, in which jane may read the logs of pods.
fn create_namespace(c: &Cluster) -> Result<()> {
    c.k(&format!("create namespace {NAMESPACE}"))?;
    c.k(&format!("-n {NAMESPACE} create role logs --verb get --resource pods/log"))?;
    c.k(&format!("-n {NAMESPACE} create rolebinding logs --role logs --user jane"))?;
    c.wait("the namespace's service account", WAIT_TIMEOUT, || {
        c.k(&format!("-n {NAMESPACE} get serviceaccount default")).map(|_| true)
    })?;
    c.masters().into_iter().try_for_each(|master| super::catch_up(c, master))
}
