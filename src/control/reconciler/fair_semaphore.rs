//! A semaphore whose waiters are served round-robin by namespace.

use parking_lot::Mutex;
use raftsman_util::fair_queue::FairQueue;
use tokio::sync::oneshot;

pub(crate) struct FairSemaphore(Mutex<Permits>);

struct Permits {
    /// Zero while there are waiters.
    available: usize,
    waiters: FairQueue<oneshot::Sender<()>>,
}

/// Releases its permit when dropped.
pub(crate) struct Permit<'a> {
    semaphore: &'a FairSemaphore,
    /// Set until the permit has been received.
    grant: Option<oneshot::Receiver<()>>,
}

impl FairSemaphore {
    pub fn new(permits: usize) -> Self {
        Self(Mutex::new(Permits { available: permits, waiters: FairQueue::default() }))
    }

    /// Cancel safe.
    pub async fn acquire(&self, namespace: &str) -> Permit<'_> {
        let mut permit = Permit { semaphore: self, grant: self.take_or_enqueue(namespace) };
        if let Some(grant) = &mut permit.grant {
            // A sender is dropped unused only after its receiver has closed.
            let _ = grant.await;
        }
        permit.grant = None;
        permit
    }

    fn take_or_enqueue(&self, namespace: &str) -> Option<oneshot::Receiver<()>> {
        let mut permits = self.0.lock();
        if permits.available > 0 {
            permits.available -= 1;
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        permits.waiters.push(namespace, sender);
        Some(receiver)
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        if let Some(grant) = &mut self.grant {
            grant.close();
            if grant.try_recv().is_err() {
                return;
            }
        }

        let mut permits = self.semaphore.0.lock();
        while let Some(waiter) = permits.waiters.pop() {
            if waiter.send(()).is_ok() {
                return;
            }
        }

        permits.available += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[test]
    fn waiter_overtakes_another_namespaces_backlog_and_cancellation_loses_no_permit() {
        let semaphore = FairSemaphore::new(1);
        let busy = "busy";
        let small = "small";

        let held = semaphore.acquire(busy).now_or_never().unwrap();
        let mut backlog: Vec<_> = (0..100).map(|_| Box::pin(semaphore.acquire(busy))).collect();
        assert!(backlog.iter_mut().all(|waiter| waiter.as_mut().now_or_never().is_none()));
        let mut late = Box::pin(semaphore.acquire(small));
        assert!(late.as_mut().now_or_never().is_none());

        drop(held);
        // Granted, but cancelled before it noticed.
        drop(backlog.remove(0));
        let held = late.as_mut().now_or_never().unwrap();

        drop(backlog);
        assert_eq!(semaphore.0.lock().available, 0);
        drop(held);
        assert_eq!(semaphore.0.lock().available, 1);
    }
}
