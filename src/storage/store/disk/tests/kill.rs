//! Crash tests on real files and RocksDB. A child process aborts at each I/O operation in turn, while writing and
//! taking snapshots, and while installing a snapshot.

use crate::disk::engine::ScanVisitor;
use crate::disk::tests::disk::{Fixture, observable_state, txn};
use crate::disk::{Batch, Engine, EngineFactory, Maintenance, Rocks};
use crate::files::{File, Files, Lock, RealTree, Tree};
use raftsman_state::State;
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const DIRECTORY_ENV: &str = "RAFTSMAN_TEST_END_DIRECTORY";
const CRASH_AT_ENV: &str = "RAFTSMAN_TEST_END_AT";
const INSTALLS_ENV: &str = "RAFTSMAN_TEST_END_INSTALLS";

/// The last log index of the state that is replaced, and of the snapshot that replaces it.
const OLD: u64 = 39;
const INSTALLED: u64 = 119;

/// Counts down operations, and aborts the process before the one that reaches 0.
#[derive(Clone)]
struct CrashPoint(Arc<AtomicU64>);

impl CrashPoint {
    fn is_now(&self) -> bool {
        self.0.fetch_sub(1, Ordering::SeqCst) == 1
    }

    fn step(&self) {
        if self.is_now() {
            std::process::abort();
        }
    }
}

struct CrashingTree(RealTree, CrashPoint);

impl Tree for CrashingTree {
    fn display_path(&self) -> String {
        self.0.display_path()
    }

    fn directory(&self, name: &str) -> io::Result<Arc<dyn Files>> {
        self.1.step();
        Ok(Arc::new(CrashingFiles(self.0.directory(name)?, self.1.clone())))
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        self.0.exists(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.1.step();
        self.0.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.1.step();
        self.0.remove(name)
    }

    fn link(&self, file: &str, from: &str, to: &str) -> io::Result<()> {
        self.1.step();
        self.0.link(file, from, to)
    }

    fn total_bytes(&self, name: &str) -> io::Result<u64> {
        self.0.total_bytes(name)
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        self.1.step();
        self.0.sync(name)
    }
}

struct CrashingFiles(Arc<dyn Files>, CrashPoint);

impl Files for CrashingFiles {
    fn display_path(&self) -> String {
        self.0.display_path()
    }

    fn lock(&self) -> io::Result<Lock> {
        self.0.lock()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(CrashingFile(self.0.open(name)?, self.1.clone())))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.1.step();
        Ok(Arc::new(CrashingFile(self.0.create(name)?, self.1.clone())))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.1.step();
        self.0.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.1.step();
        self.0.remove(name)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.1.step();
        self.0.sync_dir()
    }
}

struct CrashingFile(Arc<dyn File>, CrashPoint);

impl File for CrashingFile {
    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_at(into, offset)
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        if self.1.is_now() {
            // Simulate a torn write.
            let _ = self.0.write_at(&from[..from.len() / 2], offset);
            std::process::abort();
        }
        self.0.write_at(from, offset)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.1.step();
        self.0.allocate(bytes)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.1.step();
        self.0.sync_data()
    }
}

struct CrashingRocks(Rocks, CrashPoint);

impl EngineFactory for CrashingRocks {
    fn open(&self, name: &str) -> io::Result<Box<dyn Engine>> {
        self.1.step();
        Ok(Box::new(CrashingEngine(self.0.open(name)?, self.1.clone())))
    }

    fn open_read_only(&self, name: &str) -> io::Result<Box<dyn Engine>> {
        self.0.open_read_only(name)
    }
}

struct CrashingEngine(Box<dyn Engine>, CrashPoint);

impl Engine for CrashingEngine {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.0.get(key)
    }

    fn scan(&self, prefix: &[u8], from: &[u8], each: ScanVisitor<'_>) -> io::Result<()> {
        self.0.scan(prefix, from, each)
    }

    fn write(&mut self, fill: &mut dyn FnMut(&mut dyn Batch) -> io::Result<()>) -> io::Result<()> {
        self.1.step();
        self.0.write(fill)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.1.step();
        self.0.flush()
    }

    fn maintenance(&self) -> Maintenance {
        let Maintenance { checkpoint, compact, defragment } = self.0.maintenance();
        let crash_point = self.1.clone();
        let checkpoint = move |name: &str| {
            crash_point.step();
            checkpoint(name)?;
            crash_point.step();
            Ok(())
        };
        Maintenance { checkpoint: Box::new(checkpoint), compact, defragment }
    }
}

/// Tells the parent that everything up to `entry` is durable.
fn report_durable(entry: u64) {
    let mut out = io::stdout().lock();
    writeln!(out, "\nkept {entry}").unwrap();
    out.flush().unwrap();
}

