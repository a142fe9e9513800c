//! Simulated masters and nodes that ask the product's decision functions what to do.
//!
//! The simulation supplies disks, reachability and time, and moves from one settled state to the next. It assumes that
//! Raft, fencing leases, the container runtime and the rejection of a clone's connections work; the store's own
//! simulation and the real operator test those. Sequences with apps run on a [`Platform`], which adds real objects and
//! controllers to such a [`World`].

mod machine;
mod masters;
mod nodes;
mod platform;
mod pods;

pub use platform::Platform;

use crate::hosts::{Host, Hosts, MASTERS, Observation, Run, Served, Shape, Step};
use anyhow::Result;
use machine::{BoundPod, DataDisk, Machine, PkiDir, Set, Store};

const SPARE: usize = Host::Spare as usize;

pub struct World {
    shape: Shape,
    masters: Set,
    machines: [Machine; SPARE + 1],
    snapshots: [Machine; SPARE],
    backup: Option<Store>,
    /// In seconds.
    now: i64,
    /// For how long there has been a leader.
    leadership_seconds: u64,
    last_id: u64,
    /// Runs that have ended since the last observation, but only after their replacements had started.
    overlapped_runs: Vec<Run>,
    /// What hosts have reported while the world last settled.
    status: Vec<String>,
}

impl World {
    pub fn new(shape: Shape) -> Self {
        let masters = Set::of(shape.masters());
        let mut world = Self {
            shape,
            masters,
            machines: std::array::from_fn(|name| Machine { name, configured_masters: masters, ..Machine::default() }),
            snapshots: Default::default(),
            backup: None,
            now: 1_800_000_000,
            leadership_seconds: 0,
            last_id: 0,
            overlapped_runs: Vec::new(),
            status: Vec::new(),
        };

        for host in shape.masters().iter().chain(shape.nodes()) {
            world.start(*host);
        }
        world.settle_masters();

        let node = shape.nodes()[0];
        world.machine(node).disk.has_volume_dir = true;
        world.request(|store| store.pods = [Some(BoundPod { uid: 0, node, has_grant: false }); 5]);
        world.settle_nodes(0);
        world
    }

    fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn machine(&mut self, host: Host) -> &mut Machine {
        &mut self.machines[host as usize]
    }

    fn clock(&self, index: usize) -> i64 {
        self.now + self.machines[index].clock_offset
    }

    fn start(&mut self, host: Host) {
        let id = self.new_id();
        self.machine(host).start(id);
    }

    fn boot_from(&mut self, host: Host, disk: DataDisk, unmounted: Option<DataDisk>) {
        self.machine(host).disk = disk;
        self.machine(host).unmounted = unmounted;
        self.start(host);
    }

    fn wait(&mut self, seconds: u64) {
        self.now = self.now.saturating_add_unsigned(seconds);
        self.status.clear();

        self.settle_masters();
        self.settle_nodes(seconds);
    }
}

