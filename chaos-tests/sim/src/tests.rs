//! Tests the clock assumption of lease reads: if it is violated, reads are stale and the checker detects it.

#![allow(clippy::unwrap_used)]

use crate::clients::key;
use crate::invariants::{Action, MaybeKnown, Observation, Operation, violations};
use crate::recorder::{Recorder, Recording, value};
use raftsman_state::{Body, Meta, Op, Outcome, Txn};
use raftsman_store::sim::{self, Client, ClockSkew, World};
use std::sync::Arc;
use std::time::Duration;

async fn write(client: &Client, recorder: &Recorder) -> bool {
    let invoked = sim::elapsed();
    let value = recorder.next_value();
    let op = Op::Put { key: key(0), meta: Arc::new(Meta::default()), body: Body::plain(value.to_string()) };
    let proposal = client.propose(Txn { ops: vec![op], ..Txn::default() });
    let Some(Ok(Outcome::Committed(revisions))) = sim::timeout(Duration::from_secs(2), proposal).await else {
        return false;
    };
    let action = Action::Put { value, revision: MaybeKnown::Known(revisions[0]) };
    record_operation(client, recorder, invoked, action);
    true
}

async fn read(client: &Client, recorder: &Recorder) {
    let invoked = sim::elapsed();
    if let Some(Ok(view)) = sim::timeout(Duration::from_millis(1), client.read()).await {
        record_operation(
            client,
            recorder,
            invoked,
            Action::Read { found: view.get(&key(0)).map(|object| value(object)) },
        );
    }
}

fn record_operation(client: &Client, recorder: &Recorder, invoked: Duration, action: Action) {
    let member = client.member();
    let returned = Some(sim::elapsed());
    recorder.record(Observation::Operation(Operation {
        client: 0,
        member,
        key: key(0).to_string(),
        invoked,
        returned,
        action,
    }));
}

/// Partitions the leader and keeps reading from it while the others elect a new one. The leader's clock and the others'
/// run at the given speeds, with or without lease reads. Returns the violated invariants and the number of reads that
/// the old leader served.
fn run_partitioned_leader(seed: u64, leader_speed: u64, others_speed: u64, leases: bool) -> (Vec<String>, usize) {
    let recorder = Recorder::default();
    let results = recorder.clone();

    sim::run(seed, async move {
        let world = Arc::new(World::new(seed, 3, move |config| config.lease_reads = leases));
        for id in world.machines() {
            world.start(id).await.unwrap();
        }

        let leads = |id: &u64| world.client(*id).filter(|client| client.leadership().leading.is_some());
        let old = loop {
            match world.machines().iter().find_map(leads) {
                Some(client) => break client,
                None => sim::sleep(Duration::from_millis(10)).await,
            }
        };
        while !write(&old, &recorder).await {}

        for id in world.machines() {
            let speed_ppm = if id == old.member() { leader_speed } else { others_speed };
            world.set_clock(id, ClockSkew { forward: Duration::ZERO, speed_ppm });
        }
        // Wait until timers run at the new speeds.
        sim::sleep(Duration::from_secs(1)).await;

        let others: Vec<u64> = world.machines().into_iter().filter(|id| *id != old.member()).collect();
        for other in &others {
            world.partition(old.member(), *other);
            world.partition(*other, old.member());
        }

        let cut = sim::elapsed();
        while sim::elapsed() - cut < Duration::from_secs(1) {
            if let Some(new) = others.iter().find_map(leads) {
                write(&new, &recorder).await;
            }
            read(&old, &recorder).await;
            sim::sleep(Duration::from_millis(2)).await;
        }
    })
    .unwrap();

    let Recording { events, failures, .. } = results.take();
    assert_eq!(failures, Vec::<String>::new());

    let reads = events.iter().filter(|event| {
        matches!(&event.observation, Observation::Operation(Operation { action: Action::Read { .. }, .. }))
    });
    (violations(&events).iter().map(|violation| violation.invariant.to_owned()).collect(), reads.count())
}

#[test]
fn checker_detects_stale_lease_reads_under_excessive_clock_drift() {
    let mut detections = 0;
    for seed in 0..5 {
        let (violated, reads) = run_partitioned_leader(seed, 500_000, 2_000_000, true);
        assert!(reads > 0, "seed {seed}: no lease read was served");
        // No history is recorded here, so writes alone are not known to be durable.
        detections += usize::from(violated.iter().any(|name| name.contains("linearizable")));
    }

    assert!(detections > 0, "stale reads were not found in any of five runs");
}

#[test]
fn reads_are_linearizable_with_bounded_drift_or_without_leases() {
    for seed in 0..5 {
        let (within, reads) = run_partitioned_leader(seed, 900_000, 1_100_000, true);
        assert!(!within.iter().any(|name| name.contains("linearizable")), "seed {seed}: {within:?}");
        assert!(reads > 0, "seed {seed}: no lease read was served");
        let (without, _) = run_partitioned_leader(seed, 500_000, 2_000_000, false);
        assert!(!without.iter().any(|name| name.contains("linearizable")), "seed {seed}: {without:?}");
    }
}
