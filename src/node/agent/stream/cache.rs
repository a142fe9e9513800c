//! On-disk cache of the desired state, so that the agent can start without masters. Secrets are encrypted.
//!
//! Each object is one file, replaced atomically by a single writer thread. The next full sync restores a lost file.
//! Until then, the records of [`super::restrictions`] keep a lost policy from opening a pod, and [`super::checksums`]
//! reveal a lost revocation or Node.

use crate::encryption::{ENCRYPTION_LEVEL, SecretCipher};
use crate::error::AgentError;
use bytes::Bytes;
use raftsman_node_objects::cache::Name;
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use raftsman_util::panic_guard::catch;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use tokio::sync::oneshot;

/// The persisted position of the stream.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Position {
    /// The highest revision seen.
    pub revision: u64,
    /// The epoch of the last complete sync. A cluster that was never restored has epoch 0.
    pub epoch: u64,
    /// Master addresses learned from the stream.
    pub masters: Vec<String>,
    /// The number of voting masters; 0 if unknown.
    pub voters: usize,
    /// Orphaned pods: unknown to the restored masters, they keep running until their removal is ordered.
    pub kept: BTreeSet<Name>,
    /// UIDs of volumes whose delete order came back with rolled-back masters, and may have been withdrawn since.
    pub void_orders: BTreeSet<String>,
    /// The cache has a record of each pod's restrictions. Release 0.2.0 keeps none, and drops this field.
    pub records_restrictions: bool,
}

impl Position {
    /// Whether release 0.2.0 left the cache. It is trusted, because an upgrade must not close running pods. A lost position
    /// looks like a new node's, and earns no such trust.
    pub fn predates_records(&self) -> bool {
        !self.records_restrictions && *self != Self::default()
    }
}

enum Command {
    Put(PathBuf, Bytes),
    PutSecret(PathBuf, Bytes, Arc<SecretCipher>),
    /// Encrypts the Secrets in this directory that were stored before encryption began.
    EncryptSecrets(PathBuf, Arc<SecretCipher>),
    Remove(PathBuf),
    RemoveIfEmpty(PathBuf),
    PutDurably(PathBuf, Bytes),
    Flush(oneshot::Sender<()>),
}

/// The cache directory and its writer thread.
pub struct Cache {
    dir: PathBuf,
    commands: mpsc::Sender<Command>,
    cipher: Arc<SecretCipher>,
}

pub struct CachedObject {
    pub resource: String,
    pub name: Name,
    /// Empty if the file cannot be read or decrypted.
    pub json: Vec<u8>,
}

const POSITION_FILE: &str = "position.json";
/// Exists once the cluster has reached the level for encryption. The key cannot show that: it is outside `dataDir`, and may be
/// left from an earlier cluster.
const ENCRYPTION_MARKER: &str = "encrypted";
const NO_NAMESPACE: &str = "_";
const SECRETS: &str = "secrets";

fn create_private_dir(dir: &Path) -> std::io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

fn write_entry(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".tmp~");
    let temporary = path.with_file_name(name);
    let write = || atomic_file::write_via(path, &temporary, bytes, PRIVATE_MODE, Durability::Volatile);
    match (write(), path.parent()) {
        (Err(error), Some(parent)) if error.kind() == std::io::ErrorKind::NotFound => {
            create_private_dir(parent)?;
            write()
        }
        (result, _) => result,
    }
}

/// Also removes the namespace's directory with its last object. Otherwise each deleted namespace would stay on every node.
fn remove_entry(path: &Path) -> std::io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }

    path.parent().map_or(Ok(()), remove_if_empty)
}

fn remove_if_empty(dir: &Path) -> std::io::Result<()> {
    use std::io::ErrorKind::{DirectoryNotEmpty, NotFound};

    match fs::remove_dir(dir) {
        Err(error) if matches!(error.kind(), DirectoryNotEmpty | NotFound) => Ok(()),
        result => result,
    }
}

/// Without the sync, a power loss could bring back a removed directory of the same name, with its outdated files.
fn create_dir_durably(dir: &Path) -> std::io::Result<()> {
    if dir.try_exists()? {
        return Ok(());
    }

    create_private_dir(dir)?;
    dir.parent().map_or(Ok(()), |parent| fs::File::open(parent)?.sync_all())
}

/// After a failure there is no file, because an outdated one would be trusted.
fn write_durably(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let temporary = path.with_file_name(".tmp~");

    path.parent()
        .map_or(Ok(()), create_dir_durably)
        .and_then(|()| atomic_file::write_via(path, &temporary, bytes, PRIVATE_MODE, Durability::Durable))
        .inspect_err(|_| drop(fs::remove_file(path)))
}

fn run_writer(commands: &mpsc::Receiver<Command>) {
    for command in commands {
        if let Some(Err((path, error))) = catch("node", "writing the desired state cache", || execute(command)) {
            tracing::warn!(path = %path.display(), %error, "failed to write the desired state cache");
        }
    }
}

