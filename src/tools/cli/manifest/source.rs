//! Manifest sources: `-f` files, directories and standard input.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/cli-runtime/pkg/resource/visitor.go`.

use crate::manifest::{Document, DocumentError, parse};
use anyhow::{Context, bail};
use clap::Args;
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::yaml;
use std::io::Read;
use std::path::{Path, PathBuf};

/// `-f` and related flags.
#[derive(Debug, Clone, Default, Args)]
pub struct ManifestSources {
    /// Files or directories with manifests; `-` is standard input
    #[arg(short = 'f', long = "filename", value_name = "FILE", value_delimiter = ',')]
    pub files: Vec<PathBuf>,
    /// Process directories recursively
    #[arg(short = 'R', long)]
    pub recursive: bool,
    /// Not supported: use `kustomize build DIR | raftsman apply -f -`
    #[arg(short = 'k', long, value_name = "DIR", hide = true)]
    pub kustomize: Option<PathBuf>,
}

impl ManifestSources {
    pub fn is_specified(&self) -> bool {
        !self.files.is_empty() || self.kustomize.is_some()
    }
}

/// Reads all sources. An invalid document yields an `Err` at its position.
///
/// # Errors
/// Fails if a file cannot be read, or the sources contain no documents.
pub fn read(sources: &ManifestSources) -> anyhow::Result<Vec<Result<Document, DocumentError>>> {
    if let Some(dir) = &sources.kustomize {
        let dir = dir.display();
        bail!("-k {dir}: kustomizations are not supported: pipe `kustomize build {dir}` into -f -");
    }

    let mut documents = Vec::new();
    for source in &sources.files {
        if let Some(url) = source.to_str().filter(|text| text.starts_with("http://") || text.starts_with("https://")) {
            bail!("-f {url}: URLs are not supported: pipe `curl -fsSL {url}` into -f -");
        }

        if source == Path::new("-") {
            let mut bytes = Vec::new();
            std::io::stdin().read_to_end(&mut bytes).context("standard input")?;
            documents.extend(parse("standard input", &text(&bytes).context("standard input")?));
            continue;
        }

        for file in files(source, sources.recursive)? {
            let name = file.display().to_string();
            let bytes = std::fs::read(&file).with_context(|| name.clone())?;
            documents.extend(parse(&name, &text(&bytes).with_context(|| name.clone())?));
        }
    }

    if documents.is_empty() {
        let names: Vec<String> = sources.files.iter().map(|file| file.display().to_string()).collect();
        bail!("no objects in {}: nothing was done", names.join(", "));
    }

    Ok(documents)
}

/// Like [`read`], but keeps only objects that match the label selector, and invalid documents.
///
/// # Errors
/// As for [`read`], or if the selector is invalid.
pub fn read_selected(
    sources: &ManifestSources,
    selector: Option<&str>,
) -> anyhow::Result<Vec<Result<Document, DocumentError>>> {
    let selector = Selector::parse(selector.unwrap_or_default()).context("--selector")?;
    let mut documents = read(sources)?;
    documents.retain(|document| document.as_ref().map_or(true, |document| selector.matches_object(&document.value)));
    Ok(documents)
}

fn text(bytes: &[u8]) -> anyhow::Result<String> {
    yaml::decode_text(bytes).map_err(anyhow::Error::msg)
}

/// The file itself, or the manifests in a directory, sorted by name.
fn files(source: &Path, recursive: bool) -> anyhow::Result<Vec<PathBuf>> {
    let metadata = std::fs::metadata(source).with_context(|| format!("-f {}", source.display()))?;
    if !metadata.is_dir() {
        return Ok(vec![source.to_owned()]);
    }

    let mut paths = Vec::new();
    let entries = std::fs::read_dir(source).with_context(|| source.display().to_string())?;
    for entry in entries {
        let path = entry.with_context(|| source.display().to_string())?.path();
        if path.is_dir() {
            if recursive {
                paths.extend(files(&path, recursive)?);
            }
        } else if path
            .extension()
            .is_some_and(|extension| ["yaml", "yml", "json"].iter().any(|known| extension == *known))
        {
            paths.push(path);
        }
    }

    paths.sort();
    Ok(paths)
}
