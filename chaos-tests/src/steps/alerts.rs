//! Sends alerts to a real Alertmanager.

use super::log_shipping::with_section;
use super::log_sinks::Server;
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::{Context as _, Result, ensure};
use raftsman_apimachinery::value::At as _;
use serde_json::{Value, json};
use std::ffi::OsStr;
use std::time::Duration;

/// A new leader ends no alert in its first minute.
const TIMEOUT: Duration = Duration::from_secs(150);
const CONFIG: &str = "{route: {receiver: nobody}, receivers: [{name: nobody}]}";

/// The alert of a dead node appears, stays through a change of leader, and goes when the node returns.
pub fn in_alertmanager(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let dir = tempfile::tempdir()?;
    std::fs::write(dir.path().join("config.yaml"), CONFIG)?;

    // By default it listens on all addresses, and gossips.
    let address = format!("{}:9093", c.address("n1")?);
    let listen = format!("--web.listen-address={address}");
    let arguments = [
        "prometheus-alertmanager",
        &listen,
        "--cluster.listen-address=",
        "--config.file=config.yaml",
        "--storage.path=.",
    ];
    let _server = Server::start(c, "n1", &arguments.map(OsStr::new), dir.path())?;

    let alert = || -> Result<Option<Value>> {
        let alerts: Vec<Value> = serde_json::from_str(&c.http(&format!("http://{address}/api/v2/alerts"))?)?;
        let is_of_n2 = |alert: &Value| {
            alert.text("labels.alertname") == "RaftsmanNodeNotReady" && alert.text("labels.name") == "n2"
        };
        Ok(alerts.into_iter().find(is_of_n2))
    };
    let started = c.wait("Alertmanager responds", Duration::from_secs(30), || alert().map(|_| true));
    started.with_context(|| std::fs::read_to_string(dir.path().join("log")).unwrap_or_default())?;

    let receivers = json!([{ "name": "ops", "type": "alertmanager", "url": format!("http://{address}") }]);
    with_section(c, &c.masters(), "alerts", &receivers, || {
        c.host("kill", "n2")?;
        let took = c.wait("the alert fires", TIMEOUT, || Ok(alert()?.is_some()))?;
        measurements.add("node loss until its alert", took);

        let leader = c.leader()?;
        let next = c.masters().into_iter().find(|master| *master != leader).context("no follower")?;
        c.raftsman(&format!("members transfer {next}"))?.ok()?;

        let before = alert()?.context("the alert ended with the leadership")?;
        let mut is_gone = false;
        c.wait("the new leader repeats the alert", TIMEOUT, || {
            let current = alert()?;
            is_gone = current.is_none();
            Ok(current.is_none_or(|current| current["updatedAt"] != before["updatedAt"]))
        })?;
        ensure!(!is_gone, "the alert ended although n2 is down");
        ensure!(before.text("annotations.command") == "raftsman describe node n2", "{before}");

        c.host("start", "n2")?;
        c.wait("the alert ends", TIMEOUT, || Ok(alert()?.is_none())).map(drop)
    })
}
