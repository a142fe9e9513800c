//! Searches retained logs with `raftsman logs`.

use super::BUSYBOX;
use super::output_watcher::OutputWatcher;
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const SCRIPT: &str = r#"echo before; echo '{"level":"error"}'; echo after; printf 'red \033[31m\n'; exec sleep 1000"#;
const LINES: [&str; 4] = ["before", r#"{"level":"error"}"#, "after", "red \x1b[31m"];

/// Filters, following, a deleted pod, and the rights of a user in a namespace that is created again.
pub fn filters_and_rights(c: &Cluster, _: &mut Measurements) -> Result<()> {
    // Earlier runs on this cluster have left their logs.
    let namespace = format!("log-search-{}", std::process::id());
    create_namespace(c, &namespace)?;
    write_and_delete_pod(c, &namespace)?;
    check_filters(c, &namespace)?;
    check_rights(c, &namespace)?;
    c.k(&format!("delete namespace {namespace} --wait=false")).map(drop)
}

fn write_and_delete_pod(c: &Cluster, namespace: &str) -> Result<()> {
    let follower = OutputWatcher::start(c.raftsman_command(&format!("logs -n {namespace} -f --text before")))?;
    let start = Instant::now();
    let job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": { "name": "writer", "namespace": namespace },
        "spec": { "template": { "metadata": { "labels": { "app": "writer" } }, "spec": {
            "nodeName": "n1", "restartPolicy": "Never", "terminationGracePeriodSeconds": 1,
            "containers": [{ "name": "main", "image": BUSYBOX, "command": ["sh", "-c", SCRIPT] }],
        } } },
    });
    c.apply(&job.to_string())?;

    follower.wait(c, "the line of a new pod", WAIT_TIMEOUT, start, |line| line.ends_with("/main] before"))?;
    let search = |flags: &str| c.raftsman(&format!("logs -n {namespace} {flags}"))?.ok();
    c.wait("the last line, escaped", WAIT_TIMEOUT, || Ok(search("--text red")?.contains("red ^[[31m")))?;
    c.wait("what runs on the node", WAIT_TIMEOUT, || Ok(search("--node n1")?.lines().count() == LINES.len()))?;

    c.k(&format!("-n {namespace} delete job writer --cascade=foreground"))?;
    ensure!(follower.lines().len() == 1, "following printed {:?}", follower.lines());
    ensure!(search("--node n1")?.is_empty(), "a search without a filter printed a deleted pod");
    Ok(())
}

fn check_filters(c: &Cluster, namespace: &str) -> Result<()> {
    let search = |flags: &str| c.raftsman(&format!("logs -n {namespace} {flags}"))?.ok();
    let records = |flags: &str| -> Result<Vec<Value>> {
        Ok(search(&format!("-o json {flags}"))?.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
    };

    for (flags, expected) in [
        ("--workload job/writer -l app=writer --node n1 -c main --since 1h", &LINES[..]),
        ("-l app=other", &[]),
        ("--node n2", &[]),
        ("--until 1h", &[]),
        ("--since-time 2200-01-01T00:00:00Z", &[]),
        ("-p", &[]),
        ("--grep ^A.*R$ -i", &LINES[2..3]),
        ("--field level=error", &LINES[1..2]),
        ("--field level=error -C 1", &LINES[..3]),
        ("--level warn --since 1d", &LINES[1..2]),
        ("--text f --text e --exclude after", &LINES[..1]),
        ("--tail 2", &LINES[2..]),
        ("--limit 1", &LINES[3..]),
    ] {
        let matches = records(flags)?;
        let texts: Vec<&str> = matches.iter().filter_map(|line| line["text"].as_str()).collect();
        ensure!(texts == expected, "{flags} found {texts:?}");
    }

    for flags in ["--workload deploy/writer", "--node absent", "-c other"] {
        c.raftsman(&format!("logs -n {namespace} -o json {flags}"))?.expect_failure("not found")?;
    }
    c.raftsman("logs -n absent --text before")?.expect_failure("not found")?;

    for flags in ["job/writer", "job/writer --grep ."] {
        ensure!(search(flags)?.lines().eq(LINES), "{flags} does not print the Job's lines");
    }

    let counts = search("writer-* --count-by level")?;
    ensure!(counts.split_whitespace().eq(["3", "info", "1", "error"]), "the counts by level: {counts}");
    c.raftsman("logs --field level==error")?.expect_failure("PATH=VALUE")?;

    let newest = records("--limit 1")?;
    let log = search(newest[0]["pod"].as_str().unwrap_or_default())?;
    ensure!(log.lines().eq(LINES), "the deleted pod's log: {log:?}");

    c.raftsman(&format!("logs -n {namespace} absent"))?.expect_failure("not found")?;
    c.wait("the pod's Events", WAIT_TIMEOUT, || {
        Ok(search("--events --field reason=Started")?.contains("Normal Started pod/writer"))
    })?;
    ensure!(c.raftsman("logs --hosts --node m1 --limit 1")?.ok()?.starts_with("[m1] "), "m1 has no log");
    Ok(())
}

fn check_rights(c: &Cluster, namespace: &str) -> Result<()> {
    let visible = || -> Result<(String, Value)> {
        let histogram = c.k("get --as jane --raw /raftsman/v1/logs/histogram?sinceSeconds=3600&buckets=1")?;
        let count = serde_json::from_str::<Value>(&histogram)?["counts"][0].clone();
        Ok((c.raftsman("logs -A --as jane --text e -C 5")?.ok()?, count))
    };

    let (lines, count) = visible()?;
    ensure!(lines.lines().count() == LINES.len() && count == LINES.len(), "jane counts {count} and sees {lines}");
    for flags in ["-n default --text e", &format!("-n {namespace} --events"), "--hosts"] {
        c.raftsman(&format!("logs --as jane {flags}"))?.expect_failure("forbidden")?;
    }

    c.k(&format!("delete namespace {namespace}"))?;
    create_namespace(c, namespace)?;

    let (lines, count) = visible()?;
    ensure!(lines.is_empty() && count == 0, "of the earlier namespace, jane counts {count} and sees {lines}");
    let admin_output = c.raftsman(&format!("logs -n {namespace} --text before"))?.ok()?;
    ensure!(admin_output.contains("before"), "an administrator does not see the earlier namespace");
    Ok(())
}

/// Creates the namespace, in which jane may read the logs of pods.
fn create_namespace(c: &Cluster, namespace: &str) -> Result<()> {
    c.k(&format!("create namespace {namespace}"))?;
    c.k(&format!("-n {namespace} create role logs --verb get --resource pods/log"))?;
    c.k(&format!("-n {namespace} create rolebinding logs --role logs --user jane")).map(drop)
}
