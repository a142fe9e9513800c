//! Keeps a pod ready while a container is replaced after an image change or resize.

use super::restart::RestartAll;
use super::{InstanceState, PlanInput, instances};
use jiff::Timestamp;
use raftsman_node_objects::pod::Containers;
use raftsman_node_objects::time::saturating_add;
use std::time::Duration;

/// A longer gap is reported, so that Services do not route to a container that is waiting for its image.
const MAX_STATUS_DELAY: Duration = Duration::from_secs(1);

/// Until when the pod's status is held back. The kubelet stops and starts in one step, and clients expect the pod to stay ready.
pub fn status_deferred_until(input: &PlanInput<'_>) -> Option<Timestamp> {
    let gaps = Containers::iter(input.pod).filter_map(|(_, container)| {
        let replaced = replaced_attempt(input, &container.name)?;
        let newest = instances(input.observed, input.state, &container.name).into_iter().next()?;
        let InstanceState::Exited { finished, .. } = newest.state else { return None };
        (newest.attempt == replaced).then(|| saturating_add(finished, MAX_STATUS_DELAY))
    });
    gaps.min().filter(|until| *until > input.now)
}

/// Whether this instance keeps its readiness between the end of its process and the record of its exit, where
/// [`status_deferred_until`] takes over. Without a supervisor the exit may never be recorded.
///
/// There is no time limit: as with the kubelet, the instance stays ready if the supervisor cannot write the record.
pub(super) fn keeps_readiness(input: &PlanInput<'_>, name: &str, attempt: u32) -> bool {
    input.observed.is_some_and(|pod| pod.ready) && replaced_attempt(input, name) == Some(attempt)
}

/// The instance that is being replaced while the rest of the pod runs on.
fn replaced_attempt(input: &PlanInput<'_>, name: &str) -> Option<u32> {
    let replaced = input.state.container(name)?.replaced?;
    (!input.is_terminating() && RestartAll::latest(input).is_none()).then_some(replaced)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture::{at, exited, input, prepared, sandbox, simple_pod};

    #[test]
    fn status_is_deferred_briefly_during_replacement() {
        let pod = simple_pod("Always");
        let observed = sandbox(vec![exited("c", 0, 0, 5, 0)]);
        let mut state = prepared(&["c"]);
        assert_eq!(
            status_deferred_until(&input(&pod, Some(&observed), &state, 5)),
            None,
            "the container exited on its own"
        );
        state.container_mut("c").replaced = Some(0);
        assert_eq!(status_deferred_until(&input(&pod, Some(&observed), &state, 5)), Some(at(6)));
        assert_eq!(status_deferred_until(&input(&pod, Some(&observed), &state, 6)), None);
    }
}
