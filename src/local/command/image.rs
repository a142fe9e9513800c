//! The image store that the nodes of a local cluster share.

use crate::command::progress::Progress;
use crate::command::{ClusterLocation, cluster_dir};
use anyhow::{Context, bail};
use raftsman_cli::images::{ImageCommand, LoadOptions, open_store};
use raftsman_runtime::interface::Images;
use std::path::{Path, PathBuf};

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

/// The requested archives, which must exist, plus any that scripts/images.sh has built.
pub fn archives(requested: &[PathBuf], image_dir: Option<&Path>) -> anyhow::Result<Vec<PathBuf>> {
    if let Some(missing) = requested.iter().find(|file| !file.exists()) {
        bail!("--image {}: no such file", missing.display());
    }
    let home = std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".cache/raftsman/images"));
    let mut all = requested.to_vec();
    if let Some(dir) = image_dir.map(Path::to_owned).or(home) {
        let names = ["busybox", "mariadb", "python", "tomcat-sample"].map(|name| dir.join(format!("{name}.tar")));
        all.extend(names.into_iter().filter(|file| file.exists()));
    }
    Ok(all)
}

/// Loads archives into the store and returns the image names.
pub async fn load(dir: &Path, archives: &[PathBuf], progress: &Progress) -> anyhow::Result<Vec<String>> {
    let store = open_store(dir)?;
    let mut names = Vec::new();
    for file in archives {
        progress.update(&file.display().to_string());
        names.extend(store.load(file).await.with_context(|| format!("image archive {}", file.display()))?);
    }
    Ok(names)
}
