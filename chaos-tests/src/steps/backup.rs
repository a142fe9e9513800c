//! End-to-end steps for disaster recovery: restoring from a backup file, and recovering from one surviving master.

use crate::api_read;
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::paired_writer::{PairedWriter, stored_round};
use anyhow::{Context, Result, ensure};
use rand::distr::{Alphanumeric, SampleString as _};
use std::path::Path;
use std::time::{Duration, Instant};

const CONFIG_MAPS: &str = "/api/v1/namespaces/kept/configmaps";
/// A ConfigMap and a Secret of [`deploy_workload`] that are written during the backup.
const WRITTEN_OBJECTS: [&str; 2] = ["a", "s"];

/// Backs up a cluster under write load, then runs `down` and `up --restore`. All objects are restored, revisions do not
/// go backwards, and pods run again.
pub fn restore(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let dir = tempfile::tempdir().context("a directory for backups")?;
    let plain = dir.path().join("plain.backup");
    let encrypted = dir.path().join("sealed.backup");
    let passphrase = dir.path().join("phrase");
    let wrong = dir.path().join("wrong");
    std::fs::write(&passphrase, "correct horse battery staple\n")?;
    std::fs::write(&wrong, "incorrect\n")?;

    deploy_workload(c)?;
    let before = revision(c)?;
    let raftsman = |line: String| c.raftsman(&line);

    let start = Instant::now();
    raftsman(format!("backup {}", plain.display()))?.ok()?;
    measurements.add("online backup, read back", start.elapsed());
    raftsman(format!("backup {}", plain.display()))?.expect_failure("--overwrite")?;

    raftsman(format!("backup --check {}", plain.display()))?.ok()?;
    let listed = raftsman(format!("backup --list {}", plain.display()))?.ok()?;
    ensure!(listed.contains("configmaps") && listed.contains("apps/deployments"), "the list: {listed}");

    corrupt(&plain)?;
    raftsman(format!("backup --check {}", plain.display()))?.expect_failure("damaged")?;

    create_bulk_data(c, 6)?;
    let rounds = PairedWriter::start(c, "kept", WRITTEN_OBJECTS);
    c.wait("the writer has started", Duration::from_secs(20), || Ok(rounds.completed() > 0))?;
    let first_round = rounds.completed();
    raftsman(format!("backup --with-keys {} --passphrase-file {}", encrypted.display(), passphrase.display()))?.ok()?;
    let last_round = rounds.finish()?;
    ensure!(
        last_round > first_round + 2,
        "{first_round} of {last_round} rounds were written before the backup: too few concurrent writes"
    );

    raftsman(format!("backup --check {} --passphrase-file {}", encrypted.display(), wrong.display()))?
        .expect_failure("passphrase")?;
    raftsman(format!("backup --check {} --passphrase-file {}", encrypted.display(), passphrase.display()))?.ok()?;

    c.k("-n kept create configmap lost --from-literal=k=v")?;
    let old_ca = std::fs::read_to_string(c.dir().join("pki/ca.crt"))?;
    let up = format!(
        "up --name {} --no-sample --restore {} --passphrase-file {}",
        c.name,
        encrypted.display(),
        passphrase.display()
    );
    raftsman(up.clone())?.expect_failure(&format!("cluster {:?} already exists", c.name))?;
    raftsman(format!("down --name {}", c.name))?.ok()?;

    let start = Instant::now();
    raftsman(up)?.ok().context("up --restore")?;
    measurements.add("up --restore", start.elapsed());
    ensure!(std::fs::read_to_string(c.dir().join("pki/ca.crt"))? == old_ca, "the CA changed");

    for master in c.masters() {
        ensure!(c.kubectl_at(master, &["-n", "kept", "get", "configmap", "a", "-ojsonpath={.data.k}"])?.ok()? == "one");
        c.kubectl_at(master, &["-n", "kept", "get", "configmap", "lost"])?.expect_failure("NotFound")?;
        let watch = format!("{CONFIG_MAPS}?watch=1&resourceVersion={before}&timeoutSeconds=5");
        let output = c.kubectl_at(master, &["get", "--raw", &watch])?;
        ensure!(
            format!("{}{}", output.stdout, output.stderr).contains("410"),
            "a watch from before the restore did not get 410: {output:?}"
        );
    }

    ensure!(revision(c)? > before + 1_000_000, "the revision went from {before} to {}", revision(c)?);

    // The backup holds everything written before it began, and no write without its predecessors.
    let round = stored_round(c, "kept", WRITTEN_OBJECTS)?;
    ensure!(
        (first_round..=last_round).contains(&round),
        "the backup holds round {round}, expected {first_round} to {last_round}"
    );

    wait_for_workload(c)
}

