//! Keeps node and network faults away from some quorum losses. Only those show whether pods keep running without the
//! control plane.

use super::{FaultSpec, HostSelector, Step};

/// An earlier fault may start late, its node needs time to become ready, and fencing settles 20 s after that.
const QUIET_BEFORE_MS: u64 = 55_000;
/// A quorum loss may wait 40 s for its masters, and ends that much later.
const QUIET_AFTER_MS: u64 = 45_000;
/// A quorum loss that ends later than this after the end of a run affects none of its steps.
pub(super) const LOOKAHEAD_MS: u64 = 300_000;

fn hits_node_or_network(fault: &FaultSpec) -> bool {
    let is_node = |who: &HostSelector| who.0.starts_with('n');
    match fault {
        FaultSpec::Kill { who }
        | FaultSpec::Terminate { who }
        | FaultSpec::Pause { who }
        | FaultSpec::HostLoss { who }
        | FaultSpec::SlowDisk { who, .. }
        | FaultSpec::FullDisk { who }
        | FaultSpec::ReadOnlyDisk { who }
        | FaultSpec::HungDisk { who }
        | FaultSpec::FailedDisk { who }
        | FaultSpec::Starve { who, .. }
        | FaultSpec::ClockJump { who, .. }
        | FaultSpec::ExpiredCertificate { who } => is_node(who),
        FaultSpec::PowerCut { who } => who.iter().any(is_node),
        FaultSpec::Transfer { .. }
        | FaultSpec::AddMaster
        | FaultSpec::ReplaceMaster { .. }
        | FaultSpec::QuorumLoss { .. } => false,
        _ => true,
    }
}

/// Removes the node and network faults of `steps` that are near the first, third, fifth, ... quorum loss of `planned`.
pub(super) fn clear_around_quorum_losses(steps: &mut Vec<Step>, planned: &[Step]) {
    for loss in planned.iter().filter(|step| matches!(step.fault, FaultSpec::QuorumLoss { .. })).step_by(2) {
        let from = loss.at_ms.saturating_sub(QUIET_BEFORE_MS);
        let until = loss.at_ms + loss.for_ms + QUIET_AFTER_MS;
        steps
            .retain(|step| step.at_ms + step.for_ms < from || until < step.at_ms || !hits_node_or_network(&step.fault));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::{generate, scenarios};

    #[test]
    fn only_node_and_network_faults_are_removed() {
        let step = |at: u64, fault| Step { at_ms: at * 1000, for_ms: 10_000, fault };
        let kill = |at, host| step(at, FaultSpec::Kill { who: HostSelector::new(host) });
        let loss = |at| step(at, FaultSpec::QuorumLoss { who: Vec::new() });
        let delay = step(110, FaultSpec::Delay { who: HostSelector::new("m1"), ms: 5 });
        let planned =
            vec![kill(10, "n1"), kill(60, "n1"), loss(100), kill(105, "leader"), delay, loss(400), kill(405, "n2")];
        let mut steps = planned.clone();
        clear_around_quorum_losses(&mut steps, &planned);
        assert_eq!(steps, [kill(10, "n1"), loss(100), kill(105, "leader"), loss(400), kill(405, "n2")]);
    }

    #[test]
    fn every_second_quorum_loss_of_the_mixed_scenario_is_undisturbed() {
        let mixed = scenarios().iter().filter(|scenario| scenario.name == "mixed");
        for steps in mixed.flat_map(|scenario| (0..5).map(move |seed| generate(scenario, seed, 3600).steps)) {
            let is_undisturbed = |loss: &Step| {
                let is_near = |step: &&Step| {
                    step.at_ms <= loss.at_ms + loss.for_ms + QUIET_AFTER_MS
                        && loss.at_ms <= step.at_ms + step.for_ms + QUIET_BEFORE_MS
                };
                !steps.iter().filter(is_near).any(|step| hits_node_or_network(&step.fault))
            };

            let losses = steps.iter().filter(|step| matches!(step.fault, FaultSpec::QuorumLoss { .. }));
            let undisturbed: Vec<bool> = losses.map(is_undisturbed).collect();
            assert!(undisturbed.len() >= 6);
            assert!(undisturbed.iter().step_by(2).all(|quiet| *quiet) && undisturbed.contains(&false));
        }
    }
}
