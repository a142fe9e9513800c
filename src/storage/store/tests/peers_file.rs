//! Tests of members that lose their disk after the membership has diverged from their configuration.

use crate::harness::{Cluster, committed, create, key};
use raftsman_state::store::{MemberChange, Store};
use raftsman_store::{PeersFile, StoreConfig};
use std::time::Duration;

/// Puts the peers file beside the data directory, like a host's keys.
fn with_peers_file(config: &mut StoreConfig) {
    config.peers_file = Some(PeersFile::open(&config.data_dir.with_extension("pki")).unwrap());
}

/// Waits until the peers file of member `id` lists exactly `members`.
async fn wait_for_peers_file(cluster: &Cluster, id: u64, members: &[u64]) {
    let file = cluster.directory(id).with_extension("pki").join("masters.json");
    let read = async || -> Vec<u64> {
        let saved: serde_json::Value =
            serde_json::from_slice(&std::fs::read(&file).unwrap_or_default()).unwrap_or_default();
        saved["masters"].as_array().into_iter().flatten().filter_map(|master| master["id"].as_u64()).collect()
    };

    for _ in 0..3_000 {
        if read().await == members {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    panic!("the peers file of member {id} lists {:?}", read().await);
}

/// Deletes a member's data and restarts it with its original configuration.
async fn wipe_and_restart(cluster: &mut Cluster, id: u64, configured: usize) {
    cluster.crash(id).await;
    std::fs::remove_dir_all(cluster.directory(id)).unwrap();
    cluster.configured_members = configured;
    cluster.run(id).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_founder_rejoins_instead_of_forming_second_cluster() {
    let mut cluster = Cluster::start(1, with_peers_file).await;
    cluster.join(None).await;
    cluster.join(None).await;
    cluster.wait_for_voters(&[1, 2, 3]).await;

    assert!(committed(&cluster.store(1).propose(create("before", "x")).await.unwrap()));
    wait_for_peers_file(&cluster, 1, &[1, 2, 3]).await;

    // After the transfer the third member's promotion is complete, so the remaining two are a majority.
    cluster.change(MemberChange::Transfer { to: Some(2) }).await;
    wipe_and_restart(&mut cluster, 1, 1).await;

    cluster.ready(1).await;
    assert!(cluster.store(1).read().await.unwrap().get(&key("before")).is_some());
    cluster.wait_for_voters(&[1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_last_founder_finds_replacement_members() {
    let mut cluster = Cluster::start(3, with_peers_file).await;
    for old in [2, 3] {
        cluster.join(Some(old)).await;
        let mut members = cluster.store(1).members();
        let gone = members.wait_for(|members| members.get(old).is_none());
        tokio::time::timeout(Duration::from_secs(30), gone).await.unwrap().unwrap();
        cluster.crash(old).await;
    }
    cluster.wait_for_voters(&[1, 4, 5]).await;

    assert!(committed(&cluster.store(4).propose(create("before", "x")).await.unwrap()));
    wait_for_peers_file(&cluster, 1, &[1, 4, 5]).await;

    cluster.change(MemberChange::Transfer { to: Some(4) }).await;
    wipe_and_restart(&mut cluster, 1, 3).await;

    cluster.ready(1).await;
    assert!(cluster.store(1).read().await.unwrap().get(&key("before")).is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn founder_of_a_second_cluster_stops_serving_when_the_first_one_calls() {
    let mut cluster = Cluster::start(1, |_| {}).await;
    cluster.join(None).await;
    cluster.join(None).await;
    cluster.wait_for_voters(&[1, 2, 3]).await;
    cluster.change(MemberChange::Transfer { to: Some(2) }).await;
    assert!(committed(&cluster.store(2).propose(create("first", "x")).await.unwrap()));
    let lineage = |cluster: &Cluster| std::fs::read(cluster.directory(1).join("lineage/lineage")).unwrap();
    let first = lineage(&cluster);

    cluster.crash(2).await;
    cluster.crash(3).await;
    // Without a peers file, the member assumes that it is the whole cluster.
    wipe_and_restart(&mut cluster, 1, 1).await;
    cluster.ready(1).await;
    assert_ne!(lineage(&cluster), first);
    assert!(committed(&cluster.store(1).propose(create("second", "x")).await.unwrap()));

    cluster.configured_members = 3;
    cluster.run(2).await;
    cluster.run(3).await;
    let mut ended = cluster.store(1).ended();
    tokio::time::timeout(Duration::from_secs(30), ended.wait_for(Option::is_some)).await.unwrap().unwrap();
    assert!(cluster.store(1).propose(create("third", "x")).await.is_err());

    cluster.ready(2).await;
    for n in 0..20 {
        assert!(committed(&cluster.store(2).propose(create(&format!("k{n}"), "x")).await.unwrap()));
    }
    for id in [2, 3] {
        let view = cluster.store(id).read().await.unwrap();
        assert!(view.get(&key("first")).is_some() && view.get(&key("second")).is_none(), "{id}");
    }

    cluster.crash(1).await;
    cluster.run(1).await;
    let mut health = cluster.store(1).health();
    let explained = health.wait_for(|health| !health.ready && health.reason.starts_with("this master holds a second"));
    tokio::time::timeout(Duration::from_secs(30), explained).await.unwrap().unwrap();
}
