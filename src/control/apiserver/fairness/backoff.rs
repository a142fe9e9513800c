//! Computes `Retry-After` for rejected requests: the more rejections, the longer the delay.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/util/flowcontrol/dropped_requests_tracker.go`.

use std::collections::VecDeque;

const MAX_RETRY_AFTER_SECS: u64 = 32;

/// Recent rejections and the resulting delay.
#[derive(Debug, Clone)]
pub(super) struct Backoff {
    /// The number of rejections in each second that had any.
    rejections: VecDeque<(u64, u64)>,
    retry_after: u64,
    raised_at: Option<u64>,
}

impl Default for Backoff {
    fn default() -> Self {
        Self { rejections: VecDeque::new(), retry_after: 1, raised_at: None }
    }
}

impl Backoff {
    /// Records a rejection in the given second and returns the delay in seconds.
    pub(super) fn record_rejection(&mut self, second: u64) -> u64 {
        if let Some((last, count)) = self.rejections.back_mut()
            && *last == second
        {
            *count += 1;
            return self.retry_after;
        }

        // A new second has started: double the delay or decrease it by one, much as TCP adapts its window.
        let recent = self.rejections.iter().filter(|(then, _)| second.saturating_sub(*then) <= self.retry_after);
        let recent: u64 = recent.map(|(_, count)| count).sum();
        let may_raise = self.raised_at.is_none_or(|raised_at| second.saturating_sub(raised_at) >= self.retry_after);
        if may_raise && recent >= 3 * self.retry_after {
            self.retry_after = (2 * self.retry_after).min(MAX_RETRY_AFTER_SECS);
            self.raised_at = Some(second);
        } else if recent < self.retry_after && self.retry_after > 1 {
            self.retry_after -= 1;
        }

        self.rejections.push_back((second, 1));
        self.rejections.retain(|(then, _)| second.saturating_sub(*then) <= MAX_RETRY_AFTER_SECS);

        self.retry_after
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_grows_under_load_and_shrinks_again() {
        let mut backoff = Backoff::default();
        let mut reject = |second: u64, times: u64| (0..times).fold(0, |_, _| backoff.record_rejection(second));
        assert_eq!((reject(0, 9), reject(1, 9), reject(2, 9), reject(3, 9)), (1, 2, 2, 4));
        assert_eq!((4..100).map(|second| reject(second, 99)).max(), Some(32));
        assert_eq!((0..40).fold(0, |_, round| reject(1000 + 100 * round, 1)), 1);
    }
}
