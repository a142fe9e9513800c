//! [`ImageStore`], the implementation of [`Images`], and layer unpacking.

use crate::images::archive::Unpack;
use crate::images::disk_share::DiskShare;
use crate::images::fingerprint::Fingerprint;
use crate::images::hashing::HashingReader;
use crate::images::layout::{Layout, RefRecord, digest_hex, layer_name};
use crate::images::model::Manifest;
use crate::images::registry::ProviderCache;
use crate::images::share::ActiveDownloads;
use crate::images::zstd::ZstdReader;
use crate::images::{archive, gc, gc_policy, io_error, pull, reference, self_image, unpack};
use crate::interface::{
    BlobStream, GcPolicy, GcResult, ImageInfo, ImagePeers, Images, PullSecret, Registries, ResolvedImage, RuntimeError,
    Tenant,
};
use crate::supervisor::{MAX_LAYERS, record};
use flate2::read::MultiGzDecoder;
use parking_lot::Mutex;
use raftsman_sys as sys;
use raftsman_util::keyed_locks::KeyedLocks;
use sha2::{Digest, Sha256};
use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use tokio::sync::{OwnedMutexGuard, Semaphore, SemaphorePermit};

#[derive(Debug, Clone, Default)]
pub struct ImageStoreConfig {
    /// The store directory. Several agents on one host may share it.
    pub root: PathBuf,
    pub registries: Registries,
    /// Maximum number of concurrent pulls; unlimited if `None`.
    pub parallel_pulls: Option<usize>,
}

impl ImageStoreConfig {
    /// A store at `root` with the default registry configuration.
    pub fn at(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into(), ..Self::default() }
    }
}

/// The content store: layers by digest, references, and unpacked layers for overlayfs. Clones share state.
#[derive(Clone)]
pub struct ImageStore {
    layout: Layout,
    registries: Arc<Registries>,
    credential_cache: Arc<ProviderCache>,
    pull_permits: Option<Arc<Semaphore>>,
    downloads: ActiveDownloads,
    peers: Arc<OnceLock<Arc<dyn ImagePeers>>>,
    /// Layers that this process has verified as intact.
    verified_layers: Arc<Mutex<HashSet<String>>>,
    /// By namespace.
    tenant_locks: Arc<KeyedLocks<String>>,
    pub(super) tenant: Option<Tenant>,
    /// Set during a tenant's pull.
    pub(super) disk_share: Option<Arc<DiskShare>>,
}

