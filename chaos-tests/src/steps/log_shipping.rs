//! Ships logs to real rsyslog and OpenSearch.

use super::log_sinks::{OpenSearch, Rsyslog, SYSLOG_PORT};
use super::pod;
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);

/// The namespace in which jane may read logs.
const TEAM: &str = "log-shipping";

/// Replaces or removes a section of the hosts' configuration, and restarts them.
fn configure(c: &Cluster, hosts: &[&str], name: &str, value: Option<&Value>) -> Result<()> {
    for host in hosts {
        let path = c.dir().join(host).join("config.yaml");
        let config = std::fs::read_to_string(&path)?;
        let others: String =
            config.split_inclusive('\n').filter(|line| !line.starts_with(&format!("{name}: "))).collect();
        let section = value.map(|value| format!("{name}: {value}\n")).unwrap_or_default();
        std::fs::write(&path, [others, section].concat())?;
    }
    hosts.iter().try_for_each(|host| c.host("restart", host))
}

/// Runs `test` while `hosts` have a section, and restores their configuration afterwards.
pub fn with_section(
    c: &Cluster,
    hosts: &[&str],
    name: &str,
    value: &Value,
    test: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let result = configure(c, hosts, name, Some(value)).and_then(|()| test());
    result.and(configure(c, hosts, name, None))
}

/// Starts a pod on n1 that runs `script` once and then stays.
fn start_pod(c: &Cluster, namespace: &str, name: &str, script: &str) -> Result<()> {
    let mut manifest: Value = serde_json::from_str(&pod(name, &format!("{script}; sleep 3600")))?;
    manifest["metadata"]["namespace"] = json!(namespace);
    manifest["metadata"]["labels"]["app.kubernetes.io/name"] = json!(name);
    manifest["spec"]["nodeName"] = json!("n1");
    manifest["spec"]["restartPolicy"] = json!("Never");
    c.apply(&manifest.to_string()).map(drop)
}

/// Lines that are written while the server is down arrive once it is up, and a new agent resumes at its cursor.
pub fn to_rsyslog(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let url = format!("tcp://127.0.0.1:{SYSLOG_PORT}");
    let sink = json!({ "name": "rsyslog", "type": "syslog", "url": url, "namespaces": ["default"], "multiline": "^ " });
    with_section(c, &["n1"], "logs", &json!({ "sinks": [sink] }), || {
        start_pod(c, "default", "shipped", r"seq 100; printf 'panic\n at main\n' >&2")?;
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

        let mut expected: Vec<String> = (1..=100).map(|number| format!("info {number}")).collect();
        expected.push("err panic#012 at main".to_owned());
        let has_each_line_once = || -> Result<bool> {
            let messages = messages_of("shipped")?;
            ensure!(messages == expected, "received {messages:?}");
            Ok(true)
        };
        c.wait("rsyslog has all lines", TIMEOUT, has_each_line_once)?;

        c.host("restart", "n1")?;
        start_pod(c, "default", "shipped-later", "echo later")?;
        c.wait("the new agent ships", TIMEOUT, || Ok(messages_of("shipped-later")? == ["info later"]))?;
        has_each_line_once()?;

        let all = rsyslog.messages()?;
        ensure!(all.iter().all(|line| line.starts_with("n1 default ")), "the filter let others through: {all:?}");
        c.k("delete pod shipped shipped-later").map(drop)
    })
}

/// A node dies while OpenSearch is down. A master ships its lines, and the node adds no duplicates when it returns.
/// `raftsman logs` finds them there after the hosts have removed them.
pub fn to_opensearch(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let sink = json!({ "name": "search", "type": "opensearch", "url": OpenSearch::url(c, "n2")?, "gzip": true });
    let hosts = ["m1", "m2", "m3", "n1"];
    let logs = json!({ "sinks": [sink] });
    with_section(c, &hosts, "logs", &logs, || {
        // A first line that looks like a date must not decide the type of `message`. Lines that are older than two
        // seconds have been copied.
        start_pod(c, "default", "lost", r"echo 2026-01-01; printf 'bad \377\n'; seq 2500; sleep 4; echo copied")?;
        c.wait("the pod has written", TIMEOUT, || Ok(c.k("logs lost --tail=1")?.contains("copied")))?;

        c.host("kill", "n1")?;
        // The pod would write its lines again when the node returns.
        c.k("delete pod lost --wait=false")?;

        let opensearch = OpenSearch::start(c, "n2")?;
        // More than one page of a search.
        let numbers = (1..=2500).map(|number| number.to_string());
        let expected: Vec<String> =
            ["2026-01-01", "bad \u{fffd}"].map(str::to_owned).into_iter().chain(numbers).collect();
        let has_each_line_once = |mut messages: Vec<String>| -> Result<bool> {
            messages.retain(|message| message != "copied");
            ensure!(messages == expected, "{} lines, ending with {:?}", messages.len(), messages.last());
            Ok(true)
        };

        c.wait("a master ships the lost node's lines", TIMEOUT, || {
            has_each_line_once(opensearch.messages(c, "lost")?)
        })?;

        c.host("start", "n1")?;
        create_team_namespace(c)?;
        start_pod(c, TEAM, "returned", "echo back")?;
        c.wait("the node ships again", TIMEOUT, || Ok(opensearch.messages(c, "returned")? == ["back"]))?;
        has_each_line_once(opensearch.messages(c, "lost")?)?;

        c.k("delete pod lost --ignore-not-found")?;
        c.k(&format!("-n {TEAM} delete pod returned"))?;

        let search = |flags: &str| -> Result<Vec<String>> {
            let output = c.raftsman(&format!("logs -A --node n1 --tail -1 -o json {flags}"))?.ok()?;
            let text = |line| Ok(serde_json::from_str::<Value>(line)?["text"].as_str().unwrap_or_default().to_owned());
            output.lines().map(text).collect()
        };
        c.wait("lines in both places are found once", TIMEOUT, || has_each_line_once(search("-l app=lost")?))?;

        configure(c, &hosts, "logs", Some(&json!({ "maxAge": "1m" })))?;
        c.wait("the hosts remove the lines", 2 * TIMEOUT, || Ok(search("-l app")?.is_empty()))?;

        configure(c, &hosts, "logs", Some(&logs))?;
        c.wait("the search reads OpenSearch", TIMEOUT, || has_each_line_once(search("-l app=lost")?))?;

        let texts = [("026-01-0", vec!["2026-01-01"]), ("BAD -i", vec!["bad \u{fffd}"]), ("absent", vec![])];
        for (text, expected) in texts {
            let actual = search(&format!("--text {text}"))?;
            ensure!(actual == expected, "--text {text} finds {actual:?}");
        }

        let visible = search("--as jane")?;
        ensure!(visible == ["back"], "jane sees {} lines", visible.len());

        c.k(&format!("delete namespace {TEAM}"))?;
        create_team_namespace(c)?;
        ensure!(search("--as jane")?.is_empty(), "jane sees the lines of an earlier namespace");

        c.k(&format!("delete namespace {TEAM}")).map(drop)
    })
}

fn create_team_namespace(c: &Cluster) -> Result<()> {
    c.k(&format!("create namespace {TEAM}"))?;
    c.k(&format!("-n {TEAM} create role logs --verb get --resource pods/log"))?;
    c.k(&format!("-n {TEAM} create rolebinding logs --role logs --user jane"))?;
    c.wait("the namespace's service account", TIMEOUT, || {
        c.k(&format!("-n {TEAM} get serviceaccount default")).map(|_| true)
    })?;
    c.masters().into_iter().try_for_each(|master| super::catch_up(c, master))
}
