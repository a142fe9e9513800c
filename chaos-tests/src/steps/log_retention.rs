//! Logs are kept after their pod and their node are gone.
//!
//! Not covered: a power loss, memory use during a flood, and a store with thousands of container instances.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::pod;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const NODE: &str = "n3";
/// A collected line is copied within this many requests: one may be in flight, and other streams may fill the next two.
const REQUESTS_TO_COPY: usize = 4;
/// As fast as the node takes it: one line of 20 MB that is not UTF-8, 20 MB of random bytes, and 100 MB of short lines.
const FLOOD: &str = "head -c 20000000 /dev/zero | tr '\\0' '\\377'; head -c 20000000 /dev/urandom; echo; \
                     yes $(printf %0255d 0) | head -n 400000; echo flooded";

/// Every line is found exactly once after another container has flooded the node, the agent was killed, and the node
/// was. So are a deleted pod's last line, its Events and the dead host's own log.
pub fn outlives_pod_and_node(c: &Cluster, _: &mut Measurements) -> Result<()> {
    // Earlier runs on this cluster have left their logs.
    let [counting, leaving, noisy] =
        ["counting", "leaving", "noisy"].map(|name| format!("{name}-{}", std::process::id()));
    let on_node = |name: &str, command: &str| {
        pod(name, command).replace("\"spec\":{", &format!(r#""spec":{{"nodeName":"{NODE}","#))
    };
    c.apply(&on_node(&counting, "i=0; while true; do echo $i; i=$((i+1)); sleep 0.1; done"))?;
    c.apply(&on_node(&leaving, "trap 'echo last; exit' TERM; echo first; sleep 3600 & wait"))?;
    c.k(&format!("wait --for=condition=Ready pod/{counting} pod/{leaving} --timeout=60s"))?;
    c.wait("the pod has set its trap", TIMEOUT, || Ok(c.k(&format!("logs {leaving}"))?.contains("first")))?;
    c.k(&format!("delete pod {leaving} --grace-period=30"))?;

    c.apply(&on_node(&noisy, &format!("{FLOOD}; exec sleep 3600")))?;
    c.wait("the end of the flood is collected", TIMEOUT, || {
        Ok(search(c, &format!("namespace=default&pod={noisy}&tail=1"))? == ["flooded"])
    })?;
    c.k(&format!("delete pod {noisy} --wait=false"))?;

    let written = || -> Result<usize> { Ok(c.k(&format!("logs {counting}"))?.lines().count()) };
    let before_restart = written()?;
    c.kill_process(NODE)?;
    c.host("start", NODE)?;
    let mut expected = 0;
    c.wait("the agent serves logs again", TIMEOUT, || {
        expected = written()?;
        Ok(expected > before_restart)
    })?;
    c.wait("the lines are collected", TIMEOUT, || {
        Ok(search(c, &format!("namespace=default&pod={counting}"))?.len() >= expected)
    })?;
    for _ in 0..REQUESTS_TO_COPY {
        let before = copied_bytes(c)?;
        c.wait("a master accepts more copies", TIMEOUT, || Ok(copied_bytes(c)? > before))?;
    }

    c.host("kill", NODE)?;
    let result = check_copies(c, &counting, &leaving, expected);
    c.host("start", NODE)?;
    c.k(&format!("delete pod {counting} {noisy} --ignore-not-found"))?;
    c.k(&format!("wait --for=condition=Ready node/{NODE} --timeout=60s"))?;
    result
}

fn copied_bytes(c: &Cluster) -> Result<u64> {
    let metrics = c.k(&format!("get --raw /api/v1/nodes/{NODE}/proxy/metrics"))?;
    let value = metrics.lines().find_map(|line| line.strip_prefix("raftsman_logs_copied_bytes_total "));
    Ok(value.context("the node does not report raftsman_logs_copied_bytes_total")?.parse()?)
}

fn check_copies(c: &Cluster, counting: &str, leaving: &str, expected: usize) -> Result<()> {
    let numbers = search(c, &format!("namespace=default&pod={counting}"))?;
    ensure!(numbers.len() >= expected, "only {} of {expected} lines were copied", numbers.len());
    let is_complete = numbers.iter().enumerate().all(|(index, line)| *line == index.to_string());
    ensure!(is_complete, "lines are missing or repeated: {numbers:?}");
    let output = c.raftsman(&format!("logs {counting}"))?;
    ensure!(output.stdout.lines().eq(&numbers), "`raftsman logs` printed {:?}", output.stdout);
    output.expect_failure(&format!("lines of {NODE} may be missing"))?;

    let lines = search(c, &format!("namespace=default&pod={leaving}"))?;
    ensure!(lines == ["first", "last"], "the deleted pod's log is {lines:?}");
    let events = search(c, &format!("source=events&namespace=default&text={leaving}"))?;
    ensure!(events.iter().any(|event| event.contains("Started")), "the deleted pod's Events are {events:?}");
    ensure!(!search(c, &format!("source=hosts&node={NODE}&text=connected"))?.is_empty(), "the dead host has no log");
    Ok(())
}

/// The texts of the lines that a query finds.
fn search(c: &Cluster, query: &str) -> Result<Vec<String>> {
    let mut texts = Vec::new();
    // With a request timeout, kubectl would add a parameter to the query.
    for line in c.k(&format!("get --request-timeout=0 --raw /raftsman/v1/logs?{query}"))?.lines() {
        let frame: Value = serde_json::from_str(line)?;
        if frame["type"] == "line" {
            texts.extend(frame["text"].as_str().map(str::to_owned));
        }
    }
    Ok(texts)
}
