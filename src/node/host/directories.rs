//! The locations of the node's directories.

use raftsman_config::HostConfig;
use std::path::{Path, PathBuf};

/// Holds the agent's state, and the directories of its pods.
pub fn state_dir(config: &HostConfig) -> PathBuf {
    config.data_dir.join("node")
}

pub fn image_dir(config: &HostConfig) -> PathBuf {
    config.image_dir.clone().unwrap_or_else(|| config.data_dir.join("images"))
}

/// The parent of the `pods` and `containers` log directories.
pub fn log_dir(config: &HostConfig) -> PathBuf {
    config.log_dir.clone().unwrap_or_else(|| PathBuf::from("/var/log"))
}

/// Returns a volume's directory under the pod directory `dir`.
pub fn pod_volume_dir(dir: &Path, volume: &str) -> PathBuf {
    dir.join("volumes").join(volume)
}
