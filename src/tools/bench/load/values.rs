//! Keys and values for workloads.

use crate::client::Client;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;

/// Number of keys that each client cycles through.
pub(crate) const KEYS_PER_CLIENT: u64 = 100;

/// Number of concurrent writes while filling a cluster.
const FILL_CONCURRENCY: usize = 64;

/// The n-th key of a client.
pub(crate) fn key(client: usize, n: u64) -> String {
    format!("c{client}-{}", n % KEYS_PER_CLIENT)
}

/// A pseudo-random alphanumeric value, deterministic for a seed.
pub(crate) fn value(size: usize, seed: u64) -> Bytes {
    let mut rng = StdRng::seed_from_u64(seed);
    (0..size).map(|_| rng.sample(rand::distr::Alphanumeric)).collect()
}

/// Writes `count` keys once each. Values differ only in their prefix, because generating each would take longer than
/// writing it.
pub(crate) async fn fill(client: &Arc<dyn Client>, count: u64, size: usize) -> Result<(), tonic::Status> {
    let pattern = value(size, 0);
    let writes = (0..count).map(|n| {
        let client = client.clone();
        let mut content = pattern.to_vec();
        for (byte, digit) in content.iter_mut().zip(format!("{n:016x}").bytes()) {
            *byte = digit;
        }
        async move { client.put(&format!("o{n}"), content.into()).await.map(drop) }
    });
    futures::stream::iter(writes).buffer_unordered(FILL_CONCURRENCY).try_collect().await
}
