//! The end of `docs/tutorial.md`: a database survives its machine, and is restored from a backup.
//!
//! Three local hosts with both roles stand in for the machines, the sample's MariaDB for Docker Hub's, and a mock for the
//! bucket.

use super::terminal::Terminal;
use super::with_cluster;
use crate::cluster::Cluster;
use crate::environment::image_archive;
use crate::measurements::Measurements;
use crate::steps::markdown::{code_blocks, code_of};
use crate::steps::replicated_volume::wait_until_healthy;
use crate::steps::s3_backup::{BackupSection, start_mock};
use anyhow::{Context, Result, ensure};
use raftsman_s3_mock::{BUCKET, MockS3};
use serde_json::Value;
use std::time::Instant;

const PAGE: &str = include_str!("../../../../docs/tutorial.md");
const FIRST_HEADING: &str = "Back up the cluster and its volumes\n";

const CLAIM: &str = "pvc data-db-0";
/// The row that the page inserts.
const ROW: &str = "paddle";

pub fn keeps_a_database(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    with_cluster(c, "doc", "--masters 3 --both-roles --nodes 0", |c| follow(c, measurements))
}

fn follow(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let (_, ending) = PAGE.split_once(FIRST_HEADING).context("the tutorial has no section on backups")?;
    let [backup_settings, manifest, insert, select, restore] = code_of(code_blocks(ending))?;

    let terminal = Terminal::open(c)?;
    let bucket = start_mock(c)?;
    let _section = configure_backups(c, &terminal, backup_settings, &bucket)?;
    load_image(c, manifest)?;

    terminal.save("db.yaml", manifest)?;
    terminal.run(insert)?;
    let volume = c.field(CLAIM, ".spec.volumeName")?;
    wait_until_healthy(c, &volume)?;

    let machine = c.field("pod db-0", ".spec.nodeName")?;
    let start = Instant::now();
    c.host("kill", &machine)?;

    let rows = terminal.run(select)?;
    measurements.add("machine killed to the tutorial's database responding", start.elapsed());
    ensure!(rows.contains(ROW), "the row did not survive {machine}: {rows}");

    c.host("start", &machine)?;
    wait_until_healthy(c, &volume)?;

    let output = terminal.run(restore)?;
    ensure!(output.lines().last() == Some(ROW), "the row was not restored: {output}");
    ensure!(c.field(CLAIM, ".spec.volumeName")? != volume, "the database still has its first volume");

    Ok(())
}

/// Does what `raftsman deploy` does with the page's settings, for the mock's bucket.
fn configure_backups(c: &Cluster, terminal: &Terminal<'_>, settings: &str, bucket: &MockS3) -> Result<BackupSection> {
    terminal.save("passphrase", "correct horse battery staple\n")?;
    terminal.save("s3-credentials", &raftsman_s3_mock::credentials())?;

    let settings = settings.replace("/etc/raftsman", &terminal.dir().display().to_string());
    let mut settings: Value = serde_yaml::from_str(&settings)?;
    settings["backup"]["s3"]["endpoint"] = bucket.endpoint().into();
    settings["backup"]["s3"]["bucket"] = BUCKET.into();

    let section = BackupSection::add(c, &settings["backup"])?;
    c.raftsman(&format!("host restart --all --name {}", c.name))?.ok()?;

    Ok(section)
}

fn load_image(c: &Cluster, manifest: &str) -> Result<()> {
    let stateful_set: Value = serde_yaml::from_str(manifest)?;
    let image = stateful_set["spec"]["template"]["spec"]["containers"][0]["image"].as_str().context("no image")?;
    let archive = image_archive("mariadb")?;

    c.raftsman(&format!("image load {} --tag {image}", archive.display()))?.ok().map(drop)
}
