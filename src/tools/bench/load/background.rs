//! Background writers that keep running while a scenario acts on the cluster.

use super::{Measurement, key, value};
use crate::client::Client;
use crate::cluster::Cluster;
use futures::future::try_join_all;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// How long a writer waits after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// Latencies in microseconds and failures, collected since `since`.
struct Samples {
    since: Instant,
    latencies: Vec<u32>,
    failures: u64,
}

impl Samples {
    fn new() -> Self {
        Self { since: Instant::now(), latencies: Vec::new(), failures: 0 }
    }
}

/// The writers are aborted on drop.
pub(crate) struct BackgroundWriters {
    samples: Arc<Mutex<Samples>>,
    stop: Arc<AtomicBool>,
    writers: JoinSet<()>,
}

impl BackgroundWriters {
    /// Starts `count` writers on one member.
    pub(crate) async fn start(cluster: &Cluster, member: usize, count: usize, size: usize) -> anyhow::Result<Self> {
        let clients = try_join_all((0..count).map(|_| cluster.connect(member))).await?;
        let samples = Arc::new(Mutex::new(Samples::new()));
        let stop = Arc::<AtomicBool>::default();
        let mut writers = JoinSet::new();
        for (number, client) in clients.into_iter().enumerate() {
            writers.spawn(write(client, number, size, samples.clone(), stop.clone()));
        }
        Ok(Self { samples, stop, writers })
    }

    /// Returns the measurements since the previous call, and resets them.
    pub(crate) fn take(&self) -> Measurement {
        let Samples { since, latencies, failures } = std::mem::replace(&mut *self.samples.lock(), Samples::new());
        Measurement::from_latencies(latencies, failures, since.elapsed())
    }

    /// Stops the writers after their current write.
    pub(crate) async fn stop(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        while self.writers.join_next().await.is_some() {}
    }
}

async fn write(
    client: Arc<dyn Client>,
    number: usize,
    size: usize,
    samples: Arc<Mutex<Samples>>,
    stop: Arc<AtomicBool>,
) {
    let content = value(size, number as u64);
    for n in 0u64.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }

        let start = Instant::now();
        let result = client.put(&key(number, n), content.clone()).await;
        let latency = u32::try_from(start.elapsed().as_micros()).unwrap_or(u32::MAX);

        if result.is_ok() {
            samples.lock().latencies.push(latency);
        } else {
            samples.lock().failures += 1;
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}
