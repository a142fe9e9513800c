//! Polls URLs in the background and records which requests failed, and when.

use crate::cluster::Cluster;
use anyhow::{Result, bail};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

struct Failure {
    started_at: Instant,
    error: String,
}

/// One polling thread per list of URLs.
pub struct Poller {
    started_at: Instant,
    stop: Arc<AtomicBool>,
    requests: Arc<AtomicUsize>,
    failed: Arc<Mutex<Vec<Failure>>>,
    threads: Vec<JoinHandle<()>>,
}

impl Poller {
    /// Starts one thread per list. Each cycles through the URLs of its list.
    pub fn start(c: &Cluster, lists: Vec<Vec<String>>) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let requests = Arc::<AtomicUsize>::default();
        let failed = Arc::default();
        let started_at = Instant::now();

        let threads = lists.into_iter().map(|urls| {
            let c = c.clone();
            let stop = Arc::clone(&stop);
            let requests = Arc::clone(&requests);
            let failed: Arc<Mutex<Vec<Failure>>> = Arc::clone(&failed);

            std::thread::spawn(move || {
                for url in urls.iter().cycle() {
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }

                    let at = Instant::now();
                    if let Err(error) = c.http(url) {
                        failed
                            .lock()
                            .push(Failure { started_at: at, error: format!("after {:?}: {error:#}", at.elapsed()) });
                    }

                    requests.fetch_add(1, Ordering::Relaxed);
                    std::thread::sleep(POLL_INTERVAL);
                }
            })
        });

        let threads = threads.collect();
        Self { started_at, stop, requests, failed, threads }
    }

    /// Returns the number of requests so far, or an error if any failed.
    pub fn ensure_no_failures(&self) -> Result<usize> {
        self.ensure_no_failures_since(self.started_at)
    }

    /// Like [`Self::ensure_no_failures`], but only considers failures of requests that started at or after `since`.
    pub fn ensure_no_failures_since(&self, since: Instant) -> Result<usize> {
        let requests = self.requests.load(Ordering::Relaxed);
        let failed = self.failed.lock();
        let recent: Vec<&Failure> = failed.iter().filter(|failure| failure.started_at >= since).collect();
        if let Some(first) = recent.iter().min_by_key(|failure| failure.started_at) {
            let at = (first.started_at - self.started_at).as_secs_f32();
            bail!("{} of {requests} requests failed, the first at {at:.1} s, {}", recent.len(), first.error);
        }
        Ok(requests)
    }

    /// The start time of the last failed request.
    pub fn last_failure(&self) -> Option<Instant> {
        self.failed.lock().iter().map(|failure| failure.started_at).max()
    }

    /// Stops polling and returns the result of [`Self::ensure_no_failures`].
    pub fn finish(mut self) -> Result<usize> {
        self.stop();
        self.ensure_no_failures()
    }

    /// Stops polling and keeps the results.
    pub fn stop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

impl Drop for Poller {
    fn drop(&mut self) {
        self.stop();
    }
}