impl Hosts for World {
    fn execute(&mut self, step: Step) -> Result<()> {
        match step {
            Step::Wait(seconds) => self.wait(seconds),
            Step::PowerOff(host) => self.machine(host).power_off(),
            Step::PowerOn(host) => self.start(host),
            Step::BootWithoutDisk(host) => {
                let disk = self.machine(host).disk.clone();
                self.boot_from(host, DataDisk::default(), Some(disk));
            }
            Step::MountDisk(host) => {
                let disk = self.machine(host).unmounted.take().unwrap_or_default();
                self.boot_from(host, disk, None);
            }
            Step::WipeDisk(host) => self.machine(host).disk = DataDisk::default(),
            Step::ReinstallKeys(host) => self.machine(host).pki = PkiDir::default(),
            Step::SwapDisks(first, second) => {
                let [first, second] = self.machines.get_disjoint_mut([first as usize, second as usize])?;
                std::mem::swap(&mut first.disk, &mut second.disk);
            }
            Step::Snapshot(host) => self.snapshots[host as usize] = self.machines[host as usize].clone(),
            Step::RollBack(host) => {
                let Machine { disk, pki, .. } = self.snapshots[host as usize].clone();
                self.machine(host).disk = disk;
                self.machine(host).pki = pki;
            }
            Step::StartClone(host) => {
                self.machines[SPARE] =
                    Machine { synced_with: None, is_ready: false, ..self.snapshots[host as usize].clone() };
                self.start(Host::Spare);
            }
            Step::StopClone => self.machines[SPARE].power_off(),
            Step::ToggleName(host) => self.machine(host).is_renamed ^= true,
            Step::Cut(host) => self.machine(host).is_cut = true,
            Step::Reconnect(host) => self.machine(host).is_cut = false,
            Step::BreakStore(host) => self.machine(host).break_store(),
            Step::RepairStore(host) => {
                self.machine(host).is_store_broken = false;
                self.start(host);
            }
            Step::EmptyStore(host) => self.machine(host).disk.store = None,
            Step::DeleteVolume(host) => {
                self.machine(host).disk.volume_content = None;
                self.machine(host).disk.has_volume_dir = false;
            }
            Step::EmptyVolume(host) => self.machine(host).disk.volume_content = None,
            Step::SetClock(host, offset) => self.machine(host).clock_offset = offset,
            Step::AddMaster(host) => self.add_master(host),
            Step::RemoveMaster(host) => self.remove_master(host),
            Step::BackUp => self.backup = self.machines[0].disk.store,
            Step::Restore(host) => {
                let members = self.machine(host).configured_masters;
                self.machines[host as usize].disk.store = self.backup.map(|backup| Store { members, ..backup });
                self.begin_epoch(host);
            }
            Step::Recover(host) => self.begin_epoch(host),
            Step::RecreatePods => {
                // A deleted pod's name is free only once its node has stopped it.
                for node in self.shape.nodes() {
                    self.machine(*node).containers = [None; 5];
                }
                self.recreate_pods(None);
            }
            Step::DeclareOutOfService(host) => self.recreate_pods(Some(host)),
            Step::StopProcess(host) => self.machine(host).is_running = false,
            Step::StartProcess(host) => self.start(host),
            // These concern only apps.
            Step::Deploy(_)
            | Step::Pause(_)
            | Step::Resume(_)
            | Step::FillDisk(_)
            | Step::FreeDisk(_)
            | Step::Tear(..)
            | Step::Lose(..)
            | Step::Cordon(_)
            | Step::Uncordon(_)
            | Step::RemoveOrphans => {}
        }

        Ok(())
    }

    fn observe(&mut self) -> Result<Observation> {
        let mut seen = Observation { runs: std::mem::take(&mut self.overlapped_runs), ..Observation::default() };

        for index in self.masters.indexes() {
            let Some(leader) = self.machines[index].leader else { continue };
            let acknowledged = self.new_id();

            self.commit(leader, |store| {
                store.writes.copy_within(..9, 1);
                store.writes[0] = acknowledged;
            });
            seen.served.push(Served { master: MASTERS[index], acknowledged, writes: Vec::new() });
        }
        for served in &mut seen.served {
            served.writes =
                self.machine(served.master).disk.store.map(|store| store.writes.to_vec()).unwrap_or_default();
        }

        for node in self.shape.nodes().iter().chain(&[Host::Spare]) {
            let machine = self.machine(*node);
            if machine.is_ready && !seen.served.is_empty() {
                seen.ready_nodes.push(*node);
            }
            seen.runs.extend(machine.containers.iter().flatten().map(|container| container.run));
        }
        Ok(seen)
    }

    fn now(&mut self) -> Result<u64> {
        Ok(self.now.unsigned_abs() * 1000)
    }

    fn status(&mut self) -> Result<Vec<String>> {
        Ok(self.status.clone())
    }
}
