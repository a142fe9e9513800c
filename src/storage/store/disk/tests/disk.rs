//! Tests that the state database mirrors the in-memory state.

use crate::alarm::Alarm;
use crate::disk::{
    AppliedEntry, DataDir, Disk, EngineFactory, Loaded, OpenState, Progress, Rocks, SnapshotDir, StartedDisk, start,
};
use crate::files::{RealTree, Tree};
use crate::join_on_drop::JoinOnDrop;
use crate::member::RaftThread;
use crate::raft::types::LogId;
use crate::rt::Runner;
use raftsman_state::{Body, Compare, Key, Meta, Op, Origin, Resource, State, Txn};
use std::sync::Arc;

fn key(name: u64) -> Key {
    Key::new(&Resource::from("pods"), "default", &format!("p{name}"))
}

/// Produces a mix of all operations that reach storage.
pub(crate) fn txn(n: u64) -> Txn {
    let put =
        Op::Put { key: key(n % 13), meta: Arc::new(Meta::default()), body: Body::plain(format!("{{\"n\":{n}}}")) };
    let op = match n % 11 {
        3 => Op::Delete { key: key(n % 7) },
        5 if n % 10 == 5 => Op::BeginEpoch { revision: n * 3, epoch: n },
        7 => Op::Compact { resource: Resource::from("pods"), floor: n / 2 },
        _ => put,
    };

    let compares = if n % 5 == 4 { vec![Compare::Absent(key(n % 13))] } else { Vec::new() };
    let origin = n.is_multiple_of(2).then(|| Origin {
        member: 1 + n % 3,
        session: 1 + n / 60,
        sequence: n,
        low_water: n.saturating_sub(9),
    });

    Txn { compares, ops: vec![op], origin }
}

pub(crate) struct Fixture {
    pub(crate) disk: Disk,
    pub(crate) state: State,
    pub(crate) progress: Progress,
    pub(crate) directory: Arc<DataDir>,
    _thread: JoinOnDrop,
}

impl Fixture {
    pub(crate) fn at(path: &std::path::Path) -> Self {
        Self::on(Arc::new(RealTree::open(path).unwrap()), Arc::new(Rocks::new(path)))
    }

    pub(crate) fn on(tree: Arc<dyn Tree>, engines: Arc<dyn EngineFactory>) -> Self {
        let directory = Arc::new(DataDir::open(tree, engines).unwrap());
        let runner = Runner::Threads(Box::new(RaftThread::start(|_, _| ()).unwrap()));
        let opened = OpenState::open(&directory).unwrap();
        let StartedDisk { disk, loaded: Loaded { state, progress }, thread } =
            start(directory.clone(), opened, &runner, &Alarm::new()).unwrap();
        Self { disk, state, progress, directory, _thread: JoinOnDrop(Some(thread)) }
    }

    pub(crate) async fn apply(&mut self, range: std::ops::Range<u64>) {
        for n in range {
            let txn = txn(n);
            let applied = AppliedEntry { applied: self.state.apply(2, &txn), origin: txn.origin };
            self.progress = Progress::from_state(&self.state, Some(LogId::new(2.into(), n)), &Arc::default());
            self.disk.enqueue(vec![applied], self.progress.clone()).await.unwrap();
        }
    }

    pub(crate) fn close(self) {}
}

pub(crate) fn observable_state(state: &State) -> Vec<String> {
    let view = state.view();
    let mut out = vec![format!("{} {} {:?}", view.revision(), state.base_floor(), state.sessions())];
    for (resource, table) in view.tables_after(0) {
        out.push(format!("{resource} {}", table.floor()));
        out.extend(table.list(None, None).map(|o| format!("{o:?} {}", String::from_utf8_lossy(&o.json()))));
        out.extend(table.changes_after(table.floor()).unwrap().map(|c| format!("{c:?}")));
    }
    out
}

#[tokio::test]
async fn loaded_state_equals_applied_state() {
    let directory = tempfile::tempdir().unwrap();
    let mut live = Fixture::at(directory.path());
    for round in 0..6 {
        live.apply(round * 40..(round + 1) * 40).await;
        let state = observable_state(&live.state);
        let progress = live.progress.clone();
        live.close();
        live = Fixture::at(directory.path());
        assert_eq!(observable_state(&live.state), state);
        assert_eq!(live.progress, progress);
    }
}

#[tokio::test]
async fn crash_leaves_an_earlier_consistent_state() {
    let directory = tempfile::tempdir().unwrap();
    let mut live = Fixture::at(directory.path());
    live.apply(0..100).await;

    let flushed = live.disk.snapshot().await.unwrap();
    let state = observable_state(&live.state);
    let progress = live.progress.clone();
    live.apply(100..150).await;

    // What is on disk now is what a crash would leave: the rest is in memory only.
    let crashed = tempfile::tempdir().unwrap();
    let target = crashed.path().join("state");
    std::fs::create_dir(&target).unwrap();
    for file in std::fs::read_dir(directory.path().join("state")).unwrap() {
        let file = file.unwrap();
        if file.file_name() != "LOCK" {
            std::fs::copy(file.path(), target.join(file.file_name())).unwrap();
        }
    }

    let mut recovered = Fixture::at(crashed.path());
    assert_eq!(recovered.progress, progress);
    assert_eq!(observable_state(&recovered.state), state);
    assert_eq!(flushed.meta.last_log_id, progress.applied);

    // Replaying the log restores the same state.
    recovered.apply(100..150).await;
    assert_eq!(observable_state(&recovered.state), observable_state(&live.state));
}

