//! Turns actions into steps, and checks the invariants after each action. It goes on after a violation.

use crate::app::Trait;
use crate::hosts::{Host, Hosts, MASTERS, Observation, Shape, Step};
use crate::invariants::{self, AppSafety, Safety, Violation};
use crate::ledger::Ledger;
use crate::sequence::{Action, Sequence, Verb};
use anyhow::Result;

/// Seconds before each observation, until liveness holds. The first outlasts a pod's termination.
const DELAYS: [u64; 5] = [12, 8, 20, 30, 60];
/// Longer than a fencing lease.
const STORE_OUTAGE_SECONDS: u64 = 30;
/// Longer than the delay before a fenced pod is released.
const PARTITION_SECONDS: u64 = 45;
/// Longer than the default toleration.
const MASTER_OUTAGE_SECONDS: u64 = 305;
const CLOCK_OFFSET_SECONDS: i64 = 7200;
/// Longer than the default toleration, but shorter than Kubernetes takes to notice the outage and wait that long.
const ABSENCE_SECONDS: u64 = 315;

/// Paths in a node's cache.
const POLICY_FILES: &[&str] = &["raftsman.io~policies"];
const RECORD_FILES: &[&str] = &["raftsman.io~policies", "raftsman.io~restrictions"];
const CACHE_FILES: &[&str] = &["position.json", "nodes", "namespaces", "persistentvolumeclaims", "persistentvolumes"];

/// How much liveness a check expects.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    DuringAction,
    AfterAction,
    /// The cluster has no fault, so all apps serve.
    Start,
    End,
}

struct Operator<'a> {
    hosts: &'a mut dyn Hosts,
    ledger: Ledger,
    safety: Safety,
    app_safety: AppSafety,
    previous: Observation,
    violations: &'a mut Vec<Violation>,
}

/// Adds each distinct violation to `violations`, which keeps them if a later step fails.
pub fn run(sequence: &Sequence, hosts: &mut dyn Hosts, violations: &mut Vec<Violation>) -> Result<()> {
    let mut operator = Operator {
        hosts,
        ledger: Ledger::new(sequence.shape, &sequence.apps),
        safety: Safety::default(),
        app_safety: AppSafety::new(&sequence.apps),
        previous: Observation::default(),
        violations,
    };

    operator.prepare(sequence)?;
    for action in &sequence.actions {
        if operator.is_possible(*action) {
            operator.perform(*action)?;
            operator.check(Phase::AfterAction)?;
        }
    }
    operator.finish()
}

