//! The steps of the default test run: the sample is deployed, and keeps its rows through a leader kill, a node loss and a
//! restore.
//!
//! They check outcomes only, and tolerate elections at any time. The other lanes check how long each recovery takes.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::replicated_volume::is_healthy;
use crate::steps::s3_backup::BackupSection;
use crate::steps::{Skipped, Step};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

/// Ends a step that hangs; it is not a bound on the recovery.
const TIMEOUT: Duration = Duration::from_secs(240);

const CLAIM: &str = "mysql-sample";
/// What `raftsman up` says if the machine or an earlier deployment keeps the sample from getting its claim.
const EMPTY_DIR_REASONS: [&str; 3] =
    ["/dev/fuse cannot be opened", "no loop device is available", "An existing database keeps its volume"];

pub fn steps() -> Vec<(&'static str, Step)> {
    vec![
        ("smoke: the sample is deployed and responds through every node", deploy_sample),
        ("smoke: the leader is killed, and no write is lost", kill_leader),
        ("smoke: the database's node is lost, and its pods run elsewhere with every row", lose_node),
        ("smoke: the cluster and the sample's rows are restored from a backup", restore_backup),
    ]
}

fn deploy_sample(cluster: &Cluster, _: &mut Measurements) -> Result<()> {
    let output = up(cluster, "--sample")?;
    let is_excused = EMPTY_DIR_REASONS.iter().any(|reason| output.contains(reason));
    ensure!(is_excused || output.contains(&format!("on the replicated claim {CLAIM}")), "up printed: {output}");

    // If this changed the database's template, the pod that replaces it after the loss of its node would lack the rows.
    up(cluster, "--sample")?;
    wait_for_sample(cluster, &cluster.nodes())
}

fn kill_leader(cluster: &Cluster, _: &mut Measurements) -> Result<()> {
    write_marker(cluster, "before-kill")?;

    let leader = cluster.wait_for("there is a leader", TIMEOUT, || cluster.leader())?;
    cluster.host("kill", &leader)?;

    let survivors: Vec<&str> = cluster.masters().into_iter().filter(|master| *master != leader).collect();
    cluster.wait_for("another master leads", TIMEOUT, || {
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
    wait_for_copies(cluster)?;
    let rows = read_rows(cluster)?;

    let victim = cluster.wait_for("the database is ready", TIMEOUT, || {
        ready_pod_nodes(cluster, "app=mysql")?.pop().context("no pod is")
    })?;
    cluster.host("kill", &victim)?;

    let survivors: Vec<&str> = cluster.nodes().into_iter().filter(|node| *node != victim).collect();
    wait_for_sample(cluster, &survivors)?;

    cluster.host("start", &victim)?;
    wait_for_copies(cluster)?;
    wait_for_sample(cluster, &cluster.nodes())?;

    check_rows(cluster, &rows)
}

fn restore_backup(cluster: &Cluster, _: &mut Measurements) -> Result<()> {
    let dir = tempfile::tempdir().context("create a directory for the backup")?;
    let backup = dir.path().join("backup");
    let passphrase = dir.path().join("passphrase");
    std::fs::write(&passphrase, "correct horse battery staple\n")?;
    let files = format!("{} --passphrase-file {}", backup.display(), passphrase.display());

    let settings = json!({ "volumes": true, "dir": dir.path().join("volumes"), "passphraseFile": passphrase });
    let section = BackupSection::add(cluster, &settings)?;
    for master in cluster.masters() {
        cluster.host("restart", master)?;
    }

    let rows = read_rows(cluster)?;
    write_marker(cluster, "before-backup")?;
    cluster.raftsman(&format!("backup --with-keys {files}"))?.ok().context("raftsman backup")?;
    write_marker(cluster, "after-backup")?;

    drop(section);
    cluster.raftsman(&format!("down --name {}", cluster.name))?.ok().context("raftsman down")?;
    // The sample's objects must come from the backup.
    up(cluster, &format!("--no-sample --restore {files}"))?;
    cluster.raftsman("restore --volumes")?.ok().context("raftsman restore --volumes")?;

    check_marker(cluster, &cluster.masters(), "before-backup")?;
    wait_for_sample(cluster, &cluster.nodes())?;

    check_rows(cluster, &rows)
}

fn up(cluster: &Cluster, flags: &str) -> Result<String> {
    let line = format!("up --name {} --timeout {} {flags}", cluster.name, TIMEOUT.as_secs());
    cluster.raftsman(&line)?.ok().with_context(|| format!("raftsman {line}"))
}

/// The volume of the sample's claim, if it has one.
fn find_volume(cluster: &Cluster) -> Result<Option<String>> {
    let list = || cluster.raftsman("get pvc -o jsonpath={.items[*].spec.volumeName}")?.ok();

    Ok(cluster.wait_for("the claims are listed", TIMEOUT, list)?.split_whitespace().next().map(str::to_owned))
}

/// A volume survives the loss of a node only if its other copies are healthy.
fn wait_for_copies(cluster: &Cluster) -> Result<()> {
    let Some(volume) = find_volume(cluster)? else { return Ok(()) };

    cluster.wait("the volume has three healthy copies", TIMEOUT, || is_healthy(cluster, &volume)).map(drop)
}

/// A row has the time of its visit, so an empty database cannot get the same rows again.
fn read_rows(cluster: &Cluster) -> Result<BTreeSet<String>> {
    let rows = cluster.wait_for("the database responds", TIMEOUT, || {
        let pod = cluster.ready_pods("app=mysql")?.pop().context("no pod is ready")?;
        let client = format!("exec -i {pod} -- mariadb --no-defaults -h127.0.0.1 -p123456 --skip-column-names");

        cluster.raftsman_with(&client, "SELECT * FROM sample.visits")?.ok()
    })?;
    ensure!(!rows.is_empty(), "the database has no rows");

    Ok(rows.lines().map(str::to_owned).collect())
}

fn check_rows(cluster: &Cluster, expected: &BTreeSet<String>) -> Result<()> {
    if find_volume(cluster)?.is_none() {
        return Err(Skipped("the sample responds, but has no claim that could keep its rows").into());
    }

    let rows = read_rows(cluster)?;
    let lost: Vec<&String> = expected.difference(&rows).collect();
    ensure!(lost.is_empty(), "{} of {} rows are lost: {lost:?}", lost.len(), expected.len());

    Ok(())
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
    cluster
        .wait_for("a write is acknowledged", TIMEOUT, || cluster.raftsman_with("apply -f -", &manifest)?.ok())
        .map(drop)
}

/// Checks each master's first response: a master may be unavailable for a while, but must never return a stale value.
fn check_marker(cluster: &Cluster, masters: &[&str], expected: &str) -> Result<()> {
    for master in masters {
        let read = || cluster.field_at(master, "configmap marker", ".data.value");
        let marker = cluster.wait_for(&format!("{master} responds"), TIMEOUT, read)?;
        ensure!(marker == expected, "{master} returned the marker {marker:?}, expected {expected:?}");
    }
    Ok(())
}
