//! Subcommands for local clusters. They need a multi-threaded Tokio runtime with I/O and time enabled.

mod adopt;
mod backend;
mod candidates;
pub mod cluster_dir;
mod contents;
pub mod down;
pub mod federation;
mod gateway;
pub mod heal;
pub mod host;
pub mod image;
pub mod join;
mod kernel;
pub mod kubeconfig;
pub mod preflight;
pub mod progress;
mod restart;
mod restore;
mod sample;
mod sample_database;
mod sample_images;
mod selection;
pub mod status;
pub mod up;
mod upgrade_check;
pub mod wait;

pub use candidates::candidates;
pub use selection::{ClusterFlags, ClusterLocation, NameFlags, Selection};
