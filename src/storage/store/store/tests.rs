//! Tests of a complete member with the real state database and a log whose writes or syncs fail.

use super::critical_tasks::CriticalTasks;
use crate::config::{MemberAddress, StoreConfig};
use crate::environment::Environment;
use crate::files::faulty::{Fault, FaultyFiles, Loss};
use crate::files::{Files, RealTree, Tree};
use crate::store::RaftStore;
use raftsman_pki::Pems;
use raftsman_state::store::{ChangeError, MemberChange, Store, StoreError};
use raftsman_state::{Body, Key, Meta, Op, Outcome, Resource, Txn};
use raftsman_util::splitmix::SplitMix64;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// A real directory, except for the log in it.
struct FaultyLogTree {
    tree: RealTree,
    log: FaultyFiles,
}

impl Tree for FaultyLogTree {
    fn display_path(&self) -> String {
        self.tree.display_path()
    }

    fn directory(&self, name: &str) -> io::Result<Arc<dyn Files>> {
        if name == "log" { Ok(Arc::new(self.log.clone())) } else { self.tree.directory(name) }
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        self.tree.exists(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.tree.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.tree.remove(name)
    }

    fn link(&self, file: &str, from: &str, to: &str) -> io::Result<()> {
        self.tree.link(file, from, to)
    }

    fn total_bytes(&self, name: &str) -> io::Result<u64> {
        // The in-memory log takes no space.
        self.tree.total_bytes(name)
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        self.tree.sync(name)
    }
}

fn tls() -> Pems {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = params.self_signed(&key).unwrap().pem();
    let issuer = Issuer::new(params, key);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = CertificateParams::new(vec!["m1".to_owned()]).unwrap().signed_by(&key, &issuer).unwrap().pem();
    Pems { ca, certificate, key: key.serialize_pem() }
}

async fn open(directory: &Path, log: &FaultyFiles) -> Arc<RaftStore> {
    let member = MemberAddress { id: 1, name: "m1".into(), address: "127.0.0.1:1".parse().unwrap() };
    let config = StoreConfig::new("faults", 1, vec![member], directory, tls());
    let mut environment = Environment::real(&config).unwrap();
    environment.tree = Arc::new(FaultyLogTree { tree: RealTree::open(directory).unwrap(), log: log.clone() });
    // The files are in memory.
    environment.segment_bytes = 256 << 10;
    RaftStore::open_in(config, environment).await.unwrap()
}

fn key(n: usize) -> Key {
    Key::new(&Resource::from("configmaps"), "default", &format!("k{n}"))
}

async fn write(store: &RaftStore, n: usize) -> Result<(), StoreError> {
    let op = Op::Put { key: key(n), meta: Arc::new(Meta::default()), body: Body::plain("x".repeat(500)) };
    match store.propose(Txn { ops: vec![op], ..Txn::default() }).await? {
        Outcome::Committed(_) => Ok(()),
        other => panic!("{other:?}"),
    }
}

async fn crash(store: Arc<RaftStore>) {
    tokio::task::spawn_blocking(move || store.crash()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_write_error_stops_member_and_loses_no_acknowledged_write() {
    for (after, loss) in (1..=6).zip([Loss::All, Loss::Torn, Loss::Nothing].into_iter().cycle()) {
        let directory = tempfile::tempdir().unwrap();
        let log = FaultyFiles::default();
        let store = open(directory.path(), &log).await;

        let mut acknowledged = 0;
        while acknowledged < 30 {
            write(&store, acknowledged).await.unwrap();
            acknowledged += 1;
        }

        log.fail(after, Fault::Error);
        while acknowledged < 1_000 && write(&store, acknowledged).await.is_ok() {
            acknowledged += 1;
        }

        let mut ended = store.ended();
        let reason = tokio::time::timeout(Duration::from_secs(10), ended.wait_for(Option::is_some)).await;
        let reason = reason.expect("the member did not stop").unwrap().clone();
        assert!(matches!(reason, Some(StoreError::Storage(_))), "{reason:?}");

        let health = store.health().borrow().clone();
        assert!(!health.ready && !health.reason.is_empty(), "{health:?}");
        assert!(matches!(store.read().await, Err(StoreError::Storage(_))));
        assert!(matches!(write(&store, acknowledged).await, Err(StoreError::Storage(_))));
        crash(store).await;

        let log = log.after_crash(loss, &mut SplitMix64::new(after));
        let store = open(directory.path(), &log).await;
        let view = store.read().await.unwrap();
        for n in 0..acknowledged {
            assert!(view.get(&key(n)).is_some(), "operation {after}, {loss:?}: k{n} was acknowledged and is gone");
        }
        crash(store).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exiting_task_stops_member() {
    for panics in [true, false] {
        let directory = tempfile::tempdir().unwrap();
        let store = open(directory.path(), &FaultyFiles::default()).await;
        write(&store, 0).await.unwrap();

        let tasks = CriticalTasks { runner: &store.runner, core: &store.core };
        tasks.spawn("this part", async move { assert!(!panics, "on purpose") });

        let mut ended = store.ended();
        let reason = tokio::time::timeout(Duration::from_secs(10), ended.wait_for(Option::is_some)).await;
        let reason = reason.expect("the member did not stop").unwrap().clone();
        assert!(
            matches!(&reason, Some(StoreError::Storage(why)) if why.to_string().starts_with("this part ended")),
            "{reason:?}"
        );
        crash(store).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_change_wakes_membership_reconciler() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path(), &FaultyFiles::default()).await;
    write(&store, 0).await.unwrap();
    let mut states = store.core.raft_state.subscribe();
    states.borrow_and_update();
    let result = store.change_members(MemberChange::Remove { member: 9 }).await;
    assert!(matches!(result, Err(ChangeError::NoSuchMember(_))), "{result:?}");
    assert!(states.has_changed().unwrap());
    crash(store).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_read_waits_for_an_entry_that_is_committed_but_not_applied() {
    use futures::FutureExt;

    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path(), &FaultyFiles::default()).await;
    let core = store.core.clone();

    // Only a lease read completes at its first poll.
    let lease_held = async {
        while core.read().now_or_never().is_none() {
            write(&store, 0).await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(30), lease_held).await.unwrap();

    // Raft sends a commit to followers before it applies the entry.
    let next_index = core.published.applied.index().unwrap() + 1;
    let committed = openraft::LogId::new_term_index(store.view().term(), next_index);
    core.peer_handler.record_sent_commit(Some(committed));

    let mut read = Box::pin(core.read());
    assert!((&mut read).now_or_never().is_none(), "a follower may already show the entry");

    write(&store, 1).await.unwrap();
    read.await.unwrap();
    crash(store).await;
}
