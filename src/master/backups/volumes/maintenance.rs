//! Creates repositories, keeps their passphrase current and prunes them, with restic on the leader.

use super::error::VolumeError;
use super::repository::OpenRepository;
use super::session::{Access, CONFIG, Exposed, KEYS, SNAPSHOTS, Session, confirm_term};
use super::storage::Storage;
use crate::content::read_passphrase;
use parking_lot::Mutex;
use raftsman_backup::Passphrase;
use raftsman_restic::{Process, RestServer, ResticError};
use raftsman_state::store::Store;
use std::collections::{BTreeSet, HashMap};
use std::ffi::OsStr;
use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

/// restic has run to its end, and found an error.
const EXIT_FATAL: i32 = 1;

/// Runs restic for the leader of one term.
pub(super) struct Maintainer {
    store: Arc<dyn Store>,
    term: u64,
    /// By the repository's ID. Each attempt to open a key costs half a second of CPU time, by design.
    tested_keys: Mutex<HashMap<String, TestedKey>>,
}

/// A key file, and the passphrase that opens it.
#[derive(PartialEq, Eq)]
struct TestedKey {
    id: String,
    passphrase: Passphrase,
}

/// `backup.passphraseFile`, as it is now.
pub(super) struct PassphraseFile {
    path: PathBuf,
    content: Passphrase,
}

impl PassphraseFile {
    pub(super) async fn read(path: &Path) -> Result<Self, VolumeError> {
        let path = path.to_owned();
        crate::blocking(move || Ok(Self { content: read_passphrase(&path)?, path })).await
    }
}

