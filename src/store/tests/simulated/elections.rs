//! Tests of when elections happen, in simulated time.

use super::{form_cluster, leader, put};
use raftsman_store::sim::{self, Crash, World};
use std::time::Duration;

/// Lets a cluster rest, kills its leader, and returns the time until another member leads.
fn failover_after_rest(seed: u64) -> Duration {
    sim::run(seed, async move {
        let world = World::new(seed, 3, |_| {});
        form_cluster(&world).await;
        let first = leader(&world).unwrap();
        let term = first.leadership().term;
        sim::sleep(Duration::from_millis(5_000 + 7 * seed)).await;
        assert_eq!(first.leadership().leading, Some(term), "seed {seed}: an election at rest");
        world.crash(first.member(), Crash::Process);
        let start = sim::elapsed();
        let second = loop {
            if let Some(second) = leader(&world) {
                break second;
            }
            assert!(sim::elapsed() - start < Duration::from_secs(3), "seed {seed}: no leader");
            sim::sleep(Duration::from_millis(1)).await;
        };
        let (failover, term) = (sim::elapsed() - start, second.leadership().term);
        sim::sleep(Duration::from_secs(2)).await;
        assert_eq!(second.leadership().leading, Some(term), "seed {seed}: the new leader did not last");
        second.propose(put("after", "x")).await.unwrap();
        failover
    })
    .unwrap()
}

#[test]
fn followers_at_rest_elect_within_lease_and_election_timeout() {
    let mut failovers: Vec<Duration> = (1..=9).map(failover_after_rest).collect();
    failovers.sort_unstable();
    // 160 ms each. The median, because a split vote takes another round.
    assert!(failovers[4] < Duration::from_millis(320), "{failovers:?}");
}
