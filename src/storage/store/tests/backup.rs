//! Integration tests of backup restore and forced recovery.

use crate::harness::{Cluster, committed, content, create, key, put, wait_until};
use raftsman_backup::{Manifest, Reader, write_view};
use raftsman_state::Op;
use raftsman_state::store::{Store, StoreError};
use raftsman_state::{Outcome, Resource, Txn, View};
use raftsman_store::{RaftStore, Recovery, restore};
use std::time::Duration;

/// The objects that clients can see.
fn objects(view: &View) -> Vec<String> {
    view.tables()
        .filter(|(resource, _)| resource.group() != "raftsman.io")
        .flat_map(|(_, table)| table.list(None, None))
        .map(|object| format!("{object:?} {}", String::from_utf8_lossy(&object.json())))
        .collect()
}

fn backup_bytes(view: &View) -> Vec<u8> {
    write_view(Vec::new(), Manifest::default(), view, &[], None).unwrap().0
}

async fn crash_all(cluster: &mut Cluster) {
    for id in cluster.ids() {
        cluster.crash(id).await;
    }
}

fn wipe(cluster: &Cluster, id: u64) {
    std::fs::remove_dir_all(cluster.directory(id)).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_cluster_has_all_objects_a_higher_revision_and_no_history() {
    let mut cluster = Cluster::start(3, |_| {}).await;
    for n in 0..300 {
        cluster.store(1 + n % 3).propose(put(&format!("k{}", n % 40), &n.to_string())).await.unwrap();
    }
    let delete = Txn { ops: vec![Op::Delete { key: key("k7") }], ..Txn::default() };
    cluster.store(1).propose(delete).await.unwrap();

    let before = cluster.store(2).read().await.unwrap();
    let file = backup_bytes(&before);

    // Clients have seen this write, but it is lost with the cluster.
    cluster.store(1).propose(create("later", "x")).await.unwrap();
    crash_all(&mut cluster).await;

    let error = restore(&cluster.config(1), &mut Reader::open(&file[..], None).unwrap()).await;
    assert!(error.unwrap_err().to_string().contains("holds data already"));

    for id in 1..=3 {
        wipe(&cluster, id);
    }

    let mut broken = file.clone();
    let at = broken.len() - 60;
    broken[at] ^= 1;
    let error = restore(&cluster.config(1), &mut Reader::open(&broken[..], None).unwrap()).await;
    assert!(error.unwrap_err().to_string().contains("damaged"));
    assert!(!cluster.directory(1).exists());
    assert_eq!(std::fs::read_dir(cluster.directory(1).parent().unwrap()).unwrap().count(), 0);

    let restored = restore(&cluster.config(1), &mut Reader::open(&file[..], None).unwrap()).await.unwrap();
    assert_eq!(restored.objects, 39);
    assert!(restored.revision > before.revision() + 1_000_000_000_000 && restored.epoch > before.epoch());

    for id in 1..=3 {
        cluster.run(id).await;
    }
    for id in 1..=3 {
        let view = cluster.store(id).read().await.unwrap();
        assert_eq!(objects(&view), objects(&before), "member {id}");
        assert_eq!((view.revision(), view.epoch()), (restored.revision, restored.epoch));
        for old in [before.revision(), before.revision() + 1, restored.revision - 1] {
            let resource = key("x").resource;
            assert!(view.changes_after(&resource, old).is_err() && view.table_at(&resource, old).is_err());
            assert!(view.changes_after(&Resource::from("never"), old).is_err());
        }
    }

    let Outcome::Committed(revisions) = cluster.store(2).propose(create("new", "x")).await.unwrap() else {
        panic!("not committed");
    };
    assert_eq!(revisions, [restored.revision + 1]);

    // The cluster survives the loss of any member and a full restart. First wait for any member that joined late to
    // catch up.
    for id in 1..=3 {
        cluster.ready(id).await;
    }

    let leader = cluster.leader().await;
    let survivor = cluster.follower().await;
    cluster.crash(leader).await;
    assert!(committed(&cluster.store(survivor).propose(create("newer", "x")).await.unwrap()));

    let content_before = content(&cluster.store(survivor).read().await.unwrap());
    crash_all(&mut cluster).await;
    for id in 1..=3 {
        cluster.run(id).await;
    }
    for id in 1..=3 {
        assert_eq!(content(&cluster.store(id).read().await.unwrap()), content_before, "member {id}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_quorum_stops_although_the_restored_member_does_not_list_it() {
    let mut cluster = Cluster::start(3, |_| {}).await;
    assert!(committed(&cluster.store(1).propose(create("before", "x")).await.unwrap()));
    let file = backup_bytes(&cluster.store(1).read().await.unwrap());
    crash_all(&mut cluster).await;

    wipe(&cluster, 1);
    cluster.configured_members = 1;
    restore(&cluster.config(1), &mut Reader::open(&file[..], None).unwrap()).await.unwrap();
    cluster.run(1).await;
    cluster.ready(1).await;

    cluster.configured_members = 3;
    cluster.run(2).await;
    cluster.run(3).await;
    let ended = [cluster.store(2).ended(), cluster.store(3).ended()];

    wait_until("the stale quorum keeps serving", || ended.iter().any(|ended| ended.borrow().is_some())).await;
    assert!(committed(&cluster.store(1).propose(create("after", "x")).await.unwrap()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_restores_use_ever_higher_revisions() {
    let mut cluster = Cluster::start(1, |_| {}).await;
    for n in 0..20 {
        cluster.store(1).propose(put(&format!("k{n}"), "x")).await.unwrap();
    }

    let file = backup_bytes(&cluster.store(1).read().await.unwrap());
    let mut newest = cluster.store(1).read().await.unwrap();

    for round in 0..3 {
        cluster.crash(1).await;
        wipe(&cluster, 1);
        let restored = restore(&cluster.config(1), &mut Reader::open(&file[..], None).unwrap()).await.unwrap();
        assert!(restored.revision > newest.revision() && restored.epoch > newest.epoch(), "{round}: {restored:?}");

        cluster.run(1).await;
        for n in 0..20 {
            cluster.store(1).propose(create(&format!("new{n}"), "x")).await.unwrap();
        }
        newest = cluster.store(1).read().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_is_recovered_only_when_its_single_voter_is_gone() {
    let mut cluster = Cluster::start(1, |_| {}).await;

    let host = cluster.add_host(2);
    let name = host.name;
    let address = host.address.to_string();
    let add = raftsman_state::store::MemberChange::Add { name, address, voter: false, replaces: None, key: "k".into() };
    cluster.change(add).await;
    cluster.run(2).await;
    cluster.ready(2).await;

    cluster.crash(2).await;
    let error = Recovery::plan(&cluster.config(2)).await.err().expect("it would form a second cluster");
    assert!(error.to_string().contains("start this master instead"), "{error}");

    cluster.crash(1).await;
    Recovery::plan(&cluster.config(2)).await.unwrap().close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_lists_a_learner_at_a_lost_voters_address_but_counts_no_vote() {
    let mut cluster = Cluster::start(3, |_| {}).await;
    cluster.crash(1).await;
    cluster.leader().await;
    let learner = cluster.join_at_address_of(1).await;
    cluster.ready(learner).await;
    cluster.crash(2).await;
    cluster.crash(3).await;
    let recovery = Recovery::plan(&cluster.config(3)).await.unwrap();
    assert_eq!(recovery.summary().reachable.len(), 1, "the learner must be stopped first");
    recovery.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_is_refused_if_a_learner_at_a_voters_address_knows_newer_voters() {
    let mut cluster = Cluster::start(3, |_| {}).await;

    cluster.crash(3).await;
    cluster.leader().await;
    cluster.join(None).await;
    cluster.join(None).await;
    cluster.wait_for_voters(&[1, 2, 3, 4, 5]).await;

    cluster.crash(1).await;
    cluster.leader().await;
    let learner = cluster.join_at_address_of(1).await;
    cluster.ready(learner).await;

    cluster.crash(2).await;
    let error = Recovery::plan(&cluster.config(3)).await.err().expect("member 3 is out of date");
    assert!(error.to_string().contains("start this master instead"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivor_recovers_and_other_members_rejoin() {
    let mut cluster = Cluster::start(3, |_| {}).await;
    for n in 0..200 {
        cluster.store(1 + n % 3).propose(put(&format!("k{}", n % 40), &n.to_string())).await.unwrap();
    }
    let before = cluster.store(1).read().await.unwrap();
    let in_use = Recovery::plan(&cluster.config(1)).await.err().unwrap();
    assert!(in_use.to_string().contains("in use"), "{in_use}");
    cluster.crash(1).await;
    let unnecessary = Recovery::plan(&cluster.config(1)).await.err().unwrap();
    assert!(unnecessary.to_string().contains("start this master instead"), "{unnecessary}");
    crash_all(&mut cluster).await;
    wipe(&cluster, 2);
    let old = cluster.directory(3).with_file_name("old");
    std::fs::rename(cluster.directory(3), &old).unwrap();

    let recovery = Recovery::plan(&cluster.config(1)).await.unwrap();
    let plan = recovery.summary().clone();
    let lost_voters: Vec<u64> = plan.lost_voters.iter().map(|voter| voter.id).collect();
    assert_eq!((plan.member, lost_voters, plan.reachable.len()), (1, vec![2, 3], 0));
    assert_eq!(plan.revision, before.revision());
    assert!(plan.next_revision > before.revision() + 1_000_000_000_000 && plan.next_epoch > before.epoch());
    recovery.close().await.unwrap();
    // Planning changes nothing: the member is still one of three voters.
    cluster.run(1).await;
    let alone = cluster.store(1).read().await.err().unwrap();
    assert!(matches!(alone, StoreError::NoLeader(_)), "{alone}");
    cluster.crash(1).await;

    let done = Recovery::plan(&cluster.config(1)).await.unwrap().execute().await.unwrap();
    assert!(done.next_revision > plan.next_revision && done.next_epoch > plan.next_epoch);
    cluster.run(1).await;
    let view = cluster.store(1).read().await.unwrap();
    assert_eq!(objects(&view), objects(&before));
    assert_eq!((view.revision(), view.epoch()), (done.next_revision, done.next_epoch));
    assert!(view.changes_after(&key("x").resource, before.revision()).is_err());
    assert!(committed(&cluster.store(1).propose(create("after", "x")).await.unwrap()));

    // A member with the old data stops, and does not disrupt the cluster.
    let term = cluster.store(1).status().term;
    std::fs::rename(&old, cluster.directory(3)).unwrap();
    cluster.run(3).await;
    let mut ended = cluster.store(3).ended();
    tokio::time::timeout(Duration::from_secs(30), ended.wait_for(Option::is_some)).await.unwrap().unwrap();
    assert!(cluster.store(3).read().await.is_err());
    assert!(committed(&cluster.store(1).propose(create("undisturbed", "x")).await.unwrap()));
    assert_eq!(cluster.store(1).status().term, term);
    cluster.crash(3).await;

    // With empty disks the other members rejoin.
    wipe(&cluster, 3);
    let expected = content(&cluster.store(1).read().await.unwrap());
    for id in [2, 3] {
        cluster.run(id).await;
        let read = tokio::time::timeout(Duration::from_secs(20), async {
            loop {
                if let Ok(view) = cluster.store(id).read().await {
                    break view;
                }
            }
        });
        assert_eq!(content(&read.await.unwrap()), expected, "member {id}");
    }
    // They become voters, so the survivor is no longer needed.
    let voting = async {
        while !cluster.store(1).status().members.iter().all(|member| member.voter) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), voting).await.expect("three voters");
    cluster.crash(1).await;
    assert!(committed(&cluster.store(2).propose(create("without the survivor", "x")).await.unwrap()));
}

/// Like a mount point, a symbolic link cannot be replaced by renaming a directory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_is_restored_into_a_directory_that_cannot_be_replaced() {
    let mut cluster = Cluster::start(1, |_| {}).await;
    cluster.store(1).propose(put("kept", "x")).await.unwrap();
    let file = backup_bytes(&cluster.store(1).read().await.unwrap());
    crash_all(&mut cluster).await;
    wipe(&cluster, 1);
    let disk = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(disk.path(), cluster.directory(1)).unwrap();
    for left in ["lost+found", "restoring"] {
        std::fs::create_dir(disk.path().join(left)).unwrap();
    }
    let error = RaftStore::open(cluster.config(1)).await.map(drop).unwrap_err();
    assert!(error.to_string().contains("was interrupted"), "{error}");

    restore(&cluster.config(1), &mut Reader::open(&file[..], None).unwrap()).await.unwrap();
    cluster.run(1).await;
    cluster.ready(1).await;
    assert!(cluster.store(1).read().await.unwrap().get(&key("kept")).is_some());
    crash_all(&mut cluster).await;
}
