//! Downloads the layers of a tenant's image.
//!
//! Nodes share layers by digest, and a tenant's own registry can name any digest. So the registry must send each layer
//! even if the node has it, unless the layer is part of an image that the pod may use already.

use crate::images::disk_share::DiskShare;
use crate::images::download::{BlobSource, Download, download, pull_error};
use crate::images::hashing::hash_stream;
use crate::images::io_error;
use crate::images::layout::{Layout, digest_hex};
use crate::images::model::{Descriptor, Manifest};
use crate::images::store::{blocking, decompressed};
use crate::interface::{PullSecret, RuntimeError};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::fs::File;

const TAR_BLOCK_BYTES: u64 = 512;

/// The two names by which a layer is shared: that of its blob, and that of its unpacked content.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct LayerId {
    pub digest: String,
    diff_id: String,
}

pub(super) async fn download_unproven(
    source: &BlobSource<'_>,
    share: &DiskShare,
    manifest: &Manifest,
    secrets: &[PullSecret],
) -> Result<(), RuntimeError> {
    let layout = source.store.layout().clone();
    let ids = layer_ids(&layout, manifest)?;
    let secrets = secrets.to_vec();
    let usable = blocking(move || usable_layers(&layout, &secrets)).await?;

    for (layer, id) in manifest.layers.iter().zip(ids) {
        if usable.contains(&id) || share.has_proven(&id) {
            continue;
        }

        share.charge_blob(digest_hex(&layer.digest)?, layer.size)?;
        if download(source, layer).await? == Download::AlreadyStored {
            compare_with_registry(source, layer).await?;
        }

        let layout = source.store.layout().clone();
        let proven = blocking(move || verify_diff_id(&layout, &id).map(|()| id)).await?;
        share.record_proof(proven);
    }
    Ok(())
}

fn layer_ids(layout: &Layout, manifest: &Manifest) -> Result<Vec<LayerId>, RuntimeError> {
    let config = layout.config(&manifest.config.digest)?;
    let pairs = manifest.layers.iter().zip(config.rootfs.diff_ids);

    Ok(pairs.map(|(layer, diff_id)| LayerId { digest: layer.digest.clone(), diff_id }).collect())
}

fn usable_layers(layout: &Layout, secrets: &[PullSecret]) -> Result<BTreeSet<LayerId>, RuntimeError> {
    let admitted = layout.references()?.into_iter().filter(|record| layout.admits(record, secrets));
    let manifests = admitted.filter_map(|record| layout.manifest(&record.manifest).ok());

    Ok(manifests.flat_map(|manifest| layer_ids(layout, &manifest).unwrap_or_default()).collect())
}

async fn compare_with_registry(source: &BlobSource<'_>, layer: &Descriptor) -> Result<(), RuntimeError> {
    let digest = layer.digest.as_str();
    let session = source.session.ok_or_else(|| pull_error(digest, "a tenant's layers must come from a registry"))?;
    let mut body = session.blob(digest, 0).await.map_err(|error| pull_error(digest, error))?;

    let mut hash = Sha256::new();
    while let Some(chunk) = body.next().await.map_err(|error| pull_error(digest, error))? {
        hash.update(&chunk);
    }

    let received = crate::hex::encode(&hash.finalize());
    if received != digest_hex(digest)? {
        return Err(pull_error(digest, format!("digest mismatch: received sha256:{received}")));
    }
    Ok(())
}

/// Unpacking checks this too, but is skipped for a layer that the node has unpacked before.
fn verify_diff_id(layout: &Layout, id: &LayerId) -> Result<(), RuntimeError> {
    // The next attempt then downloads a damaged blob again.
    layout.remove_if_corrupt(&id.digest)?;

    let content = File::open(layout.blob(digest_hex(&id.digest)?)).and_then(decompressed);
    let (hash, length) = content.and_then(hash_stream).map_err(io_error(&id.digest))?;

    // An upper layer is stored under the hash of two digests, and that short text must not pass as a layer.
    if (1..TAR_BLOCK_BYTES).contains(&length) {
        return Err(pull_error(&id.digest, "not a tar archive"));
    }
    if crate::hex::encode(&hash.finalize()) != digest_hex(&id.diff_id)? {
        return Err(pull_error(&id.digest, format!("does not unpack to {}", id.diff_id)));
    }
    Ok(())
}
