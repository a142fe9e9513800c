//! The order of the trials of `chaos explore`, and the shrinking of one that fails. Pure.

use super::dependencies::Dependency;
use super::inventory::{OwnedPod, ROLLING_KINDS};
use super::kinds::FaultKind;
use super::reference::Reference;
use super::step::{Step, Time};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::collections::BTreeMap;
use std::time::Duration;

/// Time for some requests and writes before the first fault.
const LEAD_TIME: Duration = Duration::from_secs(2);
/// Replicas with data have different roles, so each of this many is tried.
const MAX_STATEFUL_PICKS: usize = 3;

/// The faults that reveal the most common weaknesses, the quickest first.
const LIKELY: [FaultKind; 4] =
    [FaultKind::PodKill, FaultKind::RollingRestart, FaultKind::NodeLoss, FaultKind::ContainerPause];

/// Trials that run one after the other.
type TrialGroup = Vec<Vec<Step>>;

struct Workload {
    reference: Reference,
    replicas: usize,
    has_disk: bool,
}

impl Workload {
    fn is_stateful(&self) -> bool {
        self.has_disk || self.reference.kind == "statefulset"
    }
}

pub struct Search {
    pub kinds: Vec<FaultKind>,
    workloads: Vec<Workload>,
    dependencies: Vec<Dependency>,
    lasting: Duration,
}

impl Search {
    pub fn new(kinds: &[FaultKind], pods: &[OwnedPod], lasting: Duration) -> Self {
        let mut by_reference: BTreeMap<Reference, Workload> = BTreeMap::new();
        for pod in pods.iter().filter(|pod| pod.is_running()) {
            let workload = Workload { reference: pod.workload(), replicas: 0, has_disk: pod.has_disk() };
            by_reference.entry(pod.workload()).or_insert(workload).replicas += 1;
        }

        let mut workloads: Vec<Workload> = by_reference.into_values().collect();
        workloads.sort_by_key(|workload| (!workload.is_stateful(), workload.replicas));
        Self { kinds: kinds.to_vec(), workloads, dependencies: Vec::new(), lasting }
    }

    pub fn with_dependencies<'a>(self, dependencies: impl Iterator<Item = &'a Dependency>) -> Self {
        Self { dependencies: dependencies.cloned().collect(), ..self }
    }

    /// The trials to run before random ones. The kinds take turns, so that none uses up the time budget.
    pub fn planned(&self, checks_data: bool) -> Vec<Vec<Step>> {
        let trials = |kind: FaultKind| self.steps(kind).into_iter().map(|step| vec![step]).collect::<Vec<_>>();
        let mut first: Vec<Vec<TrialGroup>> = Vec::new();
        if checks_data {
            // Failovers come first, while the replicas have the roles that they will have in a new copy.
            first.push(group_by_workload(self.failovers(FaultKind::NodeLoss)));
            first.push(group_by_workload(trials(FaultKind::PowerCut)));
            first.push(group_by_workload(self.failovers(FaultKind::PodKill)));
        }
        first.push(self.dependency_cuts().into_iter().map(|trial| vec![trial]).collect());
        for kind in LIKELY {
            first.push(trials(kind).into_iter().map(|trial| vec![trial]).collect());
        }

        let mut planned: Vec<Vec<Step>> = interleave(&first).into_iter().flatten().collect();
        for trial in interleave(&self.kinds.iter().copied().map(trials).collect::<Vec<_>>()) {
            if !planned.contains(&trial) {
                planned.push(trial);
            }
        }
        planned
    }

    /// Two or three overlapping faults of different kinds; fewer if there are no more kinds.
    pub fn random(&self, rng: &mut StdRng) -> Vec<Step> {
        let usable: Vec<Vec<Step>> =
            self.kinds.iter().map(|kind| self.steps(*kind)).filter(|steps| !steps.is_empty()).collect();
        let count: usize = rng.random_range(2..=3);
        let chosen: Vec<&Vec<Step>> = usable.sample(rng, count).collect();
        let mut steps: Vec<Step> = chosen.into_iter().filter_map(|steps| steps.choose(rng).cloned()).collect();

        // Host faults come last, because the others need the API and the node's agent.
        steps.sort_by_key(|step| (!step.fault.needs_only_api(), !step.fault.is_aimed()));
        self.stagger(steps)
    }

    fn stagger(&self, mut steps: Vec<Step>) -> Vec<Step> {
        for (step, index) in steps.iter_mut().zip(0u32..) {
            step.at = Some(Time(LEAD_TIME + self.lasting / 4 * index));
        }
        steps
    }

    /// The distinct ways to inject one fault: into the first pod of every workload, then into further pods.
    fn steps(&self, kind: FaultKind) -> Vec<Step> {
        let step = Step::new(kind, LEAD_TIME, self.lasting);
        if !self.kinds.contains(&kind) {
            return Vec::new();
        }
        if !kind.is_aimed() {
            return vec![step];
        }

        let of_workload = |workload: &Workload| {
            let picks = match kind {
                FaultKind::RollingRestart => usize::from(ROLLING_KINDS.contains(&workload.reference.kind.as_str())),
                _ if kind.needs_disk() && !workload.has_disk => 0,
                _ if workload.is_stateful() => workload.replicas.min(MAX_STATEFUL_PICKS),
                // A client may depend on one particular replica.
                _ => workload.replicas.min(2),
            };
            let aimed = |pick| Step { target: Some(workload.reference.clone()), pick: Some(pick), ..step.clone() };
            (0..picks).map(aimed).collect::<Vec<_>>()
        };
        interleave(&self.workloads.iter().map(of_workload).collect::<Vec<_>>())
    }

    /// Cuts a pod of each caller off from what it calls.
    fn dependency_cuts(&self) -> Vec<Vec<Step>> {
        let partition = Step::new(FaultKind::Partition, LEAD_TIME, self.lasting);
        let cut = |Dependency { caller, callee }: &Dependency| {
            vec![Step { target: Some(caller.clone()), peer: Some(callee.clone()), ..partition.clone() }]
        };

        self.dependencies.iter().filter(|_| self.kinds.contains(&FaultKind::Partition)).map(cut).collect()
    }

    /// Cuts a pod off from its possible replicas and then loses it, with the writes that only it has.
    fn failovers(&self, loss: FaultKind) -> Vec<Vec<Step>> {
        let mut trials = Vec::new();
        if !self.kinds.contains(&loss) {
            return trials;
        }

        let any_stateful = self.workloads.iter().any(Workload::is_stateful);
        let stores: Vec<&Workload> =
            self.workloads.iter().filter(|store| store.is_stateful() || !any_stateful).collect();
        for partition in self.steps(FaultKind::Partition) {
            let is_target = |store: &Workload| partition.target.as_ref() == Some(&store.reference);
            if !stores.iter().any(|&store| is_target(store)) {
                continue;
            }

            for peer in stores.iter().filter(|&&peer| !is_target(peer) || peer.replicas > 1) {
                let cut = Step { peer: Some(peer.reference.clone()), ..partition.clone() };
                trials.push(self.stagger(vec![cut, Step { fault: loss, ..partition.clone() }]));
            }
        }

        trials.sort_by_key(|steps| steps[0].peer != steps[0].target);
        trials
    }
}