impl Operator<'_> {
    /// Takes the backup and the snapshots that later actions go back to.
    fn prepare(&mut self, sequence: &Sequence) -> Result<()> {
        let (late, early): (Vec<usize>, Vec<usize>) =
            (0..sequence.apps.len()).partition(|index| sequence.apps[*index].has(Trait::Late));

        self.deploy(&early)?;
        self.execute(&[Step::BackUp])?;
        if !late.is_empty() {
            self.deploy(&late)?;
        }

        for host in self.ledger.hosts() {
            if sequence.actions.contains(&Action { verb: Verb::RollBack, host }) {
                self.reboot(&[host], &[Step::Snapshot(host)])?;
                self.check(Phase::AfterAction)?;
            }
        }
        Ok(())
    }

    fn deploy(&mut self, apps: &[usize]) -> Result<()> {
        apps.iter().try_for_each(|index| self.execute(&[Step::Deploy(*index)]))?;
        self.check(Phase::Start)
    }

    fn finish(&mut self) -> Result<()> {
        while let Some(&host) = self.ledger.skewed.first() {
            self.reboot(&[host], &[Step::SetClock(host, 0)])?;
        }

        self.execute_on(&self.ledger.full.clone(), Step::FreeDisk)?;
        self.power_on(&self.ledger.hosts())?;

        if !self.ledger.apps.is_empty() && self.ledger.is_rewound {
            self.check(Phase::AfterAction)?;
            self.execute(&[Step::RemoveOrphans])?;
        }
        self.check(Phase::End)
    }

    fn is_possible(&self, Action { verb, host }: Action) -> bool {
        let ledger = &self.ledger;
        let is_on = !ledger.off.contains(&host);
        let is_master = ledger.masters.contains(&host);
        let is_node = ledger.shape.nodes().contains(&host);
        let all_serve = ledger.off.is_empty() && self.previous.served.len() == ledger.masters.len();
        // A restore is the only damage that apps meet, and they must go on working after it.
        let is_healthy = all_serve && (ledger.is_intact() || !ledger.apps.is_empty());

        match verb {
            _ if (!is_master && !is_node) || !verb.suits(&ledger.apps) => false,
            Verb::On => !is_on,
            Verb::Off | Verb::Cut => is_on,
            Verb::EmptyStore => is_master,
            Verb::DeleteVolume | Verb::EmptyVolume => host == ledger.shape.nodes()[0],
            Verb::RollBack => ledger.snapshots.contains(&host),
            Verb::Grow => is_healthy && !ledger.has_grown && !ledger.has_shrunk,
            Verb::Shrink => is_healthy && ledger.masters.len() > if ledger.shape == Shape::Both { 3 } else { 1 },
            Verb::Recover => is_master && ledger.is_intact() && ledger.masters.len() > 1,
            Verb::BreakStores | Verb::RecreatePods => is_healthy,
            Verb::OutOfService | Verb::Partition | Verb::Outage | Verb::Absence | Verb::Move => is_healthy && is_node,
            Verb::StopAgent | Verb::PauseAgent => is_on && is_node,
            Verb::TearPolicies | Verb::TearRecords | Verb::TearCache | Verb::LosePolicies => is_node,
            // The store's own tests fill a master's disk.
            Verb::Fill => is_node && !is_master && !ledger.full.contains(&host),
            Verb::Free => ledger.full.contains(&host),
            Verb::RemoveOrphans => is_healthy && ledger.is_rewound,
            _ => true,
        }
    }

    fn perform(&mut self, Action { verb, host }: Action) -> Result<()> {
        let masters = self.ledger.masters.clone();
        let mut others = self.ledger.hosts();
        others.retain(|other| *other != host);

        match verb {
            Verb::Off => self.power_off(&[host]),
            Verb::On => self.power_on(&[host]),
            Verb::PowerCut => self.power_cut(host, others),
            Verb::Cut => self.execute(&[Step::Cut(host), Step::Wait(8), Step::Reconnect(host)]),
            Verb::Partition => {
                self.execute(&[Step::Cut(host), Step::Wait(PARTITION_SECONDS)])?;
                self.check(Phase::DuringAction)?;
                self.execute(&[Step::Reconnect(host)])
            }
            Verb::Outage => {
                others.retain(|other| masters.contains(other));

                self.execute(&[Step::Cut(host), Step::Wait(8)])?;
                self.reboot(&others, &[Step::Wait(MASTER_OUTAGE_SECONDS)])?;
                self.execute(&[Step::Wait(8), Step::Reconnect(host)])
            }
            Verb::Reinstall => self.reboot(&[host], &[Step::WipeDisk(host), Step::ReinstallKeys(host)]),
            Verb::Wipe => self.reboot(&[host], &[Step::WipeDisk(host)]),
            Verb::EmptyStore => self.reboot(&[host], &[Step::EmptyStore(host)]),
            Verb::BreakStores => self.break_stores(host, masters),
            Verb::SwapDisk => {
                let other = others[host as usize % others.len()];
                self.try_and_revert(&[host, other], Step::SwapDisks(host, other))
            }
            Verb::LateDisk => {
                self.reboot(&[host], &[Step::BootWithoutDisk(host)])?;
                self.check(Phase::DuringAction)?;
                self.execute(&[Step::MountDisk(host)])
            }
            Verb::DeleteVolume => self.reboot(&[host], &[Step::DeleteVolume(host)]),
            Verb::EmptyVolume => self.reboot(&[host], &[Step::EmptyVolume(host)]),
            Verb::Snapshot => self.reboot(&[host], &[Step::Snapshot(host)]),
            Verb::RollBack => self.reboot(&[host], &[Step::RollBack(host)]),
            Verb::Clone => {
                self.reboot(&[host], &[Step::Snapshot(host)])?;
                self.check(Phase::AfterAction)?;
                self.execute(&[Step::StartClone(host)])?;
                self.check(Phase::DuringAction)?;
                self.execute(&[Step::StopClone])
            }
            Verb::Rename => self.try_and_revert(&[host], Step::ToggleName(host)),
            Verb::ClockAhead => self.reboot(&[host], &[Step::SetClock(host, CLOCK_OFFSET_SECONDS)]),
            Verb::ClockBehind => self.reboot(&[host], &[Step::SetClock(host, -CLOCK_OFFSET_SECONDS)]),
            Verb::Grow => self.execute_on(&MASTERS[masters.len()..][..2], Step::AddMaster),
            Verb::Shrink => self.execute_on(&masters[masters.len() - 2..], Step::RemoveMaster),
            Verb::Restore => {
                self.power_off(&masters)?;
                self.execute_on(&masters, Step::EmptyStore)?;
                self.reboot(&masters, &[Step::Restore(Host::M1)])
            }
            Verb::Recover => self.reboot(&masters, &[Step::Recover(host)]),
            Verb::RecreatePods => self.execute(&[Step::RecreatePods, Step::Wait(5)]),
            Verb::OutOfService => self.execute(&[Step::PowerOff(host), Step::Wait(8), Step::DeclareOutOfService(host)]),
            Verb::Absence => self.execute(&[Step::Cut(host), Step::Wait(ABSENCE_SECONDS), Step::Reconnect(host)]),
            Verb::StopAgent => {
                self.execute(&[Step::StopProcess(host)])?;
                self.check(Phase::DuringAction)?;
                self.execute(&[Step::StartProcess(host)])
            }
            Verb::PauseAgent => self.execute(&[Step::Pause(host), Step::Wait(PARTITION_SECONDS), Step::Resume(host)]),
            Verb::Fill => self.execute(&[Step::FillDisk(host)]),
            Verb::Free => self.execute(&[Step::FreeDisk(host)]),
            Verb::TearPolicies => self.boot_without_masters(host, Step::Tear(host, POLICY_FILES)),
            Verb::TearRecords => self.boot_without_masters(host, Step::Tear(host, RECORD_FILES)),
            Verb::TearCache => self.boot_without_masters(host, Step::Tear(host, CACHE_FILES)),
            Verb::LosePolicies => self.boot_without_masters(host, Step::Lose(host, POLICY_FILES)),
            Verb::Move => self.move_pods(host),
            Verb::RemoveOrphans => self.execute(&[Step::RemoveOrphans]),
        }
    }

    fn boot_without_masters(&mut self, node: Host, damage: Step) -> Result<()> {
        let mut masters = self.ledger.masters.clone();
        masters.retain(|master| *master != node && !self.ledger.off.contains(master));

        self.execute_on(&masters, Step::StopProcess)?;
        self.reboot(&[node], &[damage])?;
        self.check(Phase::DuringAction)?;
        self.execute_on(&masters, Step::StartProcess)
    }

    /// No successor starts before its predecessor has stopped, because Kubernetes would let the two share a volume.
    fn move_pods(&mut self, target: Host) -> Result<()> {
        let nodes = self.ledger.shape.nodes();

        self.execute_on(nodes, Step::Cordon)?;
        self.execute(&[Step::RecreatePods, Step::Wait(5), Step::Uncordon(target), Step::Wait(5)])?;
        self.execute_on(nodes, Step::Uncordon)
    }

    fn power_cut(&mut self, first: Host, mut others: Vec<Host>) -> Result<()> {
        self.power_off(&others)?;
        self.reboot(&[first], &[])?;
        self.check(Phase::AfterAction)?;

        let start = first as usize % others.len();
        others.rotate_left(start);
        self.power_on(&others[..1])?;
        self.check(Phase::AfterAction)?;

        self.power_on(&others)
    }

    fn break_stores(&mut self, spared: Host, mut masters: Vec<Host>) -> Result<()> {
        masters.retain(|master| *master != spared);

        self.execute_on(&masters, Step::BreakStore)?;
        self.execute(&[Step::Wait(STORE_OUTAGE_SECONDS)])?;
        self.check(Phase::DuringAction)?;
        self.execute_on(&masters, Step::RepairStore)
    }

    /// `mistake` is its own inverse.
    fn try_and_revert(&mut self, hosts: &[Host], mistake: Step) -> Result<()> {
        self.reboot(hosts, &[mistake])?;
        self.check(Phase::DuringAction)?;
        self.reboot(hosts, &[mistake])
    }

    fn reboot(&mut self, hosts: &[Host], while_off: &[Step]) -> Result<()> {
        self.power_off(hosts)?;
        self.execute(while_off)?;
        self.power_on(hosts)
    }

    fn power_off(&mut self, hosts: &[Host]) -> Result<()> {
        let running: Vec<Host> = hosts.iter().copied().filter(|host| !self.ledger.off.contains(host)).collect();
        self.execute_on(&running, Step::PowerOff)
    }

    fn power_on(&mut self, hosts: &[Host]) -> Result<()> {
        let stopped: Vec<Host> = hosts.iter().copied().filter(|host| self.ledger.off.contains(host)).collect();
        self.execute_on(&stopped, Step::PowerOn)
    }

    fn execute_on(&mut self, hosts: &[Host], step: fn(Host) -> Step) -> Result<()> {
        hosts.iter().try_for_each(|host| self.execute(&[step(*host)]))
    }

    fn execute(&mut self, steps: &[Step]) -> Result<()> {
        for step in steps {
            self.ledger.record(*step);
            self.app_safety.record(*step, self.hosts.now()?);
            self.hosts.execute(*step)?;
        }
        Ok(())
    }

    fn check(&mut self, phase: Phase) -> Result<()> {
        let mut seen = Observation::default();
        let mut unmet = Vec::new();

        for delay in DELAYS {
            self.hosts.execute(Step::Wait(delay))?;
            seen = self.hosts.observe()?;

            let violations = self.safety.check(&self.ledger, &seen);
            self.report(violations);
            let violations = self.app_safety.check(&self.ledger, &seen, self.hosts.now()?);
            self.report(violations);

            unmet = self.check_liveness(phase, &seen)?;
            if unmet.is_empty() {
                break;
            }
        }
        self.report(unmet);

        if phase != Phase::DuringAction {
            self.previous = seen;
            self.ledger.disturbed.clear();
        }
        Ok(())
    }

    fn check_liveness(&mut self, phase: Phase, seen: &Observation) -> Result<Vec<Violation>> {
        let mut unmet = Vec::from_iter(invariants::no_needless_stop(&self.ledger, &self.previous, seen));

        if phase != Phase::DuringAction {
            unmet.extend(invariants::pods_run(&self.ledger, seen));
            unmet.extend(invariants::notices_lost_nodes(&self.ledger, seen));
            unmet.extend(invariants::replicas_fail_over(&self.ledger, seen));
        }
        if matches!(phase, Phase::Start | Phase::End) {
            unmet.extend(invariants::all_serve(&self.ledger, &seen.apps));
        }
        if phase == Phase::End && !invariants::is_healed(&self.ledger, seen) {
            unmet.extend(invariants::explains(&self.ledger, seen, &self.hosts.status()?));
        }

        unmet.retain(|violation| !self.is_reported(violation));
        Ok(unmet)
    }

    fn is_reported(&self, violation: &Violation) -> bool {
        self.violations.iter().any(|earlier| earlier.detail == violation.detail)
    }

    fn report(&mut self, mut violations: Vec<Violation>) {
        violations.retain(|violation| !self.is_reported(violation));
        self.violations.append(&mut violations);
    }
}
