//! The moment between a run that gave way to another image or size, and the next run.

use super::container::Containers;
use super::restart::Reset;
use super::{Input, RunState, runs};
use crate::time::after;
use jiff::Timestamp;
use std::time::Duration;

/// A longer gap is reported, so that Services do not lead to a container that waits for its image.
const UNTOLD: Duration = Duration::from_secs(1);

/// Until when the pod's status is held back. The kubelet stops and starts in one step, and clients expect the pod to stay ready.
pub fn untold_until(input: &Input<'_>) -> Option<Timestamp> {
    if input.ending() || Reset::of(input).is_some() {
        return None;
    }
    let gaps = Containers::of(input.pod).filter_map(|(_, container)| {
        let replaced = input.memory.container(&container.name)?.replaced?;
        let newest = runs(input.observed, input.memory, &container.name).into_iter().next()?;
        let RunState::Exited { finished, .. } = newest.state else { return None };
        (newest.attempt == replaced).then(|| after(finished, UNTOLD))
    });
    gaps.min().filter(|until| *until > input.now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture::{at, exited, input, prepared, root, simple};

    #[test]
    fn a_pod_stays_ready_for_the_moment_in_which_its_container_is_replaced() {
        let (pod, observed) = (simple("Always"), root(vec![exited("c", 0, 0, 5, 0)]));
        let mut memory = prepared(&["c"]);
        assert_eq!(untold_until(&input(&pod, Some(&observed), &memory, 5)), None, "it has ended by itself");
        memory.container_mut("c").replaced = Some(0);
        assert_eq!(untold_until(&input(&pod, Some(&observed), &memory, 5)), Some(at(6)));
        assert_eq!(untold_until(&input(&pod, Some(&observed), &memory, 6)), None);
    }
}
