//! Runs the backup schedule while this master is the leader.

use super::name::BackupNames;
use super::plan::{Plan, Policy, plan};
use crate::leader::LeaderStatus;
use jiff::Timestamp;
use raftsman_apiserver::BackupSource;
use raftsman_backup::{Passphrase, WrittenBackup, write_file, write_view};
use raftsman_config::BackupConfig;
use raftsman_controller::Clock;
use raftsman_state::View;
use raftsman_state::store::Store;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Maximum time between directory scans, because files and the clock can change.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Clone)]
pub struct ScheduledBackups {
    config: BackupConfig,
    source: BackupSource,
    names: BackupNames,
    status: Arc<LeaderStatus>,
}

impl ScheduledBackups {
    pub fn new(config: BackupConfig, source: BackupSource) -> Self {
        let names = BackupNames::new(&source.cluster);
        Self { config, source, names, status: Arc::default() }
    }

    /// Shows failures in `raftsman status`.
    pub(crate) fn reporting_to(self, status: Arc<LeaderStatus>) -> Self {
        Self { status, ..self }
    }

    /// Runs until leadership ends. A backup in progress is still completed, since it remains valid.
    pub async fn run(self, store: Arc<dyn Store>, clock: Arc<dyn Clock>, cancel: CancellationToken) {
        loop {
            let result = self.run_once(&store, clock.time()).await;
            self.status.report("the scheduled backup", result.as_ref().err().cloned());
            let wait = match result {
                Ok(wait) => wait.min(POLL_INTERVAL),
                Err(reason) => {
                    tracing::error!(directory = %self.config.dir.display(), reason, "scheduled backup failed; retrying");
                    POLL_INTERVAL
                }
            };
            tokio::select! {
                () = cancel.cancelled() => return,
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Writes a backup if one is due, then applies retention. Returns the time until the next one.
    async fn run_once(&self, store: &Arc<dyn Store>, now: Timestamp) -> Result<Duration, String> {
        let mut plan = self.plan(now).await?;
        if let Some(name) = plan.write.take() {
            let view = store.read().await.map_err(|error| error.to_string())?;
            let (this, store) = (self.clone(), store.clone());
            let (written, name) =
                blocking(move || this.write(&*store, &name, &view).map(|written| (written, name))).await?;
            tracing::info!(
                file = %self.config.dir.join(&name).display(),
                revision = written.manifest.revision,
                objects = written.totals.objects,
                bytes = written.bytes,
                "wrote and verified a scheduled backup"
            );
            plan = self.plan(now).await?;
        }
        let this = self.clone();
        let delete = std::mem::take(&mut plan.delete);
        blocking(move || this.delete(&delete)).await?;
        Ok(plan.wait)
    }

    async fn plan(&self, now: Timestamp) -> Result<Plan, String> {
        let this = self.clone();
        let policy = Policy { interval: self.config.every.0, keep: self.config.keep };
        blocking(move || Ok(plan(&this.names, &files(&this.config.dir)?, now, policy))).await
    }

    fn write(&self, store: &dyn Store, name: &str, view: &View) -> Result<WrittenBackup, String> {
        let passphrase = match &self.config.passphrase_file {
            None => None,
            Some(path) => {
                let text = std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
                Some(Passphrase::new(text).map_err(|error| format!("{}: {error}", path.display()))?)
            }
        };
        // Include the cluster's keys only in encrypted backups; otherwise every copy of the file would expose them.
        let keys = if passphrase.is_some() { self.source.keys()? } else { Vec::new() };
        let manifest = self.source.manifest(store);
        let path = self.config.dir.join(name);
        write_file(&path, passphrase.as_ref(), |out| write_view(out, manifest, view, &keys, passphrase.as_ref()))
            .map_err(|error| error.to_string())
    }

    fn delete(&self, names: &[String]) -> Result<(), String> {
        let mut failed = Vec::new();
        for name in names {
            match std::fs::remove_file(self.config.dir.join(name)) {
                Ok(()) => tracing::info!(name, "removed an old scheduled backup"),
                // Another master that shares the directory removed it first.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => failed.push(format!("{name}: {error}")),
            }
        }
        if failed.is_empty() { Ok(()) } else { Err(failed.join("; ")) }
    }
}

fn files(directory: &Path) -> Result<Vec<String>, String> {
    let failed = |error: std::io::Error| format!("{}: {error}", directory.display());
    std::fs::create_dir_all(directory).map_err(failed)?;
    let mut names = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(failed)? {
        // Skip non-UTF-8 names, which cannot be backups.
        names.extend(entry.map_err(failed)?.file_name().into_string());
    }
    Ok(names)
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_backup::{Item, Reader};
    use raftsman_state::memory::MemoryStore;
    use raftsman_state::{Body, Key, Meta, Op, Resource, Txn};
    use std::fs::File;
    use std::os::unix::fs::PermissionsExt;

    /// Follows Tokio's paused time.
    struct FakeClock(tokio::time::Instant);

    impl FakeClock {
        fn start() -> Arc<Self> {
            Arc::new(Self(tokio::time::Instant::now()))
        }
    }

    impl Clock for FakeClock {
        fn time(&self) -> Timestamp {
            let start: Timestamp = "2026-05-01T00:00:00Z".parse().unwrap();
            start + self.mono()
        }

        fn mono(&self) -> Duration {
            self.0.elapsed()
        }

        fn seed(&self) -> u64 {
            0
        }
    }

    async fn put(store: &dyn Store, name: &str) {
        let key = Key::new(&Resource::from("configmaps"), "default", name);
        let op = Op::Put { key, meta: Arc::new(Meta::default()), body: Body::plain("{}") };
        store.propose(Txn { ops: vec![op], ..Txn::default() }).await.unwrap();
    }

    fn scheduled(root: &Path, keep: usize, passphrase: Option<&str>) -> ScheduledBackups {
        let pki = root.join("pki");
        std::fs::create_dir_all(&pki).unwrap();
        for name in ["ca.crt", "ca.key", "sa.key"] {
            std::fs::write(pki.join(name), name).unwrap();
        }
        let passphrase_file = passphrase.map(|text| {
            std::fs::write(root.join("passphrase"), text).unwrap();
            root.join("passphrase")
        });
        let every = raftsman_config::Interval(Duration::from_secs(3600));
        let config = BackupConfig { every, keep, dir: root.join("backups"), passphrase_file };
        let source = BackupSource { cluster: "c".into(), master: "m1".into(), pki, ..BackupSource::default() };
        ScheduledBackups::new(config, source)
    }

    fn backup_files(root: &Path) -> Vec<String> {
        let mut names = files(&root.join("backups")).unwrap();
        names.sort();
        names
    }

    #[tokio::test(start_paused = true)]
    async fn writes_on_schedule_applies_retention_and_ignores_other_files() {
        let root = tempfile::tempdir().unwrap();
        let backups = scheduled(root.path(), 2, None);
        std::fs::create_dir(root.path().join("backups")).unwrap();
        std::fs::write(root.path().join("backups/raftsman-c-mine.backup"), "by hand").unwrap();
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        put(&*store, "a").await;
        let cancel = CancellationToken::new();
        let running = tokio::spawn(backups.run(store.clone(), FakeClock::start(), cancel.clone()));
        tokio::time::sleep(Duration::from_secs(3 * 3600 + 1800)).await;
        let name = |hour: u64| format!("raftsman-c-20260501T0{hour}0000Z.backup");
        assert_eq!(backup_files(root.path()), [name(2), name(3), "raftsman-c-mine.backup".to_owned()]);
        let path = root.path().join("backups").join(name(3));
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let mut reader = Reader::open(File::open(path).unwrap(), None).unwrap();
        assert_eq!((reader.manifest().revision, reader.manifest().keys.len()), (1, 0));
        assert_eq!(reader.drain().unwrap().objects, 1);
        // No backups are written after leadership ends.
        cancel.cancel();
        running.await.unwrap();
        tokio::time::sleep(Duration::from_secs(7200)).await;
        assert_eq!(backup_files(root.path()).len(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn backup_with_passphrase_is_encrypted_and_includes_the_keys() {
        let root = tempfile::tempdir().unwrap();
        let backups = scheduled(root.path(), 1, Some("a long one\n"));
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let now = FakeClock::start().time();
        assert_eq!(backups.run_once(&store, now).await.unwrap(), Duration::from_secs(3600));
        let path = root.path().join("backups").join(&backup_files(root.path())[0]);
        assert!(Reader::open(File::open(&path).unwrap(), None).is_err());
        let passphrase = Passphrase::new("a long one").unwrap();
        let mut reader = Reader::open(File::open(&path).unwrap(), Some(&passphrase)).unwrap();
        let Some(Item::Key(key)) = reader.next_item().unwrap() else { panic!("the backup contains no key") };
        assert_eq!(key.name, "ca.crt");
    }

    #[tokio::test(start_paused = true)]
    async fn failed_backup_deletes_nothing_and_is_retried() {
        let root = tempfile::tempdir().unwrap();
        let backups = scheduled(root.path(), 1, Some(""));
        std::fs::create_dir(root.path().join("backups")).unwrap();
        let old = root.path().join("backups/raftsman-c-20260430T000000Z.backup");
        std::fs::write(&old, "the only one").unwrap();
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let cancel = CancellationToken::new();
        let running = tokio::spawn(backups.run(store, FakeClock::start(), cancel.clone()));
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert_eq!(backup_files(root.path()), ["raftsman-c-20260430T000000Z.backup"]);
        std::fs::write(root.path().join("passphrase"), "better").unwrap();
        tokio::time::sleep(POLL_INTERVAL).await;
        cancel.cancel();
        running.await.unwrap();
        assert_eq!(backup_files(root.path()), ["raftsman-c-20260501T000100Z.backup"]);
    }
}
