//! The real store under its quota on a file system of 128 MiB. Needs root, to mount it in a private mount namespace.

use crate::machine::DiskSpace;
use crate::{Limits, Monitor, QuotaStore, Reserve};
use raftsman_config::Role;
use raftsman_pki::{CertificateAuthority, HostProfile};
use raftsman_state::store::{Store, StoreError};
use raftsman_state::{Body, Key, Op, Resource, Txn};
use raftsman_store::{MemberAddress, RaftStore, StoreConfig};
use raftsman_util::splitmix::SplitMix64;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const MOUNT: &str = "RAFTSMAN_TEST_QUOTA_MOUNT";

/// Runs the named test again in a process that has the small file system, and returns its path in that process.
fn small_disk(test: &str) -> Option<PathBuf> {
    if let Some(mount) = std::env::var_os(MOUNT) {
        return Some(mount.into());
    }

    let mount = tempfile::tempdir().unwrap();
    let run = format!("exec \"$0\" --exact tests::disk::{test} --nocapture");
    let output = std::process::Command::new("unshare")
        .args(["--mount", "--propagation", "private", "sh", "-ec"])
        .arg(format!("mount -t tmpfs -o size=128m,nr_inodes=2000 none \"${MOUNT}\"; {run}"))
        .arg(std::env::current_exe().unwrap())
        .env(MOUNT, mount.path())
        .output()
        .unwrap();

    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && out.contains("1 passed"), "{out}\n{err}");
    None
}

/// A single master's store, opened as `serve` opens it.
struct Master {
    store: Arc<RaftStore>,
    quota: Arc<QuotaStore>,
    monitor: tokio::task::JoinHandle<()>,
}

impl Master {
    async fn start(mount: &Path) -> Self {
        let ca = CertificateAuthority::generate("c").unwrap();
        let name = "m1".to_owned();
        let domain = "cluster.local".to_owned();
        let profile = HostProfile {
            name,
            roles: vec![Role::Master],
            addresses: vec![],
            kubernetes_service_ip: None,
            domain,
            extra_sans: vec![],
        };
        let host = ca.issue_host(&profile).unwrap();
        let tls = raftsman_pki::Pems { ca: ca.certificate().to_owned(), certificate: host.certificate, key: host.key };

        let member = MemberAddress { id: 1, name: profile.name, address: "127.0.0.1:1".parse().unwrap() };
        let directory = mount.join("store");
        let mut config = StoreConfig::new("c", 1, vec![member], &directory, tls);
        let limits = Limits::detect(&directory, None);
        limits.apply(&mut config);
        Reserve::new(&directory, limits).make_room().await;

        let store = RaftStore::open(config).await.unwrap();
        store.health().wait_for(|health| health.ready).await.unwrap();

        let quota = Arc::new(QuotaStore::new(store.clone(), limits.quota));
        let monitor = Monitor { store: store.clone(), quota: quota.clone(), member: 1, limits, directory };
        Self { store, quota, monitor: tokio::spawn(async move { match monitor.run().await {} }) }
    }

    async fn write(&self, op: Op) -> Result<(), StoreError> {
        self.quota.propose(Txn { ops: vec![op], ..Txn::default() }).await.map(drop)
    }

