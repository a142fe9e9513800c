//! Fault injection for the simulation.

use crate::members;
use crate::operator::Operator;
use crate::plan::Plan;
use raftsman_state::store::MemberChange;
use raftsman_store::sim::{self, ClockSkew, Crash, DiskFaults, NetworkFaults, SimRng, World};
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Copy)]
enum Fault {
    CrashProcess,
    CutPower,
    CrashAll,
    Freeze,
    Isolate,
    CutLink,
    Split,
    BadNetwork,
    SlowDisk,
    DiskErrors,
    PowerLossDuringIo,
    SkewClock,
    Wipe,
    ShutDown,
    ChangeMembers,
    Suspend,
    Join,
    Leave,
    FlipBit,
    FullDisk,
}

/// In the order of a plan's weights. Changing it changes the run of every seed.
const FAULTS: [Fault; KINDS] = [
    Fault::CrashProcess,
    Fault::CutPower,
    Fault::CrashAll,
    Fault::Freeze,
    Fault::Isolate,
    Fault::CutLink,
    Fault::Split,
    Fault::BadNetwork,
    Fault::SlowDisk,
    Fault::DiskErrors,
    Fault::PowerLossDuringIo,
    Fault::SkewClock,
    Fault::Wipe,
    Fault::ShutDown,
    Fault::ChangeMembers,
    Fault::Suspend,
    Fault::Join,
    Fault::Leave,
    Fault::FlipBit,
    Fault::FullDisk,
];

/// Number of fault kinds.
pub const KINDS: usize = 20;

const MAX_MACHINES: usize = 8;

/// Injects random, possibly overlapping faults for the plan's fault period.
pub async fn inject_faults(plan: Plan, world: Arc<World>, operator: Arc<Operator>, mut rng: SimRng) {
    if plan.slow_apply {
        for id in world.machines() {
            let read = Duration::from_micros(rng.range(5..20_000));
            world.set_disk_faults(id, DiskFaults { read, ..DiskFaults::default() });
        }
    }

    let end = sim::elapsed() + plan.fault_period;
    while sim::elapsed() < end {
        let pause = rng.range(1..plan.max_fault_interval.as_millis() as u64 + 2);
        sim::sleep(Duration::from_millis(pause)).await;
        let total: u64 = plan.weights.iter().sum();
        let mut at = rng.range(0..total);
        let kind = plan.weights.iter().position(|weight| match at.checked_sub(*weight) {
            Some(rest) => {
                at = rest;
                false
            }
            None => true,
        });
        if let Some(kind) = kind {
            inject(FAULTS[kind], &plan, &world, &operator, &mut rng).await;
        }
    }
}

/// Heals all faults for good, including those whose scheduled undo is still pending.
pub fn heal(operator: &Operator) {
    let world = &operator.world;
    operator.heal();
    world.heal();
    world.set_network_faults(NetworkFaults::default());
    for id in world.machines() {
        world.thaw(id);
        world.set_disk_faults(id, DiskFaults::default());
        world.set_clock(id, ClockSkew { forward: Duration::ZERO, speed_ppm: 1_000_000 });
    }
}

