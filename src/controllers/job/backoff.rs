//! Job pod failure backoff: 10 s, 20 s, 40 s … up to 10 minutes after consecutive failures.

use super::{PodResults, SyncContext};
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
    let finish_times = |succeeded: bool| {
        let has_outcome =
            move |member: &&super::JobPod| if succeeded { member.has_succeeded() } else { member.has_failed(ctx) };
        summary.members.iter().filter(has_outcome).filter_map(|member| member.finished_at())
    };
    if finish_times(false).next().is_none() {
        return Duration::ZERO;
    }
    let success = finish_times(true).max();
    let failures = finish_times(false).filter(|at| success.is_none_or(|success| *at > success));
    let (count, last) = failures.fold((0_u32, None), |(count, last), at| (count.saturating_add(1), last.max(Some(at))));
    last.map_or(Duration::ZERO, |last| remaining(count, last, ctx.now.time))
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
