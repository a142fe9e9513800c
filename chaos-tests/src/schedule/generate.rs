//! Generates a schedule from a seed. Pure.

use super::quiet::{LOOKAHEAD_MS, clear_around_quorum_losses};
use super::scenarios::{Lane, Recipe, Scenario};
use super::{FaultSpec, HostSelector, Schedule, Step};
use raftsman_util::splitmix::GAMMA;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// Initial period without faults, while the workloads start.
const WARMUP_MS: u64 = 5_000;

/// A lane's faults count as rare if its minimum gap exceeds this many seconds.
const RARE_GAP_SECONDS: u64 = 14;

const MASTERS: [&str; 3] = ["m1", "m2", "m3"];
const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Generates a seed's schedule. The same seed always yields the same schedule.
pub fn generate(scenario: &Scenario, seed: u64, seconds: u64) -> Schedule {
    let end = seconds * 1000;
    let mut steps = fill_lanes(scenario, seed, end);
    // Quorum losses just past the end count too, so that a longer run starts like a shorter one.
    clear_around_quorum_losses(&mut steps, &fill_lanes(scenario, seed, end + LOOKAHEAD_MS));
    Schedule { scenario: scenario.name.to_owned(), seed: Some(seed), seconds, steps }
}

fn fill_lanes(scenario: &Scenario, seed: u64, end: u64) -> Vec<Step> {
    let mut steps = Vec::new();
    for (number, lane) in scenario.lanes.iter().enumerate() {
        // One RNG per lane, so that a longer run starts like a shorter one.
        let mut rng = StdRng::seed_from_u64(seed ^ (number as u64 + 1).wrapping_mul(GAMMA));
        fill_lane(lane, &mut rng, end, &mut steps);
    }
    steps.sort_by_key(|step| step.at_ms);
    steps
}

fn fill_lane(lane: &Lane, rng: &mut StdRng, end: u64, steps: &mut Vec<Step>) {
    // Stagger the start of lanes with rare faults.
    let spread = if lane.gap.0 > RARE_GAP_SECONDS { lane.gap.0 * 1000 } else { 3_000 };
    let mut at = WARMUP_MS + rng.random_range(0..spread);

    loop {
        let hold = rng.random_range(lane.hold.0 * 1000..=lane.hold.1 * 1000);
        let Ok((_, recipe)) = lane.recipes.choose_weighted(rng, |(weight, _)| *weight) else { return };
        let new_steps = expand_recipe(*recipe, rng, at, hold);
        let recipe_end = new_steps.iter().map(|step| step.at_ms + step.for_ms).max().unwrap_or(at);
        if recipe_end > end {
            return;
        }

        steps.extend(new_steps);
        at = recipe_end + rng.random_range(lane.gap.0 * 1000..=lane.gap.1 * 1000);
    }
}

