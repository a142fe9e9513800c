//! Restores a backup into the first master's data directory.
//!
//! The result looks like the first master of a bootstrapping cluster at log index 0 (the membership entry), except that
//! its state is not empty. The other masters join with empty disks as on a first start, and receive the state as a
//! snapshot.

use super::epoch::EpochStart;
use super::error::RestoreError;
use super::offline::Offline;
use crate::config::{ConfigError, StoreConfig};
use crate::disk::{AppliedEntry, Progress};
use crate::files::DirectoryLock;
use crate::lineage;
use crate::member::MEMBERS;
use crate::peers::{PeerError, PeerIdentity, Transport};
use crate::raft::types::{LogId, Member, Membership};
use raftsman_backup::{Item, Reader};
use raftsman_state::store::StoreError;
use raftsman_state::{Applied, Change, Object, Resource};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Timeout for asking another master whether it holds data.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Objects per write batch.
const BATCH_SIZE: usize = 1000;

/// The staging subdirectory, used if the data directory already exists.
const STAGING_DIR: &str = "restoring";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreSummary {
    pub objects: u64,
    /// The first revision of the restored cluster.
    pub revision: u64,
    pub epoch: u64,
}

/// Creates this member's data directory from a backup. The directory must be absent or empty, and its content appears
/// only when complete.
///
/// # Errors
///
/// The directory holds data, the backup is corrupt, or the disk fails. The directory is then unchanged.
pub async fn restore<R: Read>(config: &StoreConfig, reader: &mut Reader<R>) -> Result<RestoreSummary, StoreError> {
    check_empty(&config.data_dir)?;

    // A directory that exists may be a mount point or a symbolic link, which a rename cannot replace.
    let exists = config.data_dir.is_dir();
    let _lock = exists.then(|| DirectoryLock::acquire(&config.data_dir)).transpose().map_err(StoreError::storage)?;
    let staging = if exists { config.data_dir.join(STAGING_DIR) } else { sibling_staging_dir(&config.data_dir) };
    remove_staging(&staging)?;

    let result = populate(&StoreConfig { data_dir: staging.clone(), ..config.clone() }, reader).await;
    // Report the original error, not a cleanup error.
    let discard = || drop(remove_staging(&staging));
    let restored = result.inspect_err(|_| discard())?;

    if exists {
        move_up(&staging, &config.data_dir)?;
    } else {
        rename_into_place(&staging, &config.data_dir).inspect_err(|_| discard())?;
    }

    Ok(restored)
}

/// Rejects a data directory that an interrupted restore left incomplete.
pub(crate) fn check_complete(path: &Path) -> Result<(), StoreError> {
    if !path.join(STAGING_DIR).exists() {
        return Ok(());
    }

    Err(RestoreError::Interrupted { directory: path.to_owned() }.into())
}

async fn populate<R: Read>(config: &StoreConfig, reader: &mut Reader<R>) -> Result<RestoreSummary, StoreError> {
    let start = EpochStart::now(reader.manifest().revision, reader.manifest().epoch);
    let (mut offline, _) = Offline::open(config).await?;
    let written = match check_peers_empty(config, &*offline.transport).await {
        Ok(()) => write(config, &mut offline, reader, start).await,
        Err(error) => Err(error),
    };
    let closed = offline.close().await;
    let objects = written?;
    closed?;
    Ok(RestoreSummary { objects, revision: start.revision, epoch: start.epoch })
}

/// Fails if another master of this cluster holds data, which would conflict with the restored data.
async fn check_peers_empty(config: &StoreConfig, transport: &dyn Transport) -> Result<(), StoreError> {
    let others = config.members.iter().filter(|member| member.id != config.member);
    let probe = futures::future::join_all(others.map(|other| async move {
        let probe = async { transport.peer(other.id, &other.into())?.identity(config.member, PROBE_TIMEOUT).await };
        (other, probe.await)
    }));

    let mut masters = Vec::new();
    for (other, response) in probe.await {
        match response {
            Ok(PeerIdentity { last_log: Some(_), .. }) => masters.push(other.name.clone()),
            Err(PeerError::TooOld(_)) => return Err(RestoreError::OldMasterRuns { master: other.name.clone() }.into()),
            Ok(_) | Err(_) => {}
        }
    }

    if masters.is_empty() { Ok(()) } else { Err(RestoreError::PeersHaveData { masters }.into()) }
}

