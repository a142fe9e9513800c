//! What a backup says about the claims of a pod that writes to a `local-path` volume and to a replicated one.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::roles::with_cluster;
use crate::steps::s3_backup::{BackupSection, start_mock};
use crate::steps::volume_backup::{count_rows, pod, read};
use anyhow::{Context, Result, ensure};
use raftsman_s3_mock::{BUCKET, Fault, MockS3};
use serde_json::json;
use std::fs;
use std::process::Stdio;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
/// The file on the replicated volume that never changes.
const BALLAST_MEBIBYTES: u64 = 48;
/// The shortest that a configuration may have.
const SHORT_FREEZE: Duration = Duration::from_secs(2);

/// Appends each number to the volume `local`, and then to `copied`.
const WRITER: &str = "n=0; while :; do n=$((n + 1)); echo $n >>/local/rows; echo $n >>/copied/rows; usleep 5000; done";

pub fn is_reported(c: &Cluster, _: &mut Measurements) -> Result<()> {
    with_cluster(c, 2, |c| {
        let store = Store::start(c)?;

        create_claims(c)?;
        says_that_claims_are_not_covered(c, &store).context("without backup.volumes")?;

        store.configure(c, TIMEOUT)?;
        start_writer(c)?;
        skips_unchanged_files(c)?;
        copies_one_instant(c, &store.server)?;

        store.configure(c, SHORT_FREEZE)?;
        ends_a_long_freeze(c, &store.server).context("with a slow store")
    })
}

/// An S3 server, and a directory with the files that the master needs for it.
struct Store {
    server: MockS3,
    files: tempfile::TempDir,
}

impl Store {
    fn start(c: &Cluster) -> Result<Self> {
        let files = tempfile::tempdir()?;
        fs::write(files.path().join("passphrase"), "correct horse battery staple\n")?;
        fs::write(files.path().join("credentials"), raftsman_s3_mock::credentials())?;

        Ok(Self { server: start_mock(c)?, files })
    }

    /// Restarts the master with backups of volumes. Its pods run on.
    fn configure(&self, c: &Cluster, freeze_timeout: Duration) -> Result<()> {
        let [passphrase, credentials] = ["passphrase", "credentials"].map(|name| self.files.path().join(name));
        let section = json!({
            "volumes": true, "passphraseFile": passphrase, "freezeTimeout": format!("{}s", freeze_timeout.as_secs()),
            "s3": { "bucket": BUCKET, "endpoint": self.server.endpoint(), "credentialsFile": credentials },
        });

        let _section = BackupSection::add(c, &section)?;
        c.host("restart", "m1")?;
        c.wait_for_masters(&["m1"])
    }
}

fn create_claims(c: &Cluster) -> Result<()> {
    c.k("create namespace data")?;

    for (name, class) in [("local", "local-path"), ("copied", "replicated")] {
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": name, "namespace": "data" },
            "spec": {
                "storageClassName": class, "accessModes": ["ReadWriteOnce"],
                "resources": { "requests": { "storage": "96Mi" } },
            },
        });
        c.apply(&claim.to_string())?;
    }
    Ok(())
}

fn wait_for_status(c: &Cluster, code: i32, text: &str) -> Result<()> {
    c.wait(&format!("status says {text:?}, and exits with {code}"), TIMEOUT, || {
        let status = c.raftsman(&format!("status --name {}", c.name))?;
        ensure!(status.code == code && status.stdout.contains(text), "{status:?}");
        Ok(true)
    })
    .map(drop)
}

fn says_that_claims_are_not_covered(c: &Cluster, store: &Store) -> Result<()> {
    let written = c.raftsman(&format!("backup {}", store.files.path().join("objects.backup").display()))?.ok()?;
    ensure!(written.contains("the data of claims (2) is not covered"), "{written}");

    wait_for_status(c, 0, "backups do not cover the data of claims")
}

fn start_writer(c: &Cluster) -> Result<()> {
    let ballast = format!("dd if=/dev/urandom of=/copied/ballast bs=1M count={BALLAST_MEBIBYTES} conv=fsync");
    let mut writer = pod("writer", &format!("{ballast}; {WRITER}"), &["local", "copied"]);
    writer["spec"]["nodeSelector"] = json!({ "kubernetes.io/hostname": "n1" });
    c.apply(&writer.to_string())?;

    wait_for_rows(c, 0)
}

fn written_rows(c: &Cluster) -> Result<usize> {
    count_rows(&read(c, "writer", "/copied/rows")?)
}

fn wait_for_rows(c: &Cluster, known: usize) -> Result<()> {
    c.wait("the writer adds rows", TIMEOUT, || Ok(written_rows(c)? > known)).map(drop)
}