fn expand_recipe(recipe: Recipe, rng: &mut StdRng, at: u64, hold: u64) -> Vec<Step> {
    let master = HostSelector::new(MASTERS.choose(rng).unwrap_or(&"m1"));
    let node = HostSelector::new(NODES.choose(rng).unwrap_or(&"n1"));
    let any = if rng.random_bool(0.7) { master.clone() } else { node.clone() };
    let leader = HostSelector::new("leader");
    let pick = rng.random_range(0..1000);

    let single = |fault| vec![Step { at_ms: at, for_ms: hold, fault }];
    let capped = |max_ms: u64, fault| vec![Step { at_ms: at, for_ms: hold.min(max_ms), fault }];

    match recipe {
        Recipe::KillLeader => single(FaultSpec::Kill { who: leader }),
        Recipe::KillMaster => single(FaultSpec::Kill { who: master }),
        Recipe::TerminateMaster => single(FaultSpec::Terminate { who: master }),
        Recipe::PauseLeader => single(FaultSpec::Pause { who: leader }),
        Recipe::PauseMaster => single(FaultSpec::Pause { who: master }),
        Recipe::LoseMaster => single(FaultSpec::HostLoss { who: master }),
        Recipe::KillAgent => capped(10_000, FaultSpec::Kill { who: node }),
        Recipe::TerminateAgent => capped(10_000, FaultSpec::Terminate { who: node }),
        Recipe::PauseAgent => single(FaultSpec::Pause { who: node }),
        Recipe::KillSupervisor => capped(2_000, FaultSpec::KillSupervisor { who: node, pick }),
        Recipe::TerminateSupervisor => capped(2_000, FaultSpec::TerminateSupervisor { who: node, pick }),
        Recipe::PauseSupervisor => single(FaultSpec::PauseSupervisor { who: node, pick }),
        Recipe::KillGuard => capped(2_000, FaultSpec::KillGuard { who: node, pick }),
        Recipe::TerminateGuard => capped(2_000, FaultSpec::TerminateGuard { who: node, pick }),
        Recipe::PauseGuard => single(FaultSpec::PauseGuard { who: node, pick }),
        Recipe::TerminateContainer => capped(2_000, FaultSpec::TerminateContainer { who: node, pick }),
        Recipe::KillContainer => capped(2_000, FaultSpec::KillContainer { who: node, pick }),
        Recipe::PauseContainer => single(FaultSpec::PauseContainer { who: node, pick }),
        Recipe::LoseNode => single(FaultSpec::HostLoss { who: node }),
        Recipe::FenceNode => fence_node(rng, at, hold),
        Recipe::UnplugNode => single(FaultSpec::Unplug { who: node }),
        Recipe::IsolateLeader => single(FaultSpec::Partition { from: vec![leader], to: all_hosts(), one_way: false }),
        Recipe::SplitHosts => {
            let mut sides = (vec![master], Vec::new());
            for host in NODES {
                let side = if rng.random_bool(0.3) { &mut sides.0 } else { &mut sides.1 };
                side.push(HostSelector::new(host));
            }
            sides.1.extend(MASTERS.iter().map(|host| HostSelector::new(host)).filter(|host| !sides.0.contains(host)));

            single(FaultSpec::Partition { from: sides.0, to: sides.1, one_way: false })
        }
        Recipe::OneWay => {
            let isolated = vec![leader];
            let others = all_hosts();
            let (from, to) = if rng.random_bool(0.5) { (isolated, others) } else { (others, isolated) };
            single(FaultSpec::Partition { from, to, one_way: true })
        }
        Recipe::FlapMaster => {
            let period_ms = rng.random_range(300..1500);
            single(FaultSpec::Flap { from: vec![master], to: all_hosts(), period_ms })
        }
        Recipe::NodesWithoutMasters => single(FaultSpec::Partition {
            from: vec![node],
            to: MASTERS.iter().map(|host| HostSelector::new(host)).collect(),
            one_way: false,
        }),
        Recipe::FlapNode => {
            let period_ms = rng.random_range(300..3000);
            single(FaultSpec::Flap { from: vec![node], to: all_hosts(), period_ms })
        }
        Recipe::OneWayNode => single(FaultSpec::Partition {
            from: MASTERS.iter().map(|host| HostSelector::new(host)).collect(),
            to: vec![node],
            one_way: true,
        }),
        Recipe::Loss => single(FaultSpec::Loss { who: any, percent: rng.random_range(5..40) }),
        Recipe::Duplicate => single(FaultSpec::Duplicate { who: any, percent: rng.random_range(10..60) }),
        Recipe::Delay => single(FaultSpec::Delay { who: any, ms: rng.random_range(5..120) }),
        Recipe::SlowLink => single(FaultSpec::SlowLink { who: any, kbit: rng.random_range(500..4000) }),
        Recipe::SlowDisk => single(FaultSpec::SlowDisk { who: any, iops: rng.random_range(10..80) }),
        Recipe::FullDisk => single(FaultSpec::FullDisk { who: any }),
        Recipe::ReadOnlyDisk => single(FaultSpec::ReadOnlyDisk { who: any }),
        Recipe::HungDisk => single(FaultSpec::HungDisk { who: master }),
        Recipe::StallDisk => {
            let who = if rng.random_bool(0.5) { leader } else { master };
            vec![Step { at_ms: at, for_ms: rng.random_range(1_000..=5_000), fault: FaultSpec::HungDisk { who } }]
        }
        Recipe::FailedDisk => single(FaultSpec::FailedDisk { who: master }),
        Recipe::PowerCutOne => single(FaultSpec::PowerCut { who: vec![master] }),
        Recipe::PowerCutAll => {
            single(FaultSpec::PowerCut { who: MASTERS.iter().map(|host| HostSelector::new(host)).collect() })
        }
        Recipe::PowerCutNode => single(FaultSpec::PowerCut { who: vec![node] }),
        Recipe::PowerCutCluster => single(FaultSpec::PowerCut { who: all_hosts() }),
        Recipe::PowerCutOutvoted => power_cut_outvoted(rng, at, hold),
        Recipe::AllMastersKilled => MASTERS
            .iter()
            .map(|host| Step { at_ms: at, for_ms: hold, fault: FaultSpec::Kill { who: HostSelector::new(host) } })
            .collect(),
        Recipe::StarveMaster => single(FaultSpec::Starve { who: master, percent: rng.random_range(2..10) }),
        Recipe::StarveAgent => single(FaultSpec::Starve { who: node, percent: rng.random_range(2..10) }),
        Recipe::StarveHost => single(FaultSpec::StarveHost { who: node, percent: rng.random_range(5..20) }),
        Recipe::ClockJump => {
            let offset = rng.random_range(1..7200);
            single(FaultSpec::ClockJump { who: any, seconds: if rng.random_bool(0.5) { offset } else { -offset } })
        }
        Recipe::ExpiredMaster => single(FaultSpec::ExpiredCertificate { who: master }),
        Recipe::ExpiredNode => capped(9_000, FaultSpec::ExpiredCertificate { who: node }),
        Recipe::RollingRestart => vec![Step { at_ms: at, for_ms: 60_000, fault: FaultSpec::RollingRestart }],
        Recipe::Transfer => capped(1_000, FaultSpec::Transfer { who: master }),
        Recipe::AddMaster => single(FaultSpec::AddMaster),
        Recipe::ReplaceMaster => {
            vec![Step { at_ms: at, for_ms: 30_000, fault: FaultSpec::ReplaceMaster { who: master } }]
        }
        Recipe::AddNode => single(FaultSpec::AddNode),
        Recipe::QuorumLoss => {
            let spared = rng.random_bool(0.7).then_some(master);
            let who = MASTERS.iter().map(|host| HostSelector::new(host)).filter(|host| Some(host) != spared.as_ref());
            single(FaultSpec::QuorumLoss { who: who.collect() })
        }
        Recipe::Restore => single(FaultSpec::Restore),
        Recipe::Recover => single(FaultSpec::Recover { who: master }),
        Recipe::RollBackDisks => single(FaultSpec::RollBackDisks),
    }
}

