//! Image import from OCI layout tars and `docker save` archives, uncompressed, gzip or zstd.

use crate::images::layout::{RefRecord, SpooledBlob, digest_hex, parse};
use crate::images::model::{Descriptor, Index, Manifest};
use crate::images::store::decompressed;
use crate::images::{ImageStore, io_error, reference};
use crate::interface::RuntimeError;
use serde::Deserialize;
use std::collections::HashMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// Full name of an image (containerd's annotation).
const NAME_ANNOTATION: &str = "io.containerd.image.name";
/// Name or tag of an image (OCI image-spec, annotations).
const REF_NAME_ANNOTATION: &str = "org.opencontainers.image.ref.name";
const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const MAX_INDEX_DEPTH: u32 = 4;
/// Smaller blobs, such as manifests and configurations, are always verified and synced when they are loaded.
const MIN_UNVERIFIED_BYTES: u64 = 1 << 20;

/// When the layers of a loaded image are verified and unpacked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unpack {
    Now,
    OnFirstUse,
}

/// One image in `manifest.json` of `docker save`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerSaveEntry {
    config: String,
    #[serde(default)]
    repo_tags: Option<Vec<String>>,
    #[serde(default)]
    layers: Vec<String>,
}

/// The files of an archive, already in the store.
#[derive(Default)]
struct ArchiveFiles {
    /// Path in the archive → digest and size.
    stored: HashMap<String, (String, u64)>,
}

/// Loads every image of an archive.
pub(crate) fn load(store: &ImageStore, path: &Path, unpack: Unpack) -> Result<Vec<String>, RuntimeError> {
    let context = format!("image archive {}", path.display());
    let file = File::open(path).map_err(|error| RuntimeError::Invalid(format!("{context}: {error}")))?;
    load_from(store, &context, file, unpack)
}

/// Loads every image of a streamed archive. `context` prefixes error messages.
pub(crate) fn load_from(
    store: &ImageStore,
    context: &str,
    archive: impl Read + Send + 'static,
    unpack: Unpack,
) -> Result<Vec<String>, RuntimeError> {
    let invalid = |problem: &str| RuntimeError::Invalid(format!("{context}: {problem}"));
    let _lock = store.layout().lock_shared()?;
    let stream = decompressed(archive).map_err(|error| invalid(&error.to_string()))?;
    let files = spool(store, stream, unpack).map_err(|error| invalid(&error.to_string()))?;

    let mut names = Vec::new();
    if let Some((digest, _)) = files.stored.get("index.json") {
        let index: Index = parse(&store.layout().read_blob(digest)?, "index.json")?;

        // Of several builds under one name, the last that is loaded keeps it.
        for descriptor in &index.candidates_worst_first() {
            load_descriptor(store, descriptor, &descriptor.annotations, MAX_INDEX_DEPTH, unpack, &mut names)?;
        }
    } else if let Some((digest, _)) = files.stored.get("manifest.json") {
        let saved: Vec<DockerSaveEntry> = parse(&store.layout().read_blob(digest)?, "manifest.json")?;
        for image in &saved {
            load_docker_save(store, &files, image, unpack, &mut names).map_err(|error| invalid(&error.to_string()))?;
        }
    } else {
        return Err(invalid("contains neither index.json (OCI layout) nor manifest.json (docker save)"));
    }
    if names.is_empty() {
        return Err(invalid("contains no image for this host's platform"));
    }
    Ok(names)
}

fn spool(store: &ImageStore, stream: impl Read, unpack: Unpack) -> Result<ArchiveFiles, RuntimeError> {
    let mut files = ArchiveFiles::default();
    let mut archive = tar::Archive::new(stream);
    for entry in archive.entries().map_err(io_error("read"))? {
        let entry = entry.map_err(io_error("read"))?;
        let name = entry.path().map_err(io_error("read"))?.to_string_lossy().trim_start_matches("./").to_owned();
        if entry.header().entry_type() != tar::EntryType::Regular {
            continue;
        }

        let size = entry.size();
        if unpack == Unpack::OnFirstUse
            && size >= MIN_UNVERIFIED_BYTES
            && let Some(hex) = name.strip_prefix("blobs/sha256/")
        {
            let digest = format!("sha256:{hex}");
            store.layout().put_unverified_blob(&digest, size, entry)?;
            files.stored.insert(name, (digest, size));
            continue;
        }

        let SpooledBlob { file, hex, size } = store.layout().spool(entry)?;
        if let Some(expected) = name.strip_prefix("blobs/sha256/")
            && expected != hex
        {
            return Err(RuntimeError::Invalid(format!("{name} is damaged: its content is sha256:{hex}")));
        }

        let existing_size = std::fs::metadata(store.layout().blob(&hex)).map(|metadata| metadata.len());
        if existing_size.ok() != Some(size) {
            store.layout().commit_blob(file, &hex)?;
        }
        files.stored.insert(name, (format!("sha256:{hex}"), size));
    }

    Ok(files)
}

