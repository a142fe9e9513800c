//! Corruption tests: a member with damaged files refuses to start and names the file; it recovers once wiped.

use crate::harness::{Cluster, content, put};
use raftsman_state::store::{Store, StoreError};
use raftsman_store::RaftStore;
use std::fs;
use std::path::{Path, PathBuf};

/// Lists the files in `directory` with this prefix and suffix, sorted by name.
fn files(directory: &Path, prefix: &str, suffix: &str) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| {
            let name = path.file_name().unwrap().to_string_lossy();
            name.starts_with(prefix) && name.ends_with(suffix)
        })
        .collect();

    paths.sort();
    paths
}

fn flip_bit(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[offset] ^= 4;
    fs::write(path, bytes).unwrap();
}

fn set_len(path: &Path, size: u64) {
    fs::OpenOptions::new().write(true).open(path).unwrap().set_len(size).unwrap();
}

fn truncate_half(path: &Path) {
    set_len(path, fs::metadata(path).unwrap().len() / 2);
}

/// Offset of the first group in a segment, after the header.
const GROUPS_OFFSET: usize = 4096;

/// The expected error text, and a function that corrupts the data directory.
type Corruption = (&'static str, fn(&Path));

const CORRUPTIONS: [Corruption; 10] = [
    ("log/segment-", |root| flip_bit(files(&root.join("log"), "segment-", "").first().unwrap(), GROUPS_OFFSET + 100)),
    ("log/segment-", |root| flip_bit(files(&root.join("log"), "segment-", "").first().unwrap(), 7)),
    ("log/segment-", |root| truncate_half(files(&root.join("log"), "segment-", "").first().unwrap())),
    ("log/manifest", |root| fs::remove_file(files(&root.join("log"), "segment-", "").first().unwrap()).unwrap()),
    ("log/manifest", |root| fs::remove_file(root.join("log/manifest")).unwrap()),
    ("log/manifest", |root| flip_bit(&root.join("log/manifest"), 20)),
    ("the log is gone", |root| fs::remove_dir_all(root.join("log")).unwrap()),
    ("the state is gone", |root| fs::remove_dir_all(root.join("state")).unwrap()),
    ("no file CURRENT", |root| fs::remove_file(root.join("state/CURRENT")).unwrap()),
    (".sst", |root| fs::remove_file(files(&root.join("state"), "", ".sst").first().unwrap()).unwrap()),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_member_fails_to_open_and_recovers_when_wiped() {
    let mut cluster = Cluster::start(3, |config| config.snapshot_every = 64).await;
    let mut written = 0;
    let more: [Corruption; 2] = [
        ("the state is damaged", |root| {
            let table = files(&root.join("state"), "", ".sst").pop().unwrap();
            flip_bit(&table, 50);
        }),
        ("the state is damaged", |root| set_len(&files(&root.join("state"), "MANIFEST-", "").pop().unwrap(), 20)),
    ];

    for (text, corrupt) in CORRUPTIONS.iter().chain(&more) {
        for n in 0..150 {
            written += 1;
            cluster.store(cluster.ids()[0]).propose(put(&format!("k{}", n % 50), &written.to_string())).await.unwrap();
        }

        let victim = cluster.follower().await;
        // A clean shutdown flushes the state and purges the log.
        let store = cluster.store(victim);
        store.shutdown().await;
        drop(store);
        cluster.crash(victim).await;

        let root = cluster.directory(victim);
        corrupt(&root);
        let refused = RaftStore::open(cluster.config(victim)).await.err();
        let Some(StoreError::Storage(cause)) = refused else {
            panic!("{text}: {refused:?}");
        };

        let message = cause.to_string();
        println!("{message}\n");
        assert!(message.contains(text) && message.contains(&*root.to_string_lossy()), "{text}: {message}");
        assert!(message.contains("damaged") && message.contains("To repair it"), "{text}: {message}");

        fs::remove_dir_all(&root).unwrap();
        cluster.run(victim).await;
        cluster.ready(victim).await;
        let expected = content(&cluster.store(cluster.leader().await).read().await.unwrap());
        assert_eq!(content(&cluster.store(victim).read().await.unwrap()), expected, "{text}");
    }
}

/// A truncated RocksDB MANIFEST looks like an older state; no checksum detects that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn truncated_manifest_is_rejected_or_member_catches_up() {
    let mut cluster = Cluster::start(3, |config| config.snapshot_every = 64).await;
    for n in 0..150 {
        let first = cluster.ids()[0];
        cluster.store(first).propose(put(&format!("k{}", n % 50), &n.to_string())).await.unwrap();
    }

    let victim = cluster.follower().await;
    let store = cluster.store(victim);
    store.shutdown().await;
    drop(store);
    cluster.crash(victim).await;

    let manifest = files(&cluster.directory(victim).join("state"), "MANIFEST-", "").pop().unwrap();
    let whole = fs::read(&manifest).unwrap();
    for size in (0..whole.len()).rev().step_by(whole.len() / 12) {
        fs::write(&manifest, &whole[..size]).unwrap();
        match RaftStore::open(cluster.config(victim)).await {
            Err(error) => {
                assert!(error.to_string().contains("To repair it"), "{size} bytes: {error}");
                continue;
            }
            Ok(opened) => {
                opened.shutdown().await;
                tokio::task::spawn_blocking(move || opened.crash()).await.unwrap();
            }
        }

        cluster.run(victim).await;
        let expected = content(&cluster.store(cluster.leader().await).read().await.unwrap());
        assert_eq!(content(&cluster.store(victim).read().await.unwrap()), expected, "{size} bytes");
        return;
    }
}
