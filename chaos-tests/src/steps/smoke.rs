//! The steps of the default test run: the sample is deployed, and responds after a leader kill, a node loss and a restore.
//!
//! They check outcomes only, and tolerate elections at any time. The other lanes check how long each recovery takes.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::Step;
use anyhow::{Context, Result, ensure};
use std::time::Duration;

/// Ends a step that hangs; it is not a bound on the recovery.
const TIMEOUT: Duration = Duration::from_secs(240);

pub fn steps() -> Vec<(&'static str, Step)> {
    vec![
        ("smoke: the sample is deployed and responds through every node", deploy_sample),
        ("smoke: the leader is killed, and no write is lost", kill_leader),
        ("smoke: a node is lost, and its pods run elsewhere", lose_node),
        ("smoke: the cluster is restored from a backup", restore_backup),
    ]
}

fn deploy_sample(cluster: &Cluster, _: &mut Measurements) -> Result<()> {
    up(cluster, "--sample")?;
    wait_for_sample(cluster, &cluster.nodes())
}

fn kill_leader(cluster: &Cluster, _: &mut Measurements) -> Result<()> {
    write_marker(cluster, "before-kill")?;

    let leader = wait_for(cluster, "there is a leader", || cluster.leader())?;
    cluster.host("kill", &leader)?;

    let survivors: Vec<&str> = cluster.masters().into_iter().filter(|master| *master != leader).collect();
    wait_for(cluster, "another master leads", || {
        ensure!(cluster.leader()? != leader, "{leader} is still the leader");
        Ok(())
    })?;
    check_marker(cluster, &survivors, "before-kill")?;
    write_marker(cluster, "after-kill")?;
    wait_for_sample(cluster, &cluster.nodes())?;

    cluster.host("start", &leader)?;
    check_marker(cluster, &cluster.masters(), "after-kill")
}

fn lose_node(cluster: &Cluster, _: &mut Measurements) -> Result<()> {
    let victim =
        wait_for(cluster, "a web pod is ready", || ready_pod_nodes(cluster, "app=myweb")?.pop().context("none is"))?;
    cluster.host("kill", &victim)?;

    let survivors: Vec<&str> = cluster.nodes().into_iter().filter(|node| *node != victim).collect();
    wait_for_sample(cluster, &survivors)?;

    cluster.host("start", &victim)?;
    wait_for_sample(cluster, &cluster.nodes())
}

fn restore_backup(cluster: &Cluster, _: &mut Measurements) -> Result<()> {
    let dir = tempfile::tempdir().context("create a directory for the backup")?;
    let backup = dir.path().join("backup");
    let passphrase = dir.path().join("passphrase");
    std::fs::write(&passphrase, "correct horse battery staple\n")?;
    let files = format!("{} --passphrase-file {}", backup.display(), passphrase.display());

    write_marker(cluster, "before-backup")?;
    cluster.raftsman(&format!("backup --with-keys {files}"))?.ok().context("raftsman backup")?;
    write_marker(cluster, "after-backup")?;

    cluster.raftsman(&format!("down --name {}", cluster.name))?.ok().context("raftsman down")?;
    // The sample's objects must come from the backup.
    up(cluster, &format!("--no-sample --restore {files}"))?;

    check_marker(cluster, &cluster.masters(), "before-backup")?;
    wait_for_sample(cluster, &cluster.nodes())
}

fn up(cluster: &Cluster, flags: &str) -> Result<()> {
    let line = format!("up --name {} --timeout {} {flags}", cluster.name, TIMEOUT.as_secs());
    cluster.raftsman(&line)?.ok().with_context(|| format!("raftsman {line}")).map(drop)
}

/// Waits until all of the sample's pods are ready on `nodes`, and each of these serves a page from the database.
fn wait_for_sample(cluster: &Cluster, nodes: &[&str]) -> Result<()> {
    for (selector, replicas) in [("app=mysql", 1), ("app=myweb", 2)] {
        cluster.wait(&format!("{replicas} pods with {selector} are ready on {nodes:?}"), TIMEOUT, || {
            let placement = ready_pod_nodes(cluster, selector)?;
            Ok(placement.len() == replicas && placement.iter().all(|node| nodes.contains(&node.as_str())))
        })?;
    }

    for node in nodes {
        let url = format!("http://{}:30001/", cluster.address(node)?);
        cluster.wait(&format!("the sample responds through {node}"), TIMEOUT, || {
            Ok(cluster.http(&url)?.contains("Visits so far"))
        })?;
    }
    Ok(())
}

fn ready_pod_nodes(cluster: &Cluster, selector: &str) -> Result<Vec<String>> {
    cluster.ready_pods(selector)?.iter().map(|pod| cluster.field(pod, ".spec.nodeName")).collect()
}

fn write_marker(cluster: &Cluster, value: &str) -> Result<()> {
    let manifest = format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: marker}}\ndata: {{value: {value}}}\n");
    wait_for(cluster, "a write is acknowledged", || cluster.raftsman_with("apply -f -", &manifest)?.ok()).map(drop)
}

/// Checks each master's first response: a master may be unavailable for a while, but must never return a stale value.
fn check_marker(cluster: &Cluster, masters: &[&str], expected: &str) -> Result<()> {
    for master in masters {
        let read = || cluster.field_at(master, "configmap marker", ".data.value");
        let marker = wait_for(cluster, &format!("{master} responds"), read)?;
        ensure!(marker == expected, "{master} returned the marker {marker:?}, expected {expected:?}");
    }
    Ok(())
}

/// Returns the first successful result of `attempt`.
fn wait_for<T>(cluster: &Cluster, description: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let mut result = None;
    cluster.wait(description, TIMEOUT, || {
        result = Some(attempt()?);
        Ok(true)
    })?;
    result.with_context(|| description.to_owned())
}