fn execute(command: Command) -> Result<(), (PathBuf, std::io::Error)> {
    match command {
        Command::Put(path, bytes) => write_entry(&path, &bytes).map_err(|error| (path, error)),
        Command::PutSecret(path, json, cipher) => write_secret(&path, &json, &cipher).map_err(|error| (path, error)),
        Command::EncryptSecrets(dir, cipher) => {
            encrypt_secrets(&dir, &cipher);
            Ok(())
        }
        Command::Remove(path) => remove_entry(&path).map_err(|error| (path, error)),
        Command::RemoveIfEmpty(dir) => remove_if_empty(&dir).map_err(|error| (dir, error)),
        Command::PutDurably(path, bytes) => write_durably(&path, &bytes).map_err(|error| (path, error)),
        Command::Flush(done) => {
            let _ = done.send(());
            Ok(())
        }
    }
}

impl Cache {
    /// Opens the directory and starts the writer thread.
    ///
    /// # Errors
    ///
    /// The directory cannot be created.
    pub fn open(dir: PathBuf) -> Result<Self, AgentError> {
        create_private_dir(&dir).map_err(|error| AgentError::file(&dir, error))?;
        let (commands, receiver) = mpsc::channel();
        let spawned = std::thread::Builder::new().name("desired-state".to_owned()).spawn(move || run_writer(&receiver));
        spawned.map_err(|error| AgentError::file(&dir, error))?;
        Ok(Self { dir, commands, cipher: Arc::default() })
    }

    /// Uses the node's key, instead of one that ends with this process.
    pub fn with_cipher(self, cipher: Arc<SecretCipher>) -> Self {
        if self.dir.join(ENCRYPTION_MARKER).exists() {
            cipher.enable();
        }

        Self { cipher, ..self }
    }

    pub fn cipher(&self) -> &Arc<SecretCipher> {
        &self.cipher
    }

    /// Begins to encrypt Secrets if the level allows it, including those that are already stored.
    pub fn set_cluster_level(&self, level: u32) {
        if level >= ENCRYPTION_LEVEL {
            self.cipher.enable();

            let marker = self.dir.join(ENCRYPTION_MARKER);
            if !marker.exists() {
                self.send(Command::PutDurably(marker, Bytes::new()));
            }
            self.send(Command::EncryptSecrets(self.dir.join(SECRETS), Arc::clone(&self.cipher)));
        }
    }

    fn path(&self, resource: &str, name: &Name) -> PathBuf {
        let namespace = if name.0.is_empty() { NO_NAMESPACE } else { &name.0 };
        self.dir.join(resource.replace('/', "~")).join(namespace).join(&name.1)
    }

    fn send(&self, command: Command) {
        if self.commands.send(command).is_err() {
            tracing::warn!("desired state cache is disabled: its writer thread has exited");
        }
    }

    pub fn put(&self, resource: &str, name: &Name, json: Bytes) {
        if resource == SECRETS {
            return self.send(Command::PutSecret(self.path(resource, name), json, Arc::clone(&self.cipher)));
        }
        self.send(Command::Put(self.path(resource, name), json));
    }

    pub fn remove(&self, resource: &str, name: &Name) {
        self.send(Command::Remove(self.path(resource, name)));
    }

    /// Like [`Self::put`], for a file that a power loss must not turn back into its previous version.
    pub fn put_durably(&self, resource: &str, name: &Name, json: Bytes) {
        self.send(Command::PutDurably(self.path(resource, name), json));
    }

    pub fn save_position(&self, position: &Position) {
        if let Ok(json) = serde_json::to_vec(position) {
            self.send(Command::Put(self.dir.join(POSITION_FILE), json.into()));
        }
    }

    /// Waits until all queued writes have finished.
    pub async fn flush(&self) {
        let (done, wait) = oneshot::channel();
        self.send(Command::Flush(done));
        let _ = wait.await;
    }

    /// Loads the cache left by a previous agent.
    pub fn load(&self) -> (Position, Vec<CachedObject>) {
        let position = fs::read(self.dir.join(POSITION_FILE)).ok().and_then(|json| serde_json::from_slice(&json).ok());

        let mut objects = Vec::new();
        for resource in entries(&self.dir) {
            for namespace in entries(&resource) {
                for object in entries(&namespace) {
                    let name = file_name(&object);
                    if name.ends_with(".tmp~") {
                        let _ = fs::remove_file(&object);
                        continue;
                    }

                    let json = self.cipher.read(&object).unwrap_or_else(|error| {
                        tracing::warn!(path = %object.display(), %error, "failed to read a cached object");
                        Vec::new()
                    });
                    let namespace = file_name(&namespace);
                    let namespace = if namespace == NO_NAMESPACE { String::new() } else { namespace };
                    objects.push(CachedObject {
                        resource: file_name(&resource).replace('~', "/"),
                        name: (namespace, name),
                        json,
                    });
                }

                // An agent may have ended between the removal of the last object and that of its directory.
                self.send(Command::RemoveIfEmpty(namespace));
            }
        }

        (position.unwrap_or_default(), objects)
    }
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn write_secret(path: &Path, json: &[u8], cipher: &SecretCipher) -> std::io::Result<()> {
    write_entry(path, &cipher.encrypt(json)?)
}

/// Goes on after a failure, so that one file leaves no other unencrypted.
fn encrypt_secrets(dir: &Path, cipher: &SecretCipher) {
    for path in entries(dir).iter().flat_map(|namespace| entries(namespace)) {
        if let Err(error) = cipher.encrypt_file(&path) {
            tracing::warn!(path = %path.display(), %error, "failed to encrypt a cached Secret");
        }
    }
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
