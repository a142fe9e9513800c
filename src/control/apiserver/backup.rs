//! Streams a backup of a linearizable view from a master.

use bytes::Bytes;
use raftsman_backup::{BackupError, KeyFile, Manifest, MemberInfo, write_view};
use raftsman_state::View;
use raftsman_state::store::Store;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::mpsc;

/// The PKI files that make up a cluster's identity: its CA and the service account signing key.
const KEY_FILES: [&str; 3] = ["ca.crt", "ca.key", "sa.key"];

const CHUNK_BYTES: usize = 256 << 10;

const MAX_QUEUED_CHUNKS: usize = 8;

/// A client that reads nothing for this long is disconnected, because its backup keeps old objects in memory.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// A key or certificate of the cluster cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
pub struct ReadKeyError {
    pub path: PathBuf,
    pub source: io::Error,
}

/// The cluster metadata for a master's backups, and the location of its keys.
#[derive(Debug, Clone, Default)]
pub struct BackupSource {
    pub cluster: String,
    pub cluster_id: String,
    /// This master's name.
    pub master: String,
    /// The cluster's network settings as JSON.
    pub network: String,
    /// The PKI directory.
    pub pki: PathBuf,
}

impl BackupSource {
    /// Builds the manifest for a backup taken now, except for the fields that come from the view and the keys.
    pub fn manifest(&self, store: &dyn Store) -> Manifest {
        let member = |member: raftsman_state::store::MemberStatus| MemberInfo {
            id: member.id,
            name: member.name,
            address: member.address,
            voter: member.voter,
        };
        Manifest {
            cluster: self.cluster.clone(),
            cluster_id: self.cluster_id.clone(),
            time: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs(),
            master: self.master.clone(),
            program: raftsman_util::version::current().to_owned(),
            members: store.status().members.into_iter().map(member).collect(),
            network: self.network.clone(),
            ..Manifest::default()
        }
    }

    /// Reads the keys and certificates. Blocking.
    ///
    /// # Errors
    ///
    /// A file cannot be read.
    pub fn keys(&self) -> Result<Vec<KeyFile>, ReadKeyError> {
        let read = |name: &str| {
            let path = self.pki.join(name);
            let content = std::fs::read_to_string(&path).map_err(|source| ReadKeyError { path, source })?;
            Ok(KeyFile { name: name.to_owned(), content })
        };
        KEY_FILES.into_iter().map(read).collect()
    }
}

/// Writes a backup on a blocking thread and returns its bytes as a channel. A failed backup ends early, which the
/// reader detects.
pub(crate) fn stream(manifest: Manifest, view: View, keys: Vec<KeyFile>) -> mpsc::Receiver<Bytes> {
    let (chunks, queue) = mpsc::channel(MAX_QUEUED_CHUNKS);
    let runtime = tokio::runtime::Handle::current();
    let span = tracing::Span::current();

    tokio::task::spawn_blocking(move || {
        let _entered = span.enter();
        let out = ChannelWriter { chunks, runtime, pending: Vec::with_capacity(CHUNK_BYTES) };
        match write_view(out, manifest, &view, &keys, None) {
            Ok((_, totals)) => tracing::info!(objects = totals.objects, bytes = totals.bytes, "backup sent"),
            Err(BackupError::Io { source, .. }) => tracing::warn!(error = %source, "backup interrupted"),
            Err(error) => tracing::error!(%error, "backup failed"),
        }
    });

    queue
}

struct ChannelWriter {
    chunks: mpsc::Sender<Bytes>,
    runtime: tokio::runtime::Handle,
    pending: Vec<u8>,
}

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.pending.extend_from_slice(bytes);
        if self.pending.len() >= CHUNK_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let chunk = std::mem::replace(&mut self.pending, Vec::with_capacity(CHUNK_BYTES));
        let sent = self.runtime.block_on(tokio::time::timeout(SEND_TIMEOUT, self.chunks.send(Bytes::from(chunk))));
        match sent {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(io::Error::new(io::ErrorKind::BrokenPipe, "the client disconnected")),
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "timed out waiting for the client to read")),
        }
    }
}
