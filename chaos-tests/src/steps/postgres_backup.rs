//! PostgreSQL on a volume of each built-in class is backed up to a real object store while it commits rows, and restored onto new hosts.
//! Its node, the leader and the store are each killed during a backup, during the restore, and during a move.

use crate::cluster::{Cluster, CommandOutput};
use crate::environment::image_archive;
use crate::measurements::Measurements;
use crate::steps::postgres_client::Connection;
use crate::steps::s3_backup::BackupSection;
use crate::steps::seaweedfs::SeaweedFs;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(240);
const COMMIT_INTERVAL: Duration = Duration::from_millis(10);
/// A database that commits nothing for this long is taken to be frozen.
const STALL: Duration = Duration::from_secs(3);

/// Not the host of the object store.
const NODE: &str = "n2";
const DESTINATION: &str = "n3";
const NODE_PORT: u16 = 30432;
const COPY_PORT: u16 = 30433;

/// The pre hook shows that a backup is between its passes, and keeps it there for a moment.
const MANIFEST: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: ledger}
spec:
  selector: {matchLabels: {app: ledger}}
  template:
    metadata:
      labels: {app: ledger}
      annotations: {pre.hook.backup.velero.io/command: '["sh", "-c", "touch /tmp/in-backup; sleep 5"]'}
    spec:
      nodeSelector: {kubernetes.io/hostname: n2}
      securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 999, fsGroupChangePolicy: OnRootMismatch}
      containers:
      - name: postgres
        image: raftsman.local/postgres:1
        volumeMounts: [{name: data, mountPath: /var/lib/postgresql}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {storageClassName: CLASS, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: ledger}
spec: {type: NodePort, selector: {app: ledger}, ports: [{port: 5432, nodePort: 30432}]}
"#;

/// A second database, on a restored claim.
const COPY_MANIFEST: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: copy, labels: {app: copy}}
spec:
  securityContext: {runAsUser: 999, runAsGroup: 999}
  containers:
  - name: postgres
    image: raftsman.local/postgres:1
    volumeMounts: [{name: data, mountPath: /var/lib/postgresql}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: copy}}]
---
apiVersion: v1
kind: Service
metadata: {name: copy}
spec: {type: NodePort, selector: {app: copy}, ports: [{port: 5432, nodePort: 30433}]}
"#;

/// Commits the rows 1, 2, 3 and so on, each until it is acknowledged.
#[derive(Default)]
struct Writer {
    committed: AtomicU64,
    is_stopped: AtomicBool,
}

impl Writer {
    fn run(&self, address: SocketAddr) {
        while self.commit_rows(address).is_err() && !self.is_stopped.load(SeqCst) {
            std::thread::sleep(COMMIT_INTERVAL * 10);
        }
    }

    fn commit_rows(&self, address: SocketAddr) -> Result<()> {
        let mut connection = Connection::open(address)?;
        while !self.is_stopped.load(SeqCst) {
            let row = self.committed.load(SeqCst) + 1;
            connection.query(&format!("INSERT INTO numbers VALUES ({row}) ON CONFLICT DO NOTHING"))?;
            self.committed.store(row, SeqCst);
            std::thread::sleep(COMMIT_INTERVAL);
        }
        Ok(())
    }

    /// Commits rows for as long as `work` takes.
    fn during<T>(&self, c: &Cluster, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let address = address(c, NODE_PORT)?;
        self.is_stopped.store(false, SeqCst);

        std::thread::scope(|scope| {
            scope.spawn(|| self.run(address));
            let result = work();
            self.is_stopped.store(true, SeqCst);
            result
        })
    }

    /// Returns the rows that are committed, once there are new ones.
    fn wait_for_progress(&self, c: &Cluster) -> Result<u64> {
        let before = self.committed.load(SeqCst);
        c.wait("rows are committed", TIMEOUT, || Ok(self.committed.load(SeqCst) > before + 20))?;
        Ok(self.committed.load(SeqCst))
    }

    fn wait_for_stall(&self, c: &Cluster) -> Result<()> {
        let mut rows = self.committed.load(SeqCst);
        let mut since = Instant::now();

        c.wait("the pod is frozen", TIMEOUT, || {
            let current = self.committed.load(SeqCst);
            if current != rows {
                rows = current;
                since = Instant::now();
            }
            Ok(since.elapsed() >= STALL)
        })
        .map(drop)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    LocalPath,
    Replicated,
}

impl Class {
    fn name(self) -> &'static str {
        match self {
            Self::LocalPath => "local-path",
            Self::Replicated => "replicated",
        }
    }
}

