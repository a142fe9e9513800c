//! Disk fault tests: on a full or read-only disk a member stops with a clear error and keeps every acknowledged write.
//! Needs root: each test mounts a small file system in its own mount namespace.

use crate::harness::{certificate, committed, create, key, test_ca};
use raftsman_state::store::{Store, StoreError};
use raftsman_store::{MemberAddress, RaftStore, StoreConfig};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

const MOUNT_ENV: &str = "RAFTSMAN_TEST_FAULTS_MOUNT";

/// Re-runs `test` in a mount namespace where `script` has mounted a file system at `$MOUNT`. Returns the mount point in
/// the child process and `None` in the parent.
fn run_with_mount(test: &str, script: &str) -> Option<PathBuf> {
    if let Ok(mount) = std::env::var(MOUNT_ENV) {
        return Some(mount.into());
    }

    let root = tempfile::tempdir().unwrap();
    let mount = root.path().join("mount");
    std::fs::create_dir(&mount).unwrap();

    let output = Command::new("unshare")
        .args(["--mount", "--propagation", "private", "sh", "-ec"])
        .arg(format!("{script}\nexec \"$0\" --exact {}::{test} --nocapture", file_module()))
        .arg(std::env::current_exe().unwrap())
        .env("MOUNT", &mount)
        .env("IMAGE", root.path().join("image"))
        .env(MOUNT_ENV, &mount)
        .output()
        .unwrap();

    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    // A filter that matches no test also exits successfully.
    let ran = output.status.success() && out.contains("1 passed");
    assert!(ran, "{test} failed in the mount namespace: {}\n{out}\n{err}", output.status);

    println!("{out}");
    None
}

/// This module's path as the test harness names it, without the crate.
fn file_module() -> &'static str {
    module_path!().split_once("::").map_or("", |(_, module)| module)
}

async fn open(directory: &Path, snapshot_every: u64) -> Arc<RaftStore> {
    let tls = certificate(&test_ca(), "m1");
    let member = MemberAddress { id: 1, name: "m1".into(), address: "127.0.0.1:1".parse().unwrap() };
    let mut config = StoreConfig::new("faults", 1, vec![member], directory.join("data"), tls);
    config.snapshot_every = snapshot_every;
    RaftStore::open(config).await.unwrap()
}

/// Writes until the store stops, and returns the reason.
async fn write_until_stopped(store: &RaftStore, names: &mut Vec<String>, size: usize) -> String {
    let mut ended = store.ended();
    let text = "x".repeat(size);

    for _ in 0..4000 {
        let name = format!("n{}", names.len());
        match store.propose(create(&name, &text)).await {
            Ok(outcome) => {
                assert!(committed(&outcome));
                names.push(name);
            }
            Err(_) => break,
        }
    }

    let reason = tokio::time::timeout(Duration::from_secs(10), ended.wait_for(Option::is_some)).await;
    let reason = reason.expect("the member did not stop").unwrap().clone();
    let Some(StoreError::Storage(cause)) = reason else {
        panic!("the member stopped for another reason: {reason:?}");
    };
    let reason = cause.to_string();

    let health = store.health().borrow().clone();
    assert!(!health.ready && health.reason.contains(&reason), "{health:?}");
    assert!(matches!(store.read().await, Err(StoreError::Storage(_))));
    assert!(matches!(store.propose(create("late", "x")).await, Err(StoreError::Storage(_))));

    println!("after {} writes: {reason}", names.len());
    reason
}

async fn assert_has_all(store: &RaftStore, names: &[String]) {
    let view = store.read().await.unwrap();
    for name in names {
        assert!(view.get(&key(name)).is_some(), "{name} was acknowledged and is gone");
    }
}

/// Creates a file that takes all remaining space.
fn fill_disk(directory: &Path) -> PathBuf {
    let path = directory.join("ballast");
    let mut file = std::fs::File::create(&path).unwrap();
    for size in [1 << 20, 4096] {
        let chunk = vec![1; size];
        while file.write_all(&chunk).is_ok() {}
    }
    path
}

async fn check_full_disk(directory: &Path, snapshot_every: u64, size: usize) {
    let mut names = Vec::new();
    let store = open(directory, snapshot_every).await;
    for n in 0..100 {
        let name = format!("n{n}");
        assert!(committed(&store.propose(create(&name, "x")).await.unwrap()));
        names.push(name);
    }

    let ballast = fill_disk(directory);
    let reason = write_until_stopped(&store, &mut names, size).await;
    assert!(reason.contains("No space left on device"), "{reason}");

    store.shutdown().await;
    drop(store);
    std::fs::remove_file(ballast).unwrap();
    let store = open(directory, snapshot_every).await;
    assert_has_all(&store, &names).await;
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_stops_member_on_log_write() {
    let test = "full_disk_stops_member_on_log_write";
    if let Some(directory) = run_with_mount(test, "mount -t tmpfs -o size=200m none \"$MOUNT\"") {
        check_full_disk(&directory, 20_000, 64 << 10).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_postpones_snapshots_while_the_log_has_room() {
    let test = "full_disk_postpones_snapshots_while_the_log_has_room";
    let Some(directory) = run_with_mount(test, "mount -t tmpfs -o size=120m none \"$MOUNT\"") else { return };
    let store = open(&directory, 64).await;
    let names: Vec<String> = (0..400).map(|n| format!("n{n}")).collect();
    assert!(committed(&store.propose(create("first", "x")).await.unwrap()));

    let ballast = fill_disk(&directory);
    for name in &names {
        assert!(committed(&store.propose(create(name, &"x".repeat(8 << 10))).await.unwrap()));
    }

    std::fs::remove_file(ballast).unwrap();
    store.take_snapshot().await.unwrap();
    store.shutdown().await;
    drop(store);

    let store = open(&directory, 64).await;
    assert_has_all(&store, &names).await;
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_without_snapshots_stops_member_once_the_log_is_full() {
    let test = "full_disk_without_snapshots_stops_member_once_the_log_is_full";
    if let Some(directory) = run_with_mount(test, "mount -t tmpfs -o size=120m none \"$MOUNT\"") {
        check_full_disk(&directory, 64, 32 << 10).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_only_disk_stops_member() {
    let script = "truncate -s 200m \"$IMAGE\"\nmkfs.ext4 -q -m0 \"$IMAGE\"\nmount -o loop,errors=remount-ro \"$IMAGE\" \"$MOUNT\"";
    let Some(directory) = run_with_mount("read_only_disk_stops_member", script) else { return };

    let mut names = Vec::new();
    let store = open(&directory, 20_000).await;
    for n in 0..100 {
        let name = format!("n{n}");
        assert!(committed(&store.propose(create(&name, "x")).await.unwrap()));
        names.push(name);
    }

    shell("echo 1 > /sys/fs/ext4/$(basename $(findmnt -n -o SOURCE \"$MOUNT\"))/trigger_fs_error");
    let reason = write_until_stopped(&store, &mut names, 2048).await;
    assert!(reason.contains("Read-only file system") || reason.contains("Input/output error"), "{reason}");

    store.shutdown().await;
    drop(store);
    shell("umount \"$MOUNT\" && mount -o loop \"$IMAGE\" \"$MOUNT\"");
    let store = open(&directory, 20_000).await;
    assert_has_all(&store, &names).await;
    store.shutdown().await;
}

fn shell(script: &str) {
    assert!(Command::new("sh").args(["-ec", script]).status().unwrap().success(), "{script}");
}
