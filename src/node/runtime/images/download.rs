//! Resumable blob downloads from peers and registries.

use crate::images::hashing::hash_stream;
use crate::images::layout::{Layout, digest_hex};
use crate::images::model::Descriptor;
use crate::images::registry::{self, ProtocolError, RegistryError, Session};
use crate::images::share::DownloadGuard;
use crate::images::store::blocking;
use crate::images::{ImageStore, io_error};
use crate::interface::{BlobStream, RuntimeError};
use bytes::Bytes;
use futures::StreamExt as _;
use raftsman_sys as sys;
use sha2::{Digest, Sha256};
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::mpsc;

/// Maximum number of consecutive connections that make no progress.
const MAX_ATTEMPTS: u32 = 3;
/// Delay before the second attempt; doubled before the third.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Chunks buffered between the network and the disk.
const CHUNK_QUEUE_SIZE: usize = 16;

/// A partially downloaded blob, locked against concurrent downloads.
struct PartialBlob {
    file: File,
    path: PathBuf,
    hash: Sha256,
    written: u64,
    size: u64,
}

impl PartialBlob {
    /// Waits for any concurrent download of the blob. Returns `None` if the blob is already stored.
    fn open(layout: &Layout, hex: &str, size: u64) -> Result<Option<Self>, RuntimeError> {
        let path = layout.directory("partial").join(hex);
        let context = format!("image content {hex}");

        loop {
            let mut file = sys::lock_exclusive(&path).map_err(io_error(&context))?;
            let inode = |metadata: fs::Metadata| metadata.ino();
            // The previous lock holder may have renamed or removed the file.
            let is_current =
                fs::metadata(&path).map(inode).ok() == Some(file.metadata().map(inode).map_err(io_error(&context))?);

            if layout.blob(hex).exists() {
                if is_current {
                    fs::remove_file(&path).map_err(io_error(&context))?;
                }
                return Ok(None);
            }
            if !is_current {
                continue;
            }

            let (hash, written) = File::open(&path).and_then(hash_stream).map_err(io_error(&context))?;
            file.seek(SeekFrom::Start(written)).map_err(io_error(&context))?;

            let mut partial = Self { file, path, hash, written, size };
            if written > size {
                partial.reset().map_err(io_error(&context))?;
            }
            return Ok(Some(partial));
        }
    }

    fn reset(&mut self) -> io::Result<()> {
        self.file.set_len(0)?;
        self.file.rewind()?;
        self.hash = Sha256::new();
        self.written = 0;
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.hash.update(bytes);
        self.written += bytes.len() as u64;
        Ok(())
    }
}

/// The places from which a layer can be downloaded.
pub(super) struct BlobSource<'a> {
    pub store: &'a ImageStore,
    /// `None` to use only peers.
    pub session: Option<&'a Session>,
    /// The normalized image reference.
    pub image: &'a str,
}

/// The response body of one connection.
enum Body {
    Registry(registry::BlobBody),
    Peer(BlobStream),
}

impl Body {
    async fn next(&mut self) -> Result<Option<Bytes>, RegistryError> {
        match self {
            Self::Registry(body) => body.next().await,
            Self::Peer(content) => content.next().await.transpose().map_err(RegistryError::Peer),
        }
    }
}