    /// Retries, as a client would, while the store is catching up with compaction.
    async fn write_with_retry(&self, op: Op) {
        while let Err(error) = self.write(op.clone()).await {
            assert!(matches!(error, StoreError::Full(_) | StoreError::Overloaded(_)), "{error}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn stop(self) {
        self.monitor.abort();
        let _ = self.monitor.await;
        self.store.shutdown().await;
    }
}

fn key(n: u64) -> Key {
    Key::new(&Resource::from("configmaps"), "default", &n.to_string())
}

/// An object of 900 kB that does not compress.
fn put(n: u64) -> Op {
    let mut noise = SplitMix64::new(n);
    let words: Vec<[u8; 8]> = (0..112_500).map(|_| noise.next_u64().to_le_bytes()).collect();
    Op::Put { key: key(n), meta: Arc::default(), body: Body::plain(words.concat()) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_store_on_a_full_disk_starts_again_and_deletes() {
    let Some(mount) = small_disk("a_full_store_on_a_full_disk_starts_again_and_deletes") else { return };
    let master = Master::start(&mount).await;
    for n in 0..18 {
        master.write_with_retry(put(n)).await;
    }
    let error = master.write(put(18)).await.unwrap_err();
    assert!(error.to_string().contains("store quota exceeded"), "{error}");
    master.stop().await;

    let mut ballast = std::fs::File::create(mount.join("ballast")).unwrap();
    while ballast.write_all(&[1; 4096]).is_ok() {}
    let master = Master::start(&mount).await;
    while !master.quota.usage().out_of_disk {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    for n in 0..18 {
        assert!(master.store.read().await.unwrap().get(&key(n)).is_some());
        master.write(Op::Delete { key: key(n) }).await.unwrap();
    }
    let error = master.write(put(0)).await.unwrap_err();
    assert!(error.to_string().contains("nearly full on m1"), "{error}");
    ballast.set_len(0).unwrap();
    master.write_with_retry(put(0)).await;
    master.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_starts_on_a_disk_without_inodes() {
    let Some(mount) = small_disk("a_master_starts_on_a_disk_without_inodes") else { return };
    let master = Master::start(&mount).await;
    master.write_with_retry(put(0)).await;
    master.stop().await;

    let directory = mount.join("store");
    Reserve::new(&directory, Limits::detect(&directory, None)).maintain(0, u64::MAX).unwrap();
    while tempfile::NamedTempFile::new_in(&mount).is_ok_and(|file| file.keep().is_ok()) {}

    let master = Master::start(&mount).await;
    master.write(Op::Delete { key: key(0) }).await.unwrap();
    master.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_store_on_a_small_disk_survives_rewrites() {
    let Some(mount) = small_disk("a_full_store_on_a_small_disk_survives_rewrites") else { return };
    let master = Master::start(&mount).await;
    let objects: Vec<Op> = (0..18).map(put).collect();
    let churn = async {
        // Twice the size of the disk.
        for op in objects.iter().cycle().take(300) {
            master.write_with_retry(op.clone()).await;
        }
    };
    if tokio::time::timeout(Duration::from_secs(600), churn).await.is_err() {
        panic!("writes never resumed: {:?}, {:?}", master.quota.usage(), DiskSpace::from_path(&mount));
    }
    master.stop().await;

    let master = Master::start(&mount).await;
    let view = master.store.read().await.unwrap();
    assert!((0..18).all(|n| view.get(&key(n)).is_some()));
    master.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_goes_on_writing_while_a_pod_keeps_the_disk_full() {
    let Some(mount) = small_disk("a_master_goes_on_writing_while_a_pod_keeps_the_disk_full") else { return };
    let master = Master::start(&mount).await;
    let directory = mount.join("store");
    Reserve::new(&directory, Limits::detect(&directory, None)).maintain(0, u64::MAX).unwrap();

    let mut ballast = std::fs::File::create(mount.join("ballast")).unwrap();
    while ballast.write_all(&[1; 4096]).is_ok() {}
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let pod = std::thread::spawn(move || {
        while stopped.try_recv().is_err() {
            if ballast.write_all(&[1; 4096]).is_err() {
                std::thread::sleep(Duration::from_millis(1));
            }
        }
    });

    // More than the one segment that the log has. These bypass the quota, as the entries of a leader with room do.
    let snapshot = tokio::spawn({
        let store = master.store.clone();
        async move { store.take_snapshot().await }
    });
    for n in 0..7 {
        master.store.propose(Txn { ops: vec![put(n)], ..Txn::default() }).await.unwrap();
    }
    master.write(Op::Delete { key: key(0) }).await.unwrap();

    stop.send(()).unwrap();
    pod.join().unwrap();
    std::fs::remove_file(mount.join("ballast")).unwrap();
    snapshot.await.unwrap().unwrap();
    master.stop().await;

    let master = Master::start(&mount).await;
    let view = master.store.read().await.unwrap();
    assert!((0..7).all(|n| view.get(&key(n)).is_some() == (n > 0)));
    master.stop().await;
}