#[derive(Clone, Copy)]
pub(super) enum Password<'a> {
    Text(&'a str),
    File(&'a Path),
}

/// A running restic, with its server and its temporary files.
struct Invocation {
    process: Process,
    session: Arc<Session>,
    _server: RestServer,
    _scratch: tempfile::TempDir,
}

impl Invocation {
    async fn finish(self) -> Result<(), VolumeError> {
        self.process.finish().await.map(drop).map_err(|error| self.session.explain(error.into()))
    }
}

impl Maintainer {
    pub(super) fn new(store: Arc<dyn Store>, term: u64) -> Self {
        Self { store, term, tested_keys: Mutex::default() }
    }

    /// Returns the ID of the new repository's key.
    pub(super) async fn init(&self, storage: &Storage, password: &str) -> Result<Option<String>, VolumeError> {
        let exposed = Exposed { storage: storage.clone(), only_key: None };
        self.run(exposed, Password::Text(password), &["init".as_ref()]).await?;

        Ok(storage.list(KEYS).await?.pop().map(|key| key.name))
    }

    /// Whether [`Self::ensure_passphrase`] has succeeded with this passphrase.
    pub(super) fn has_passphrase(&self, repository_id: &str, file: &PassphraseFile) -> bool {
        self.tested_keys.lock().get(repository_id).is_some_and(|key| key.passphrase == file.content)
    }

    /// Makes the passphrase open the repository, and no earlier one.
    pub(super) async fn ensure_passphrase(
        &self,
        repository: &OpenRepository,
        file: &PassphraseFile,
    ) -> Result<(), VolumeError> {
        let id = &repository.record.id;
        let exposed =
            |only_key: Option<&String>| Exposed { storage: repository.storage.clone(), only_key: only_key.cloned() };
        let tested = |key: &String| TestedKey { id: key.clone(), passphrase: file.content.clone() };

        let earlier = repository.passphrase_keys().await?;
        if let [key] = &earlier[..] {
            let is_known = self.tested_keys.lock().get(id) == Some(&tested(key));
            let arguments = ["--no-lock", "cat", CONFIG].map(OsStr::new);
            if is_known || self.run(exposed(Some(key)), Password::File(&file.path), &arguments).await.is_ok() {
                self.tested_keys.lock().insert(id.clone(), tested(key));
                return Ok(());
            }
        }

        // Without the hint, restic may try the earlier passphrase's key first.
        let key_id = &repository.record.key_id;
        let arguments = ["--key-hint", key_id.as_str(), "key", "add", "--new-password-file"].map(OsStr::new);
        let arguments = [&arguments[..], &[file.path.as_os_str()]].concat();
        self.run(exposed(None), Password::Text(&repository.record.password), &arguments).await?;

        for key in earlier {
            repository.storage.delete(&format!("{KEYS}/{key}")).await?;
        }
        if let [key] = &repository.passphrase_keys().await?[..] {
            self.tested_keys.lock().insert(id.clone(), tested(key));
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

        self.check_index(repository).await?;

        // After the listing: a later leader's snapshots are then not in it.
        confirm_term(&*self.store, self.term).await?;
        for id in unused {
            repository.storage.delete(&format!("{SNAPSHOTS}/{id}")).await?;
        }

        let arguments = ["prune", "--quiet"].map(OsStr::new);
        self.run(repository.for_node(), Password::Text(&repository.record.password), &arguments).await
    }

    /// Fails with [`VolumeError::Damaged`] if `prune` could lose data.
    ///
    /// Of a blob that the index lists twice, `prune` keeps either copy without reading it. A node writes the index, so it could
    /// list false copies of the blobs of earlier backups, and have the true ones deleted. It cannot remove an entry, though, so a
    /// blob that is listed once is safe. Duplicates are otherwise rare, so all data is read only if there are any.
    async fn check_index(&self, repository: &OpenRepository) -> Result<(), VolumeError> {
        if matches!(self.has_duplicate_blobs(repository).await, Ok(false)) {
            return Ok(());
        }

        let arguments = ["check", "--read-data", "--quiet"].map(OsStr::new);
        match self.run(repository.for_node(), Password::Text(&repository.record.password), &arguments).await {
            // A failure of the storage is another variant.
            Err(VolumeError::Restic(ResticError::Failed { status, message })) if status.code() == Some(EXIT_FATAL) => {
                Err(VolumeError::Damaged(message))
            }
            other => other,
        }
    }

    async fn has_duplicate_blobs(&self, repository: &OpenRepository) -> Result<bool, VolumeError> {
        let password = Password::Text(&repository.record.password);
        let mut restic = self.start(repository.for_node(), password, &["list", "blobs"].map(OsStr::new)).await?;

        // A terabyte has a million blobs. A collision of hashes costs only a needless check.
        let hasher = RandomState::new();
        let mut hashes = Vec::new();
        let mut lines = BufReader::new(&mut restic.process.stdout).lines();
        while let Some(line) = lines.next_line().await.map_err(ResticError::from)? {
            hashes.push(hasher.hash_one(line));
        }
        restic.finish().await?;

        crate::blocking(move || {
            hashes.sort_unstable();
            Ok(hashes.windows(2).any(|pair| pair[0] == pair[1]))
        })
        .await
    }

    pub(super) async fn run(
        &self,
        repository: Exposed,
        password: Password<'_>,
        arguments: &[&OsStr],
    ) -> Result<(), VolumeError> {
        self.start(repository, password, arguments).await?.finish().await
    }

    async fn start(
        &self,
        repository: Exposed,
        password: Password<'_>,
        arguments: &[&OsStr],
    ) -> Result<Invocation, VolumeError> {
        let access = Access::Full { store: self.store.clone(), term: self.term };
        let session = Session::new(access, vec![repository]);
        let server = RestServer::start(session.clone()).await.map_err(ResticError::from)?;
        let scratch = tempfile::Builder::new().prefix("raftsman-restic-").tempdir().map_err(ResticError::from)?;

        let mut command = Command::new(raftsman_restic::locate()?);
        raftsman_restic::configure(&mut command, &server.url(0), scratch.path());
        match password {
            Password::Text(text) => command.env("RESTIC_PASSWORD", text),
            Password::File(path) => command.env("RESTIC_PASSWORD_FILE", path),
        };

        let process = Process::spawn(command.args(arguments))?;
        Ok(Invocation { process, session, _server: server, _scratch: scratch })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::Root;
    use crate::volumes::catalog::Repository;
    use raftsman_state::memory::MemoryStore;
    use std::fs;

    const PASSWORD: &str = "of the node";

    async fn create(directory: &Path) -> (Maintainer, OpenRepository) {
        let store = Arc::new(MemoryStore::default());
        let term = store.confirm_leadership().await.unwrap();
        let maintainer = Maintainer::new(store, term);

        let root = Root::Dir(directory.to_owned());
        let storage = Storage::open(&root, "repository/", None).unwrap();
        let record = Repository {
            id: "r".into(),
            volume_uid: "v".into(),
            epoch: 0,
            root,
            path: "repository/".into(),
            password: PASSWORD.into(),
            key_id: maintainer.init(&storage, PASSWORD).await.unwrap().unwrap(),
            damage: None,
        };
        (maintainer, OpenRepository { record, storage, location: String::new() })
    }

    #[tokio::test]
    async fn a_false_copy_of_a_blob_never_displaces_the_true_one() {
        let directory = tempfile::tempdir().unwrap();
        let (maintainer, repository) = create(directory.path()).await;
        let [file, index, hidden] = ["file", "repository/index", "hidden"].map(|name| directory.path().join(name));
        fs::write(&file, "rows").unwrap();
        let arguments = ["backup".as_ref(), "--force".as_ref(), file.as_os_str()];
        let back_up = || maintainer.run(repository.for_node(), Password::Text(PASSWORD), &arguments);

        back_up().await.unwrap();
        let snapshots = repository.ids(SNAPSHOTS).await.unwrap();
        let true_packs = repository.ids("data").await.unwrap();
        assert!(!maintainer.has_duplicate_blobs(&repository).await.unwrap());

        // Without the first index, restic stores and lists the same blobs again.
        fs::rename(&index, &hidden).unwrap();
        back_up().await.unwrap();
        for entry in fs::read_dir(&hidden).unwrap().flatten() {
            fs::rename(entry.path(), index.join(entry.file_name())).unwrap();
        }
        maintainer.check_index(&repository).await.unwrap();

        let mut packs = repository.ids("data").await.unwrap();
        for id in packs.iter().filter(|id| !true_packs.contains(id)) {
            let path = directory.path().join(format!("repository/data/{}/{id}", &id[..2]));
            let inverted: Vec<u8> = fs::read(&path).unwrap().iter().map(|byte| !byte).collect();
            fs::write(path, inverted).unwrap();
        }

        let result = maintainer.keep_only(&repository, &snapshots.iter().map(String::as_str).collect()).await;

        assert!(matches!(result, Err(VolumeError::Damaged(_))), "{result:?}");
        let mut remaining = repository.ids("data").await.unwrap();
        remaining.sort();
        packs.sort();
        assert_eq!(remaining, packs);
    }

    #[tokio::test]
    async fn a_new_passphrase_replaces_the_old_one() {
        let directory = tempfile::tempdir().unwrap();
        let (maintainer, repository) = create(directory.path()).await;
        let paths = ["old", "new"].map(|name| directory.path().join(name));

        for (number, path) in paths.iter().enumerate() {
            fs::write(path, format!("passphrase {number}\n")).unwrap();
            let file = PassphraseFile::read(path).await.unwrap();
            assert!(!maintainer.has_passphrase("r", &file));

            maintainer.ensure_passphrase(&repository, &file).await.unwrap();
            assert!(maintainer.has_passphrase("r", &file));
        }

        let arguments = ["cat", CONFIG].map(OsStr::new);
        for (path, opens) in paths.iter().zip([false, true]) {
            let exposed = Exposed { storage: repository.storage.clone(), only_key: None };
            assert_eq!(maintainer.run(exposed, Password::File(path), &arguments).await.is_ok(), opens);
        }
    }
}
