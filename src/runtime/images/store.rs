//! The store itself.

use crate::border::{
    Collected, Collection, Content, ImageInfo, Images, Peers, PullSecret, Registries, ResolvedImage, RuntimeError,
};
use crate::images::layout::{Layout, RefRecord, hex_of, layer_name};
use crate::images::model::Manifest;
use crate::images::registry::Answers;
use crate::images::seal::Seal;
use crate::images::share::Arriving;
use crate::images::zstd::Zstd;
use crate::images::{aging, archive, collect, disk, own, pull, reference, unpack};
use crate::supervisor::{MOST_LAYERS, record};
use crate::sys;
use flate2::read::MultiGzDecoder;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use tokio::sync::{Semaphore, SemaphorePermit};

/// Where a store is, and how it gets images.
#[derive(Debug, Clone, Default)]
pub struct ImageStoreConfig {
    /// The directory of the store; several agents of one machine may share it.
    pub root: PathBuf,
    /// How registries are reached.
    pub registries: Registries,
    /// So many images are pulled at the same time; any number when absent.
    pub parallel_pulls: Option<usize>,
}

impl ImageStoreConfig {
    /// A store in this directory that knows nothing of registries.
    pub fn at(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into(), ..Self::default() }
    }
}

/// The content store: layers by digest, references, unpacked layers for overlayfs. Cloning shares it.
#[derive(Clone)]
pub struct ImageStore {
    layout: Layout,
    registries: Arc<Registries>,
    answers: Arc<Answers>,
    turns: Option<Arc<Semaphore>>,
    arriving: Arriving,
    peers: Arc<OnceLock<Arc<dyn Peers>>>,
    /// Layers that this process has looked at and found whole.
    whole: Arc<Mutex<HashSet<String>>>,
}

impl ImageStore {
    /// Opens a store and makes its directory if it is new.
    ///
    /// # Errors
    /// When the directory cannot be made.
    pub fn open(config: ImageStoreConfig) -> Result<Self, RuntimeError> {
        Ok(Self {
            layout: Layout::open(&config.root)?,
            registries: Arc::new(config.registries),
            answers: Arc::default(),
            turns: config.parallel_pulls.map(|most| Arc::new(Semaphore::new(most.clamp(1, Semaphore::MAX_PERMITS)))),
            arriving: Arriving::default(),
            peers: Arc::default(),
            whole: Arc::default(),
        })
    }

    pub(crate) fn layout(&self) -> &Layout {
        &self.layout
    }

    pub(crate) fn registries(&self) -> &Registries {
        &self.registries
    }

    pub(crate) fn answers(&self) -> &Answers {
        &self.answers
    }

    pub(crate) fn arriving(&self) -> &Arriving {
        &self.arriving
    }

    /// Other machines, if there are any to ask.
    pub(crate) fn peers(&self) -> Option<&Arc<dyn Peers>> {
        self.peers.get()
    }

