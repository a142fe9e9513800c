//! Pages of the manual whose commands build on each other, run as a reader would run them.

pub mod k3s;
mod terminal;
pub mod tutorial;

use crate::cluster::Cluster;
use crate::steps::federation;
use anyhow::Result;

/// Runs `test` on a new cluster, and removes that whatever the outcome.
fn with_cluster(c: &Cluster, suffix: &str, flags: &str, test: impl FnOnce(&Cluster) -> Result<()>) -> Result<()> {
    let cluster = Cluster { name: format!("{:.6}-{suffix}", c.name), ..c.clone() };

    federation::with_new_cluster(&cluster, flags, test)
}