/// Isolates one follower while the others acknowledge writes, then cuts their power. The follower forms a majority with
/// the first master that returns, so anything that master acknowledged without syncing is lost for good.
fn power_cut_outvoted(rng: &mut StdRng, at: u64, hold: u64) -> Vec<Step> {
    let isolated_ms = rng.random_range(2_000..5_000);
    let down_ms = hold.min(4_000);

    // Use host names rather than roles, so that the targets do not change midway.
    let mut order = MASTERS;
    for last in (1..order.len()).rev() {
        order.swap(last, rng.random_range(0..=last));
    }
    let [behind, back, late] = order.map(HostSelector::new);

    let cut = FaultSpec::Partition { from: vec![behind], to: all_hosts(), one_way: false };
    vec![
        Step { at_ms: at, for_ms: isolated_ms + 500, fault: cut },
        Step { at_ms: at + isolated_ms, for_ms: down_ms, fault: FaultSpec::PowerCut { who: vec![back] } },
        Step { at_ms: at + isolated_ms, for_ms: down_ms + 7_000, fault: FaultSpec::PowerCut { who: vec![late] } },
    ]
}

/// A node's fencing lease lasts 30 s (raftsman_api::fencing), and a leader that knows of it waits 33.6 s in total.
const FENCING_LEASE_MS: u64 = 30_000;

/// Keeps a node away long enough for its pod identities to be reassigned. Meanwhile the leader may be hit, early or
/// around the lease's expiry, and so may the supervisors and guards that freeze the node's pods, if they are still
/// running.
fn fence_node(rng: &mut StdRng, at: u64, hold: u64) -> Vec<Step> {
    let node = HostSelector::new(NODES.choose(rng).unwrap_or(&"n1"));
    let masters = MASTERS.iter().map(|host| HostSelector::new(host)).collect();

    let alive = rng.random_range(0..4) > 0;
    let fault = match rng.random_range(0..3) {
        _ if !alive => FaultSpec::HostLoss { who: node.clone() },
        0 => FaultSpec::Unplug { who: node.clone() },
        1 => FaultSpec::Partition { from: vec![node.clone()], to: masters, one_way: false },
        _ => FaultSpec::Pause { who: node.clone() },
    };

    let leader = || HostSelector::new("leader");
    let leader_fault =
        if rng.random_bool(0.6) { FaultSpec::Kill { who: leader() } } else { FaultSpec::Pause { who: leader() } };
    // A new leader restarts the wait, so the node stays away longer.
    let (leader_fault_ms, extra_ms) = match rng.random_range(0..4) {
        0 => (Some(rng.random_range(2_000..9_000)), 10_000),
        1 => (Some(rng.random_range(FENCING_LEASE_MS - 2_000..FENCING_LEASE_MS + 5_000)), FENCING_LEASE_MS),
        _ => (None, 0),
    };

    let pick = rng.random_range(0..1000);
    let pod_fault = match rng.random_range(0..6) {
        0 => FaultSpec::KillSupervisor { who: node, pick },
        1 => FaultSpec::PauseSupervisor { who: node, pick },
        2 => FaultSpec::TerminateSupervisor { who: node, pick },
        3 => FaultSpec::KillGuard { who: node, pick },
        4 => FaultSpec::PauseGuard { who: node, pick },
        _ => FaultSpec::TerminateGuard { who: node, pick },
    };
    let before = rng.random_range(500..10_000);

    let mut steps = vec![Step { at_ms: at, for_ms: hold + extra_ms, fault }];
    steps.extend(leader_fault_ms.map(|leader_fault_ms| Step {
        at_ms: at + leader_fault_ms,
        for_ms: 4_000,
        fault: leader_fault,
    }));
    if alive {
        steps.push(Step { at_ms: at + FENCING_LEASE_MS - before, for_ms: before + 8_000, fault: pod_fault });
    }
    steps
}

fn all_hosts() -> Vec<HostSelector> {
    MASTERS.iter().chain(&NODES).map(|host| HostSelector::new(host)).collect()
}
