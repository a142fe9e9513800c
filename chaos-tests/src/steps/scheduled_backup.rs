//! Scheduled backups, by default and as configured on the masters.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::{Context, Result, ensure};
use std::path::PathBuf;
use std::time::Duration;

fn backup_dir(c: &Cluster) -> PathBuf {
    c.dir().join("backups")
}

/// The section added to each master's configuration: one backup a minute (the shortest interval), keeping two.
fn config_section(c: &Cluster) -> String {
    format!("backup: {{ every: 1m, keep: 2, dir: {}, allowUnencrypted: true }}\n", backup_dir(c).display())
}

/// An empty file named like a scheduled backup and older than any, so it is pruned first.
fn oldest_backup(c: &Cluster) -> PathBuf {
    backup_dir(c).join(format!("raftsman-{}-20200101T000000Z.backup", c.name))
}

fn configurations(c: &Cluster) -> Result<Vec<(PathBuf, String)>> {
    let read = |master: &str| {
        let path = c.dir().join(master).join("config.yaml");
        let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        Ok((path, text))
    };
    c.masters().into_iter().map(read).collect()
}

/// Without any configuration, every master has an encrypted backup that its own key opens, and reports its age.
pub fn on_by_default(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.wait("status shows a backup of every master", Duration::from_secs(30), || {
        let status = c.raftsman(&format!("status --name {}", c.name))?.stdout;
        let line = status.lines().find(|line| line.starts_with("Backups: ")).unwrap_or_default();
        ensure!(line.matches(" ago").count() == c.masters().len(), "{status}");
        Ok(true)
    })?;

    for master in c.masters() {
        let dir = c.dir().join(master);
        let files =
            std::fs::read_dir(dir.join("backups"))?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
        let file = files.iter().filter(|path| path.extension().is_some_and(|extension| extension == "backup")).max();

        let list = format!("backup --list {}", file.context("no backup")?.display());
        c.raftsman(&list)?.expect_failure("backup.key")?;
        let listed = c.raftsman(&format!("{list} --passphrase-file {}", dir.join("pki/backup.key").display()))?.ok()?;
        ensure!(listed.contains(&format!(" by {master},")) && listed.contains("namespaces"), "{listed}");

        let metrics = c.kubectl_at(master, &["get", "--raw", "/metrics"])?.ok()?;
        ensure!(metrics.contains("raftsman_backup_overdue{destination=\"local\"} 0"), "no backup metric on {master}");
    }

    Ok(())
}

/// Configures a directory that the masters share, effective from the masters' next start.
pub fn enable(c: &Cluster) -> Result<()> {
    std::fs::create_dir_all(backup_dir(c))?;
    std::fs::write(oldest_backup(c), "")?;
    let config_section = config_section(c);
    for (path, text) in configurations(c)? {
        std::fs::write(path, text.replace(&config_section, "") + &config_section)?;
    }
    Ok(())
}

/// Checks that several backups were taken, that the newest is intact, and that the surplus was pruned.
pub fn taken_and_pruned(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let config_section = config_section(c);
    if !configurations(c)?.iter().all(|(_, text)| text.contains(&config_section)) {
        // The step runs on its own. In a full run, an earlier step has already restarted the masters with this section.
        enable(c)?;
        c.raftsman(&format!("host restart --all --name {}", c.name))?.ok()?;
    }

    let mut files = Vec::new();
    c.wait("two backups exist, and the oldest file is pruned", Duration::from_secs(150), || {
        files = std::fs::read_dir(backup_dir(c))?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
        files.retain(|path| path.extension().is_some_and(|extension| extension == "backup"));
        ensure!(files.len() == 2 && !files.contains(&oldest_backup(c)), "there are {files:?}");
        Ok(true)
    })?;

    // The names sort by age. The older backup may be pruned at any moment.
    let newest = files.iter().max().context("no file")?.display();
    let output = c.raftsman(&format!("backup {newest} --check"))?.ok()?;
    ensure!(output.contains(&format!("{newest}: verified")), "{output}");
    let listed = c.raftsman(&format!("backup {newest} --list"))?.ok()?;
    ensure!(listed.contains("replicationcontrollers"), "the sample is not in the backup: {listed}");

    // Return to the defaults at the next start.
    for (path, text) in configurations(c)? {
        std::fs::write(path, text.replace(&config_section, ""))?;
    }
    Ok(())
}