#[tokio::test]
#[allow(clippy::await_holding_lock, reason = "nothing else locks it on this thread")]
async fn applying_does_not_block_on_a_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let mut live = Fixture::at(directory.path());
    live.apply(0..20).await;

    let checkpointer = live.disk.checkpointer.clone();
    // Holding this lock blocks the checkpoint.
    let slow = checkpointer.maintenance();
    let disk = live.disk.clone();
    let snapshot = tokio::spawn(async move { disk.snapshot().await });
    tokio::task::yield_now().await;

    // More than the queue holds.
    let applied = async {
        for _ in 0..40_000 {
            live.disk.enqueue(Vec::new(), live.progress.clone()).await.unwrap();
        }
        live.apply(20..60).await;
        live.disk.wait_written().await.unwrap();
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), applied).await.expect("applying blocked on the snapshot");

    drop(slow);
    let snapshot = snapshot.await.unwrap().unwrap();
    assert_eq!(snapshot.meta.last_log_id, live.progress.applied, "the snapshot holds more than its metadata says");
    live.directory.verify(&snapshot.directory).unwrap();
}

#[tokio::test]
async fn a_snapshot_replaces_another_state() {
    let one = tempfile::tempdir().unwrap();
    let two = tempfile::tempdir().unwrap();
    let mut source = Fixture::at(one.path());
    source.apply(0..120).await;
    let snapshot = source.disk.snapshot().await.unwrap();
    source.apply(120..130).await;

    let mut target = Fixture::at(two.path());
    target.apply(0..7).await;

    // Copy it into the target's directory, as receiving does.
    let tree: Arc<dyn Tree> = Arc::new(RealTree::open(two.path()).unwrap());
    let received = SnapshotDir::new(tree, "snapshots/received".into());
    for (name, size) in snapshot.directory.files().unwrap() {
        let mut bytes = vec![0; size as usize];
        snapshot.directory.open().unwrap().open(&name).unwrap().read_at(&mut bytes, 0).unwrap();
        received.open().unwrap().create(&name).unwrap().write_at(&bytes, 0).unwrap();
    }

    let (loaded, current) = target.disk.install(received).await.unwrap();
    assert_eq!(loaded.progress.applied, Some(LogId::new(2.into(), 119)));
    assert_eq!(current.meta.last_log_id, snapshot.meta.last_log_id);

    target.state = loaded.state;
    target.apply(120..130).await;
    assert_eq!(observable_state(&target.state), observable_state(&source.state));

    let state = observable_state(&target.state);
    drop(current);
    target.close();
    let target = Fixture::at(two.path());
    assert_eq!(observable_state(&target.state), state);
    drop(target);
    assert!(two.path().join("state").exists());
}

/// A flipped bit in any SST file is detected before the snapshot is installed.
#[tokio::test]
async fn detects_a_corrupt_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let mut live = Fixture::at(directory.path());
    live.apply(0..120).await;
    let snapshot = live.disk.snapshot().await.unwrap().directory;
    live.directory.verify(&snapshot).unwrap();

    let at = directory.path().join(snapshot.name());
    let tables = || std::fs::read_dir(&at).unwrap().map(|file| file.unwrap().path());
    let tables: Vec<_> = tables().filter(|path| path.extension().is_some_and(|end| end == "sst")).collect();
    assert!(!tables.is_empty());

    for table in tables {
        let original = std::fs::read(&table).unwrap();
        // Break the hard link to the live database.
        std::fs::remove_file(&table).unwrap();
        let mut corrupt = original.clone();
        corrupt[original.len() / 4] ^= 0x10;
        std::fs::write(&table, corrupt).unwrap();
        live.directory.verify(&snapshot).unwrap_err();

        std::fs::write(&table, original).unwrap();
        live.directory.verify(&snapshot).unwrap();
    }
}

#[test]
fn an_interrupted_swap_is_undone() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(directory.path().join("state.old/inside")).unwrap();
    std::fs::create_dir_all(directory.path().join("snapshots/7")).unwrap();
    let tree = RealTree::open(directory.path()).unwrap();
    DataDir::open(Arc::new(tree), Arc::new(Rocks::new(directory.path()))).unwrap();
    assert!(directory.path().join("state/inside").exists());
    assert!(!directory.path().join("state.old").exists());
    assert!(!directory.path().join("snapshots/7").exists());
}
