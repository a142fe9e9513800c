//! `raftsman image`: manages the shared image store of a local cluster, or the stores of all nodes of a remote cluster.

mod remote;

use crate::command::progress::Progress;
use crate::command::{ClusterFlags, cluster_dir, preflight};
use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use raftsman_client::output::ErrorReporter;
use raftsman_runtime::interface::{ImageInfo, Images};
use raftsman_runtime::{ImageStore, ImageStoreConfig};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// A shorter ID prefix could also be a name.
const MIN_ID_PREFIX_LEN: usize = 6;

/// `raftsman image`.
#[derive(Debug, Args)]
pub struct ImageOptions {
    #[command(flatten)]
    chosen: ClusterFlags,
    /// Image store directory, for use on a real machine [default: the local cluster's]
    #[arg(long, global = true, value_name = "DIR")]
    store: Option<PathBuf>,
    #[command(subcommand)]
    command: ImageCommand,
}

/// Image operations.
#[derive(Debug, Subcommand)]
enum ImageCommand {
    /// Load images from OCI or `docker save` archives, plain or gzipped
    Load(LoadOptions),
    /// List images
    #[command(visible_alias = "list")]
    Ls,
    /// Add a name to an image
    Tag {
        /// Image name or ID, as shown by `raftsman image ls`
        image: String,
        /// The new name; it is removed from any image that already has it
        // Needs its own ID, because `--name` selects the cluster.
        #[arg(id = "other-name", value_name = "NAME")]
        name: String,
    },
    /// Remove image names, and an image with its last name; data in use stays until its containers exit
    #[command(visible_alias = "remove")]
    Rm {
        /// Image names or IDs, as shown by `raftsman image ls`; an ID removes the image with all its names
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
    },
}

/// The archives to load.
#[derive(Debug, Args)]
struct LoadOptions {
    /// Image archives
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Additional name for the loaded image, which may be unnamed; requires exactly one image
    #[arg(long, value_name = "NAME")]
    tag: Option<String>,
    /// Load only on this node; the nodes of a local cluster share one store, so there this only checks that the node
    /// exists
    #[arg(long, value_name = "HOST")]
    node: Option<String>,
}

/// Runs `raftsman image`.
///
/// # Errors
/// The store, image or archive does not exist.
pub async fn run(options: &ImageOptions) -> anyhow::Result<ExitCode> {
    if options.store.is_none()
        && let Some(target) = options.chosen.remote_target()?
    {
        return remote::run(&target, &options.command).await;
    }
    preflight::require_root()?;
    let dir = store_dir(options)?;
    let store = open(&dir)?;
    match &options.command {
        ImageCommand::Load(options) => {
            let mut loaded = Vec::new();
            for file in &options.files {
                for name in store.load(file).await? {
                    raftsman_client::outln!("loaded {name}");
                    loaded.push(name);
                }
            }
            match (&options.tag, &loaded[..]) {
                (None, _) => {}
                (Some(name), [image]) => raftsman_client::outln!("tagged {}", store.tag(image, name).await?),
                (Some(name), images) => bail!(
                    "--tag {name}: {} images were loaded; choose one with `raftsman image tag IMAGE {name}`",
                    images.len()
                ),
            }
        }
        ImageCommand::Ls => raftsman_client::out!("{}", table(store.list().await?)),
        ImageCommand::Tag { image, name } => {
            let image = resolve(&store.list().await?, image)?;
            raftsman_client::outln!("tagged {}", store.tag(&image, name).await?);
        }
        ImageCommand::Rm { images } => {
            let mut finish = ErrorReporter::default();
            for image in images {
                match remove(&store, image).await {
                    Ok(()) => raftsman_client::outln!("removed {image}"),
                    Err(error) => finish.report(&error),
                }
            }
            return Ok(finish.exit_code());
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn remove(store: &ImageStore, image: &str) -> anyhow::Result<()> {
    let image = resolve(&store.list().await?, image)?;
    if !store.remove(&image).await? {
        bail!("image {image:?} not found; see `raftsman image ls`");
    }
    Ok(())
}

/// Resolves an ID prefix to the image's digest. Anything else is a name and is returned unchanged.
fn resolve(images: &[ImageInfo], reference: &str) -> anyhow::Result<String> {
    let hex = reference.strip_prefix("sha256:").unwrap_or(reference);
    if hex.len() < MIN_ID_PREFIX_LEN || !hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(reference.to_owned());
    }
    let has_prefix = |image: &&ImageInfo| image.id.trim_start_matches("sha256:").starts_with(hex);
    match images.iter().filter(has_prefix).map(|image| &image.id).collect::<Vec<_>>()[..] {
        [] => Ok(reference.to_owned()),
        [id] => Ok(id.clone()),
        _ => bail!("{reference}: ambiguous image ID; use a longer prefix"),
    }
}

fn table(images: Vec<ImageInfo>) -> String {
    let mut lines = vec![["IMAGE", "ID", "SIZE"].map(str::to_owned)];
    for image in images {
        let id: String = image.id.trim_start_matches("sha256:").chars().take(12).collect();
        let size = format!("{:.1}MB", image.size as f64 / 1e6);
        // An image without a name is kept under its id.
        let mut names: Vec<String> = image.names.into_iter().filter(|name| *name != image.id).collect();
        if names.is_empty() {
            names.push("<none>".to_owned());
        }
        lines.extend(names.into_iter().map(|name| [name, id.clone(), size.clone()]));
    }
    raftsman_client::output::columns(&lines)
}

fn store_dir(options: &ImageOptions) -> anyhow::Result<PathBuf> {
    if let Some(dir) = &options.store {
        return Ok(dir.clone());
    }
    let cluster = cluster_dir::read_existing(&options.chosen.location()?)?;
    if let ImageCommand::Load(LoadOptions { node: Some(node), .. }) = &options.command {
        cluster_dir::host(&cluster, node)?;
    }
    Ok(cluster.image_dir())
}

fn open(dir: &Path) -> anyhow::Result<ImageStore> {
    ImageStore::open(ImageStoreConfig::at(dir)).with_context(|| format!("image store {}", dir.display()))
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
    let store = open(dir)?;
    let mut names = Vec::new();
    for file in archives {
        progress.update(&file.display().to_string());
        names.extend(store.load(file).await.with_context(|| format!("image archive {}", file.display()))?);
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(id: &str, names: &[&str]) -> ImageInfo {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        ImageInfo { id: format!("sha256:{id:0<64}"), names, size: 1_500_000 }
    }

    #[test]
    fn lists_images_and_resolves_names_and_ids() {
        let nameless = format!("sha256:{:0<64}", "abcdef1");
        let all = vec![image("abcdef1", &[&nameless]), image("abcdef2", &["web:1", "web:2"])];
        for (reference, expected) in
            [("web:1", Some("web:1")), ("abcdef", None), ("abcdef1", Some(&nameless)), ("cafe", Some("cafe"))]
        {
            assert_eq!(resolve(&all, reference).ok().as_deref(), expected, "{reference}");
        }
        let golden = "\
IMAGE    ID             SIZE
<none>   abcdef100000   1.5MB
web:1    abcdef200000   1.5MB
web:2    abcdef200000   1.5MB
";
        assert_eq!(table(all), golden);
    }
}