#[tokio::test]
#[ignore = "the child process of the tests in this file"]
async fn crashing_child() {
    let directory = std::env::var(DIRECTORY_ENV).unwrap();
    let at = std::env::var(CRASH_AT_ENV).unwrap();

    let directory = Path::new(&directory);
    let crash_point = CrashPoint(Arc::new(AtomicU64::new(at.parse().unwrap())));
    let tree = CrashingTree(RealTree::open(directory).unwrap(), crash_point.clone());
    let mut opened = Fixture::on(Arc::new(tree), Arc::new(CrashingRocks(Rocks::new(directory), crash_point)));

    if std::env::var(INSTALLS_ENV).is_ok() {
        opened.apply(OLD + 1..OLD + 6).await;

        let arrived = opened.directory.finish_incoming().unwrap();
        opened.directory.verify(&arrived).unwrap();
        let (loaded, _current) = opened.disk.install(arrived).await.unwrap();
        report_durable(INSTALLED);

        opened.state = loaded.state;
        opened.progress = loaded.progress;
        opened.apply(INSTALLED + 1..INSTALLED + 20).await;
        drop(opened.disk.snapshot().await.unwrap());
        report_durable(INSTALLED + 19);
    } else {
        for round in 0..6 {
            opened.apply(round * 20..(round + 1) * 20).await;
            // The previous snapshot is removed meanwhile.
            drop(opened.disk.snapshot().await.unwrap());
            report_durable(round * 20 + 19);
        }
    }

    opened.close();
}

/// Crashes the child at each operation in turn and checks the state that it leaves.
fn crash_at_every_operation(name: &str, installs: bool, prepare: impl Fn(&Path)) {
    let states: Vec<Vec<String>> = (0..INSTALLED + 20)
        .scan(State::default(), |state, n| {
            state.apply(2, &txn(n));
            Some(observable_state(state))
        })
        .collect();

    let mut at = 0;
    let mut ahead = 0;
    loop {
        at += 1;
        assert!(at < 1_000, "{name}: the child never ran to completion");

        let directory = tempfile::tempdir().unwrap();
        prepare(directory.path());

        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", "disk::tests::kill::crashing_child", "--ignored", "--nocapture"]);
        child.env(DIRECTORY_ENV, directory.path()).env(CRASH_AT_ENV, at.to_string()).stderr(Stdio::null());
        if installs {
            child.env(INSTALLS_ENV, "1");
        }

        let output = child.output().unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let durable = stdout.lines().filter_map(|line| line.strip_prefix("kept ")?.parse::<u64>().ok()).max();
        let durable = durable.or(installs.then_some(OLD));

        let recovered = Fixture::at(directory.path());
        let entry = recovered.progress.applied.map(|id| id.index());
        assert!(entry >= durable, "{name}, operation {at}: {entry:?} where {durable:?} was kept\n{stdout}");
        if let Some(entry) = entry {
            assert!(!installs || entry <= OLD + 5 || entry >= INSTALLED, "{name}, operation {at}: at {entry}");
            assert_eq!(
                observable_state(&recovered.state),
                states[entry as usize],
                "{name}, operation {at}: at entry {entry}"
            );
        }

        ahead += u64::from(entry > durable);
        recovered.close();

        if output.status.success() {
            break;
        }
    }

    println!("{name}: crashed at each of {} operations; {ahead} times more was durable than reported", at - 1);
    assert!(at > 20);
}

#[test]
fn crash_during_snapshot_leaves_a_consistent_state() {
    crash_at_every_operation("snapshots", false, |_| {});
}

#[tokio::test]
async fn crash_during_install_leaves_the_old_or_the_new_state() {
    let old = tempfile::tempdir().unwrap();
    let new = tempfile::tempdir().unwrap();
    let mut opened = Fixture::at(old.path());
    opened.apply(0..OLD + 1).await;
    opened.close();

    let mut opened = Fixture::at(new.path());
    opened.apply(0..INSTALLED + 1).await;
    let snapshot = opened.disk.snapshot().await.unwrap();
    let sent = new.path().join(snapshot.directory.name());

    let copy = |from: &Path, to: &Path| {
        std::fs::create_dir_all(to).unwrap();
        for file in std::fs::read_dir(from).unwrap() {
            let file = file.unwrap();
            std::fs::copy(file.path(), to.join(file.file_name())).unwrap();
        }
    };

    crash_at_every_operation("installs", true, |to| {
        copy(&old.path().join("state"), &to.join("state"));
        copy(&sent, &to.join("incoming"));
    });

    drop(snapshot);
    opened.close();
}
