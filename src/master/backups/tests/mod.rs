mod lease;
mod local;
mod s3;

use super::*;
use jiff::Timestamp;
use parking_lot::Mutex;
use raftsman_state::memory::MemoryStore;
use raftsman_state::store::Leadership;
use raftsman_state::{Body, Key, Meta, Op, Resource, Txn};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

const HOUR: Duration = Duration::from_secs(3600);
const FOLLOWER: Leadership = Leadership { term: 1, leader: Some(2), leading: None };

/// Starts at midnight. It follows Tokio's time in whole minutes, and can be advanced.
struct FakeClock {
    start: tokio::time::Instant,
    advanced: Mutex<Duration>,
}

impl Clock for FakeClock {
    fn time(&self) -> Timestamp {
        "2026-05-01T00:00:00Z".parse::<Timestamp>().unwrap() + self.mono()
    }

    fn mono(&self) -> Duration {
        Duration::from_secs(self.start.elapsed().as_secs() / 60 * 60) + *self.advanced.lock()
    }

    fn seed(&self) -> u64 {
        0
    }
}

/// A master's directories, store and clock.
struct Fixture {
    root: tempfile::TempDir,
    store: Arc<MemoryStore>,
    clock: Arc<FakeClock>,
    tasks: Arc<LeaderStatus>,
    limits: Limits,
}

impl Fixture {
    async fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let clock = Arc::new(FakeClock { start: tokio::time::Instant::now(), advanced: Mutex::default() });
        let limits = Limits::detect(root.path(), None);
        let mut fixture = Self { root, store: Arc::default(), clock, tasks: Arc::default(), limits };
        for name in ["pki/ca.crt", "pki/ca.key", "pki/sa.key", "pki/disk.key", "passphrase", "store/log"] {
            fixture.write(name, name);
        }
        fixture.create_cluster().await;
        fixture
    }

    /// Replaces the store with that of a cluster that is created now.
    async fn create_cluster(&mut self) {
        self.store = Arc::default();
        let now = self.clock.time().to_string();
        let namespace = json!({ "metadata": { "uid": now, "creationTimestamp": now } });
        self.put("namespaces", "kube-system", namespace.to_string().into()).await;
    }

    async fn put(&self, resource: &str, name: &str, body: Vec<u8>) {
        let key = Key::new(&Resource::from(resource), "", name);
        let op = Op::Put { key, meta: Arc::new(Meta::default()), body: Body::plain(body) };
        self.store.propose(Txn { ops: vec![op], ..Txn::default() }).await.unwrap();
    }

    fn advance(&self, time: Duration) {
        *self.clock.advanced.lock() += time;
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn write(&self, name: &str, content: &str) {
        std::fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        std::fs::write(self.path(name), content).unwrap();
    }

    fn config(&self, backup: Value) -> HostConfig {
        let config = json!({
            "cluster": "c", "clusterId": "c-1", "name": "m1", "roles": ["master"], "address": "10.0.0.1",
            "dataDir": self.root.path(), "pki": { "dir": self.path("pki") }, "backup": backup,
            "masters": [{ "name": "m1", "id": 1, "address": "10.0.0.1" }],
        });
        serde_json::from_value(config).unwrap()
    }

    fn backups(&self, backup: Value) -> ScheduledBackups {
        let source = BackupSource { cluster: "c".into(), pki: self.path("pki"), ..BackupSource::default() };
        let store = self.store.clone();
        let tasks = self.tasks.clone();
        let clock = self.clock.clone();
        ScheduledBackups::with_clock(&self.config(backup), source, store, self.limits, tasks, clock)
    }

    /// The sorted file names in `backups`.
    fn files(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self.path("backups")).into_iter().flatten();
        let mut names: Vec<String> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.retain(|name| name != "leases");
        names.sort();
        names
    }
}

/// The name of the backup at `HHMM`.
fn name(time: &str) -> String {
    format!("raftsman-c-20260501T{time}00Z.backup")
}

/// Verifies a backup with the first passphrase that fits, and returns the number of keys in it.
fn keys_in(path: &Path, passphrases: &[Passphrase]) -> Option<u64> {
    let open = |passphrase| raftsman_backup::Reader::open(std::fs::File::open(path).unwrap(), passphrase).ok();
    let mut reader = open(None).or_else(|| passphrases.iter().find_map(|passphrase| open(Some(passphrase))))?;
    Some(reader.drain().unwrap().keys)
}