/// Two of three masters are lost with their disks. The third recovers the cluster, and the others rejoin it.
pub fn recover_from_survivor(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    deploy_workload(c)?;

    let config = c.dir().join("m1/config.yaml");
    let recover = format!("recover --config {}", config.display());
    c.raftsman(&recover)?.expect_failure("in use")?;
    c.host("stop", "m1")?;
    c.raftsman(&recover)?.expect_failure("start this master instead")?;

    for lost in ["m2", "m3"] {
        c.host("kill", lost)?;
        std::fs::remove_dir_all(c.dir().join(lost).join("store")).with_context(|| format!("the disk of {lost}"))?;
    }
    let plan = c.raftsman(&recover)?.ok()?;
    ensure!(plan.contains("m2 (member 2") && plan.contains("Nothing was changed"), "unexpected dry-run output: {plan}");
    ensure!(plan.contains("Could be lost: "), "the output does not say what could be lost: {plan}");

    let start = Instant::now();
    c.raftsman(&format!("{recover} --yes"))?.ok()?;
    c.host("start", "m1")?;
    c.wait("the survivor serves", Duration::from_secs(20), || {
        Ok(c.kubectl_at("m1", &["-n", "kept", "get", "configmap", "a", "--request-timeout=2s"])?.code == 0)
    })?;
    measurements.add("recovery of a survivor to its first response", start.elapsed());
    c.kubectl_at("m1", &["-n", "kept", "create", "configmap", "after", "--from-literal=k=v"])?.ok()?;

    let read_at = |master: &str, path: &str| api_read::read(c, Some(c.context(master)), path, Duration::from_secs(2));
    for master in ["m2", "m3"] {
        c.host("start", master)?;
        c.wait("a wiped master has rejoined", Duration::from_secs(30), || {
            read_at(master, &format!("{CONFIG_MAPS}/after")).map(|_| true)
        })?;
    }
    c.wait("all three vote", Duration::from_secs(30), || {
        let status = read_at("m1", "/raftsman/v1/status")?;
        let members = status["members"].as_array().context("no members")?;
        Ok(members.len() == 3 && members.iter().all(|member| member["voter"] == true))
    })?;

    c.host("kill", "m1")?;
    c.wait("the other two keep serving", Duration::from_secs(20), || {
        Ok(c.kubectl_at("m2", &["-n", "kept", "label", "configmap", "after", "from=two", "--overwrite"])?.code == 0)
    })?;

    c.host("start", "m1")?;
    wait_for_workload(c)?;
    c.k("delete namespace kept --timeout=60s").map(drop)
}

pub(super) fn deploy_workload(c: &Cluster) -> Result<()> {
    c.apply(&format!(
        r#"
apiVersion: v1
kind: Namespace
metadata: {{name: kept}}
---
apiVersion: v1
kind: ConfigMap
metadata: {{name: a, namespace: kept}}
data: {{k: one}}
---
apiVersion: v1
kind: Secret
metadata: {{name: s, namespace: kept}}
stringData: {{p: q}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: d, namespace: kept}}
spec:
  replicas: 2
  selector: {{matchLabels: {{app: d}}}}
  template:
    metadata: {{labels: {{app: d}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{{name: main, image: "{BUSYBOX}", command: [sleep, "100000"]}}]
"#
    ))?;
    wait_for_workload(c)
}

/// Creates large objects between the two written ones, so that the backup takes longer to scan them than a round of
/// writes takes.
pub(super) fn create_bulk_data(c: &Cluster, count: u8) -> Result<()> {
    let config_map = |n: u8| {
        let text = Alphanumeric.sample_string(&mut rand::rng(), 900_000);
        format!(
            "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {{name: bulk-{n}, namespace: kept}}\ndata: {{k: \"{text}\"}}\n"
        )
    };
    c.kubectl_with(&["create", "-f", "-"], &(0..count).map(config_map).collect::<String>())?.ok().map(drop)
}

pub(super) fn wait_for_workload(c: &Cluster) -> Result<()> {
    let running = "/api/v1/namespaces/kept/pods?labelSelector=app%3Dd&fieldSelector=status.phase%3DRunning";
    c.wait("the deployment runs", Duration::from_secs(60), || {
        let list = api_read::read(c, None, running, Duration::from_secs(3))?;
        let pods = list["items"].as_array().context("no items")?;
        let Some(pod) = pods.first().and_then(|pod| pod["metadata"]["name"].as_str()) else { return Ok(false) };
        // Verify with exec that the container really runs.
        Ok(pods.len() == 2 && c.k(&format!("-n kept exec {pod} -- echo here"))?.trim() == "here")
    })
    .map(drop)
}

fn revision(c: &Cluster) -> Result<u64> {
    let list: serde_json::Value = serde_json::from_str(&c.k(&format!("get --raw {CONFIG_MAPS}"))?)?;
    list["metadata"]["resourceVersion"].as_str().context("no resourceVersion")?.parse().context("resourceVersion")
}

/// Flips a bit in the middle of a file.
fn corrupt(path: &Path) -> Result<()> {
    let mut bytes = std::fs::read(path)?;
    let middle = bytes.len() / 2;
    let byte = bytes.get_mut(middle).context("an empty backup")?;
    *byte ^= 1;
    std::fs::write(path, bytes).context("damage the backup")
}