    /// Waits until another image may be pulled; that may go on until what this gives is dropped.
    pub(crate) async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        self.turns.as_ref()?.acquire().await.ok()
    }

    /// The unpacked layers of an image, the topmost first, as overlayfs wants them.
    pub(crate) fn layers(&self, image_id: &str) -> Result<Vec<PathBuf>, RuntimeError> {
        let config = self.layout.config(image_id)?;
        Ok(config.chain()?.iter().rev().map(|chain| self.layout.layer(chain)).collect())
    }

    /// An image by its id.
    pub(crate) fn by_id(&self, id: &str) -> Result<Option<ResolvedImage>, RuntimeError> {
        Ok(self.layout.image(id)?.and_then(|record| self.usable(&record)))
    }

    /// An image whose content is all here, unpacked anew where the disk has lost something of it. `None`: more is lost than can
    /// be made of what is here, so it must be pulled again.
    fn usable(&self, record: &RefRecord) -> Option<ResolvedImage> {
        let manifest = self.layout.manifest(&record.manifest);
        match manifest.and_then(|manifest| self.unpack(&manifest)).and_then(|_| self.resolved(record)) {
            Ok(image) => Some(image),
            Err(error) => {
                tracing::warn!(image = record.reference, %error, "the image is damaged and counts as absent");
                None
            }
        }
    }

    pub(crate) fn resolved(&self, record: &RefRecord) -> Result<ResolvedImage, RuntimeError> {
        let config = self.layout.config(&record.image)?;
        let repository = reference::repository(&record.reference);
        let target = record.target.as_ref().unwrap_or(&record.manifest);
        let digest = if record.pulled { format!("{repository}@{target}") } else { record.image.clone() };
        Ok(ResolvedImage { id: record.image.clone(), digest, config: config.to_border() })
    }

    /// Unpacks every layer of a manifest whose blobs are here, each once. Gives the image's id.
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
        if manifest.layers.len() > MOST_LAYERS {
            return Err(RuntimeError::ImagePull(format!(
                "image {}: it has {} layers; overlayfs takes {MOST_LAYERS}",
                manifest.config.digest,
                manifest.layers.len()
            )));
        }
        let chain = config.chain()?;
        for (position, layer) in manifest.layers.iter().enumerate() {
            let below: Vec<PathBuf> = chain[..position].iter().rev().map(|id| self.layout.layer(id)).collect();
            self.unpack_layer(&layer.digest, &chain[position], &config.rootfs.diff_ids[position], &below)?;
        }
        Ok(manifest.config.digest.clone())
    }

    /// The layer is unpacked, and nothing of it was lost since.
    fn is_whole(&self, chain: &str) -> bool {
        let (directory, name) = (self.layout.layer(chain), layer_name(chain));
        if !directory.is_dir() {
            self.whole.lock().remove(name);
            return false;
        }
        if self.whole.lock().contains(name) {
            return true;
        }
        let whole = self.layout.seal(chain).is_some_and(|seal| Seal::of(&directory).is_ok_and(|found| found == seal));
        if whole {
            self.whole.lock().insert(name.to_owned());
        }
        whole
    }

    fn unpack_layer(&self, digest: &str, chain: &str, diff_id: &str, below: &[PathBuf]) -> Result<(), RuntimeError> {
        if self.is_whole(chain) {
            return Ok(());
        }
        let _store = self.layout.lock("store", false)?;
        let _layer = self.layout.lock(&format!("layer-{}", layer_name(chain)), true)?;
        // Somebody else may have done it meanwhile.
        if self.is_whole(chain) {
            return Ok(());
        }
        let fresh = match self.unpack_blob(digest, diff_id, below) {
            Err(_) if self.layout.drop_if_damaged(digest)? => {
                return Err(RuntimeError::Transient(format!("layer {digest} was damaged on the disk")));
            }
            unpacked => unpacked?,
        };
        self.put_layer(chain, fresh).map_err(disk(format!("layer {digest}")))?;
        self.whole.lock().insert(layer_name(chain).to_owned());
        Ok(())
    }

    /// Puts an unpacked layer in its place, whole also after a power cut.
    fn put_layer(&self, chain: &str, fresh: tempfile::TempDir) -> io::Result<()> {
        let target = self.layout.layer(chain);
        let seal = Seal::of(fresh.path())?;
        sys::sync_file_system(&File::open(fresh.path())?)?;
        match Seal::of(&target) {
            // It is of an earlier version, which left no seal.
            Ok(found) if found == seal => {}
            found => {
                if found.is_ok() {
                    // Containers that run may still use what it has.
                    let worn =
                        tempfile::Builder::new().prefix(&worn_prefix()).tempdir_in(self.layout.directory("tmp"))?;
                    fs::rename(&target, worn.keep())?;
                }
                fs::rename(fresh.keep(), &target)?;
            }
        }
        self.layout.put_seal(chain, &seal).map_err(io::Error::other)
    }

    fn unpack_blob(&self, digest: &str, diff_id: &str, below: &[PathBuf]) -> Result<tempfile::TempDir, RuntimeError> {
        let path = self.layout.blob(hex_of(digest)?);
        let blob = File::open(&path).map_err(disk(format!("layer {digest}")))?;
        let fresh = tempfile::Builder::new()
            .prefix("layer-")
            .tempdir_in(self.layout.directory("tmp"))
            .map_err(disk("image store"))?;
        let mut stream = Hashing { inner: decompressed(blob).map_err(disk(digest))?, hash: Sha256::new() };
        let unpacked = unpack::unpack(&mut stream, fresh.path(), below)
            // What follows the end of the archive belongs to the digest too.
            .and_then(|()| io::copy(&mut stream, &mut io::sink()));
        unpacked.map_err(disk(format!("unpack layer {digest}")))?;
        let found = format!("sha256:{}", crate::hex::encode(&stream.hash.finalize()));
        if found != diff_id {
            return Err(RuntimeError::ImagePull(format!(
                "layer {digest} unpacks to {found}, but the image's configuration says {diff_id}"
            )));
        }
        Ok(fresh)
    }
}

