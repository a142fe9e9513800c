//! The parts of the binary that join several layers, and therefore belong in none of their crates.

pub mod any_cluster;
pub mod api_only;
pub mod command_line;
pub mod envtest;
mod failure;
pub mod logging;
mod master_process;
pub mod process;
pub mod recovery;
pub mod serve;
mod systemd;

#[cfg(test)]
mod layer_tests;
#[cfg(test)]
mod manual_tests;
