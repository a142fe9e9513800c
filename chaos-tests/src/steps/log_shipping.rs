//! Ships logs to real rsyslog and OpenSearch.

use super::log_sinks::{OpenSearch, Rsyslog, SYSLOG_PORT};
use super::pod;
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);

/// Runs `test` while `hosts` have the sink, and restores their configuration afterwards.
fn with_sink(c: &Cluster, hosts: &[&str], sink: &Value, test: impl FnOnce() -> Result<()>) -> Result<()> {
    let section = format!("logs: {}\n", json!({ "sinks": [sink] }));
    let configure = |addition: &str| -> Result<()> {
        for host in hosts {
            let path = c.dir().join(host).join("config.yaml");
            std::fs::write(&path, std::fs::read_to_string(&path)?.replace(&section, "") + addition)?;
        }
        hosts.iter().try_for_each(|host| c.host("restart", host))
    };
    let result = configure(&section).and_then(|()| test());
    result.and(configure(""))
}

/// Starts a pod on n1 that runs `script` and then stays.
fn start_pod(c: &Cluster, name: &str, script: &str) -> Result<()> {
    let mut manifest: Value = serde_json::from_str(&pod(name, &format!("{script}; sleep 3600")))?;
    manifest["spec"]["nodeName"] = json!("n1");
    manifest["metadata"]["labels"]["app.kubernetes.io/name"] = json!(name);
    c.apply(&manifest.to_string()).map(drop)
}

fn numbers() -> Vec<String> {
    (1..=100).map(|number| number.to_string()).collect()
}

/// Lines that are written while the server is down arrive once it is up, and a new agent resumes at its cursor.
pub fn to_rsyslog(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let url = format!("tcp://127.0.0.1:{SYSLOG_PORT}");
    let sink = json!({ "name": "rsyslog", "type": "syslog", "url": url, "namespaces": ["default"], "multiline": "^ " });
    with_sink(c, &["n1"], &sink, || {
        start_pod(c, "shipped", r"seq 100; printf 'panic\n at main\n' >&2")?;
        c.wait("status reports the failing sink", TIMEOUT, || {
            let status = c.raftsman(&format!("status --name {}", c.name))?.stdout;
            ensure!(status.contains("n1: log sink rsyslog: "), "{status}");
            Ok(true)
        })?;
        let rsyslog = Rsyslog::start(c, "n1")?;
        let messages_of = |pod: &str| -> Result<Vec<String>> {
            let prefix = format!("n1 default {pod} ");
            let mut messages: Vec<String> =
                rsyslog.messages()?.iter().filter_map(|line| line.strip_prefix(&prefix)).map(str::to_owned).collect();
            // Only the order within stdout is defined.
            messages.sort_by_key(|message| message.starts_with("err"));
            Ok(messages)
        };
        let mut expected: Vec<String> = numbers().iter().map(|number| format!("info {number}")).collect();
        expected.push("err panic#012 at main".to_owned());
        let has_each_line_once = || -> Result<bool> {
            let messages = messages_of("shipped")?;
            ensure!(messages == expected, "received {messages:?}");
            Ok(true)
        };
        c.wait("rsyslog has all lines", TIMEOUT, has_each_line_once)?;

        c.host("restart", "n1")?;
        start_pod(c, "shipped-later", "echo later")?;
        c.wait("the new agent ships", TIMEOUT, || Ok(messages_of("shipped-later")? == ["info later"]))?;
        has_each_line_once()?;
        let all = rsyslog.messages()?;
        ensure!(all.iter().all(|line| line.starts_with("n1 default ")), "the filter let others through: {all:?}");
        c.k("delete pod shipped shipped-later").map(drop)
    })
}

/// A node dies while OpenSearch is down. A master ships its lines, and the node adds no duplicates when it returns.
pub fn to_opensearch(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let sink = json!({ "name": "search", "type": "opensearch", "url": OpenSearch::url(c, "n2")?, "gzip": true });
    with_sink(c, &["m1", "m2", "m3", "n1"], &sink, || {
        // A first line that looks like a date must not decide the type of `message`. Lines that are older than two
        // seconds have been copied.
        start_pod(c, "lost", r"echo 2026-01-01; printf 'bad \377\n'; seq 100; sleep 4; echo copied")?;
        c.wait("the pod has written", TIMEOUT, || Ok(c.k("logs lost --tail=1")?.contains("copied")))?;
        c.host("kill", "n1")?;
        let opensearch = OpenSearch::start(c, "n2")?;
        let expected = [vec!["2026-01-01".to_owned(), "bad \u{fffd}".to_owned()], numbers()].concat();
        let has_each_line_once = || -> Result<bool> {
            let mut messages = opensearch.messages(c, "lost")?;
            messages.retain(|message| message != "copied");
            ensure!(messages == expected, "OpenSearch has {messages:?}");
            Ok(true)
        };
        c.wait("a master ships the lost node's lines", TIMEOUT, has_each_line_once)?;

        // Otherwise the node would run the pod again.
        c.k("delete pod lost --ignore-not-found --wait=false")?;
        c.host("start", "n1")?;
        start_pod(c, "returned", "echo back")?;
        c.wait("the node ships again", TIMEOUT, || Ok(opensearch.messages(c, "returned")? == ["back"]))?;
        has_each_line_once()?;
        c.k("delete pod returned").map(drop)
    })
}
