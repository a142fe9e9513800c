//! What can be done to a cluster that people's applications run on, and when it is done. Pure.

use clap::ValueEnum;
use raftsman_trial::schedule::{Schedule, Spec, Step, Who};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};
use std::time::Duration;

/// Nothing is done before: first it is seen that the application answers.
const CALM: Duration = Duration::from_secs(5);

/// One kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// The leading master's process is killed
    LeaderKill,
    /// Another master takes over the leadership
    LeaderTransfer,
    /// A master's machine is lost
    MasterLoss,
    /// A node's machine is lost with all its pods
    NodeLoss,
    /// A node is cut off the network, and its pods run on
    NodeCut,
    /// A pod that a controller keeps is killed
    PodKill,
}

impl Kind {
    /// All that there are.
    pub const ALL: [Self; 6] =
        [Self::LeaderKill, Self::LeaderTransfer, Self::MasterLoss, Self::NodeLoss, Self::NodeCut, Self::PodKill];

    /// The kind that a schedule's step was made from.
    pub fn of(fault: &Spec, masters: &[String]) -> Option<Self> {
        Some(match fault {
            Spec::Kill { .. } => Self::LeaderKill,
            Spec::Transfer { .. } => Self::LeaderTransfer,
            Spec::HostLoss { who } if masters.contains(&who.0) => Self::MasterLoss,
            Spec::HostLoss { .. } => Self::NodeLoss,
            Spec::Unplug { .. } => Self::NodeCut,
            Spec::DeletePod { .. } => Self::PodKill,
            _ => return None,
        })
    }

    /// It takes no more than the cluster's API, so it can be done to any cluster.
    pub fn by_api(self) -> bool {
        matches!(self, Self::LeaderTransfer | Self::PodKill)
    }

    /// What the flag calls it.
    pub fn word(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// What a schedule is made from.
#[derive(Debug, Clone)]
pub struct Mixture {
    /// These, in turn.
    pub kinds: Vec<Kind>,
    /// Host names.
    pub masters: Vec<String>,
    /// Host names.
    pub nodes: Vec<String>,
    /// Everything is over by then.
    pub length: Duration,
    /// Each fault lasts so long.
    pub lasting: Duration,
    /// Between one and the next.
    pub every: Duration,
}

impl Mixture {
    /// One fault after the other, never two at once: what an application should survive. Every kind comes once before any
    /// comes again, in an order that the seed says.
    pub fn schedule(&self, seed: u64) -> Schedule {
        let mut random = StdRng::seed_from_u64(seed);
        let (mut steps, mut at, mut left) = (Vec::new(), CALM, Vec::new());
        while at + self.lasting <= self.length {
            if left.is_empty() {
                left.clone_from(&self.kinds);
                left.shuffle(&mut random);
            }
            let Some(fault) = left.pop().and_then(|kind| self.fault(kind, &mut random)) else { break };
            let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
            steps.push(Step { at_ms: millis(at), for_ms: millis(self.lasting), fault });
            at += self.lasting + self.every;
        }
        Schedule { scenario: "run".to_owned(), seed: Some(seed), seconds: self.length.as_secs(), steps }
    }

    fn fault(&self, kind: Kind, random: &mut StdRng) -> Option<Spec> {
        let pick = random.random_range(0..1_000_000);
        let mut one = |hosts: &[String]| hosts.choose(random).map(|host| Who(host.clone()));
        Some(match kind {
            Kind::LeaderKill => Spec::Kill { who: Who::of("leader") },
            Kind::LeaderTransfer => Spec::Transfer { who: Who::of("follower-1") },
            Kind::MasterLoss => Spec::HostLoss { who: one(&self.masters)? },
            Kind::NodeLoss => Spec::HostLoss { who: one(&self.nodes)? },
            Kind::NodeCut => Spec::Unplug { who: one(&self.nodes)? },
            Kind::PodKill => Spec::DeletePod { pick },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn mixture(kinds: &[Kind], seconds: u64) -> Mixture {
        let names = |letter: &str| (1..=3).map(|number| format!("{letter}{number}")).collect();
        let (lasting, every) = (Duration::from_secs(20), Duration::from_secs(15));
        let length = Duration::from_secs(seconds);
        Mixture { kinds: kinds.to_vec(), masters: names("m"), nodes: names("n"), length, lasting, every }
    }

    #[test]
    fn every_kind_comes_once_before_any_comes_again_and_never_two_at_once() {
        let mixture = mixture(&Kind::ALL, 5 + 6 * 35);
        let schedule = mixture.schedule(7);
        assert_eq!(schedule, mixture.schedule(7));
        let kinds: BTreeSet<String> = schedule.steps.iter().map(|step| format!("{:?}", step.fault)).collect();
        assert_eq!((schedule.steps.len(), kinds.len()), (6, 6), "{schedule:?}");
        assert!(schedule.steps.windows(2).all(|two| two[0].at_ms + two[0].for_ms < two[1].at_ms));
        assert!((0..20).any(|seed| mixture.schedule(seed).steps != schedule.steps));
    }

    #[test]
    fn a_step_is_reported_under_the_name_of_its_flag() {
        for kind in Kind::ALL {
            let mixture = mixture(&[kind], 30);
            assert_eq!(Kind::of(&mixture.schedule(1).steps[0].fault, &mixture.masters), Some(kind));
        }
    }

    #[test]
    fn nothing_outlasts_the_end() {
        assert_eq!(mixture(&[Kind::PodKill], 24).schedule(1).steps, []);
        assert_eq!(mixture(&[Kind::PodKill], 25).schedule(1).steps.len(), 1);
        let none = Mixture { nodes: Vec::new(), ..mixture(&[Kind::NodeLoss], 600) };
        assert_eq!(none.schedule(1).steps, []);
    }
}
