//! Job pod failure backoff: 10 s, 20 s, 40 s … up to 10 minutes after consecutive failures.
//!
//! Mirrors Kubernetes' `pkg/controller/job/backoff_utils.go`.

use super::{JobPod, PodResults, SyncContext};
use jiff::Timestamp;
use std::time::Duration;

const INITIAL_BACKOFF: Duration = Duration::from_secs(10);
const MAX_BACKOFF: Duration = Duration::from_secs(600);

/// The remaining backoff after `failures` failures, the latest at `last`.
pub(super) fn remaining(failures: u32, last: Timestamp, now: Timestamp) -> Duration {
    let Some(doublings) = failures.checked_sub(1) else {
        return Duration::ZERO;
    };
    let delay = INITIAL_BACKOFF.saturating_mul(1_u32.checked_shl(doublings).unwrap_or(u32::MAX)).min(MAX_BACKOFF);
    let elapsed = Duration::try_from(now.duration_since(last)).unwrap_or(Duration::ZERO);
    delay.saturating_sub(elapsed)
}

/// The Job's remaining backoff, from the pod failures since its last success.
pub(super) fn remaining_for_job(ctx: &SyncContext<'_>, summary: &PodResults) -> Duration {
    let mut failures = failure_times(ctx, summary);
    if failures.is_empty() {
        return Duration::ZERO;
    }

    let last_success =
        summary.members.iter().filter(|member| member.has_succeeded()).filter_map(JobPod::finished_at).max();
    failures.retain(|failure| last_success.is_none_or(|success| *failure > success));

    let count = u32::try_from(failures.len()).unwrap_or(u32::MAX);
    failures.into_iter().max().map_or(Duration::ZERO, |last| remaining(count, last, ctx.now.time))
}

/// A pod that the controller deleted, to suspend or shrink the Job, looks like a deleted pod whose failure was counted.
/// Such pods are therefore included only as far as the Job has counted more failures than its other pods show.
fn failure_times(ctx: &SyncContext<'_>, summary: &PodResults) -> Vec<Timestamp> {
    let failed = summary.members.iter().filter(|member| member.has_failed(ctx));
    let (released, certain): (Vec<&JobPod>, Vec<&JobPod>) =
        failed.partition(|member| member.object.meta.deleting && !member.tracked);

    let counted = released.into_iter().take(summary.failed.saturating_sub(certain.len()));
    certain.into_iter().chain(counted).filter_map(JobPod::finished_at).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_to_ten_minutes() {
        let last: Timestamp = "2026-01-02T03:04:05Z".parse().unwrap();
        let delays: Vec<u64> = (0..9).map(|failures| remaining(failures, last, last).as_secs()).collect();
        assert_eq!(delays, [0, 10, 20, 40, 80, 160, 320, 600, 600]);
        assert_eq!(remaining(2, last, last + Duration::from_secs(15)), Duration::from_secs(5));
        assert_eq!(remaining(u32::MAX, last, last), MAX_BACKOFF);
    }
}
