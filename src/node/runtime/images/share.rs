//! Serves blobs to peers. Layers are always served; peers do not ask for those of a tenant's image.
//! Manifests and configurations are served only for public images.

use crate::images::layout::{Layout, digest_hex};
use crate::images::store::blocking;
use crate::images::{ImageStore, io_error};
use crate::interface::{BlobStream, RuntimeError};
use bytes::Bytes;
use futures::StreamExt as _;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use tokio::sync::watch;

const CHUNK_SIZE: u64 = 256 << 10;

/// State of the pulls in progress, keyed by hex digest.
#[derive(Debug, Clone, Default)]
pub(crate) struct ActiveDownloads {
    /// Bytes written so far for each blob being downloaded.
    progress: Arc<Mutex<HashMap<String, watch::Receiver<u64>>>>,
    /// Manifests and configurations that were fetched anonymously.
    public: Arc<Mutex<HashSet<String>>>,
}

/// Registers one download. Dropping it signals that no more data will arrive.
pub(crate) struct DownloadGuard {
    downloads: ActiveDownloads,
    hex: String,
    written: Arc<watch::Sender<u64>>,
}

impl ActiveDownloads {
    pub(crate) fn begin(&self, hex: &str, written: u64) -> DownloadGuard {
        let (sender, receiver) = watch::channel(written);
        self.progress.lock().insert(hex.to_owned(), receiver);
        DownloadGuard { downloads: self.clone(), hex: hex.to_owned(), written: Arc::new(sender) }
    }

    fn find(&self, hex: &str) -> Option<watch::Receiver<u64>> {
        self.progress.lock().get(hex).cloned()
    }

    pub(crate) fn mark_public(&self, hex: &str) {
        self.public.lock().insert(hex.to_owned());
    }
}

impl DownloadGuard {
    /// The channel on which to publish the number of bytes written.
    pub(crate) fn progress_sender(&self) -> Arc<watch::Sender<u64>> {
        Arc::clone(&self.written)
    }
}

impl Drop for DownloadGuard {
    fn drop(&mut self) {
        self.downloads.progress.lock().remove(&self.hex);
    }
}

enum BlobState {
    Complete(File),
    Partial(File),
    /// Stored, but not public.
    Private,
    Absent,
}

impl ImageStore {
    /// Streams a blob from a byte offset, even while it is being downloaded. Returns `None` if it is absent or not
    /// public.
    pub(super) async fn stream_blob(&self, digest: &str, offset: u64) -> Result<Option<BlobStream>, RuntimeError> {
        let hex = digest_hex(digest)?.to_owned();
        loop {
            // Check downloads first: once a download is deregistered, its blob is in place.
            let download = self.downloads().find(&hex);
            let is_public = self.downloads().public.lock().contains(&hex);

            let layout = self.layout().clone();
            let hex = hex.clone();
            let digest = digest.to_owned();
            match (blocking(move || blob_state(&layout, &hex, &digest, is_public)).await?, download) {
                (BlobState::Complete(file), _) => {
                    let length = file.metadata().map_err(io_error("image content"))?.len();
                    // The sender is dropped, so the stream ends at `length`.
                    return Ok(Some(tail_file(Arc::new(file), watch::channel(length).1, offset)));
                }
                (BlobState::Partial(file), Some(written)) => {
                    return Ok(Some(tail_file(Arc::new(file), written, offset)));
                }
                // Manifests and configurations have no partial file. They are small, so wait for them.
                (BlobState::Absent, Some(mut written)) => while written.changed().await.is_ok() {},
                _ => return Ok(None),
            }
        }
    }
}

fn blob_state(layout: &Layout, hex: &str, digest: &str, is_public: bool) -> Result<BlobState, RuntimeError> {
    if let Ok(file) = File::open(layout.blob(hex)) {
        return Ok(if is_public || is_shareable(layout, &file, digest)? {
            BlobState::Complete(file)
        } else {
            BlobState::Private
        });
    }
    Ok(File::open(layout.directory("partial").join(hex)).map_or(BlobState::Absent, BlobState::Partial))
}

/// Only manifests and configurations need protection. They are JSON and begin with `{`, which no layer does.
fn is_shareable(layout: &Layout, file: &File, digest: &str) -> Result<bool, RuntimeError> {
    let mut first = [0];
    if file.read_at(&mut first, 0).map_err(io_error("image content"))? == 0 || first != *b"{" {
        return Ok(true);
    }

    let records = layout.references()?;
    let mut referrers = records.iter().filter(|record| {
        [Some(&record.manifest), Some(&record.image), record.target.as_ref()]
            .into_iter()
            .flatten()
            .any(|candidate| candidate == digest)
    });
    Ok(referrers.any(|record| layout.is_public(record)))
}

fn tail_file(file: Arc<File>, written: watch::Receiver<u64>, offset: u64) -> BlobStream {
    futures::stream::try_unfold((file, written, offset), |(file, mut written, position)| async move {
        loop {
            let available = *written.borrow_and_update();
            if available > position {
                let source = Arc::clone(&file);
                let length = (available - position).min(CHUNK_SIZE);
                let chunk = blocking(move || {
                    let mut chunk = vec![0; length as usize];
                    source.read_exact_at(&mut chunk, position).map(|()| chunk).map_err(io_error("image content"))
                });
                return Ok(Some((Bytes::from(chunk.await?), (file, written, position + length))));
            }

            // The download may restart from zero; the reader detects that by the digest.
            if written.changed().await.is_err() {
                return Ok(None);
            }
        }
    })
    .boxed()
}
