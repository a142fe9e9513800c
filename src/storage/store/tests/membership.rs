//! Tests of membership changes under write load.

use crate::harness::{Cluster, committed, create, key, loopback_ip, stable_leader, wait_until};
use raftsman_state::store::{ChangeError, MemberChange, Store, StoreError};
use raftsman_state::{Body, Key, Op, Resource, Txn};
use raftsman_store::RaftStore;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::task::JoinHandle;

fn remove(member: u64) -> MemberChange {
    MemberChange::Remove { member }
}

/// Background writers, one per given store. None of their writes may fail.
struct Load {
    stop: Arc<AtomicBool>,
    writers: Vec<JoinHandle<Vec<String>>>,
}

impl Load {
    fn start(stores: &[Arc<RaftStore>]) -> Self {
        static LOADS: AtomicUsize = AtomicUsize::new(0);
        let load = LOADS.fetch_add(1, Ordering::Relaxed);
        let stop = Arc::new(AtomicBool::new(false));

        let writer = |(index, store): (usize, &Arc<RaftStore>)| {
            let store = store.clone();
            let stop = stop.clone();
            tokio::spawn(async move {
                let mut names = Vec::new();
                while !stop.load(Ordering::Relaxed) {
                    let name = format!("l{load}-w{index}-{}", names.len());
                    let outcome = store.propose(create(&name, "x")).await;
                    assert!(matches!(&outcome, Ok(outcome) if committed(outcome)), "{name}: {outcome:?}");
                    names.push(name);
                }
                names
            })
        };

        Self { writers: stores.iter().enumerate().map(writer).collect(), stop }
    }