fn load_descriptor(
    store: &ImageStore,
    descriptor: &Descriptor,
    annotations: &std::collections::BTreeMap<String, String>,
    depth: u32,
    unpack: Unpack,
    names: &mut Vec<String>,
) -> Result<(), RuntimeError> {
    if descriptor.matches_host() == Some(false) {
        return Ok(());
    }

    let bytes = store.layout().read_blob(&descriptor.digest)?;
    let index: Index = parse(&bytes, &descriptor.digest)?;
    if !index.manifests.is_empty() {
        if depth == 0 {
            return Err(RuntimeError::Invalid(format!("index {} is nested too deeply", descriptor.digest)));
        }
        let before = names.len();
        for inner in &index.candidates() {
            // Load only the first match. Later entries are other platform variants, or not images.
            if names.len() == before {
                load_descriptor(store, inner, annotations, depth - 1, unpack, names)?;
            }
        }
        return Ok(());
    }

    let manifest: Manifest = parse(&bytes, &descriptor.digest)?;
    if descriptor.platform.is_none() && !store.layout().config(&manifest.config.digest)?.matches_host() {
        return Ok(());
    }

    let image = prepare_layers(store, &manifest, unpack)?;
    let name = annotations.get(NAME_ANNOTATION).or_else(|| annotations.get(REF_NAME_ANNOTATION));
    register_image(store, name.map(String::as_str), &descriptor.digest, image, names)
}

fn load_docker_save(
    store: &ImageStore,
    files: &ArchiveFiles,
    image: &DockerSaveEntry,
    unpack: Unpack,
    names: &mut Vec<String>,
) -> Result<(), RuntimeError> {
    let find = |path: &String| {
        let stored_file = files.stored.get(path).cloned();
        stored_file.ok_or_else(|| {
            RuntimeError::Invalid(format!("manifest.json references {path}, which is not in the archive"))
        })
    };
    let describe =
        |path: &String| find(path).map(|(digest, size)| Descriptor { digest, size, ..Descriptor::default() });

    let manifest = Manifest {
        schema_version: 2,
        media_type: MANIFEST_TYPE.to_owned(),
        config: describe(&image.config)?,
        layers: image.layers.iter().map(describe).collect::<Result<_, _>>()?,
    };

    let id = prepare_layers(store, &manifest, unpack)?;
    let json = serde_json::to_vec(&manifest).map_err(std::io::Error::other).map_err(io_error("manifest"))?;
    let digest = store.layout().put_blob(&json)?;

    let tags = image.repo_tags.clone().unwrap_or_default();
    if tags.is_empty() {
        return register_image(store, None, &digest, id, names);
    }
    for tag in &tags {
        register_image(store, Some(tag), &digest, id.clone(), names)?;
    }

    Ok(())
}

/// Unpacks the layers, or checks that their blobs are there to be unpacked later. Returns the image ID.
fn prepare_layers(store: &ImageStore, manifest: &Manifest, unpack: Unpack) -> Result<String, RuntimeError> {
    if unpack == Unpack::Now {
        return store.unpack(manifest);
    }

    // Garbage collection fails if it cannot name the layers of a stored image.
    store.layout().config(&manifest.config.digest)?.chain_ids()?;

    for layer in &manifest.layers {
        if !store.layout().blob(digest_hex(&layer.digest)?).exists() {
            return Err(RuntimeError::Invalid(format!("layer {} is not in the archive", layer.digest)));
        }
    }
    Ok(manifest.config.digest.clone())
}

/// Stores a reference to the image. An unnamed image is referenced by its ID.
fn register_image(
    store: &ImageStore,
    name: Option<&str>,
    manifest: &str,
    image: String,
    names: &mut Vec<String>,
) -> Result<(), RuntimeError> {
    let reference = match name {
        Some(name) => reference::normalise(name)?,
        None => image.clone(),
    };

    let manifest = manifest.to_owned();
    let record = RefRecord { reference: reference.clone(), manifest, image, target: None, pulled: false };
    store.layout().put_reference(&record)?;
    names.push(reference);
    Ok(())
}
