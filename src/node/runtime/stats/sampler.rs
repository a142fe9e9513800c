//! On-demand usage sampling.
//!
//! A rate needs two samples. None is taken unless usage is requested, so an unobserved host pays nothing. Each request
//! reuses the previous sample as its baseline; only the first request after an idle period has to wait.

use crate::interface::RuntimeError;
use crate::stats::{MachineUsage, Sample};
use std::time::Duration;
use tokio::sync::Mutex;

/// Minimum time between samples. Requests within it get the cached result.
const MIN_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// An older sample is not used as a baseline.
const SAMPLE_TTL: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct Sampler {
    /// The last sample and the usage computed from it.
    last: Mutex<Option<(Sample, MachineUsage)>>,
}

impl Sampler {
    /// The current usage. `read` takes one sample.
    ///
    /// # Errors
    /// Any error of `read`.
    pub(crate) async fn usage<R>(&self, read: impl Fn() -> R) -> Result<MachineUsage, RuntimeError>
    where
        R: Future<Output = Result<Sample, RuntimeError>>,
    {
        // Concurrent callers wait here and then get the cached result.
        let mut last = self.last.lock().await;
        let before = match last.take() {
            Some((sample, usage)) if sample.at.elapsed() < MIN_SAMPLE_INTERVAL => {
                *last = Some((sample, usage.clone()));
                return Ok(usage);
            }
            Some((sample, _)) if sample.at.elapsed() <= SAMPLE_TTL => sample,
            _ => {
                let first = read().await?;
                tokio::time::sleep_until(first.at + MIN_SAMPLE_INTERVAL).await;
                first
            }
        };

        let now = read().await?;
        let usage = now.since(&before);
        *last = Some((now, usage.clone()));
        Ok(usage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::sample::tests::sample;
    use std::sync::atomic::{AtomicU32, Ordering};
    use tokio::time::{Instant, advance};

    #[tokio::test(start_paused = true)]
    async fn samples_only_on_demand() {
        let sampler = Sampler::default();
        let reads = AtomicU32::new(0);
        let start = Instant::now();

        // Simulate one fully busy CPU.
        let read = || async {
            reads.fetch_add(1, Ordering::Relaxed);
            let busy = u64::try_from(start.elapsed().as_nanos()).unwrap();
            Ok(sample(Instant::now(), busy, "run"))
        };
        let query = || async {
            let usage = sampler.usage(read).await.unwrap();
            assert_eq!(usage.machine.cpu_rate, 1_000_000_000);
            (usage.window.as_secs(), reads.swap(0, Ordering::Relaxed))
        };

        assert_eq!(query().await, (1, 2), "two readings make a rate");
        assert_eq!(query().await, (1, 0), "cached result");

        advance(Duration::from_secs(15)).await;
        assert_eq!(query().await, (15, 1), "window since the last request");

        advance(Duration::from_secs(3600)).await;
        assert_eq!(query().await, (1, 2), "a stale sample is discarded");

        // Of two concurrent requests, only one samples.
        advance(Duration::from_secs(3600)).await;
        let (first, second) = tokio::join!(sampler.usage(read), sampler.usage(read));
        assert_eq!((first.unwrap(), reads.load(Ordering::Relaxed)), (second.unwrap(), 2));
    }
}