async fn inject(fault: Fault, plan: &Plan, world: &Arc<World>, operator: &Arc<Operator>, rng: &mut SimRng) {
    let all = world.machines();
    let Some(target) = rng.pick(&all).copied() else { return };

    let leader =
        world.running().into_iter().find(|id| world.client(*id).is_some_and(|c| c.leadership().leading.is_some()));
    // Target the leader more often than other members.
    let target = leader.filter(|_| rng.percent(40)).unwrap_or(target);
    let duration = Duration::from_millis(rng.range(20..4_000));

    match fault {
        Fault::CrashProcess => world.crash(target, Crash::Process),
        Fault::CutPower => world.crash(target, Crash::Power),
        Fault::CrashAll => {
            all.iter().for_each(|id| world.crash(*id, if rng.percent(80) { Crash::Power } else { Crash::Process }))
        }
        Fault::Freeze => {
            world.freeze(target);
            undo_after(operator, duration, move |world| world.thaw(target));
        }
        Fault::Isolate => {
            all.iter().filter(|id| **id != target).for_each(|id| {
                world.partition(target, *id);
                world.partition(*id, target);
            });
            undo_after(operator, duration, |world| world.heal());
        }
        Fault::CutLink => {
            if let Some(other) = rng.pick(&all).filter(|other| **other != target) {
                world.partition(target, *other);
                undo_after(operator, duration, |world| world.heal());
            }
        }
        Fault::Split => {
            split(world, &all, rng);
            undo_after(operator, duration, |world| world.heal());
        }
        Fault::BadNetwork => {
            let baseline = plan.weather.clone();
            let weather =
                NetworkFaults { max_delay_ms: rng.range(10..300), loss_ppm: rng.range(0..200_000), ..baseline.clone() };

            world.set_network_faults(weather);
            undo_after(operator, duration, move |world| world.set_network_faults(baseline.clone()));
        }
        Fault::SlowDisk => inject_disk_faults(operator, target, slow_disk(rng), duration),
        Fault::DiskErrors => {
            operator.mark_disk_failed(target);
            let faults = DiskFaults { error_ppm: rng.range(1_000..50_000), ..DiskFaults::default() };
            inject_disk_faults(operator, target, faults, duration);
        }
        Fault::PowerLossDuringIo => {
            let faults = DiskFaults { power_loss_ppm: rng.range(500..50_000), ..DiskFaults::default() };
            inject_disk_faults(operator, target, faults, duration);
        }
        Fault::SkewClock => {
            // With leases, stay within their clock assumptions (see `raftsman_store`'s lease), so the clock never
            // jumps.
            let forward = if !plan.leases && rng.percent(50) { rng.range(0..2_000) } else { 0 };
            let speed_ppm = rng.range(900_000..1_100_000);
            world.set_clock(target, ClockSkew { forward: Duration::from_millis(forward), speed_ppm });
        }
        Fault::Wipe => {
            operator.wipe(target);
        }
        Fault::ShutDown => world.shut_down(target).await,
        Fault::Suspend => {
            world.suspend(target);
            undo_after(operator, duration, move |world| world.thaw(target));
        }
        Fault::Join => {
            if all.len() < MAX_MACHINES {
                let replaces = rng.percent(30).then_some(target);
                members::join(operator, replaces, rng.percent(75));
            }
        }
        Fault::Leave => members::leave(operator, target),
        Fault::FlipBit => {
            operator.flip_bit(target, if rng.percent(70) { "log" } else { "state" });
        }
        Fault::FullDisk => {
            operator.mark_disk_failed(target);
            inject_disk_faults(operator, target, DiskFaults { full: true, ..DiskFaults::default() }, duration);
        }
        Fault::ChangeMembers => change_members(operator, leader, target, rng),
    }
}

/// Partitions the machines into two groups, in one direction or both.
fn split(world: &World, all: &[u64], rng: &mut SimRng) {
    let both = rng.percent(70);
    let halves: Vec<bool> = all.iter().map(|_| rng.percent(50)).collect();
    for (from, half) in all.iter().zip(&halves) {
        for (to, other) in all.iter().zip(&halves) {
            if half != other && (both || *half) {
                world.partition(*from, *to);
            }
        }
    }
}

fn slow_disk(rng: &mut SimRng) -> DiskFaults {
    let baseline = DiskFaults::default();
    let slow = |rng: &mut SimRng, max: u64, baseline: Duration| {
        if rng.percent(50) { Duration::from_micros(rng.range(50..max)) } else { baseline }
    };

    let sync = slow(rng, 400_000, baseline.sync);
    // Any kind of operation may be slow, as on a disk that other processes keep busy.
    let write = slow(rng, 5_000, baseline.write);
    let read = slow(rng, 5_000, baseline.read);

    DiskFaults { sync, write, read, ..baseline }
}

/// Requests a membership change through the current leader.
fn change_members(operator: &Arc<Operator>, leader: Option<u64>, target: u64, rng: &mut SimRng) {
    let Some(client) = leader.and_then(|leader| operator.world.client(leader)) else { return };
    let change = match rng.range(0..3) {
        0 => MemberChange::Transfer { to: rng.percent(50).then_some(target) },
        1 => MemberChange::Demote { member: target },
        _ => MemberChange::Promote { member: target, force: false },
    };

    if operator.begin_change() {
        if let MemberChange::Demote { member } = change {
            operator.mark_demoted(member);
        }

        let operator = operator.clone();
        sim::spawn(async move {
            let _ = client.change_members(change).await;
            operator.end_change();
        });
    }
}

fn inject_disk_faults(operator: &Arc<Operator>, target: u64, faults: DiskFaults, duration: Duration) {
    operator.world.set_disk_faults(target, faults);
    undo_after(operator, duration, move |world| world.set_disk_faults(target, DiskFaults::default()));
}

fn undo_after(operator: &Arc<Operator>, after: Duration, undo: impl Fn(&World) + Send + 'static) {
    let operator = operator.clone();
    sim::spawn(async move {
        sim::sleep(after).await;
        if !operator.is_healed() {
            undo(&operator.world);
        }
    });
}