    /// Stops the writers, checks that every acknowledged write is present, and returns their number.
    async fn finish(self, store: &RaftStore) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        let mut count = 0;
        for writer in self.writers {
            let names = writer.await.unwrap();
            let view = store.read().await.unwrap();
            count += names.len();
            for name in names {
                assert!(view.get(&key(&name)).is_some(), "{name} was acknowledged and is gone");
            }
        }
        count
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_become_five_three_one_and_three_again_under_load() {
    let mut cluster = Cluster::start(3, |config| config.snapshot_every = 256).await;
    let load = Load::start(&[cluster.store(1), cluster.store(1)]);

    cluster.join(None).await;
    cluster.join(None).await;
    cluster.wait_for_voters(&[1, 2, 3, 4, 5]).await;

    for gone in [2, 3, 4, 5] {
        cluster.change(remove(gone)).await;
        cluster.crash(gone).await;
        let left: Vec<u64> = (1..=5).filter(|id| *id == 1 || *id > gone).collect();
        cluster.wait_for_voters(&left).await;
    }

    cluster.join(None).await;
    cluster.join(None).await;
    cluster.wait_for_voters(&[1, 6, 7]).await;

    let written = load.finish(&cluster.store(7)).await;
    println!("{written} writes");
    assert!(written > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_is_removed_without_a_failed_write() {
    let mut cluster = Cluster::start(3, |_| {}).await;
    for _ in 0..2 {
        let leader = cluster.leader().await;
        let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
        let load = Load::start(&[cluster.store(others[0]), cluster.store(others[1])]);

        cluster.change(remove(leader)).await;
        cluster.wait_for_voters_except(leader, &others).await;
        assert!(load.finish(&cluster.store(others[0])).await > 0);

        // The old leader learns of its removal, reports it and stops serving.
        let mut ended = cluster.store(leader).ended();
        let reason = tokio::time::timeout(Duration::from_secs(20), ended.wait_for(Option::is_some)).await;
        let reason = reason.unwrap().unwrap().clone();
        assert!(matches!(reason, Some(StoreError::Removed(_))), "{reason:?}");

        cluster.crash(leader).await;
        cluster.join(None).await;
        let mut voters = others.clone();
        voters.push(cluster.addresses.len() as u64);
        cluster.wait_for_voters(&voters).await;
    }
}

/// Writes through a member until it rejects a write because it is being removed. Returns the acknowledged names and the
/// rejected one. Panics on any other result.
async fn write_until_rejected(store: Arc<RaftStore>, writer: usize) -> (Vec<String>, String) {
    let mut written = Vec::new();
    loop {
        let name = format!("d{writer}-{}", written.len());
        match store.propose(create(&name, "x")).await {
            Ok(outcome) if committed(&outcome) => written.push(name),
            Err(StoreError::Leaving | StoreError::Removed(_)) => return (written, name),
            other => panic!("{name}: {other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_through_removed_member_have_definite_outcome() {
    let cluster = Cluster::start(3, |_| {}).await;
    let gone = cluster.follower().await;

    let writers: Vec<_> = (0..16).map(|at| tokio::spawn(write_until_rejected(cluster.store(gone), at))).collect();
    wait_until("a writer has committed nothing", || {
        let view = cluster.store(gone).view();
        (0..writers.len()).all(|writer| view.get(&key(&format!("d{writer}-0"))).is_some())
    })
    .await;

    cluster.change(remove(gone)).await;
    let left: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != gone).collect();
    cluster.wait_for_voters_except(gone, &left).await;

    for writer in writers {
        let (written, refused) = tokio::time::timeout(Duration::from_secs(20), writer).await.unwrap().unwrap();
        assert!(!written.is_empty());
        let view = cluster.store(left[0]).read().await.unwrap();
        for name in written {
            assert!(view.get(&key(&name)).is_some(), "{name} was acknowledged and is gone");
        }
        assert!(view.get(&key(&refused)).is_none(), "{refused} was refused and is there");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returning_removed_member_does_not_disrupt_cluster() {
    let mut cluster = Cluster::start(3, stable_leader).await;
    let gone = cluster.follower().await;
    cluster.crash(gone).await;
    cluster.change(remove(gone)).await;
    let left = cluster.ids();
    cluster.wait_for_voters(&left).await;

    let before = *cluster.store(left[0]).leadership().borrow();
    let load = Load::start(&[cluster.store(left[0]), cluster.store(left[1])]);

    // The removed member gets the short election timeout, so that it campaigns early.
    cluster.settings = |_| {};
    cluster.run(gone).await;
    let back = cluster.store(gone);

    let mut ended = back.ended();
    let reason =
        tokio::time::timeout(Duration::from_secs(20), ended.wait_for(Option::is_some)).await.unwrap().unwrap().clone();
    assert!(matches!(reason, Some(StoreError::Removed(_))), "{reason:?}");
    assert!(matches!(back.propose(create("late", "x")).await, Err(StoreError::Removed(_))));

    assert!(load.finish(&cluster.store(left[0])).await > 0);
    let after = *cluster.store(left[0]).leadership().borrow();
    assert_eq!((before.term, before.leader), (after.term, after.leader), "the removed member disrupted the leadership");

    // It is also rejected with an empty disk.
    cluster.crash(gone).await;
    std::fs::remove_dir_all(cluster.directory(gone)).unwrap();
    cluster.run(gone).await;
    let mut ended = cluster.store(gone).ended();
    let reason =
        tokio::time::timeout(Duration::from_secs(20), ended.wait_for(Option::is_some)).await.unwrap().unwrap().clone();
    assert!(matches!(reason, Some(StoreError::Removed(_))), "{reason:?}");

    // Its ID is not reused.
    let added = cluster.join(None).await;
    assert_eq!(added, 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_member_is_replaced_in_one_step() {
    let mut cluster = Cluster::start(3, |_| {}).await;
    let dead = cluster.follower().await;
    cluster.crash(dead).await;
    let left = cluster.ids();
    let load = Load::start(&[cluster.store(left[0]), cluster.store(left[1])]);
    let new = cluster.join(Some(dead)).await;
    let mut voters = left.clone();
    voters.push(new);
    cluster.wait_for_voters(&voters).await;
    assert!(load.finish(&cluster.store(new)).await > 0);
}

/// A learner can be removed at any time, so its responses must not count towards the voters' quorum.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_does_not_respond_for_the_voter_whose_address_it_has() {
    let mut cluster = Cluster::start(3, |_| {}).await;
    let leader = cluster.leader().await;
    let dead = cluster.follower().await;
    cluster.crash(dead).await;
    let other = cluster.follower().await;
    let learner = cluster.join_at_address_of(dead).await;
    cluster.ready(learner).await;
    cluster.crash(other).await;
    let outcome = cluster.store(leader).propose(create("no-quorum", "x")).await;
    assert!(outcome.is_err(), "{outcome:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_change_that_would_lose_quorum() {
    let mut cluster = Cluster::start(3, stable_leader).await;
    let leader = cluster.leader().await;
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    cluster.crash(others[1]).await;

    let refused = cluster.try_change(&remove(others[0])).await;
    assert!(matches!(&refused, Err(ChangeError::Refused(reason)) if reason.contains("quorum")), "{refused:?}");

    let unknown = cluster.try_change(&remove(9)).await;
    assert!(matches!(&unknown, Err(ChangeError::NoSuchMember(_))), "{unknown:?}");

    let follower = cluster.store(others[0]).change_members(remove(others[1])).await;
    assert_eq!(follower, Err(ChangeError::NotLeader { leader: Some(leader) }));

    cluster.change(remove(others[1])).await;
    cluster.wait_for_voters(&[leader.min(others[0]), leader.max(others[0])]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfers_leadership_to_given_member() {
    let cluster = Cluster::start(3, stable_leader).await;
    for _ in 0..3 {
        let follower = cluster.follower().await;
        let changed = cluster.change(MemberChange::Transfer { to: Some(follower) }).await;
        assert_eq!(changed.member, follower);
        assert_eq!(cluster.leader().await, follower);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_moves_to_another_address() {
    let mut cluster = Cluster::start(3, |_| {}).await;
    let mover = cluster.follower().await;
    cluster.crash(mover).await;

    let port = std::net::TcpListener::bind((loopback_ip(), 0)).unwrap();
    let address = port.local_addr().unwrap();
    drop(port);

    let update = |force| MemberChange::Update { member: mover, name: None, address: Some(address.to_string()), force };
    let refused = cluster.try_change(&update(false)).await;
    assert!(matches!(&refused, Err(ChangeError::Refused(reason)) if reason.contains("does not answer")), "{refused:?}");

    cluster.addresses[mover as usize - 1].address = address;
    cluster.run(mover).await;
    cluster.change(update(false)).await;
    let leader = cluster.leader().await;

    // With the third member down, every write needs the moved member at its new address.
    let third = cluster.ids().into_iter().find(|id| *id != leader && *id != mover).unwrap();
    cluster.crash(third).await;
    assert!(committed(&cluster.store(leader).propose(create("there", "x")).await.unwrap()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_name_is_refused_for_the_leader_too_and_leaves_no_record() {
    let cluster = Cluster::start(3, |_| {}).await;
    let rename =
        MemberChange::Update { member: cluster.leader().await, name: Some("typo".into()), address: None, force: false };
    let refused = cluster.try_change(&rename).await;
    assert!(matches!(&refused, Err(ChangeError::Refused(reason)) if reason.contains("does not answer")), "{refused:?}");
    let view = cluster.store(cluster.leader().await).read().await.unwrap();
    let mut records = view.list(&"raftsman.io/members".into(), None);
    assert!(!records.any(|record| String::from_utf8_lossy(&record.json()).contains("typo")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_name_begins_with_kubernetes_is_admitted() {
    let mut cluster = Cluster::start(1, |_| {}).await;
    let host = cluster.add_named_host(2, "kubernetes-2".into());
    let name = host.name;
    let address = host.address.to_string();
    cluster.change(MemberChange::Add { name, address, voter: false, replaces: None, key: "k".into() }).await;
    cluster.run(2).await;
    cluster.ready(2).await;
    assert!(committed(&cluster.store(2).propose(create("forwarded", "x")).await.unwrap()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_member_needs_quorum_of_current_membership() {
    let mut cluster = Cluster::start(3, |_| {}).await;
    cluster.join(None).await;
    cluster.join(None).await;
    cluster.wait_for_voters(&[1, 2, 3, 4, 5]).await;
    cluster.change(MemberChange::Transfer { to: Some(1) }).await;

    cluster.crash(2).await;
    std::fs::remove_dir_all(cluster.directory(2)).unwrap();
    cluster.crash(4).await;
    cluster.crash(5).await;

    // Its configuration still lists three members, but two peers are not enough in a cluster of five.
    cluster.configured_members = 3;
    cluster.run(2).await;
    tokio::time::sleep(Duration::from_millis(700)).await;
    assert_eq!(cluster.store(2).status().last_log, 0, "the wiped member rejoined with too few peers");

    cluster.run(4).await;
    cluster.leader().await;
    assert!(committed(&cluster.store(2).propose(create("back", "x")).await.unwrap()));
    cluster.ready(2).await;

    cluster.crash(1).await;
    cluster.leader().await;
    assert!(committed(&cluster.store(2).propose(create("votes", "x")).await.unwrap()));
}

/// Crashes the leader `delay` after a membership change starts, retries the change, and checks the resulting voters.
async fn crash_leader_during(operation: &str, delay: Duration) {
    let mut cluster = Cluster::start(3, |_| {}).await;
    let leader = cluster.leader().await;
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != leader).collect();

    if operation != "remove" && operation != "demote" {
        // A learner that has caught up.
        let id = cluster.addresses.len() as u64 + 1;
        let host = cluster.add_host(id);
        let name = host.name;
        let address = host.address.to_string();
        let add = MemberChange::Add { name, address, voter: false, replaces: None, key: "k".into() };
        assert_eq!(cluster.change(add).await.member, id);
        cluster.run(id).await;
        cluster.store(id).read().await.unwrap();
    }

    let (change, voters) = match operation {
        "promote" => (MemberChange::Promote { member: 4, force: false }, vec![1, 2, 3, 4]),
        "remove" => (remove(others[0]), vec![leader, others[1]]),
        "replace" => (MemberChange::Replace { member: others[0], with: 4 }, vec![leader, others[1], 4]),
        _ => (MemberChange::Demote { member: others[0] }, vec![leader, others[1]]),
    };

    let store = cluster.store(leader);
    let pending = {
        let change = change.clone();
        tokio::spawn(async move { store.change_members(change).await })
    };
    tokio::time::sleep(delay).await;
    cluster.crash(leader).await;
    let _ = pending.await;

    // Restart the old leader: the remaining members may not form a quorum without it.
    cluster.run(leader).await;
    cluster.change(change).await;

    let mut expected = voters;
    expected.sort_unstable();
    let survivor = cluster.store(others[1]);
    let mut members = survivor.members();
    let done =
        members.wait_for(|members| members.all.iter().filter(|m| m.voter).map(|m| m.id).eq(expected.iter().copied()));
    assert!(
        tokio::time::timeout(Duration::from_secs(30), done).await.is_ok(),
        "{operation} {delay:?}: {:?}",
        survivor.members().borrow()
    );

    assert!(committed(&survivor.propose(create("after", "x")).await.unwrap()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_crash_during_change_leaves_membership_consistent() {
    for operation in ["promote", "demote", "remove", "replace"] {
        for delay in [0, 1, 2, 4, 8] {
            crash_leader_during(operation, Duration::from_millis(delay)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_superseded_certificate_is_refused_unless_its_member_is_still_being_replaced() {
    let mut cluster = Cluster::start(1, |_| {}).await;
    let [first, second, third] = [(2, None), (3, None), (4, Some(3))].map(|(id, replaces)| {
        let host = cluster.add_named_host(id, "twin".into());
        MemberChange::Add {
            name: host.name,
            address: host.address.to_string(),
            voter: false,
            replaces,
            key: format!("k{id}"),
        }
    });
    cluster.change(first).await;
    cluster.change(remove(2)).await;
    cluster.change(second).await;
    cluster.run(3).await;
    cluster.ready(3).await;

    // The harness dates its certificates 1975.
    let key = Key::new(&Resource::from("raftsman.io/revocations"), "", "master.twin");
    let op = Op::Put { key, meta: Arc::default(), body: Body::plain(r#"{"issuedUntil": 1000000000000}"#) };
    cluster.store(1).propose(Txn { ops: vec![op], ..Txn::default() }).await.unwrap();
    assert!(cluster.store(3).read().await.is_err());

    cluster.change(third).await;
    cluster.ready(3).await;
    cluster.store(3).read().await.unwrap();
}
