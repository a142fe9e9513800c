//! Creates repositories and maintains them, with restic on the leader.

use super::Leader;
use super::catalog::{Catalog, Record as _, Repository};
use super::error::VolumeError;
use super::session::{Access, CONFIG, Exposed, KEYS, SNAPSHOTS, Session, confirm_term};
use super::storage::{Root, Storage};
use raftsman_backup::BackupSeries;
use raftsman_backup::volumes::ClaimedVolume;
use raftsman_master_base::ClusterIdentity;
use raftsman_restic::{Process, RestServer, ResticError, is_file_id, random_secret};
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::Path;
use tokio::process::Command;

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

    async fn ids(&self, kind: &str) -> Result<Vec<String>, VolumeError> {
        Ok(self.storage.list(kind).await?.into_iter().map(|entry| entry.name).filter(|name| is_file_id(name)).collect())
    }
}

#[derive(Clone, Copy)]
enum Password<'a> {
    Text(&'a str),
    File(&'a Path),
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

    /// The repository for a volume's next copy. One that has vanished, or was left in another root, is replaced.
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
        self.restic(
            Exposed { storage: storage.clone(), only_key: None },
            Password::Text(&password),
            &["init".as_ref()],
        )
        .await?;
        let key = storage.list(KEYS).await?.pop().ok_or_else(|| VolumeError::NoRepository(location.clone()))?;

        let volume_uid = volume.uid.clone();
        let record = Repository { id, volume_uid, epoch, root: root.clone(), path, password, key_id: key.name };
        self.commit(Vec::new(), vec![record.put()]).await?;
        Ok(OpenRepository { record, storage, location })
    }

    /// Makes the configured passphrase open the repository, and no earlier one.
    pub(super) async fn ensure_passphrase(&self, repository: &OpenRepository) -> Result<(), VolumeError> {
        let file = self.master.config.passphrase_file.as_deref().ok_or(VolumeError::Disabled)?;
        let exposed =
            |only_key: Option<&String>| Exposed { storage: repository.storage.clone(), only_key: only_key.cloned() };

        let mut others = repository.ids(KEYS).await?;
        others.retain(|id| *id != repository.record.key_id);
        if let [key] = &others[..] {
            let arguments = ["--no-lock", "cat", CONFIG].map(OsStr::new);
            if self.restic(exposed(Some(key)), Password::File(file), &arguments).await.is_ok() {
                return Ok(());
            }
        }

        let arguments = ["key".as_ref(), "add".as_ref(), "--new-password-file".as_ref(), file.as_os_str()];
        self.restic(exposed(None), Password::Text(&repository.record.password), &arguments).await?;

        for key in others {
            repository.storage.delete(&format!("{KEYS}/{key}")).await?;
        }
        Ok(())
    }

    /// Deletes all other snapshots, and the data that only they have used.
    pub(super) async fn keep_only(
        &self,
        repository: &OpenRepository,
        kept: &BTreeSet<&str>,
    ) -> Result<(), VolumeError> {
        let mut unused = repository.ids(SNAPSHOTS).await?;
        unused.retain(|id| !kept.contains(id.as_str()));
        if unused.is_empty() {
            return Ok(());
        }

        // After the listing: a later leader's snapshots are then not in it.
        confirm_term(&*self.master.store, self.term).await?;
        for id in unused {
            repository.storage.delete(&format!("{SNAPSHOTS}/{id}")).await?;
        }

        let arguments = ["prune", "--quiet"].map(OsStr::new);
        self.restic(repository.for_node(), Password::Text(&repository.record.password), &arguments).await
    }

    async fn restic(
        &self,
        repository: Exposed,
        password: Password<'_>,
        arguments: &[&OsStr],
    ) -> Result<(), VolumeError> {
        let access = Access::Full { store: self.master.store.clone(), term: self.term };
        let session = Session::new(access, vec![repository]);
        let server = RestServer::start(session.clone()).await.map_err(ResticError::from)?;
        let scratch = tempfile::Builder::new().prefix("raftsman-restic-").tempdir().map_err(ResticError::from)?;

        let mut command = Command::new(raftsman_restic::locate()?);
        raftsman_restic::configure(&mut command, &server.url(0), scratch.path());
        match password {
            Password::Text(text) => command.env("RESTIC_PASSWORD", text),
            Password::File(path) => command.env("RESTIC_PASSWORD_FILE", path),
        };

        let finished = Process::spawn(command.args(arguments))?.finish().await;
        finished.map(drop).map_err(|error| session.explain(error.into()))
    }
}
