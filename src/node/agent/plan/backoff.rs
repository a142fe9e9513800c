//! Backoff delays for crashing containers and image pulls.

use k8s_openapi::api::core::v1::{Container, ResourceRequirements};
use raftsman_node_objects::time::exponential_delay;
use std::time::Duration;

/// Upper bound of the CrashLoopBackOff delay.
pub const MAX_CRASH_DELAY: Duration = Duration::from_secs(300);
/// A container that runs this long resets its backoff.
pub const CRASH_RESET_PERIOD: Duration = Duration::from_secs(600);
const INITIAL_PULL_DELAY: Duration = Duration::from_secs(10);
const MAX_PULL_DELAY: Duration = Duration::from_secs(300);

/// The fields of a container whose change resets its crash backoff, as in the kubelet.
#[derive(Debug, Clone, PartialEq)]
pub struct BackoffKey {
    image: Option<String>,
    resources: Option<ResourceRequirements>,
}

impl BackoffKey {
    pub fn of(container: &Container) -> Self {
        Self { image: container.image.clone(), resources: container.resources.clone() }
    }
}

/// Delay after the `streak`-th consecutive short run: the first restart is immediate, then 1, 2, 4 … 300 s.
pub fn crash_delay(streak: u32) -> Duration {
    match streak {
        0 | 1 => Duration::ZERO,
        more => exponential_delay(Duration::from_secs(1), more - 2, MAX_CRASH_DELAY),
    }
}

/// Delay after the n-th (from 1) failed image pull: 10, 20 … 300 s.
pub fn pull_delay(failures: u32) -> Duration {
    exponential_delay(INITIAL_PULL_DELAY, failures.saturating_sub(1), MAX_PULL_DELAY)
}

/// How long a failed pull is reported as `ErrImagePull` before it becomes `ImagePullBackOff`. The kubelet switches on
/// its next sync: almost at once the first time, because the pod is new, and after its usual 10 s later.
pub fn pull_error_period(failures: u32) -> Duration {
    Duration::from_secs(if failures <= 1 { 1 } else { 10 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crash_delay_doubles_up_to_five_minutes() {
        let delays: Vec<u64> = (1..=12).map(|streak| crash_delay(streak).as_secs()).collect();
        assert_eq!(delays, [0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        assert_eq!(crash_delay(u32::MAX), MAX_CRASH_DELAY);
    }

    #[test]
    fn pull_delay_doubles_up_to_five_minutes() {
        let delays: Vec<u64> = (1..=7).map(|failures| pull_delay(failures).as_secs()).collect();
        assert_eq!(delays, [10, 20, 40, 80, 160, 300, 300]);
    }
}