/// Names of layers that were replaced while containers may have been using them: those stay until the machine is started again.
pub(crate) fn worn_prefix() -> String {
    format!("worn-{}-", record::boot_id())
}

/// Recognises gzip, zstd and plain tar by their first bytes.
pub(crate) fn decompressed(mut file: impl Read + Send + 'static) -> io::Result<Box<dyn Read + Send>> {
    let mut magic = Vec::new();
    (&mut file).take(4).read_to_end(&mut magic)?;
    let file = BufReader::with_capacity(128 * 1024, io::Cursor::new(magic.clone()).chain(file));
    match &magic[..] {
        [0x1f, 0x8b, ..] => Ok(Box::new(BufReader::with_capacity(128 * 1024, MultiGzDecoder::new(file)))),
        [0x28, 0xb5, 0x2f, 0xfd] => Ok(Box::new(BufReader::with_capacity(128 * 1024, Zstd::new(file)))),
        _ => Ok(Box::new(file)),
    }
}

struct Hashing<R> {
    inner: R,
    hash: Sha256,
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.hash.update(&buffer[..read]);
        Ok(read)
    }
}

/// Runs blocking work off the async threads.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, RuntimeError> + Send + 'static,
) -> Result<T, RuntimeError> {
    tokio::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|error| Err(RuntimeError::Transient(format!("a worker thread ended: {error}"))))
}

#[async_trait::async_trait]
impl Images for ImageStore {
    async fn resolve(&self, text: &str, secrets: &[PullSecret]) -> Result<Option<ResolvedImage>, RuntimeError> {
        let (store, text, secrets) = (self.clone(), text.to_owned(), secrets.to_vec());
        blocking(move || {
            let found: Vec<RefRecord> = match reference::image_id(&text) {
                // Any of its names will do.
                Some(_) => store.layout.references()?.into_iter().filter(|record| record.image == text).collect(),
                None => Vec::from_iter(store.layout.reference(&reference::normalise(&text)?)?),
            };
            let admitted = found.iter().find(|record| store.layout.admits(record, &secrets));
            Ok(admitted.and_then(|record| store.usable(record)))
        })
        .await
    }

    async fn pull(&self, text: &str, secrets: &[PullSecret]) -> Result<ResolvedImage, RuntimeError> {
        if own::is_own(text)
            && let Some(image) = self.resolve(text, secrets).await?
        {
            return Ok(image);
        }
        pull::pull(self, text, secrets).await
    }

    fn ask_first(&self, peers: Arc<dyn Peers>) {
        // Whoever came first stays.
        let _ = self.peers.set(peers);
    }

    async fn give(&self, digest: &str, from: u64) -> Result<Option<Content>, RuntimeError> {
        self.shared(digest, from).await
    }

    async fn load(&self, path: &Path) -> Result<Vec<String>, RuntimeError> {
        let (store, path) = (self.clone(), path.to_owned());
        blocking(move || archive::load(&store, &path)).await
    }

    async fn load_from(&self, archive: Box<dyn Read + Send>) -> Result<Vec<String>, RuntimeError> {
        let store = self.clone();
        blocking(move || archive::load_from(&store, "image archive", archive)).await
    }

    async fn tag(&self, image: &str, name: &str) -> Result<String, RuntimeError> {
        let (store, image, name) = (self.clone(), image.to_owned(), name.to_owned());
        blocking(move || store.tag_now(&image, &name)).await
    }

    async fn mount(&self, image_id: &str, at: &Path) -> Result<(), RuntimeError> {
        let (store, image, at) = (self.clone(), image_id.to_owned(), at.to_owned());
        blocking(move || store.mount_at(&image, &at)).await
    }

    async fn list(&self) -> Result<Vec<ImageInfo>, RuntimeError> {
        let store = self.clone();
        blocking(move || collect::list(&store)).await
    }

    async fn collect(&self, when: Collection) -> Result<Collected, RuntimeError> {
        let store = self.clone();
        blocking(move || aging::collect(&store, &when)).await
    }

    async fn prune(&self) -> Result<usize, RuntimeError> {
        let store = self.clone();
        blocking(move || collect::prune(&store)).await
    }

    async fn remove(&self, text: &str) -> Result<bool, RuntimeError> {
        let (store, text) = (self.clone(), text.to_owned());
        blocking(move || collect::remove(&store, &text)).await
    }
}