impl ImageStore {
    /// Opens a store, creating its directory if necessary.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn open(config: ImageStoreConfig) -> Result<Self, RuntimeError> {
        Ok(Self {
            layout: Layout::open(&config.root)?,
            registries: Arc::new(config.registries),
            credential_cache: Arc::default(),
            pull_permits: config
                .parallel_pulls
                .map(|limit| Arc::new(Semaphore::new(limit.clamp(1, Semaphore::MAX_PERMITS)))),
            downloads: ActiveDownloads::default(),
            peers: Arc::default(),
            verified_layers: Arc::default(),
            tenant_locks: Arc::default(),
            tenant: None,
            disk_share: None,
        })
    }

    /// Like [`Images::load`], but only copies the layers. They are verified and unpacked when the image is first used.
    ///
    /// # Errors
    /// The archive is unreadable or incomplete, or the store cannot be written.
    pub async fn load_packed(&self, path: &Path) -> Result<Vec<String>, RuntimeError> {
        let store = self.clone();
        let path = path.to_owned();
        blocking(move || archive::load(&store, &path, Unpack::OnFirstUse)).await
    }

    pub(crate) fn layout(&self) -> &Layout {
        &self.layout
    }

    pub(crate) fn registries(&self) -> &Registries {
        &self.registries
    }

    pub(crate) fn credential_cache(&self) -> &ProviderCache {
        &self.credential_cache
    }

    pub(crate) fn downloads(&self) -> &ActiveDownloads {
        &self.downloads
    }

    pub(crate) fn peers(&self) -> Option<&Arc<dyn ImagePeers>> {
        self.peers.get()
    }

    /// Waits until no other pull of this tenant runs.
    pub(super) async fn lock_tenant(&self, namespace: &str) -> OwnedMutexGuard<()> {
        self.tenant_locks.lock(namespace.to_owned()).await
    }

    pub(super) fn charge_blob(&self, hex: &str, size: u64) -> Result<(), RuntimeError> {
        self.disk_share.as_ref().map_or(Ok(()), |share| share.charge_blob(hex, size))
    }

    /// Waits for a slot under the parallel pull limit. Returns `None` if there is no limit.
    pub(crate) async fn acquire_pull_permit(&self) -> Option<SemaphorePermit<'_>> {
        self.pull_permits.as_ref()?.acquire().await.ok()
    }

    /// The unpacked layers of an image, topmost first, as overlayfs expects.
    pub(crate) fn layers(&self, image_id: &str) -> Result<Vec<PathBuf>, RuntimeError> {
        let config = self.layout.config(image_id)?;
        Ok(config.chain_ids()?.iter().rev().map(|chain| self.layout.layer(chain)).collect())
    }

    pub(crate) fn by_id(&self, id: &str) -> Result<Option<ResolvedImage>, RuntimeError> {
        Ok(self.layout.image(id)?.and_then(|record| self.verify_and_resolve(&record)))
    }

    /// Resolves an image, unpacking missing or damaged layers from their blobs. Returns `None` if that fails and the
    /// image must be pulled again.
    fn verify_and_resolve(&self, record: &RefRecord) -> Option<ResolvedImage> {
        let manifest = self.layout.manifest(&record.manifest);
        match manifest.and_then(|manifest| self.unpack(&manifest)).and_then(|_| self.resolved(record)) {
            Ok(image) => Some(image),
            Err(error) => {
                tracing::warn!(image = record.reference, %error, "image is corrupt; treating it as absent");
                None
            }
        }
    }

    pub(crate) fn resolved(&self, record: &RefRecord) -> Result<ResolvedImage, RuntimeError> {
        let config = self.layout.config(&record.image)?;
        let repository = reference::repository(&record.reference);
        let target = record.target.as_ref().unwrap_or(&record.manifest);
        let digest = if record.pulled { format!("{repository}@{target}") } else { record.image.clone() };
        Ok(ResolvedImage { id: record.image.clone(), digest, config: config.to_image_config() })
    }

    /// Unpacks the layers of a manifest from stored blobs, skipping those already unpacked. Returns the image ID.
    pub(crate) fn unpack(&self, manifest: &Manifest) -> Result<String, RuntimeError> {
        let config = self.layout.config(&manifest.config.digest)?;
        if config.rootfs.diff_ids.len() != manifest.layers.len() {
            return Err(RuntimeError::ImagePull(format!(
                "image {}: {} layers, but its configuration lists {}",
                manifest.config.digest,
                manifest.layers.len(),
                config.rootfs.diff_ids.len()
            )));
        }
        if manifest.layers.len() > MAX_LAYERS {
            return Err(RuntimeError::ImagePull(format!(
                "image {}: it has {} layers; overlayfs supports at most {MAX_LAYERS}",
                manifest.config.digest,
                manifest.layers.len()
            )));
        }

        let chain = config.chain_ids()?;
        for (position, layer) in manifest.layers.iter().enumerate() {
            let lower: Vec<PathBuf> = chain[..position].iter().rev().map(|id| self.layout.layer(id)).collect();
            self.unpack_layer(&layer.digest, &chain[position], &config.rootfs.diff_ids[position], &lower)?;
        }

        Ok(manifest.config.digest.clone())
    }

    /// Whether the layer is unpacked and matches its fingerprint.
    fn is_intact(&self, chain: &str) -> bool {
        let directory = self.layout.layer(chain);
        let name = layer_name(chain);
        if !directory.is_dir() {
            self.verified_layers.lock().remove(name);
            return false;
        }

        if self.verified_layers.lock().contains(name) {
            return true;
        }

        let intact = self
            .layout
            .layer_fingerprint(chain)
            .is_some_and(|fingerprint| Fingerprint::compute(&directory).is_ok_and(|actual| actual == fingerprint));
        if intact {
            self.verified_layers.lock().insert(name.to_owned());
        }

        intact
    }

    fn unpack_layer(&self, digest: &str, chain: &str, diff_id: &str, lower: &[PathBuf]) -> Result<(), RuntimeError> {
        if self.is_intact(chain) {
            return Ok(());
        }

        let _store_lock = self.layout.lock_shared()?;
        let _layer_lock = self.layout.lock_layer(chain)?;
        // Another process may have unpacked it while we waited for the locks.
        if self.is_intact(chain) {
            return Ok(());
        }

        let staging = match self.unpack_blob(digest, chain, diff_id, lower) {
            Err(_) if self.layout.remove_if_corrupt(digest)? => {
                return Err(RuntimeError::Transient(format!("layer {digest} was damaged on the disk")));
            }
            unpacked => unpacked?,
        };

        self.put_layer(chain, staging).map_err(io_error(format!("layer {digest}")))?;
        self.verified_layers.lock().insert(layer_name(chain).to_owned());
        Ok(())
    }

    /// Syncs an unpacked layer and moves it into place, safely against power loss.
    fn put_layer(&self, chain: &str, staging: tempfile::TempDir) -> io::Result<()> {
        let target = self.layout.layer(chain);
        let fingerprint = Fingerprint::compute(staging.path())?;
        sys::sync_file_system(&File::open(staging.path())?)?;

        match Fingerprint::compute(&target) {
            // Unpacked by an earlier version that wrote no fingerprint.
            Ok(existing) if existing == fingerprint => {}
            existing => {
                if existing.is_ok() {
                    // Running containers may still use the old directory.
                    let discarded = tempfile::Builder::new()
                        .prefix(&discarded_layer_prefix())
                        .tempdir_in(self.layout.directory("tmp"))?;
                    fs::rename(&target, discarded.keep())?;
                }
                fs::rename(staging.keep(), &target)?;
            }
        }

        self.layout.put_layer_fingerprint(chain, &fingerprint).map_err(io::Error::other)
    }

    fn unpack_blob(
        &self,
        digest: &str,
        chain: &str,
        diff_id: &str,
        lower: &[PathBuf],
    ) -> Result<tempfile::TempDir, RuntimeError> {
        let path = self.layout.blob(digest_hex(digest)?);
        let blob = File::open(&path).map_err(io_error(format!("layer {digest}")))?;

        let staging = tempfile::Builder::new()
            .prefix("layer-")
            .tempdir_in(self.layout.directory("tmp"))
            .map_err(io_error("image store"))?;
        let mut stream = HashingReader { inner: decompressed(blob).map_err(io_error(digest))?, hash: Sha256::new() };

        let layer = self.layout.layer(chain);
        let charge = |bytes: u64| self.disk_share.as_ref().map_or(Ok(()), |share| share.charge(&layer, bytes));
        let unpacked = unpack::unpack(&mut stream, staging.path(), lower, &charge)
            // Bytes after the end of the archive count towards the digest.
            .and_then(|()| io::copy(&mut stream, &mut io::sink()));
        unpacked.map_err(io_error(format!("unpack layer {digest}")))?;

        let actual = format!("sha256:{}", crate::hex::encode(&stream.hash.finalize()));
        if actual != diff_id {
            return Err(RuntimeError::ImagePull(format!(
                "layer {digest} unpacks to {actual}, but the image's configuration says {diff_id}"
            )));
        }

        Ok(staging)
    }
}

