//! Tests of encryption at rest: a member's files must not contain the plaintext of encrypted objects.

use crate::harness::{Cluster, committed};
use raftsman_state::store::Store;
use raftsman_state::{Body, Key, Meta, Op, Resource, Txn, View};
use raftsman_store::{EncryptionConfig, KeyStore, RaftStore, StoreConfig};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

const SECRET_TEXT: &str = "nobody-may-read-this/";
const PUBLIC_TEXT: &str = "everybody-may-read-this/";

/// Stores keys in a file beside the data directory.
struct FileKeys(PathBuf);

impl KeyStore for FileKeys {
    fn name(&self) -> String {
        self.0.display().to_string()
    }

    fn read(&self) -> io::Result<Option<String>> {
        if self.0.exists() { std::fs::read_to_string(&self.0).map(Some) } else { Ok(None) }
    }

    fn write(&self, text: &str) -> io::Result<()> {
        let next = self.0.with_extension("next");
        std::fs::write(&next, text)?;
        std::fs::rename(next, &self.0)
    }
}

fn without_encryption(config: &mut StoreConfig) {
    config.snapshot_every = 64;
}

fn with_encryption(config: &mut StoreConfig) {
    config.snapshot_every = 64;
    let keys = Arc::new(FileKeys(config.data_dir.with_extension("key")));
    config.encryption = Some(EncryptionConfig { keys, resources: vec!["secrets".into()] });
}

async fn put(cluster: &Cluster, resource: &str, text: &str, count: usize) {
    let store = cluster.store(cluster.leader().await);
    for n in 0..count {
        let key = Key::new(&Resource::from(resource), "default", &format!("x{}", n % 30));
        let op = Op::Put { key, meta: Arc::new(Meta::default()), body: Body::plain(text.repeat(60)) };
        assert!(committed(&store.propose(Txn { ops: vec![op], ..Txn::default() }).await.unwrap()));
    }
}

/// All Secrets and ConfigMaps with their revisions.
fn content(view: &View) -> Vec<String> {
    let all = ["secrets", "configmaps"].map(|name| view.list(&Resource::from(name), None));
    all.into_iter().flatten().map(|object| format!("{object:?} {}", String::from_utf8_lossy(&object.json()))).collect()
}

/// Lists the files below `directory` that contain `text`.
fn files_containing(directory: &Path, text: &str) -> Vec<String> {
    let output = Command::new("grep").env("LC_ALL", "C").args(["-rlaF", text]).arg(directory).output().unwrap();

    // A running member may delete an old snapshot or segment during the search.
    let errors = String::from_utf8_lossy(&output.stderr);
    let is_complete = errors.lines().all(|error| error.ends_with(": No such file or directory"));
    assert!(output.status.code().is_some() && is_complete, "{output:?}");

    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

async fn wait_for_reencryption(cluster: &Cluster) {
    let start = Instant::now();
    for id in cluster.ids() {
        loop {
            let status = cluster.store(id).encryption_status();
            if status.off.is_none() && status.left.is_none() {
                break;
            }
            assert!(start.elapsed() < Duration::from_secs(120), "member {id}: {status:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

fn assert_encrypted(cluster: &Cluster, context: &str) {
    for id in 1..=3 {
        let directory = cluster.directory(id);
        assert_eq!(files_containing(&directory, SECRET_TEXT), Vec::<String>::new(), "{context}");
        assert!(
            !files_containing(&directory, PUBLIC_TEXT).is_empty(),
            "{context}: the unencrypted control text was not found"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unencrypted_directory_opens_and_is_encrypted() {
    let mut cluster = Cluster::start(3, without_encryption).await;
    put(&cluster, "secrets", SECRET_TEXT, 100).await;
    put(&cluster, "configmaps", PUBLIC_TEXT, 100).await;
    assert!((1..=3).all(|id| !files_containing(&cluster.directory(id), SECRET_TEXT).is_empty()));

    cluster.settings = with_encryption;
    for id in 1..=3 {
        assert!(cluster.store(id).encryption_status().off.is_some());
        cluster.crash(id).await;
        cluster.run(id).await;
        cluster.ready(id).await;
    }

    put(&cluster, "secrets", SECRET_TEXT, 10).await;
    let expected = content(&cluster.store(1).read().await.unwrap());
    assert_eq!(expected.len(), 60);

    wait_for_reencryption(&cluster).await;
    assert_eq!(content(&cluster.store(1).read().await.unwrap()), expected);
    assert_encrypted(&cluster, "after re-encryption");

    put(&cluster, "secrets", SECRET_TEXT, 70).await;
    put(&cluster, "configmaps", PUBLIC_TEXT, 5).await;
    assert_encrypted(&cluster, "afterwards");

    // Rotate every key, then wipe a member: it gets its snapshot from a member with different keys.
    let key = |id| cluster.store(id).encryption_status().key.unwrap();
    let old = key(1);
    (1..=3).for_each(|id| cluster.store(id).rotate_key().unwrap());
    assert_ne!(key(1), old);
    wait_for_reencryption(&cluster).await;

    let keys = cluster.directory(1).with_extension("key");
    let count = || std::fs::read_to_string(&keys).unwrap().lines().filter(|line| !line.starts_with('#')).count();
    // The old key is deleted shortly after it is no longer needed.
    let start = Instant::now();
    while count() != 1 {
        assert!(start.elapsed() < Duration::from_secs(120), "{} keys are left", count());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    let victim = cluster.follower().await;
    cluster.crash(victim).await;
    std::fs::remove_dir_all(cluster.directory(victim)).unwrap();
    cluster.run(victim).await;
    cluster.ready(victim).await;

    wait_for_reencryption(&cluster).await;
    assert_encrypted(&cluster, "after key rotation");
    let now = content(&cluster.store(victim).read().await.unwrap());
    assert_eq!(now, content(&cluster.store(cluster.leader().await).read().await.unwrap()));

    // A member whose key file is missing reports that and does not create a new one.
    cluster.crash(victim).await;
    let file = cluster.directory(victim).with_extension("key");
    let aside = file.with_extension("aside");
    std::fs::rename(&file, &aside).unwrap();

    let refused = RaftStore::open(cluster.config(victim)).await.err().unwrap().to_string();
    println!("{refused}");
    assert!(refused.contains(&*file.to_string_lossy()) && refused.contains("is missing"), "{refused}");
    assert!(!file.exists());

    std::fs::rename(&aside, &file).unwrap();
    cluster.run(victim).await;
    cluster.ready(victim).await;
    assert_eq!(content(&cluster.store(victim).read().await.unwrap()), now);
}
