//! Admission control: bounds the requests in flight and rejects excess ones early.

use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum size of one transaction. A replication message holds many entries of this size; an entry that fit in no
/// message would block replication forever.
pub(crate) const MAX_TXN_BYTES: usize = 8 << 20;

/// Limits on request count and bytes. A request larger than the byte limit is admitted alone, unless it exceeds
/// [`MAX_TXN_BYTES`].
#[derive(Debug)]
pub(crate) struct Admission {
    count: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    max_count: usize,
    max_bytes: u32,
}

/// What can still be admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Capacity {
    pub(crate) requests: usize,
    pub(crate) bytes: usize,
}

/// Reserved capacity, released on drop.
#[derive(Debug)]
pub(crate) struct AdmissionPermit {
    _count: OwnedSemaphorePermit,
    _bytes: OwnedSemaphorePermit,
}

impl Admission {
    pub(crate) fn new(count: usize, bytes: usize) -> Self {
        let max_bytes = u32::try_from(bytes.clamp(1, Semaphore::MAX_PERMITS)).unwrap_or(u32::MAX);
        let max_count = count.clamp(1, Semaphore::MAX_PERMITS);
        Self {
            count: Arc::new(Semaphore::new(max_count)),
            bytes: Arc::new(Semaphore::new(max_bytes as usize)),
            max_count,
            max_bytes,
        }
    }

    /// Admits requests of these sizes, all or none.
    pub(crate) fn admit(&self, sizes: impl IntoIterator<Item = usize>) -> Option<AdmissionPermit> {
        let mut count = 0u32;
        let mut bytes = 0usize;
        for size in sizes {
            if size > MAX_TXN_BYTES {
                return None;
            }
            count = count.checked_add(1)?;
            bytes = bytes.saturating_add(size);
        }

        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.max_bytes);
        let count = self.count.clone().try_acquire_many_owned(count).ok()?;
        let bytes = self.bytes.clone().try_acquire_many_owned(bytes).ok()?;
        Some(AdmissionPermit { _count: count, _bytes: bytes })
    }

    /// Whether no request is in flight.
    pub(crate) fn is_idle(&self) -> bool {
        self.count.available_permits() == self.max_count
    }

    pub(crate) fn available(&self) -> Capacity {
        Capacity { requests: self.count.available_permits(), bytes: self.bytes.available_permits() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enforces_both_limits_and_releases_capacity() {
        let admission = Admission::new(3, 100);
        assert!(admission.is_idle());

        let first = admission.admit([60]).unwrap();
        assert!(!admission.is_idle());
        assert!(admission.admit([41]).is_none(), "too many bytes");
        assert!(admission.admit([1, 1, 1]).is_none(), "too many requests");

        let second = admission.admit([20, 20]).unwrap();
        assert_eq!(admission.available(), Capacity { requests: 0, bytes: 0 });

        drop(first);
        assert_eq!(admission.available(), Capacity { requests: 1, bytes: 60 });
        drop(second);

        let oversized = admission.admit([1_000]).unwrap();
        assert!(admission.admit([1]).is_none());
        drop(oversized);
        assert_eq!(admission.available(), Capacity { requests: 3, bytes: 100 });

        assert!(admission.admit([MAX_TXN_BYTES]).is_some());
        assert!(admission.admit([MAX_TXN_BYTES + 1]).is_none(), "larger than an entry may be");
    }
}