fn back_up(c: &Cluster) -> Result<()> {
    let output = c.raftsman("backup --volumes")?.ok()?;
    ensure!(output.contains("2 of 2 consistent"), "{output}");
    Ok(())
}

/// What the volume process of the writer's node has read so far, from files and from FUSE.
fn mebibytes_read(c: &Cluster) -> Result<u64> {
    let node_dir = c.dir().join("n1/").display().to_string();
    let is_volume_process = |process: &fs::DirEntry| {
        let arguments = fs::read_to_string(process.path().join("cmdline")).unwrap_or_default();
        arguments.split('\0').nth(1) == Some("volume-process") && arguments.contains(&node_dir)
    };
    let process = fs::read_dir("/proc")?.flatten().find(is_volume_process).context("n1 has no volume process")?;

    let counters = fs::read_to_string(process.path().join("io"))?;
    let bytes = counters.lines().find_map(|line| line.strip_prefix("rchar: ")).context("no rchar")?;
    Ok(bytes.parse::<u64>()? >> 20)
}

fn skips_unchanged_files(c: &Cluster) -> Result<()> {
    let measure = || {
        let before = mebibytes_read(c)?;
        back_up(c)?;
        anyhow::Ok(mebibytes_read(c)? - before)
    };

    let first = measure()?;
    let second = measure()?;
    ensure!(first >= BALLAST_MEBIBYTES && second < BALLAST_MEBIBYTES, "backups read {first} and then {second} MiB");
    Ok(())
}

fn copies_one_instant(c: &Cluster, server: &MockS3) -> Result<()> {
    let before = written_rows(c)?;
    back_up(c)?;

    // So that a restore lasts long enough to show its progress.
    server.inject(Some(Fault::Slow(Duration::from_millis(300))));
    for claim in ["local", "copied"] {
        let restore = format!("restore -n data --claim {claim} --to old-{claim} --to-class local-path --to-node n2");
        let progress = c.raftsman(&restore)?.ok()?;
        ensure!(progress.contains(&format!("data/old-{claim}: restoring")), "{progress}");
    }
    server.inject(None);

    c.apply(&pod("reader", "sleep 100000", &["old-local", "old-copied"]).to_string())?;
    c.k("-n data wait --for=condition=Ready pod/reader --timeout=60s")?;

    let first = count_rows(&read(c, "reader", "/old-local/rows")?)?;
    let second = count_rows(&read(c, "reader", "/old-copied/rows")?)?;
    ensure!(second >= before, "{second} rows, but {before} preceded the backup");
    ensure!(
        first == second || first == second + 1,
        "the volumes are from different instants: {first} and {second} rows"
    );

    c.k("-n data annotate pvc old-local old-copied raftsman.io/backup=false").map(drop)
}

/// From the pre hook on, a single request to the store takes longer than the pod may be frozen.
fn ends_a_long_freeze(c: &Cluster, server: &MockS3) -> Result<()> {
    let pre_hook = "touch /tmp/before; until [ -e /tmp/proceed ]; do sleep 0.1; done";
    let annotations = json!({
        "pre.hook.backup.velero.io/command": json!(["sh", "-c", pre_hook]).to_string(),
        "pre.hook.backup.velero.io/timeout": "2m",
        "post.hook.backup.velero.io/command": json!(["touch", "/tmp/after"]).to_string(),
    });
    let patch = json!({ "metadata": { "annotations": annotations } }).to_string();
    c.kubectl(&["-n", "data", "patch", "pod", "writer", "-p", &patch])?.ok()?;

    let wait_for_hook =
        |file: &str| c.wait(&format!("a hook creates {file}"), TIMEOUT, || read(c, "writer", file).map(|_| true));
    let slow_down = || {
        wait_for_hook("/tmp/before")?;
        server.inject(Some(Fault::Slow(SHORT_FREEZE * 2)));
        c.k("-n data exec writer -- touch /tmp/proceed")?;

        wait_for_hook("/tmp/after")?;
        wait_for_rows(c, written_rows(c)?)
    };

    let backup = c.raftsman_command("backup --volumes").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let thawed = slow_down();
    server.inject(None);
    let output = crate::cluster::CommandOutput::from_output(backup.wait_with_output()?);
    thawed?;

    let is_reported =
        ["0 of 2 consistent", "took longer than backup.freezeTimeout"].map(|text| output.stdout.contains(text));
    ensure!(output.code == 1 && is_reported == [true; 2], "{output:?}");

    wait_for_status(c, 1, "is not consistent")
}
