//! Pages of the manual whose commands build on each other, run as a reader would run them.

pub mod k3s;
mod terminal;
pub mod tutorial;

use crate::cluster::Cluster;
use crate::steps::federation;
use anyhow::{Result, anyhow};

/// The code of all fenced blocks in `text`. Their number is fixed, so that a new block cannot go untested.
fn code_blocks<const COUNT: usize>(text: &str) -> Result<[&str; COUNT]> {
    let fenced = text.split("```").skip(1).step_by(2);
    let blocks: Vec<&str> = fenced.filter_map(|block| Some(block.split_once('\n')?.1)).collect();

    blocks.try_into().map_err(|blocks: Vec<&str>| anyhow!("the page has {} code blocks, not {COUNT}", blocks.len()))
}

/// Runs `test` on a new cluster, and removes that whatever the outcome.
fn with_cluster(c: &Cluster, suffix: &str, flags: &str, test: impl FnOnce(&Cluster) -> Result<()>) -> Result<()> {
    let cluster = Cluster { name: format!("{:.6}-{suffix}", c.name), ..c.clone() };

    federation::with_new_cluster(&cluster, flags, test)
}
