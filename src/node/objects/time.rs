//! Time conversions, saturating arithmetic and retry delays. Kubernetes timestamps have whole seconds.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::time::{Duration, SystemTime};

const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Truncates a timestamp to a `metav1.Time`, which has whole seconds.
pub fn to_meta_time(at: Timestamp) -> Time {
    Time(Timestamp::from_second(at.as_second()).unwrap_or(at))
}

/// Converts a system time; the Unix epoch if it is out of range.
pub fn from_system_time(at: SystemTime) -> Timestamp {
    Timestamp::try_from(at).unwrap_or(Timestamp::UNIX_EPOCH)
}

/// `at + wait`, saturating at the maximum timestamp.
pub fn saturating_add(at: Timestamp, wait: Duration) -> Timestamp {
    SignedDuration::try_from(wait).ok().and_then(|wait| at.checked_add(wait).ok()).unwrap_or(Timestamp::MAX)
}

/// Converts a user-supplied number of seconds. Negative values become zero, and the result is capped at 100 years,
/// which can be added to any clock.
pub fn duration_from_secs(seconds: i64) -> Duration {
    const MAX_SECONDS: u64 = 100 * 365 * 24 * 3600;
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0).min(MAX_SECONDS))
}

/// Time until `at`; zero if it has passed.
pub fn until(at: Timestamp, now: Timestamp) -> Duration {
    Duration::try_from(at.duration_since(now)).unwrap_or(Duration::ZERO)
}

/// `initial`, doubled `exponent` times, up to `max`.
pub fn exponential_delay(initial: Duration, exponent: u32, max: Duration) -> Duration {
    initial.saturating_mul(2_u32.saturating_pow(exponent)).min(max)
}

/// Delay after the n-th (from 1) failure of an action that has no backoff of its own: 0.5, 1, 2 … 30 s.
pub fn retry_delay(failures: u32) -> Duration {
    exponential_delay(INITIAL_RETRY_DELAY, failures.saturating_sub(1), MAX_RETRY_DELAY)
}
