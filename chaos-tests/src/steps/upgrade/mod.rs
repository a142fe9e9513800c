//! Upgrades of running clusters and of stored data. Each step creates a cluster of its own with the old binary.
//!
//! - [`rolling`] is the upgrade test: host by host under load, from any binary to the one under test.
//! - [`stored_data`] opens the directories and the backup of each stored format.
//! - [`window`] takes a cluster that is too old for a direct upgrade through the release in between.

mod application;
mod early_defaults;
mod hosts;
mod load;
mod objects;
mod release;
mod rolling;
mod service_manager;
mod stored_data;
mod window;

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::Step;
use anyhow::{Context, Result};
use release::Release;
use rolling::Layout;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);

/// The feature level that the binary under test supports.
const FEATURE_LEVEL: u64 = 5;

/// The steps that upgrade from the binary in `RAFTSMAN_PREVIOUS`.
pub fn from_previous_release() -> Vec<(&'static str, Step)> {
    vec![
        ("upgrade: masters and nodes, from the previous release", |c, measurements| {
            from_previous(c, Layout::SeparateRoles, measurements)
        }),
        ("upgrade: hosts with both roles, from the previous release", |c, measurements| {
            from_previous(c, Layout::BothRoles, measurements)
        }),
    ]
}

/// The steps that start with the binaries in `RAFTSMAN_FORMAT_1` to `RAFTSMAN_FORMAT_4`.
pub fn from_stored_formats() -> Vec<(&'static str, Step)> {
    vec![
        ("format 1: directories and a backup open", |c, _| in_own_cluster(c, |c| stored_data::opens(c, 1))),
        ("format 2: directories and a backup open", |c, _| in_own_cluster(c, |c| stored_data::opens(c, 2))),
        ("format 3: directories and a backup open", |c, _| in_own_cluster(c, |c| stored_data::opens(c, 3))),
        ("format 4: directories and a backup open", |c, _| in_own_cluster(c, |c| stored_data::opens(c, 4))),
        ("window: a running 0.1 goes through 0.2.0, and findings stop the upgrade", |c, _| {
            in_own_cluster(c, window::through_previous_release)
        }),
        ("window: --ignore-findings upgrades an invalid Deployment, whose pod runs on", |c, _| {
            in_own_cluster(c, window::despite_findings)
        }),
    ]
}

/// Tests the procedure, but not the compatibility of two releases: the old side is the binary under test, held one
/// level lower.
pub fn with_same_binary(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    in_own_cluster(c, |c| {
        let old = Release::under_test(c)?.held_at(FEATURE_LEVEL - 1);
        rolling::upgrade(c, &old, Layout::OneNode, measurements)
    })
}

fn from_previous(c: &Cluster, layout: Layout, measurements: &mut Measurements) -> Result<()> {
    in_own_cluster(c, |c| rolling::upgrade(c, &Release::from_variable(c, "RAFTSMAN_PREVIOUS")?, layout, measurements))
}

/// Runs `test` with the handle of a cluster that does not exist yet, and removes that cluster if it passes.
fn in_own_cluster(c: &Cluster, test: impl FnOnce(&Cluster) -> Result<()>) -> Result<()> {
    let prefix: String = c.name.chars().take(7).collect();
    let cluster = Cluster { name: format!("{prefix}-up"), ..c.clone() };
    let down = format!("down --name {}", cluster.name);

    // A step that failed has kept its cluster, for the logs.
    cluster.raftsman(&down)?.ok()?;
    test(&cluster).with_context(|| format!("`raftsman {down}` removes what is left"))?;

    cluster.raftsman(&down)?.ok().map(drop)
}