/// Directory name prefix for replaced layers that containers may still use. They are kept until the next reboot.
pub(crate) fn discarded_layer_prefix() -> String {
    format!("worn-{}-", record::boot_id())
}

/// Recognises gzip, zstd and plain tar by their first bytes.
pub(crate) fn decompressed(mut file: impl Read + Send + 'static) -> io::Result<Box<dyn Read + Send>> {
    let mut magic = Vec::new();
    (&mut file).take(4).read_to_end(&mut magic)?;
    let file = BufReader::with_capacity(128 * 1024, io::Cursor::new(magic.clone()).chain(file));
    match &magic[..] {
        [0x1f, 0x8b, ..] => Ok(Box::new(BufReader::with_capacity(128 * 1024, MultiGzDecoder::new(file)))),
        // The second is a skippable frame, as pzstd writes.
        [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18] => {
            Ok(Box::new(BufReader::with_capacity(128 * 1024, ZstdReader::new(file))))
        }
        _ => Ok(Box::new(file)),
    }
}

/// Runs blocking work off the async threads.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, RuntimeError> + Send + 'static,
) -> Result<T, RuntimeError> {
    let span = tracing::Span::current();
    tokio::task::spawn_blocking(move || span.in_scope(work))
        .await
        .unwrap_or_else(|error| Err(io_error("blocking task failed")(io::Error::other(error))))
}

