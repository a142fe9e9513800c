//! `raftsman image` on an image store directory of this machine.

use super::load_tag::image_to_tag;
use super::{ImageCommand, LoadOptions, MIN_ID_PREFIX_LEN, latest, load_input};
use anyhow::{Context, bail};
use raftsman_client::output::ErrorReporter;
use raftsman_runtime::interface::{ImageInfo, Images};
use raftsman_runtime::{ImageStore, ImageStoreConfig};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::ExitCode;

/// Opens the image store in `dir`.
///
/// # Errors
/// The directory cannot be created or read.
pub fn open_store(dir: &Path) -> anyhow::Result<ImageStore> {
    ImageStore::open(ImageStoreConfig::at(dir)).with_context(|| format!("image store {}", dir.display()))
}

/// Runs the command on the image store in `dir`.
///
/// # Errors
/// The store, image or archive does not exist.
pub async fn run_on_store(dir: &Path, command: &ImageCommand) -> anyhow::Result<ExitCode> {
    let store = open_store(dir)?;
    match command {
        ImageCommand::Load(options) => load(&store, options).await?,
        ImageCommand::Ls => raftsman_client::out!("{}", table(store.list().await?)),
        ImageCommand::Tag { image, name } => {
            let image = resolve(&store.list().await?, image)?;
            raftsman_client::outln!("tagged {}", store.tag(&image, name).await?);
        }
        ImageCommand::Rm { images } => {
            let mut errors = ErrorReporter::default();
            for image in images {
                match remove(&store, image).await {
                    Ok(()) => raftsman_client::outln!("removed {image}"),
                    Err(error) => errors.report(&error),
                }
            }
            return Ok(errors.exit_code());
        }
    }

    Ok(ExitCode::SUCCESS)
}

async fn load(store: &ImageStore, options: &LoadOptions) -> anyhow::Result<()> {
    let mut loaded = BTreeSet::new();
    for file in &options.files {
        let names = if load_input::is_stdin(file) {
            store.load_from(Box::new(load_input::stdin(&options.files)?)).await.context("standard input")?
        } else {
            store.load(file).await?
        };

        for name in names {
            raftsman_client::outln!("loaded {name}");
            loaded.insert(name);
        }
    }

    let Some(tag) = &options.tag else {
        latest::print_hints(&loaded);
        return Ok(());
    };

    let images = store.list().await?;
    let stored: Vec<_> = images.iter().map(|image| (&image.id, &image.names[..])).collect();
    let name = store.tag(image_to_tag(tag, &loaded, &stored)?, tag).await?;
    raftsman_client::outln!("tagged {name}");
    latest::print_hints([&name]);
    Ok(())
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