/// Groups the trials that differ only in their replica. One of them hits the primary, because no other fault can move
/// that role in between.
fn group_by_workload(trials: Vec<Vec<Step>>) -> Vec<TrialGroup> {
    let workloads = |trial: &[Step]| trial.first().map(|step| (step.target.clone(), step.peer.clone()));
    let mut groups: Vec<TrialGroup> = Vec::new();

    for trial in trials {
        match groups.iter().position(|group| workloads(&group[0]) == workloads(&trial)) {
            Some(index) => groups[index].push(trial),
            None => groups.push(vec![trial]),
        }
    }
    groups
}

fn interleave<T: Clone>(lists: &[Vec<T>]) -> Vec<T> {
    let longest = lists.iter().map(Vec::len).max().unwrap_or_default();
    (0..longest).flat_map(|index| lists.iter().filter_map(move |list| list.get(index).cloned())).collect()
}

/// The proper subsets of a trial's few faults, the smallest first. The first that fails is therefore a smallest one.
pub fn reductions(steps: &[Step]) -> Vec<Vec<Step>> {
    let mut subsets: Vec<Vec<Step>> = vec![Vec::new()];
    for step in steps {
        for mut subset in subsets.clone() {
            subset.push(step.clone());
            subsets.push(subset);
        }
    }

    subsets.retain(|subset| (1..steps.len()).contains(&subset.len()));
    subsets.sort_by_key(Vec::len);
    subsets
}

#[cfg(test)]
mod tests {
    use super::super::inventory::test_pod;
    use super::*;
    use clap::ValueEnum;

    fn planned(kinds: &[FaultKind]) -> Vec<Vec<FaultKind>> {
        let mut pods = [test_pod("db", "a", "n1"), test_pod("db", "b", "n2"), test_pod("web", "c", "n1")];
        pods[0].object["spec"]["volumes"] = serde_json::json!([{ "emptyDir": {} }]);

        let trials = Search::new(kinds, &pods, Duration::from_secs(12)).planned(true);
        trials.iter().map(|steps| steps.iter().map(|step| step.fault).collect()).collect()
    }

    #[test]
    fn tries_data_loss_on_each_replica_first_and_only_allowed_faults() {
        let all = planned(FaultKind::value_variants());
        assert_eq!(all[..2], [[FaultKind::Partition, FaultKind::NodeLoss]; 2]);
        assert_eq!(all[2..4], [[FaultKind::PowerCut]; 2]);
        assert_eq!(planned(&[FaultKind::Partition]).concat(), [FaultKind::Partition; 3]);
    }

    #[test]
    fn cuts_the_dependencies_in_use_if_partitions_are_allowed() {
        let pods = [test_pod("cache", "a", "n1"), test_pod("web", "b", "n1")];
        let dependency = Dependency { caller: pods[1].workload(), callee: pods[0].workload() };
        let first_trial = |kinds: &[FaultKind]| {
            let search = Search::new(kinds, &pods, Duration::from_secs(12));
            search.with_dependencies([&dependency].into_iter()).planned(false).remove(0).remove(0)
        };

        let cut = first_trial(&[FaultKind::PodKill, FaultKind::Partition]);
        assert_eq!((cut.target, cut.peer), (Some(pods[1].workload()), Some(pods[0].workload())));
        assert_eq!(first_trial(&[FaultKind::PodKill]).fault, FaultKind::PodKill);
    }

    #[test]
    fn shrinking_tries_the_smallest_schedules_first() {
        let steps = Step::one_of_each(&LIKELY[..3]);
        assert_eq!(reductions(&steps).iter().map(Vec::len).collect::<Vec<_>>(), [1, 1, 1, 2, 2, 2]);
        assert!(reductions(&steps[..1]).is_empty());
    }
}