pub fn on_local_path(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    survives_the_loss_of_all_hosts(c, measurements, Class::LocalPath)
}

pub fn on_replicated(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    survives_the_loss_of_all_hosts(c, measurements, Class::Replicated)
}

fn survives_the_loss_of_all_hosts(c: &Cluster, measurements: &mut Measurements, class: Class) -> Result<()> {
    let mut store = SeaweedFs::start(c)?;
    let dir = tempfile::tempdir()?;
    let [passphrase, credentials, file] = ["passphrase", "credentials", "all.backup"].map(|name| dir.path().join(name));
    std::fs::write(&passphrase, "correct horse battery staple\n")?;
    std::fs::write(&credentials, raftsman_s3_mock::credentials())?;

    let settings = json!({ "volumes": true, "freezeTimeout": "1m", "passphraseFile": passphrase });
    let section = configure(c, settings, &store, &credentials)?;

    c.apply(&MANIFEST.replace("CLASS", class.name()))?;
    query(c, NODE_PORT, "CREATE TABLE IF NOT EXISTS numbers (n bigint PRIMARY KEY)")?;
    // So that a restore lasts long enough to be interrupted.
    c.k("exec ledger-0 -- dd if=/dev/urandom of=/var/lib/postgresql/ballast bs=1M count=200")?;
    let ballast = checksum(c, "ledger-0")?;

    let with_passphrase = format!("--passphrase-file {}", passphrase.display());
    let writer = Writer::default();
    let rows_before_backup = writer.during(c, || {
        let rows = interrupt_backups(c, &writer, &mut store)?;
        check_only_copy(c, rows, &ballast)?;
        if class == Class::LocalPath {
            kill_agent_in_freeze(c, &writer, &mut store)?;
        }

        let rows = writer.wait_for_progress(c)?;
        c.raftsman(&format!("backup {} --with-keys {with_passphrase}", file.display()))?.ok()?;
        Ok(rows)
    })?;

    drop(section);
    store.kill();
    c.raftsman(&format!("down --name {}", c.name))?.ok()?;

    let start = Instant::now();
    let image = image_archive("postgres")?.display().to_string();
    c.raftsman(&format!(
        "up --name {} --no-sample --image {image} --restore {} {with_passphrase}",
        c.name,
        file.display()
    ))?
    .ok()?;

    // The new hosts may have other addresses.
    store.move_to(c)?;
    let _section = configure(c, json!({ "enabled": false, "passphraseFile": passphrase }), &store, &credentials)?;
    interrupt_restore(c, &mut store, class)?;
    c.raftsman("restore --volumes")?.ok()?;

    let rows = count_rows(c, NODE_PORT)?;
    measurements.add("restore of PostgreSQL through three faults", start.elapsed());
    ensure!(rows >= rows_before_backup, "{rows} rows, but {rows_before_backup} preceded the backup");
    ensure!(checksum(c, "ledger-0")? == ballast, "the large file differs after the restore");

    writer.committed.store(rows, SeqCst);
    let committed = writer.during(c, || {
        move_to_other_node(c, &mut store)?;
        if class == Class::Replicated {
            move_to_replicated(c)?;
        }
        writer.wait_for_progress(c)
    })?;
    let rows = count_rows(c, NODE_PORT)?;
    ensure!(rows >= committed, "{rows} rows after the move, but {committed} were committed");
    ensure!(checksum(c, "ledger-0")? == ballast, "the large file differs after the move");

    c.k("delete statefulset/ledger service/ledger pvc/data-ledger-0 --timeout=90s").map(drop)
}

/// Restarts the masters with these settings of `backup`, and the store's.
fn configure(c: &Cluster, mut settings: Value, store: &SeaweedFs, credentials: &Path) -> Result<BackupSection> {
    settings["s3"] = json!({
        "bucket": raftsman_s3_mock::BUCKET, "endpoint": store.endpoint(), "caFile": store.ca_file(),
        "credentialsFile": credentials,
    });
    let section = BackupSection::add(c, &settings)?;

    c.masters().iter().try_for_each(|master| c.host("kill", master))?;
    c.masters().iter().try_for_each(|master| c.host("start", master))?;
    c.wait_for_masters(&c.masters())?;
    Ok(section)
}

