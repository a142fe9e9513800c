//! Slows writes down once they have used up this master's allowance of disk space ([`crate::space`]).
//!
//! It never stops them: a disk that other files have filled gives no new allowance, and one such master must not cause an outage.

use raftsman_state::store::StoreError;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Each class has its own minimum rate, so that a flood in one does not starve those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WriteClass {
    /// Small writes that keep workloads running or complete a deletion.
    Maintenance,
    Small,
    Large,
}

#[derive(Debug, Default)]
pub(crate) struct Throttle {
    /// The store's count of logged bytes, which includes other masters' writes, and its value when the allowance is used up.
    limit: Option<(Arc<AtomicU64>, u64)>,
    /// Bytes that each class may write beyond the limit. Negative after a write that was larger than its credit.
    credits: [i64; 3],
}

impl Throttle {
    pub(crate) fn set_limit(&mut self, logged: Arc<AtomicU64>, limit: u64) {
        self.limit = Some((logged, limit));
    }

    /// Gives each class `bytes` of credit. Unused credit does not accumulate.
    pub(crate) fn refill(&mut self, bytes: u64) {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        self.credits = self.credits.map(|credit| credit.saturating_add(bytes).min(bytes));
    }

    /// Admits `bytes` beside those `in_flight`. `class` is only called beyond the limit; `None` is never throttled.
    pub(crate) fn admit(
        &mut self,
        in_flight: u64,
        bytes: u64,
        class: impl FnOnce() -> Option<WriteClass>,
    ) -> Result<(), StoreError> {
        let Some((logged, limit)) = &self.limit else { return Ok(()) };
        if logged.load(Ordering::Relaxed) + in_flight + bytes <= *limit {
            return Ok(());
        }

        let Some(class) = class() else { return Ok(()) };
        let credit = &mut self.credits[class as usize];
        if *credit <= 0 {
            return Err(StoreError::Overloaded(
                "objects are being written faster than this master reclaims disk space; retry, or give its store a larger disk"
                    .into(),
            ));
        }

        *credit = credit.saturating_sub_unsigned(bytes);
        Ok(())
    }
}