impl BlobSource<'_> {
    /// Requests the blob from a byte offset. Returns the body and the offset at which it really starts.
    async fn open(&self, digest: &str, offset: u64, peers: bool) -> Result<(Body, u64), RegistryError> {
        // Peers serve private layers too.
        if let (true, Some(peers)) = (peers, self.store.peers())
            && self.store.tenant.is_none()
            && let Some(content) = peers.fetch_blob(self.image, digest, offset).await
        {
            return Ok((Body::Peer(content), offset));
        }

        let Some(session) = self.session else {
            let missing = ProtocolError::NotOnPeers { digest: digest.to_owned() };
            return Err(RegistryError::protocol(RegistryError::PEERS, missing));
        };

        let body = session.blob(digest, offset).await?;
        let offset = body.offset;
        Ok((Body::Registry(body), offset))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Download {
    Received,
    AlreadyStored,
}

/// Downloads a blob unless it is already stored.
pub(super) async fn download(source: &BlobSource<'_>, descriptor: &Descriptor) -> Result<Download, RuntimeError> {
    let digest = &descriptor.digest;
    let size = descriptor.size;
    let hex = digest_hex(digest)?.to_owned();

    let layout = source.store.layout().clone();
    let opened = blocking(move || PartialBlob::open(&layout, &hex, size)).await?;
    let Some(mut partial) = opened else { return Ok(Download::AlreadyStored) };
    let outcome = if partial.written < size { Download::Received } else { Download::AlreadyStored };

    // After a digest mismatch, retry once if the data came from an earlier pull or a peer: either may be corrupt.
    let mut may_retry = partial.written > 0;
    let mut use_peers = true;
    loop {
        let arrival = source.store.downloads().begin(digest_hex(digest)?, partial.written);
        let from_peer;
        (partial, from_peer) = fetch_remaining(source, digest, partial, &arrival, use_peers).await?;
        may_retry |= from_peer;

        let actual_hex = crate::hex::encode(&partial.hash.clone().finalize());
        let layout = source.store.layout().clone();
        if actual_hex == digest_hex(digest)? {
            return blocking(move || {
                partial.file.sync_data().map_err(io_error("image content"))?;
                fs::rename(&partial.path, layout.blob(&actual_hex)).map_err(io_error("image content"))?;
                Ok(outcome)
            })
            .await;
        }

        drop(arrival);
        partial = blocking(move || partial.reset().map(|()| partial).map_err(io_error("image content"))).await?;
        if !std::mem::take(&mut may_retry) {
            return Err(pull_error(digest, format!("digest mismatch: received sha256:{actual_hex}")));
        }
        use_peers = source.session.is_none();
    }
}

pub(super) fn pull_error(digest: &str, reason: impl Display) -> RuntimeError {
    RuntimeError::ImagePull(format!("content {digest}: {reason}"))
}

/// Downloads until the blob has its full size, resuming after broken connections. Also returns whether any data came
/// from a peer.
async fn fetch_remaining(
    source: &BlobSource<'_>,
    digest: &str,
    mut partial: PartialBlob,
    arrival: &DownloadGuard,
    mut use_peers: bool,
) -> Result<(PartialBlob, bool), RuntimeError> {
    let mut failures = 0;
    let mut from_peer = false;

    while partial.written != partial.size {
        let before = partial.written;
        let (body, offset) = match source.open(digest, before, use_peers).await {
            Ok(opened) => opened,
            Err(failure) if failure.is_retryable() && failures + 1 < MAX_ATTEMPTS => {
                failures += 1;
                tokio::time::sleep(RETRY_DELAY * failures).await;
                continue;
            }
            Err(failure) => return Err(pull_error(digest, failure)),
        };

        let is_peer = matches!(body, Body::Peer(_));
        let failure;
        (partial, failure) = write_body(digest, partial, body, offset, arrival).await?;

        if partial.written > partial.size {
            let size = partial.size;
            // Discard the data so that no later download resumes from it.
            blocking(move || partial.reset().map_err(io_error("image content"))).await?;
            return Err(pull_error(
                digest,
                format!("response is longer than the {size} bytes declared in the manifest"),
            ));
        }

        let progress = partial.written > before;
        from_peer |= is_peer && progress;
        if partial.written == partial.size {
            break;
        }

        let ended = || format!("the connection ended after {} of {} bytes", partial.written, partial.size);
        let reason = failure.as_ref().map_or_else(ended, RegistryError::to_string);
        tracing::info!(digest, reason, "resuming interrupted blob download");
        if is_peer && !progress && source.session.is_some() {
            // Fall back to the registry.
            use_peers = false;
            continue;
        }

        failures = if progress { 0 } else { failures + 1 };
        if failures == MAX_ATTEMPTS {
            return Err(pull_error(digest, reason));
        }
        tokio::time::sleep(RETRY_DELAY * failures).await;
    }

    Ok((partial, from_peer))
}

/// Writes one response body to the partial blob.
async fn write_body(
    digest: &str,
    mut partial: PartialBlob,
    mut body: Body,
    offset: u64,
    arrival: &DownloadGuard,
) -> Result<(PartialBlob, Option<RegistryError>), RuntimeError> {
    let (sender, mut chunks) = mpsc::channel::<Bytes>(CHUNK_QUEUE_SIZE);
    let progress = arrival.progress_sender();

    let writer = tokio::task::spawn_blocking(move || {
        if offset != partial.written {
            partial.reset()?;
        }
        while let Some(bytes) = chunks.blocking_recv() {
            partial.write(&bytes)?;
            progress.send_replace(partial.written);
            if partial.written > partial.size {
                break;
            }
        }
        Ok::<_, io::Error>(partial)
    });

    let failure = loop {
        match body.next().await {
            Ok(Some(bytes)) => {
                if sender.send(bytes).await.is_err() {
                    break None;
                }
            }
            Ok(None) => break None,
            Err(failure) => break Some(failure),
        }
    };

    drop(sender);
    let partial =
        writer.await.map_err(io::Error::other).flatten().map_err(io_error(format!("image content {digest}")))?;
    Ok((partial, failure))
}
