//! What the operator has done so far, and has therefore to expect.

use crate::app::{App, Trait};
use crate::hosts::{Host, MASTERS, Shape, Step};

pub struct Ledger {
    pub shape: Shape,
    pub apps: Vec<App>,
    /// The indexes of the apps that the API has.
    pub deployed: Vec<usize>,
    pub masters: Vec<Host>,
    pub off: Vec<Host>,
    /// Hosts with a full disk.
    pub full: Vec<Host>,
    pub snapshots: Vec<Host>,
    pub wiped: Vec<Host>,
    /// Hosts whose pods the operator has stopped since the last check.
    pub disturbed: Vec<Host>,
    /// Hosts with a wrong clock, which may reject certificates.
    pub skewed: Vec<Host>,
    /// Data was destroyed, so the cluster may need a person.
    pub is_damaged: bool,
    /// Masters were put back to an earlier state, which may lack writes and pods.
    pub is_rewound: bool,
    pub has_lost_volume: bool,
    pub has_grown: bool,
    pub has_shrunk: bool,
}

impl Ledger {
    pub fn new(shape: Shape, apps: &[App]) -> Self {
        Self {
            shape,
            apps: apps.to_vec(),
            deployed: Vec::new(),
            masters: shape.masters().to_vec(),
            off: Vec::new(),
            full: Vec::new(),
            snapshots: Vec::new(),
            wiped: Vec::new(),
            disturbed: Vec::new(),
            skewed: Vec::new(),
            is_damaged: false,
            is_rewound: false,
            has_lost_volume: false,
            has_grown: false,
            has_shrunk: false,
        }
    }

    pub fn hosts(&self) -> Vec<Host> {
        if self.shape == Shape::Both {
            self.masters.clone()
        } else {
            [self.masters.as_slice(), self.shape.nodes()].concat()
        }
    }

    pub fn is_intact(&self) -> bool {
        !self.is_damaged && self.skewed.is_empty()
    }

    /// Every host has lost its disk, so none may be left that remembers the cluster.
    pub fn may_be_new_cluster(&self) -> bool {
        self.is_rewound && self.hosts().iter().all(|host| self.wiped.contains(host))
    }

    pub fn record(&mut self, step: Step) {
        if let Step::Restore(_) = step {
            self.deployed.retain(|index| !self.apps[*index].has(Trait::Late));
        }

        match step {
            Step::PowerOff(host) => {
                self.off.push(host);
                self.disturbed.push(host);
            }
            Step::PowerOn(host) | Step::BootWithoutDisk(host) => self.off.retain(|other| *other != host),
            Step::Snapshot(host) => self.snapshots.push(host),
            Step::SetClock(host, 0) => self.skewed.retain(|other| *other != host),
            Step::SetClock(host, _) => self.skewed.push(host),
            Step::WipeDisk(host) => {
                self.wiped.push(host);
                self.is_damaged = true;
            }
            Step::EmptyStore(_) => self.is_damaged = true,
            Step::ReinstallKeys(host) | Step::RollBack(host) | Step::Restore(host) | Step::Recover(host) => {
                self.is_damaged = true;
                self.is_rewound |= MASTERS.contains(&host);
            }
            Step::DeleteVolume(_) | Step::EmptyVolume(_) => self.has_lost_volume = true,
            Step::AddMaster(host) => {
                self.masters.push(host);
                self.has_grown = true;
            }
            Step::RemoveMaster(host) => {
                self.masters.retain(|other| *other != host);
                self.has_shrunk = true;
            }
            Step::RecreatePods => self.disturbed.extend_from_slice(self.shape.nodes()),
            Step::Deploy(index) => self.deployed.push(index),
            Step::FillDisk(host) => self.full.push(host),
            Step::FreeDisk(host) => self.full.retain(|other| *other != host),
            _ => {}
        }
    }
}
