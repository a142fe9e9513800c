//! Backups of volume data: of a pod that keeps writing, into a new claim, and into a new cluster.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::s3_backup::BackupSection;
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(90);

/// Keeps what it finds at its start, and then appends each number to one volume and to the other.
const WRITER: &str = "touch /a/rows /b/rows; cp /a/rows /b/found-a; cp /b/rows /b/found-b; \
    [ -e /a/sparse ] || echo end | dd of=/a/sparse bs=1M seek=64; \
    n=$(tail -n 1 /a/rows); while :; do n=$((n + 1)); echo $n >>/a/rows; echo $n >>/b/rows; usleep 5000; done";

fn manifest() -> String {
    let claim = |name: &str| {
        json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": name, "namespace": "data" },
            "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } },
        })
    };
    let namespace = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "data" } });

    let mut writer = pod("writer", WRITER, &["a", "b"]);
    writer["metadata"]["annotations"] = json!({ "pre.hook.backup.velero.io/command": r#"["touch", "/a/hooked"]"# });
    json!({ "apiVersion": "v1", "kind": "List", "items": [namespace, claim("a"), claim("b"), writer] }).to_string()
}

pub(super) fn pod(name: &str, script: &str, claims: &[&str]) -> serde_json::Value {
    let mounts: Vec<_> =
        claims.iter().map(|claim| json!({ "name": claim, "mountPath": format!("/{claim}") })).collect();
    let volumes: Vec<_> =
        claims.iter().map(|claim| json!({ "name": claim, "persistentVolumeClaim": { "claimName": claim } })).collect();
    let container =
        json!({ "name": "main", "image": BUSYBOX, "command": ["sh", "-c", script], "volumeMounts": mounts });

    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name, "namespace": "data" },
        "spec": { "terminationGracePeriodSeconds": 0, "containers": [container], "volumes": volumes },
    })
}

/// Both volumes of the writer come back as of one instant, which is after the backup's start.
pub fn restore_with_data(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let [shared, passphrase, file] = ["shared", "passphrase", "all.backup"].map(|name| dir.path().join(name));
    std::fs::write(&passphrase, "correct horse battery staple\n")?;
    let with_passphrase = format!("--passphrase-file {}", passphrase.display());

    let section = BackupSection::add(
        c,
        &json!({ "volumes": true, "dir": shared, "passphraseFile": passphrase, "freezeTimeout": "1m" }),
    )?;
    c.masters().iter().try_for_each(|master| c.host("kill", master))?;
    c.masters().iter().try_for_each(|master| c.host("start", master))?;
    c.wait_for_masters(&c.masters())?;

    c.apply(&manifest())?;
    c.wait("the writer has both volumes", TIMEOUT, || {
        let created = c.k(r"get pv -ojsonpath={.items[?(@.spec.claimRef.namespace=='data')].metadata.annotations.raftsman\.io/directory-created}")?;
        Ok(created == "true true" && count_rows(&read(c, "writer", "/b/rows")?)? > 0)
    })?;
    let before = count_rows(&read(c, "writer", "/b/rows")?)?;

    let start = Instant::now();
    let written = c.raftsman(&format!("backup {} --with-keys {with_passphrase}", file.display()))?.ok()?;
    measurements.add("first backup of two small volumes", start.elapsed());
    let row =
        written.lines().find(|line| line.split_whitespace().take(2).eq(["data", "a"]) && line.contains(" consistent "));
    let repository = row.and_then(|row| row.split_whitespace().last()).with_context(|| written.clone())?;

    c.raftsman("restore -n data --claim a")?.expect_failure("has data")?;
    c.raftsman("restore -n data --claim a --to copy")?.ok()?;
    c.apply(&pod("reader", "sleep 100000", &["copy"]).to_string())?;
    c.wait("the new claim has the rows", TIMEOUT, || Ok(count_rows(&read(c, "reader", "/copy/rows")?)? >= before))?;

    drop(section);
    c.raftsman(&format!("down --name {}", c.name))?.ok()?;
    let stock_rows = count_rows(&dump_with_stock_restic(repository, &passphrase)?)?;
    let files_before = list_files(&shared)?;

    let start = Instant::now();
    c.raftsman(&format!("up --name {} --no-sample --restore {} {with_passphrase}", c.name, file.display()))?.ok()?;
    c.raftsman("restore --volumes")?.ok()?;
    c.wait("the writer runs again", TIMEOUT, || Ok(count_rows(&read(c, "writer", "/b/rows")?)? > stock_rows))?;
    measurements.add("up --restore to a pod that writes to its volumes", start.elapsed());

    let first = count_rows(&read(c, "writer", "/b/found-a")?)?;
    let second = count_rows(&read(c, "writer", "/b/found-b")?)?;
    ensure!(
        first == stock_rows && second >= before,
        "{first} and {second} rows; {before} preceded the backup, restic has {stock_rows}"
    );
    ensure!(
        first == second || first == second + 1,
        "the volumes are from different instants: {first} and {second} rows"
    );

    read(c, "writer", "/a/hooked").context("the pre hook's file")?;
    let blocks: u64 = c.k("-n data exec writer -- stat -c %b /a/sparse")?.trim().parse()?;
    ensure!(blocks < 2048, "the sparse file takes {blocks} blocks");
    ensure!(list_files(&shared)? == files_before, "the trial restore has changed the original's backups");

    c.k("delete namespace data --timeout=60s").map(drop)
}

pub(super) fn read(c: &Cluster, pod: &str, path: &str) -> Result<String> {
    c.k(&format!("-n data exec {pod} -- cat {path}"))
}

/// Fails unless the lines count from 1 without a gap.
pub(super) fn count_rows(text: &str) -> Result<usize> {
    let gap = text.lines().zip(1_usize..).find(|(line, number)| *line != number.to_string());
    ensure!(gap.is_none(), "the rows have a gap: {gap:?}");
    Ok(text.lines().count())
}

fn dump_with_stock_restic(repository: &str, passphrase: &Path) -> Result<String> {
    let mut restic = Command::new("restic");
    restic.args(["--no-cache", "--no-lock", "--repo", repository, "--password-file"]).arg(passphrase);
    crate::cluster::CommandOutput::from_output(restic.args(["dump", "latest", "/volume/rows"]).output()?).ok()
}

fn list_files(directory: &Path) -> Result<String> {
    let find = Command::new("find").arg(directory).args(["-printf", "%p %s %T@\n"]).output()?;
    crate::cluster::CommandOutput::from_output(find).ok()
}