/// Only the backup that loses its leader makes a copy. Returns the rows that preceded it.
fn interrupt_backups(c: &Cluster, writer: &Writer, store: &mut SeaweedFs) -> Result<u64> {
    writer.wait_for_progress(c)?;
    let without_node = back_up_with(c, || c.host("kill", NODE))?;
    ensure!(without_node.code == 1 && without_node.stdout.contains("data-ledger-0 is missing in"), "{without_node:?}");
    c.host("start", NODE)?;

    let rows = writer.wait_for_progress(c)?;
    let leader = c.leader()?;
    back_up_with(c, || c.host("kill", &leader))?.ok().context("the next leader must finish the backup")?;
    c.host("start", &leader)?;

    writer.wait_for_progress(c)?;
    let without_store = back_up_with(c, || {
        store.kill();
        Ok(())
    })?;
    ensure!(without_store.code == 1 && without_store.stdout.contains(" is missing in"), "{without_store:?}");
    store.resume(c)?;

    Ok(rows)
}

/// A store that hangs keeps the second pass, and so the freeze, from ending. The pod must thaw while its agent is dead.
fn kill_agent_in_freeze(c: &Cluster, writer: &Writer, store: &mut SeaweedFs) -> Result<()> {
    writer.wait_for_progress(c)?;
    let without_agent = back_up_with(c, || {
        store.pause()?;
        writer.wait_for_stall(c)?;

        c.kill_process(NODE)?;
        writer.wait_for_progress(c)?;
        store.kill();
        c.host("start", NODE)
    })?;

    ensure!(without_agent.code == 1 && without_agent.stdout.contains(" is missing in"), "{without_agent:?}");
    store.resume(c)
}

/// The copy that two leaders have made is as whole as reported, and the failed backup after it has not harmed it.
fn check_only_copy(c: &Cluster, rows_before_backup: u64, ballast: &str) -> Result<()> {
    c.raftsman("restore --claim data-ledger-0 --to copy")?.ok()?;
    c.apply(COPY_MANIFEST)?;

    let rows = count_rows(c, COPY_PORT)?;
    ensure!(rows >= rows_before_backup, "the copy has {rows} rows, but {rows_before_backup} preceded the backup");
    ensure!(checksum(c, "copy")? == ballast, "the large file differs in the copy");

    // The next backup must have only one volume.
    let volume = c.field("pvc copy", ".spec.volumeName")?;
    c.k("delete pod/copy service/copy pvc/copy --timeout=90s")?;
    c.wait("the copy's volume is deleted", TIMEOUT, || Ok(!c.k("get pv -oname")?.contains(&volume))).map(drop)
}

/// Injects a fault between the two passes of a backup, and returns the outcome.
fn back_up_with(c: &Cluster, fault: impl FnOnce() -> Result<()>) -> Result<CommandOutput> {
    c.wait("the pod can be reached", TIMEOUT, || c.k("exec ledger-0 -- rm -f /tmp/in-backup").map(|_| true))?;
    let backup = c.raftsman_command("backup --volumes").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;

    let reached = c.wait("the pre hook runs", TIMEOUT, || c.k("exec ledger-0 -- ls /tmp/in-backup").map(|_| true));
    let injected = reached.and_then(|_| fault());
    let output = backup.wait_with_output()?;
    injected.map(|()| CommandOutput::from_output(output))
}

