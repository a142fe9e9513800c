//! The binary under test opens what the release of an earlier format has stored.

use super::application::Application;
use super::early_defaults::EarlyDefaults;
use super::release::Release;
use super::{FEATURE_LEVEL, TIMEOUT, hosts};
use crate::cluster::Cluster;
use crate::environment::busybox_archive;
use anyhow::{Context, Result};

/// The old release fills a cluster and takes a backup. The new one starts on its directories, and then restores the backup.
pub fn opens(c: &Cluster, format: u64) -> Result<()> {
    let old = Release::of_format(c, format)?;
    let new = Release::under_test(c)?;
    let dir = tempfile::tempdir()?;
    let backup = dir.path().join("old.backup");

    old.create_cluster("--nodes 1")?;
    hosts::wait_for_level(c, format)?;
    let application = Application::create(c, &["n1"], format)?;
    let workloads = EarlyDefaults::create(c, format)?;
    let pods = workloads.pods()?;
    old.succeed(&format!("backup {}", backup.display()))?;

    // Killed masters leave writes that only their Raft logs hold. They go first, so that none sees the node fail.
    for host in ["m1", "m2", "m3", "n1"] {
        old.host("kill", host)?;
    }

    let start_on_directories = || {
        // The image must come from the old release's store.
        new.up("")?.ok()?;
        hosts::wait_for_level(c, FEATURE_LEVEL)?;
        application.ensure_objects_kept()?;

        // The stored statuses still describe the containers that were killed.
        c.wait("the volume's pod runs again", TIMEOUT, || application.ensure_data_kept("m1").map(|()| true))?;
        application.wait_until_serving()?;
        application.ensure_new_pods_work()?;
        workloads.ensure_no_rollout(&pods)
    };
    start_on_directories().context("on the old directories")?;

    // A backup holds neither images nor the contents of volumes.
    let restore = || {
        new.succeed(&format!("down --name {}", c.name))?;
        new.up(&format!("--nodes 1 --restore {} --image {}", backup.display(), busybox_archive()?.display()))?.ok()?;
        hosts::wait_for_level(c, FEATURE_LEVEL)?;
        application.ensure_objects_kept()?;
        application.wait_until_serving()?;
        workloads.ensure_no_rollout(&pods)
    };
    restore().context("from the old backup")
}
