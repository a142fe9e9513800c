//! Shuffle sharding: each flow is dealt a small hand of the many queues. Two flows rarely have the same hand, so a flow
//! that fills its queues leaves the other at least one.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/util/shufflesharding/shufflesharding.go`.

/// Validation limits a hand to 60 bits of entropy, which bounds its size.
pub(super) const MAX_HAND_SIZE: usize = 15;

/// Deals `hand` distinct queues out of `queues` from a flow's hash. Returns them and their count.
pub(super) fn deal(mut hash: u64, queues: u32, hand: u32) -> ([u32; MAX_HAND_SIZE], usize) {
    let count = (hand.min(queues) as usize).min(MAX_HAND_SIZE);
    let mut dealt = [0; MAX_HAND_SIZE];
    for done in 0..count {
        // Read the hash as a mixed-radix number with bases `queues`, `queues - 1`, …: each digit selects one of the
        // remaining queues.
        let remaining = u64::from(queues) - done as u64;
        let mut card = u32::try_from(hash % remaining).unwrap_or(0);
        hash /= remaining;

        // Skip over the queues already dealt, in ascending order.
        let mut taken = dealt;
        if let Some(taken) = taken.get_mut(..done) {
            taken.sort_unstable();
            for before in taken.iter() {
                card += u32::from(card >= *before);
            }
        }

        if let Some(slot) = dealt.get_mut(done) {
            *slot = card;
        }
    }

    (dealt, count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};
    use std::collections::{BTreeSet, HashMap};

    #[test]
    fn hand_has_distinct_and_uniformly_distributed_queues() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut seen: HashMap<u32, u32> = HashMap::new();
        for _ in 0..16_000 {
            let (hand, count) = deal(rng.random(), 16, 4);
            let different: BTreeSet<u32> = hand.iter().take(count).copied().collect();
            assert_eq!((count, different.len()), (4, 4));
            different.into_iter().for_each(|queue| *seen.entry(queue).or_default() += 1);
        }

        assert_eq!(seen.len(), 16);
        assert!(seen.values().all(|times| (3_700..4_300).contains(times)), "{seen:?}");

        assert_eq!(deal(u64::MAX, 3, 9).1, 3);
        assert_eq!(deal(7, 0, 9).1, 0);
    }
}