async fn write<R: Read>(
    config: &StoreConfig,
    offline: &mut Offline,
    reader: &mut Reader<R>,
    start: EpochStart,
) -> Result<u64, StoreError> {
    let revision = reader.manifest().revision;
    let mut objects = 0;
    let mut resources: BTreeSet<Resource> = BTreeSet::new();
    let mut seen = BTreeSet::new();
    let mut batch = Applied::default();

    while let Some(item) = reader.next_item().map_err(StoreError::storage)? {
        let record = match item {
            Item::Key(_) => continue,
            // The restored cluster has its own members.
            Item::Object(record) if record.key.resource.as_str() == MEMBERS => continue,
            Item::Object(record) => record,
        };

        if record.revision > revision || !seen.insert(record.revision) {
            return Err(RestoreError::InvalidRevision { key: record.key, revision: record.revision }.into());
        }

        resources.insert(record.key.resource.clone());
        let object = Arc::new(Object::new(record.key, record.meta, &record.body, record.revision));
        batch.changes.push(Arc::new(Change { revision: record.revision, object, previous: None, deleted: false }));
        objects += 1;

        if batch.changes.len() == BATCH_SIZE {
            let full = std::mem::take(&mut batch);
            // The state is not valid until the last batch writes its progress.
            offline.disk.enqueue(vec![entry(full)], Progress::default()).await.map_err(StoreError::storage)?;
        }
    }

    let floor = start.revision;
    batch.floors = resources.into_iter().map(|resource| (resource, floor)).collect();
    let first = LogId::new(0.into(), 0);
    let progress = Progress {
        applied: Some(first),
        membership: Arc::new(initial_membership(config, first)?),
        revision: floor,
        term: 0,
        epoch: start.epoch,
        base_floor: floor,
    };
    offline.disk.enqueue(vec![entry(batch)], progress).await.map_err(StoreError::storage)?;

    // Taking a snapshot verifies that everything reached the disk.
    drop(offline.disk.snapshot().await.map_err(StoreError::storage)?);
    offline.log.purge_durably(first).await.map_err(StoreError::storage)?;
    lineage::write(&*offline.tree, lineage::generate()).map_err(StoreError::storage)?;

    Ok(objects)
}

fn entry(applied: Applied) -> AppliedEntry {
    AppliedEntry { applied, origin: None }
}

/// All configured masters are voters.
fn initial_membership(config: &StoreConfig, at: LogId) -> Result<Membership, StoreError> {
    let nodes: BTreeMap<u64, Member> = config.members.iter().map(|member| (member.id, member.into())).collect();
    let voters = nodes.keys().copied().collect();
    let membership = openraft::Membership::new(vec![voters], nodes).map_err(ConfigError::Membership)?;

    Ok(Membership::new(Some(at), membership))
}

fn check_empty(path: &Path) -> Result<(), RestoreError> {
    let first_entry = match std::fs::read_dir(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        listed => {
            listed.and_then(|mut entries| entries.find(|entry| !entry.as_ref().is_ok_and(holds_no_data)).transpose())
        }
    };

    match first_entry {
        Ok(None) => Ok(()),
        Ok(Some(_)) => Err(RestoreError::NotEmpty { directory: path.to_owned() }),
        Err(source) => Err(RestoreError::List { directory: path.to_owned(), source }),
    }
}

/// A fresh file system has `lost+found`.
fn holds_no_data(entry: &std::fs::DirEntry) -> bool {
    entry.file_name() == "lost+found" || entry.file_name() == STAGING_DIR
}

fn sibling_staging_dir(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".restoring");
    PathBuf::from(name)
}

fn remove_staging(path: &Path) -> Result<(), RestoreError> {
    match std::fs::remove_dir_all(path) {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
            Err(RestoreError::RemoveStaging { staging: path.to_owned(), source })
        }
        _ => Ok(()),
    }
}

/// Moves the contents of `staging` into its parent. `staging` goes last, so that [`check_complete`] detects an interruption.
fn move_up(staging: &Path, path: &Path) -> Result<(), RestoreError> {
    let moved = || -> std::io::Result<()> {
        for entry in std::fs::read_dir(staging)?.collect::<Result<Vec<_>, _>>()? {
            std::fs::rename(entry.path(), path.join(entry.file_name()))?;
        }
        let directory = std::fs::File::open(path)?;
        directory.sync_all()?;
        std::fs::remove_dir(staging)?;
        directory.sync_all()
    };

    moved().map_err(|source| RestoreError::MoveContents { directory: path.to_owned(), source })
}

fn rename_into_place(staging: &Path, path: &Path) -> Result<(), RestoreError> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    std::fs::rename(staging, path)
        .and_then(|()| std::fs::File::open(parent)?.sync_all())
        .map_err(|source| RestoreError::Rename { directory: path.to_owned(), source })
}