/// The store is down at the start. After each fault, pods must still be kept from the volume.
fn interrupt_restore(c: &Cluster, store: &mut SeaweedFs, class: Class) -> Result<()> {
    let volume = c.field("pvc data-ledger-0", ".spec.volumeName")?;
    let local_path = |node: &str| c.dir().join(node).join("node/local-path");
    let ensure_closed = |fault: &str| {
        let is_closed = match class {
            Class::LocalPath => !local_path(NODE).join(&volume).exists(),
            Class::Replicated => c.k(&format!("get pv {volume} -oyaml"))?.contains(r#""isRestoring":true"#),
        };
        ensure!(is_closed, "the volume was opened although {fault} was killed");
        Ok(())
    };

    // A replicated volume is mounted where the test cannot see it. restic caches the listing just before it writes files.
    let sign = if class == Class::LocalPath { "scratch/volume/ballast" } else { "scratch/cache" };
    let mut attempts = Vec::new();
    let mut wait_for_new_attempt = || {
        let mut writer = NODE;
        c.wait("a new attempt writes files", TIMEOUT, || {
            for node in c.nodes() {
                let jobs = std::fs::read_dir(local_path(node).join(".backups/jobs")).into_iter().flatten().flatten();
                let new = jobs.map(|job| job.path()).find(|job| job.join(sign).exists() && !attempts.contains(job));
                if let Some(job) = new {
                    attempts.push(job);
                    writer = node;
                    return Ok(true);
                }
            }
            Ok(false)
        })?;
        anyhow::Ok(writer)
    };

    store.resume(c)?;
    let leader = c.leader()?;
    wait_for_new_attempt()?;
    c.host("kill", &leader)?;
    c.host("start", &leader)?;
    ensure_closed("the leader")?;

    let node = wait_for_new_attempt()?;
    c.host("kill", node)?;
    ensure_closed("its node")?;
    c.host("start", node)?;

    wait_for_new_attempt()?;
    store.kill();
    ensure_closed("the store")?;
    store.resume(c)
}

/// Kills the destination's node during the first copy, and the leader, the store and the command while the pod is stopped.
fn move_to_other_node(c: &Cluster, store: &mut SeaweedFs) -> Result<()> {
    c.k(r#"patch statefulset ledger -p {"spec":{"template":{"spec":{"nodeSelector":null}}}}"#)?;
    c.k("rollout status statefulset/ledger --timeout=120s")?;

    move_with(c, &format!("--class local-path --node {DESTINATION}"), || inject_move_faults(c, store))?;
    c.wait("the pod runs on the new volume", TIMEOUT, || Ok(c.field("pod ledger-0", ".spec.nodeName")? == DESTINATION))
        .map(drop)
}

/// Kills the node that has the only current data, and the command, while the pod is stopped.
fn move_to_replicated(c: &Cluster) -> Result<()> {
    move_with(c, "--class replicated", || {
        wait_for_last_pass(c)?;
        c.host("kill", DESTINATION)?;
        c.host("start", DESTINATION)
    })?;

    let class = c.field("pvc data-ledger-0", ".spec.storageClassName")?;
    ensure!(class == Class::Replicated.name(), "the claim has the class {class}");
    Ok(())
}

/// Injects faults into a move, kills the command, and finishes the move with another.
fn move_with(c: &Cluster, flags: &str, faults: impl FnOnce() -> Result<()>) -> Result<()> {
    let line = format!("volume move data-ledger-0 {flags}");
    let mut command = c.raftsman_command(&line).stdout(Stdio::null()).spawn()?;
    let injected = faults();
    // It may have given up already.
    let _ = command.kill();
    command.wait()?;
    injected?;

    c.raftsman(&line)?.ok().map(drop)
}

fn wait_for_last_pass(c: &Cluster) -> Result<()> {
    c.wait("the pod is being stopped", TIMEOUT, || Ok(c.field("pvc data-ledger-0", ".status.phase")? == "Lost"))
        .map(drop)
}

fn inject_move_faults(c: &Cluster, store: &mut SeaweedFs) -> Result<()> {
    let volumes = c.dir().join(DESTINATION).join("node/local-path");
    c.wait("the first copy writes files", TIMEOUT, || {
        Ok(std::fs::read_dir(&volumes)?.flatten().any(|volume| volume.path().join("ballast").exists()))
    })?;
    c.host("kill", DESTINATION)?;
    c.host("start", DESTINATION)?;

    let leader = c.leader()?;
    wait_for_last_pass(c)?;
    c.host("kill", &leader)?;
    store.kill();
    c.host("start", &leader)?;
    c.wait_for_masters(&c.masters()).map(drop)
}

fn checksum(c: &Cluster, pod: &str) -> Result<String> {
    c.k(&format!("exec {pod} -- md5sum /var/lib/postgresql/ballast"))
}

/// Fails unless the rows count from 1 without a gap.
fn count_rows(c: &Cluster, port: u16) -> Result<u64> {
    let counts = query(c, port, "SELECT count(*) FROM numbers UNION ALL SELECT max(n) FROM numbers")?;
    let [count, highest] = &counts[..] else { anyhow::bail!("unexpected result: {counts:?}") };
    ensure!(count == highest, "{count} rows, but the highest is {highest}");

    Ok(count.parse()?)
}

fn address(c: &Cluster, port: u16) -> Result<SocketAddr> {
    Ok(SocketAddr::new(c.address(NODE)?.parse()?, port))
}

fn query(c: &Cluster, port: u16, sql: &str) -> Result<Vec<String>> {
    c.wait_for("PostgreSQL answers", TIMEOUT, || Connection::open(address(c, port)?)?.query(sql))
}
