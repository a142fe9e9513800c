//! Tests of a three-member cluster over loopback with mutual TLS.

use crate::harness::{Cluster, committed, content, create, key, put, stable_leader, wait_until};
use raftsman_state::Outcome;
use raftsman_state::store::{Store, StoreError};
use raftsman_store::{MASTERS, Profile, StoreConfig};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_through_any_member_are_read_on_all() {
    let cluster = Cluster::start(3, |_| {}).await;
    for id in cluster.ids() {
        let name = format!("through-{id}");
        let outcome = cluster.store(id).propose(create(&name, "x")).await.unwrap();
        assert!(committed(&outcome), "{outcome:?}");

        // The write is visible at once in the proposer's view, and to a linearizable read on every member.
        assert!(cluster.store(id).view().get(&key(&name)).is_some());
        for other in cluster.ids() {
            assert!(cluster.store(other).read().await.unwrap().get(&key(&name)).is_some());
        }

        let again = cluster.store(id).propose(create(&name, "x")).await.unwrap();
        assert!(matches!(again, Outcome::Failed { compare: 0, .. }), "{again:?}");
    }

    for id in cluster.ids() {
        cluster.ready(id).await;
        assert_eq!(cluster.store(id).status().members.len(), 3);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_member_serves_and_restarts() {
    let mut cluster = Cluster::start(1, |_| {}).await;
    for n in 0..50 {
        cluster.store(1).propose(put(&format!("k{}", n % 7), &n.to_string())).await.unwrap();
    }
    let before = content(&cluster.store(1).read().await.unwrap());
    cluster.crash(1).await;
    cluster.run(1).await;
    cluster.leader().await;
    assert_eq!(content(&cluster.store(1).read().await.unwrap()), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_member_serves_no_stale_reads() {
    let mut cluster = Cluster::start(3, |_| {}).await;
    let restarted = cluster.follower().await;
    cluster.crash(restarted).await;
    let survivor = cluster.ids()[0];
    assert!(committed(&cluster.store(survivor).propose(create("meanwhile", "x")).await.unwrap()));
    cluster.run(restarted).await;
    let store = cluster.store(restarted);
    assert!(store.recent().await.unwrap().get(&key("meanwhile")).is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_leader_crash() {
    let mut cluster = Cluster::start(3, |_| {}).await;
    for round in 0..3 {
        for n in 0..20 {
            let outcome = cluster.store(cluster.ids()[0]).propose(create(&format!("r{round}-{n}"), "x")).await.unwrap();
            assert!(committed(&outcome));
        }

        let leader = cluster.leader().await;
        let survivor = cluster.follower().await;
        let store = cluster.store(survivor);
        cluster.crash(leader).await;

        let crashed = Instant::now();
        assert!(committed(&store.propose(create(&format!("after-{round}"), "x")).await.unwrap()));
        println!("from leader crash to the next acknowledged write: {:?}", crashed.elapsed());

        let view = store.read().await.unwrap();
        for n in 0..20 {
            assert!(view.get(&key(&format!("r{round}-{n}"))).is_some());
        }

        cluster.run(leader).await;
        cluster.leader().await;
        assert_eq!(content(&cluster.store(leader).read().await.unwrap()), content(&store.read().await.unwrap()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarded_write_applies_once_despite_leader_crash() {
    let mut cluster = Cluster::start(3, |_| {}).await;
    let stop = Arc::new(AtomicBool::new(false));
    let leader = cluster.leader().await;

    let mut writers = Vec::new();
    for writer in 0..8 {
        let survivors: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
        let store = cluster.store(survivors[writer % 2]);
        let stop = stop.clone();
        writers.push(tokio::spawn(async move {
            let mut names = Vec::new();
            for n in 0.. {
                let name = format!("w{writer}-{n}");
                // The name is unique, so applying a duplicate would fail the compare.
                let outcome = store.propose(create(&name, "x")).await.unwrap();
                assert!(committed(&outcome), "{name}: {outcome:?}");
                names.push(name);
                if stop.load(Ordering::Relaxed) {
                    break;
                }
            }
            names
        }));
    }

    tokio::time::sleep(Duration::from_millis(300)).await;
    cluster.crash(leader).await;
    let next = cluster.leader().await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    stop.store(true, Ordering::Relaxed);

    let mut total = 0;
    let mut names = Vec::new();
    for writer in writers {
        names.extend(writer.await.unwrap());
    }

    let view = cluster.store(next).read().await.unwrap();
    for name in &names {
        total += 1;
        assert!(view.get(&key(name)).is_some(), "{name} was acknowledged and is gone");
    }

    // One revision each: nothing was applied twice.
    assert_eq!(view.revision(), total);
    println!("{total} writes around the leader crash");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_member_recovers_from_snapshot() {
    let mut cluster = Cluster::start(3, |config| config.snapshot_every = 64).await;
    for n in 0..400 {
        cluster.store(1).propose(put(&format!("k{}", n % 50), &n.to_string())).await.unwrap();
    }

    let wiped = cluster.follower().await;
    cluster.crash(wiped).await;
    std::fs::remove_dir_all(cluster.directory(wiped)).unwrap();
    for n in 0..200 {
        let id = cluster.ids()[0];
        cluster.store(id).propose(put(&format!("k{}", n % 50), &n.to_string())).await.unwrap();
    }

    cluster.run(wiped).await;
    let leader = cluster.leader().await;
    let expected = content(&cluster.store(leader).read().await.unwrap());
    assert_eq!(content(&cluster.store(wiped).read().await.unwrap()), expected);

    // The wiped member votes again: it and the third member form a quorum without the old leader.
    cluster.ready(wiped).await;
    let started = Instant::now();
    cluster.crash(leader).await;
    let outcome = cluster.store(wiped).propose(create("after", "x")).await.unwrap();
    assert!(committed(&outcome));
    println!("committed with the wiped member's vote after {:?}", started.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_members_restart_with_state_and_history() {
    let mut cluster = Cluster::start(3, |config| config.snapshot_every = 64).await;
    for n in 0..300 {
        cluster.store(1 + n % 3).propose(put(&format!("k{}", n % 9), &n.to_string())).await.unwrap();
    }
    let before = content(&cluster.store(1).read().await.unwrap());

    for id in cluster.ids() {
        cluster.crash(id).await;
    }
    for id in 1..=3 {
        cluster.run(id).await;
    }

    cluster.leader().await;
    for id in 1..=3 {
        assert_eq!(content(&cluster.store(id).read().await.unwrap()), before);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_transfers_leadership() {
    // With the WAN profile, an election takes longer than a shutdown.
    let cluster = Cluster::start(3, |config| config.profile = Profile::Wan).await;
    let leader = cluster.leader().await;
    let survivor = cluster.follower().await;
    let store = cluster.store(leader);

    let started = Instant::now();
    store.shutdown().await;

    let known_leaders = || -> Vec<_> {
        let others = cluster.ids().into_iter().filter(|id| *id != leader);
        others.map(|id| cluster.store(id).leadership().borrow().leader).collect()
    };
    let transferred = || known_leaders().iter().flatten().any(|next| *next != leader);

    // The followers may learn of the transfer slightly later. An election would start only after twice this time.
    let stopped = Instant::now();
    while !transferred() && stopped.elapsed() < Duration::from_millis(300) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(transferred(), "{:?} lead after {leader}", known_leaders());

    assert!(committed(&cluster.store(survivor).propose(create("after", "x")).await.unwrap()));
    println!("shut down and written elsewhere after {:?}", started.elapsed());

    assert!(matches!(store.propose(create("late", "x")).await, Err(StoreError::Closed)));
    assert!(!store.health().borrow().ready);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_and_writes_fail_without_quorum() {
    // Lease reads would still succeed, correctly, until the lease expires.
    let mut cluster = Cluster::start(3, |config| config.lease_reads = false).await;
    let ids = cluster.ids();
    cluster.crash(ids[1]).await;
    cluster.crash(ids[2]).await;

    let store = cluster.store(ids[0]);
    let read = store.read().await;
    assert!(matches!(read, Err(StoreError::NoLeader(_))), "{read:?}", read = read.map(|v| v.revision()));

    let write = store.propose(create("lost", "x")).await;
    assert!(matches!(write, Err(StoreError::Unknown { .. } | StoreError::NoLeader(_))), "{write:?}");

    assert!(!store.health().borrow().ready);
    assert!(matches!(store.at_least(1 << 40, Duration::from_millis(10)).await, Err(StoreError::Behind { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_peers_of_another_cluster_or_role() {
    let cluster = Cluster::start(3, stable_leader).await;
    let term = cluster.store(1).status().term;

    for (id, organisation) in [("other", MASTERS), ("test", "raftsman:nodes")] {
        let outsider = cluster.open_outsider(id, organisation).await;
        // Its discovery request is rejected, so it neither joins nor forms a cluster.
        tokio::time::sleep(Duration::from_millis(500)).await;
        let status = outsider.status();
        assert_eq!((status.term, status.leader, status.last_log), (0, None, 0), "{id} {organisation}");

        tokio::task::spawn_blocking(move || outsider.crash()).await.unwrap();
        std::fs::remove_dir_all(cluster.directory(1).with_file_name("foreign")).unwrap();
    }

    assert_eq!(cluster.store(1).status().term, term);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn burst_of_large_writes_is_shed_without_leader_change() {
    let cluster = Cluster::start(3, |config| {
        config.max_proposal_bytes = 8 << 20;
        // Three members share two threads, so a busy machine would cause elections even without the burst.
        config.profile = Profile::Wan;
    })
    .await;
    let leader = cluster.leader().await;
    let term = cluster.store(leader).status().term;

    let text = "x".repeat(3 << 19);
    let mut written = 0;
    let mut rejected = 0;
    for _ in 0..4 {
        let mut burst = tokio::task::JoinSet::new();
        for writer in 0..24 {
            let store = cluster.store(1 + writer % 3);
            let txn = put(&format!("k{writer}"), &text);
            burst.spawn(async move { store.propose(txn).await });
        }

        while let Some(outcome) = burst.join_next().await {
            match outcome.unwrap() {
                Ok(outcome) => {
                    assert!(committed(&outcome), "{outcome:?}");
                    written += 1;
                }
                Err(StoreError::Overloaded(_)) => rejected += 1,
                Err(error) => panic!("{error}"),
            }
        }
    }

    // Each member admits five of its eight writes at once; the leader admits five of the ten forwarded ones.
    assert!(written >= 20 && rejected > 0, "{written} written, {rejected} refused");
    assert_eq!(cluster.store(leader).status().term, term, "the leader changed");

    // All queues drain, and the metrics count the rejections.
    let mut counted = 0;
    for id in 1..=3 {
        let value = |name: &str| {
            let metrics = cluster.store(id).metrics();
            let line = metrics.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_else(|| panic!("{name}"));
            line.trim().parse::<u64>().unwrap()
        };

        for queue in ["proposals", "forwarded"] {
            let bytes = format!("raftsman_store_queue_bytes{{queue=\"{queue}\"}}");
            // The member may be compacting history: that is a proposal, too.
            wait_until(&format!("queue {queue} of member {id} is not empty"), || value(&bytes) == 0).await;
        }
        for queue in ["proposals", "forwarded"] {
            counted += value(&format!("raftsman_store_requests_refused_total{{queue=\"{queue}\"}}"));
        }

        assert!(value("raftsman_store_proposal_duration_seconds_count") > 0);
        assert!(value("raftsman_raft_entries_applied_total") >= 20);
    }

    assert!(counted >= rejected, "{counted} counted, {rejected} seen");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_are_linearizable_with_and_without_leases() {
    for leases in [true, false] {
        // WAN leases are long enough not to expire on a busy machine.
        let settings: fn(&mut StoreConfig) =
            if leases { |config| config.profile = Profile::Wan } else { |config| config.lease_reads = false };
        let cluster = Cluster::start(3, settings).await;
        let leader = cluster.leader().await;

        for n in 0..60u64 {
            let writer = 1 + n % 3;
            let reader = 1 + (n / 3) % 3;
            let name = format!("k{n}");
            assert!(committed(&cluster.store(writer).propose(create(&name, "x")).await.unwrap()));
            let view = cluster.store(reader).read().await.unwrap();
            assert!(view.get(&key(&name)).is_some(), "{name} by {writer} is not seen by {reader}, leases: {leases}");
        }

        // With lease reads, the leader runs read rounds only right after its election.
        let metrics = cluster.store(leader).metrics();
        let rounds = metrics.lines().find_map(|line| line.strip_prefix("raftsman_store_read_rounds_total "));
        let rounds: u64 = rounds.unwrap().parse().unwrap();
        assert_eq!(leases, rounds < 20, "{rounds} rounds, leases: {leases}");
    }
}
