//! Backups to an S3-compatible store, and a restore from there after the loss of all masters.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::backup::{create_bulk_data, deploy_workload, wait_for_workload};
use crate::steps::seaweedfs::SeaweedFs;
use anyhow::{Context, Result, ensure};
use raftsman_s3_mock::{BUCKET, MockS3};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The files that only masters have, and that a backup contains.
const CLUSTER_KEYS: [&str; 2] = ["ca.key", "sa.key"];

pub fn restore_from_mock(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let mock = start_mock(c)?;
    deploy_workload(c)?;
    restore_all_masters(c, measurements, &mock.endpoint(), None)
}

/// On this machine's address in the cluster's network.
pub(super) fn start_mock(c: &Cluster) -> Result<MockS3> {
    let config: Value = serde_yaml::from_str(&std::fs::read_to_string(c.dir().join("m1/config.yaml"))?)?;
    let bridge = config["insecureRegistries"][0].as_str().context("the bridge's address")?;

    Ok(MockS3::start(bridge.parse()?)?)
}

/// With TLS, and enough data for a multipart upload.
pub fn restore_from_seaweedfs(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let store = SeaweedFs::start(c)?;
    deploy_workload(c)?;
    create_bulk_data(c, 11)?;
    restore_all_masters(c, measurements, &store.endpoint(), Some(store.ca_file()))
}

/// All masters lose their stores, local backups and keys. The bucket and the passphrase bring the cluster back, and the
/// nodes keep their pods.
fn restore_all_masters(
    c: &Cluster,
    measurements: &mut Measurements,
    endpoint: &str,
    ca_file: Option<PathBuf>,
) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let path = |name: &str| dir.path().join(name).display().to_string();
    let passphrase = path("passphrase");
    let credentials = path("credentials");
    let wrong = path("wrong");
    std::fs::write(&passphrase, "correct horse battery staple\n")?;
    std::fs::write(&credentials, raftsman_s3_mock::credentials())?;
    std::fs::write(&wrong, raftsman_s3_mock::credentials().replace(raftsman_s3_mock::SECRET_KEY, "wrong"))?;

    let s3 = json!({
        "bucket": BUCKET, "prefix": "prod+1/é", "endpoint": endpoint, "region": "us-east-1", "caFile": ca_file,
        "credentialsFile": credentials,
    });
    // The restored cluster waits for the original's lease, which is short if the interval is.
    let configured = BackupSection::add(c, &json!({ "every": "1m", "passphraseFile": passphrase, "s3": s3 }))?;

    let pods = || c.k("-n kept get pods -ojsonpath={..containerID}");
    let pods_before = pods()?;
    c.masters().iter().try_for_each(|master| c.host("kill", master))?;
    c.masters().iter().try_for_each(|master| c.host("start", master))?;
    wait_for_upload(c)?;

    let url = format!("s3://{BUCKET}/prod+1/é");
    let ca_flag = ca_file.map(|file| format!("--s3-ca-file {}", file.display())).unwrap_or_default();
    let store = format!("{url} --s3-endpoint {endpoint} --s3-region us-east-1 {ca_flag} --s3-credentials-file");
    let list = || c.raftsman(&format!("backup --list {store} {credentials}"))?.ok();
    ensure!(list()?.contains(&format!("{url}/{}-", c.name)), "the list: {}", list()?);
    c.raftsman(&format!("backup --list {store} {wrong}"))?.expect_failure("SignatureDoesNotMatch")?;

    let checked = c.raftsman(&format!("backup --check {store} {credentials} --passphrase-file {passphrase}"))?.ok()?;
    ensure!(checked.contains("bytes, encrypted") && checked.contains(": verified"), "{checked}");
    let first_backup = list()?.split_whitespace().last().context("an empty list")?.to_owned();

    for master in c.masters() {
        c.host("kill", master)?;
        erase(&c.dir().join(master))?;
    }

    let start = Instant::now();
    let keys = path("keys");
    c.raftsman(&format!("restore {store} {credentials} --passphrase-file {passphrase} --keys-to {keys}"))?.ok()?;
    for (master, key) in c.masters().into_iter().flat_map(|master| CLUSTER_KEYS.map(|key| (master, key))) {
        std::fs::copy(Path::new(&keys).join(key), c.dir().join(master).join("pki").join(key))?;
    }

    c.raftsman(&format!("restore {url} --config {}", c.dir().join("m1/config.yaml").display()))?.ok()?;
    c.masters().iter().try_for_each(|master| c.host("start", master))?;
    c.wait_for_masters(&c.masters())?;
    wait_for_workload(c)?;
    measurements.add("restore from S3 to exec in a pod", start.elapsed());

    ensure!(c.field("secret s -n kept", ".data.p")? == "cQ==", "the Secret changed");
    ensure!(pods()? == pods_before, "containers were replaced: {pods_before} became {}", pods()?);

    // The restored cluster starts a series of its own.
    wait_for_upload(c)?;
    let listed = list()?;
    ensure!(listed.contains(&first_backup) && listed.matches("s3://").count() >= 2, "the list: {listed}");

    drop(configured);
    // The masters must not keep the address of a store that is about to disappear.
    c.masters().iter().try_for_each(|master| c.host("kill", master))?;
    c.masters().iter().try_for_each(|master| c.host("start", master))?;
    c.wait_for_masters(&c.masters())?;
    c.k("delete namespace kept --timeout=60s").map(drop)
}

fn wait_for_upload(c: &Cluster) -> Result<()> {
    c.wait("status shows a backup in S3", Duration::from_secs(90), || {
        let status = c.raftsman(&format!("status --name {}", c.name))?.stdout;
        let uploaded = status.lines().filter_map(|line| line.split_once(", S3 ")).any(|(_, age)| age.ends_with(" ago"));
        ensure!(uploaded, "{status}");
        Ok(true)
    })
    .map(drop)
}

/// Removes everything from a master's directory that `raftsman pki issue` cannot create without a backup.
fn erase(master: &Path) -> Result<()> {
    std::fs::remove_dir_all(master.join("store"))?;
    std::fs::remove_dir_all(master.join("backups"))?;
    let keys = CLUSTER_KEYS.into_iter().chain(["disk.key", "backup.key"]).map(|key| master.join("pki").join(key));
    Ok(keys.filter(|key| key.exists()).try_for_each(std::fs::remove_file)?)
}

/// A `backup` section in the masters' configuration files, until it is dropped.
pub(super) struct BackupSection(Vec<(PathBuf, String)>);

impl BackupSection {
    pub(super) fn add(c: &Cluster, section: &Value) -> Result<Self> {
        let mut originals = Self(Vec::new());
        let paths = c.masters().map(|master| c.dir().join(master).join("config.yaml"));
        for path in paths.into_iter().filter(|path| path.exists()) {
            let text = std::fs::read_to_string(&path)?;
            let mut config: Value = serde_yaml::from_str(&text)?;
            config["backup"] = section.clone();
            originals.0.push((path.clone(), text));
            std::fs::write(path, serde_yaml::to_string(&config)?)?;
        }
        Ok(originals)
    }
}

impl Drop for BackupSection {
    fn drop(&mut self) {
        for (path, text) in &self.0 {
            if let Err(error) = std::fs::write(path, text) {
                eprintln!("failed to restore {}: {error}", path.display());
            }
        }
    }
}
