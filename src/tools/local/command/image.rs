//! The image store that the nodes of a local cluster share.

use crate::command::progress::Progress;
use crate::command::{ClusterLocation, cluster_dir};
use anyhow::{Context, bail};
use raftsman_cli::images::{ImageCommand, LoadOptions, open_store};
use raftsman_runtime::interface::Images;
use std::path::{Path, PathBuf};

/// The archives of scripts/images.sh that every local cluster gets if they exist.
const DEFAULT_ARCHIVES: [&str; 4] = ["busybox.tar", "mariadb.tar", "python.tar", "tomcat-sample.tar"];

/// Holds default archives for all users of the machine.
pub(super) const SYSTEM_DIR: &str = "/usr/share/raftsman/images";

/// The directory of the cluster's image store.
///
/// # Errors
/// The cluster does not exist, or the command names a node that it does not have.
pub fn store_dir(location: &ClusterLocation, command: &ImageCommand) -> anyhow::Result<PathBuf> {
    let cluster = cluster_dir::read_existing(location)?;
    if let ImageCommand::Load(LoadOptions { node: Some(node), .. }) = command {
        cluster_dir::host(&cluster, node)?;
    }
    Ok(cluster.image_dir())
}

/// The directory into which scripts/images.sh builds by default.
pub(super) fn cache_dir() -> Option<PathBuf> {
    std::env::home_dir().map(|home| home.join(".cache/raftsman/images"))
}

/// The default archives in `image_dir` if it is given, or else in the cache and system directories.
pub(super) fn default_archives(image_dir: Option<&Path>) -> Vec<PathBuf> {
    let dirs: Vec<PathBuf> = match image_dir {
        Some(dir) => vec![dir.to_owned()],
        None => cache_dir().into_iter().chain([PathBuf::from(SYSTEM_DIR)]).collect(),
    };

    let find = |name: &str| dirs.iter().map(|dir| dir.join(name)).find(|file| file.exists());
    DEFAULT_ARCHIVES.into_iter().filter_map(find).collect()
}

/// Loads and unpacks the archives of `--image`, and returns the image names.
pub(super) async fn load(dir: &Path, archives: &[PathBuf], progress: &Progress) -> anyhow::Result<Vec<String>> {
    if let Some(missing) = archives.iter().find(|file| !file.exists()) {
        bail!("--image {}: no such file", missing.display());
    }

    let store = open_store(dir)?;
    let mut names = Vec::new();
    for file in archives {
        progress.update(&file.display().to_string());
        names.extend(store.load(file).await.with_context(|| format!("image archive {}", file.display()))?);
    }
    Ok(names)
}

/// Loads archives for nodes to unpack on first use, and returns the image names.
pub(super) async fn load_packed(dir: &Path, archives: &[PathBuf]) -> anyhow::Result<Vec<String>> {
    let store = open_store(dir)?;
    let mut names = Vec::new();
    for file in archives {
        names.extend(store.load_packed(file).await.with_context(|| format!("image archive {}", file.display()))?);
    }
    Ok(names)
}
