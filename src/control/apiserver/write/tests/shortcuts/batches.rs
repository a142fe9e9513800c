//! Group commit, which merges concurrent transactions.

use super::seeds;
use crate::write::batcher::WriteBatcher;
use crate::write::fixture::pick;
use futures::future::join_all;
use raftsman_state::memory::MemoryStore;
use raftsman_state::store::Store;
use raftsman_state::{Body, Compare, Key, Op, Outcome, Txn, View};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};
use std::sync::Arc;

fn random_key(random: &mut StdRng) -> Key {
    Key::new(&"configmaps".into(), pick(random, &["a", "b"]), pick(random, &["a", "b", "c", "d", "e"]))
}

/// A transaction that was planned on `view`, now and then on an older state. Its first operation takes a revision.
fn random_txn(random: &mut StdRng, view: &View) -> Txn {
    let mut txn = Txn::default();

    for _ in 0..random.random_range(0..3) {
        let key = random_key(random);
        let compare = match view.get(&key) {
            None => Compare::Absent(key),
            Some(_) if random.random_bool(0.2) => Compare::Absent(key),
            Some(object) => Compare::Revision(key, object.revision - u64::from(random.random_bool(0.2))),
        };
        txn.compares.push(compare);
    }

    let body = Body::plain(random.random::<u32>().to_string());
    txn.ops.push(Op::Put { key: random_key(random), meta: Arc::default(), body });
    if random.random_bool(0.3) {
        txn.ops.push(Op::Delete { key: random_key(random) });
    }
    txn
}

async fn those_that_hold(store: &MemoryStore, compares: Vec<Compare>) -> Vec<Compare> {
    let mut holding = Vec::new();
    for compare in compares {
        let probe = Txn { compares: vec![compare.clone()], ..Txn::default() };
        if let Outcome::Committed(_) = store.propose(probe).await.unwrap() {
            holding.push(compare);
        }
    }
    holding
}

#[tokio::test]
async fn batched_transactions_end_as_in_some_serial_order() {
    for seed in seeds(20) {
        let mut random = StdRng::seed_from_u64(seed);
        let batcher = Arc::new(WriteBatcher::default());
        let batched: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let serial = MemoryStore::default();

        for _ in 0..10 {
            let txns: Vec<Txn> = (0..12).map(|_| random_txn(&mut random, &batched.view())).collect();
            let outcomes = join_all(txns.iter().map(|txn| batcher.propose(&batched, txn.clone()))).await;

            let mut committed = Vec::new();
            let mut failed = Vec::new();
            for (txn, outcome) in txns.into_iter().zip(outcomes) {
                match outcome.unwrap() {
                    Outcome::Committed(revisions) => committed.push((revisions, txn)),
                    Outcome::Failed { compare, .. } => failed.push(txn.compares[compare].clone()),
                    Outcome::Expired => panic!("no transaction has an origin"),
                }
            }
            committed.sort_by_key(|(revisions, _)| revisions[0]);

            // A compare that was reported must be false in one of the states that the serial order passes through.
            failed = those_that_hold(&serial, failed).await;
            for (revisions, txn) in committed {
                let outcome = serial.propose(txn).await.unwrap();
                assert_eq!(outcome, Outcome::Committed(revisions), "PROPTEST_RNG_SEED={seed}");
                failed = those_that_hold(&serial, failed).await;
            }
            assert!(failed.is_empty(), "PROPTEST_RNG_SEED={seed}: {failed:?}");
        }
    }
}