#[async_trait::async_trait]
impl Images for ImageStore {
    async fn resolve(&self, text: &str, secrets: &[PullSecret]) -> Result<Option<ResolvedImage>, RuntimeError> {
        let store = self.clone();
        let text = text.to_owned();
        let secrets = secrets.to_vec();

        blocking(move || {
            let records: Vec<RefRecord> = match reference::image_id(&text) {
                // Any reference to the image is sufficient.
                Some(_) => store.layout.references()?.into_iter().filter(|record| record.image == text).collect(),
                None => Vec::from_iter(store.layout.reference(&reference::normalise(&text)?)?),
            };
            let admitted = records.iter().find(|record| store.layout.admits(record, &secrets));
            Ok(admitted.and_then(|record| store.verify_and_resolve(record)))
        })
        .await
    }

    async fn pull(&self, text: &str, secrets: &[PullSecret]) -> Result<ResolvedImage, RuntimeError> {
        if self_image::is_self_image(text)
            && let Some(image) = self.resolve(text, secrets).await?
        {
            return Ok(image);
        }

        match &self.tenant {
            Some(tenant) => pull::pull_for_tenant(self, tenant.namespace.clone(), text, secrets).await,
            None => pull::pull(self, text, secrets).await,
        }
    }

    fn for_tenant(&self, tenant: Tenant) -> Arc<dyn Images> {
        Arc::new(Self { tenant: Some(tenant), ..self.clone() })
    }

    fn set_peers(&self, peers: Arc<dyn ImagePeers>) {
        // The first call wins.
        let _ = self.peers.set(peers);
    }

    async fn serve_blob(&self, digest: &str, offset: u64) -> Result<Option<BlobStream>, RuntimeError> {
        self.stream_blob(digest, offset).await
    }

    async fn load(&self, path: &Path) -> Result<Vec<String>, RuntimeError> {
        let store = self.clone();
        let path = path.to_owned();
        blocking(move || archive::load(&store, &path, Unpack::Now)).await
    }

    async fn load_from(&self, archive: Box<dyn Read + Send>) -> Result<Vec<String>, RuntimeError> {
        let store = self.clone();
        blocking(move || archive::load_from(&store, "image archive", archive, Unpack::Now)).await
    }

    async fn tag(&self, image: &str, name: &str) -> Result<String, RuntimeError> {
        let store = self.clone();
        let image = image.to_owned();
        let name = name.to_owned();
        blocking(move || store.tag_blocking(&image, &name)).await
    }

    async fn mount(&self, image_id: &str, at: &Path) -> Result<(), RuntimeError> {
        let store = self.clone();
        let image = image_id.to_owned();
        let at = at.to_owned();
        blocking(move || store.mount_at(&image, &at)).await
    }

    async fn list(&self) -> Result<Vec<ImageInfo>, RuntimeError> {
        let store = self.clone();
        blocking(move || gc::list(&store)).await
    }

    async fn collect(&self, policy: GcPolicy) -> Result<GcResult, RuntimeError> {
        let store = self.clone();
        blocking(move || gc_policy::collect(&store, &policy)).await
    }

    async fn prune(&self) -> Result<usize, RuntimeError> {
        let store = self.clone();
        blocking(move || gc::prune(&store)).await
    }

    async fn remove(&self, text: &str) -> Result<bool, RuntimeError> {
        let store = self.clone();
        let text = text.to_owned();
        blocking(move || gc::remove(&store, &text)).await
    }
}
