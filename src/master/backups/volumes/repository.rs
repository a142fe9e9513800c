//! Finds or creates the repositories of volumes.

use super::Leader;
use super::catalog::{Catalog, Record as _, Repository};
use super::error::VolumeError;
use super::maintenance::PassphraseFile;
use super::session::{CONFIG, Exposed, KEYS, SNAPSHOTS};
use super::storage::{Root, Storage};
use raftsman_backup::BackupSeries;
use raftsman_backup::volumes::ClaimedVolume;
use raftsman_master_base::ClusterIdentity;
use raftsman_restic::{is_file_id, random_secret};

/// A repository that exists in the storage.
#[derive(Clone)]
pub(super) struct OpenRepository {
    pub(super) record: Repository,
    pub(super) storage: Storage,
    pub(super) location: String,
}

impl OpenRepository {
    pub(super) fn for_node(&self) -> Exposed {
        Exposed { storage: self.storage.clone(), only_key: Some(self.record.key_id.clone()) }
    }

    pub(super) async fn has_snapshot(&self, id: &str) -> Result<bool, VolumeError> {
        Ok(self.storage.size(&format!("{SNAPSHOTS}/{id}")).await?.is_some())
    }

    pub(super) async fn ids(&self, kind: &str) -> Result<Vec<String>, VolumeError> {
        Ok(self.storage.list(kind).await?.into_iter().map(|entry| entry.name).filter(|name| is_file_id(name)).collect())
    }

    /// All keys but the node's.
    pub(super) async fn passphrase_keys(&self) -> Result<Vec<String>, VolumeError> {
        let mut keys = self.ids(KEYS).await?;
        keys.retain(|id| *id != self.record.key_id);
        Ok(keys)
    }
}

impl Leader {
    /// Returns `None` if the root does not have it.
    pub(super) async fn open_repository(
        &self,
        root: &Root,
        record: &Repository,
    ) -> Result<Option<OpenRepository>, VolumeError> {
        let storage = self.master.open(root, &record.path).await?;
        let exists = storage.size(CONFIG).await?.is_some();

        Ok(exists.then(|| OpenRepository { record: record.clone(), storage, location: root.location(&record.path) }))
    }

    /// Looks below the configured root first, to which the backups may have been moved.
    pub(super) async fn find_repository(&self, record: &Repository) -> Result<Option<OpenRepository>, VolumeError> {
        let configured = match self.master.root() {
            Some(root) if root != record.root => self.open_repository(&root, record).await,
            _ => Ok(None),
        };

        match configured {
            Ok(Some(repository)) => Ok(Some(repository)),
            configured => match self.open_repository(&record.root, record).await {
                Ok(Some(repository)) => Ok(Some(repository)),
                recorded => configured.and(recorded),
            },
        }
    }

    /// The repository for a volume's next copy. One that is damaged, has vanished, or was left in another root is replaced.
    pub(super) async fn current_repository(
        &self,
        root: &Root,
        catalog: &Catalog,
        volume: &ClaimedVolume,
    ) -> Result<OpenRepository, VolumeError> {
        let epoch = self.master.store.view().epoch();
        for record in catalog.repositories.values() {
            if record.volume_uid == volume.uid
                && record.epoch == epoch
                && record.damage.is_none()
                && let Some(repository) = self.open_repository(root, record).await?
            {
                return Ok(repository);
            }
        }

        self.create_repository(root, volume, epoch).await
    }

    async fn create_repository(
        &self,
        root: &Root,
        volume: &ClaimedVolume,
        epoch: u64,
    ) -> Result<OpenRepository, VolumeError> {
        let host = &self.master.host;
        let identity = ClusterIdentity::of(&self.master.store.view()).ok_or(VolumeError::Conflict)?;
        let series = BackupSeries { cluster: &host.cluster, cluster_id: &host.cluster_id, uid: &identity.uid, epoch };

        // The random part keeps apart the volumes of one claim name, and the attempts of two leaders.
        let id = random_secret()[..12].to_owned();
        let path = format!("volumes/{}{}/{}/{id}/", series.directory(), volume.namespace, volume.claim);
        let storage = self.master.open(root, &path).await?;
        let location = root.location(&path);

        let password = random_secret();
        let key_id = self.maintainer.init(&storage, &password).await?;
        let key_id = key_id.ok_or_else(|| VolumeError::NoRepository(location.clone()))?;

        let volume_uid = volume.uid.clone();
        let record = Repository { id, volume_uid, epoch, root: root.clone(), path, password, key_id, damage: None };
        self.commit(Vec::new(), vec![record.put()]).await?;
        Ok(OpenRepository { record, storage, location })
    }

    pub(super) async fn passphrase(&self) -> Result<PassphraseFile, VolumeError> {
        PassphraseFile::read(self.master.config.passphrase_file.as_deref().ok_or(VolumeError::Disabled)?).await
    }

    /// Gives a new passphrase to all of this epoch's repositories, also to those that no backup writes to any more.
    pub(super) async fn update_passphrases(&self) -> Result<(), VolumeError> {
        let file = self.passphrase().await?;
        let (epoch, mut records) = {
            let view = self.master.store.view();
            (view.epoch(), Repository::read_all(&view)?)
        };
        records.retain(|record| record.epoch == epoch && !self.maintainer.has_passphrase(&record.id, &file));

        let mut result = Ok(());
        for record in &records {
            let updated = async {
                match self.find_repository(record).await? {
                    Some(repository) => self.maintainer.ensure_passphrase(&repository, &file).await,
                    None => Ok(()),
                }
            };
            result = result.and(updated.await);
        }
        result
    }
}
