//! The faults of a seed.

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::time::Duration;

/// From well below the volumes' lease to well above the time of a failover.
const MAX_DURATION_MS: u64 = 16_000;
/// About the length of a rebuild of the writer's volume.
const MAX_REBUILD_DELAY_MS: u64 = 1500;

/// A node by its role when the fault begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The node of the pod.
    Holder,
    Follower,
    /// The one that loses its copy, in a fault during a rebuild.
    OtherFollower,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    PowerCut(Target),
    Cut(Target),
    AgentKill(Target),
    VolumeProcessKill(Target),
    KeeperKill,
    MastersLost,
    /// The volume has no quorum.
    PowerCutOfFollowers,
    PowerCutOfNodes,
    PowerCutOfAll,
}

impl Kind {
    /// Otherwise the pod's process must run on.
    pub fn may_end_pod(self) -> bool {
        match self {
            Self::PowerCut(target) | Self::Cut(target) => target == Target::Holder,
            Self::PowerCutOfNodes | Self::PowerCutOfAll => true,
            Self::AgentKill(_) | Self::VolumeProcessKill(_) => false,
            Self::KeeperKill | Self::MastersLost | Self::PowerCutOfFollowers => false,
        }
    }

    /// Whether writes must be acknowledged before the fault is healed, given three healthy copies.
    pub fn must_stay_available(self) -> bool {
        !self.may_end_pod() && self != Self::PowerCutOfFollowers
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fault {
    pub kind: Kind,
    pub duration: Duration,
    /// A follower loses its copy first, and the fault begins this long after the new one has appeared.
    pub into_rebuild: Option<Duration>,
}

/// Every kind occurs once before any occurs again, so a short run has many. A longer run begins as a shorter one does.
pub fn generate(seed: u64) -> impl Iterator<Item = Fault> {
    let mut rng = StdRng::seed_from_u64(seed);

    std::iter::repeat_with(move || round(&mut rng)).flatten()
}

fn round(rng: &mut StdRng) -> Vec<Fault> {
    let mut plain = vec![Kind::KeeperKill, Kind::MastersLost];
    plain.extend([Kind::PowerCutOfFollowers, Kind::PowerCutOfNodes, Kind::PowerCutOfAll]);
    for kind in [Kind::PowerCut, Kind::Cut, Kind::AgentKill, Kind::VolumeProcessKill] {
        let follower = if rng.random() { Target::Follower } else { Target::OtherFollower };
        plain.extend([kind(Target::Holder), kind(follower)]);
    }

    let mut during_rebuild = vec![Kind::PowerCutOfNodes];
    for target in [Target::Holder, Target::Follower, Target::OtherFollower] {
        let kinds = [Kind::PowerCut(target), Kind::Cut(target), Kind::VolumeProcessKill(target)];
        during_rebuild.push(kinds[rng.random_range(0..kinds.len())]);
    }

    let mut faults = Vec::new();
    for (kinds, has_rebuild) in [(plain, false), (during_rebuild, true)] {
        faults.extend(kinds.into_iter().map(|kind| Fault {
            kind,
            duration: Duration::from_millis(rng.random_range(0..MAX_DURATION_MS)),
            into_rebuild: has_rebuild.then(|| Duration::from_millis(rng.random_range(0..MAX_REBUILD_DELAY_MS))),
        }));
    }

    faults.shuffle(rng);
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_fixes_the_faults_and_covers_the_rare_ones_early() {
        let faults = |seed| generate(seed).take(17).collect::<Vec<_>>();
        assert_eq!(faults(1), faults(1));
        assert_ne!(faults(1), faults(2));

        for seed in 0..20 {
            let faults = faults(seed);
            assert_eq!(faults.iter().filter(|fault| fault.into_rebuild.is_some()).count(), 4);
            assert!(faults.iter().any(|fault| fault.kind == Kind::PowerCutOfAll));
        }
    }
}
