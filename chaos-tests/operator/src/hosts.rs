//! What the operator can do to hosts and see of them, whether they are simulated or real.

use anyhow::Result;
use clap::ValueEnum;
use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Host {
    M1,
    M2,
    M3,
    M4,
    M5,
    N1,
    N2,
    /// Runs clones.
    Spare,
}

pub static MASTERS: [Host; 5] = [Host::M1, Host::M2, Host::M3, Host::M4, Host::M5];

/// The cluster that a sequence starts with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Shape {
    /// One master and two nodes.
    One,
    /// Three masters and two nodes.
    Three,
    /// Three hosts with both roles.
    Both,
}

impl Shape {
    pub fn masters(self) -> &'static [Host] {
        &MASTERS[..if self == Self::One { 1 } else { 3 }]
    }

    /// All pods start on the first.
    pub fn nodes(self) -> &'static [Host] {
        if self == Self::Both { self.masters() } else { &[Host::N1, Host::N2] }
    }
}

/// Steps that change a host's files or clock expect it to be off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// In seconds.
    Wait(u64),
    PowerOff(Host),
    PowerOn(Host),
    BootWithoutDisk(Host),
    MountDisk(Host),
    WipeDisk(Host),
    /// Leaves only the keys that were issued for the host.
    ReinstallKeys(Host),
    SwapDisks(Host, Host),
    /// Copies the whole machine.
    Snapshot(Host),
    RollBack(Host),
    /// Boots the host's snapshot at another address.
    StartClone(Host),
    StopClone,
    /// Renames the host, or takes that back.
    ToggleName(Host),
    Cut(Host),
    Reconnect(Host),
    /// Restarts the process with a store that cannot be opened. Pods keep running.
    BreakStore(Host),
    RepairStore(Host),
    EmptyStore(Host),
    DeleteVolume(Host),
    EmptyVolume(Host),
    /// An offset in seconds.
    SetClock(Host, i64),
    AddMaster(Host),
    RemoveMaster(Host),
    BackUp,
    Restore(Host),
    Recover(Host),
    RecreatePods,
    /// Taints a node until its pods are released.
    DeclareOutOfService(Host),

    /// Creates the app with this index.
    Deploy(usize),
    /// Stops the host's process, but not its pods.
    StopProcess(Host),
    StartProcess(Host),
    /// Makes the agent hang.
    Pause(Host),
    Resume(Host),
    FillDisk(Host),
    FreeDisk(Host),
    /// Empties the files at these paths in the node's cache, as a power cut does to files that were not synced.
    Tear(Host, &'static [&'static str]),
    /// Removes them instead.
    Lose(Host, &'static [&'static str]),
    Cordon(Host),
    Uncordon(Host),
    RemoveOrphans,
}

/// What a sequence without apps runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// A Deployment that selects one node.
    Pinned,
    /// A StatefulSet with a local volume.
    Local,
    /// A StatefulSet that can move.
    Fenced,
    /// The same, without fencing.
    Unfenced,
    /// A StatefulSet on NFS. Its run lasts as long as its node can still write.
    Nfs,
}

pub const SIMULATED_WORKLOADS: [Workload; 5] =
    [Workload::Pinned, Workload::Local, Workload::Fenced, Workload::Unfenced, Workload::Nfs];

/// Those that real hosts run too.
pub const WORKLOADS: [Workload; 4] = [Workload::Pinned, Workload::Local, Workload::Fenced, Workload::Unfenced];

/// A period in which one container ran.
#[derive(Debug, Clone, Copy)]
pub struct Run {
    pub workload: Workload,
    /// The pod's node. A clone reports its original.
    pub host: Host,
    pub id: u64,
    /// What the container found in its volume, or wrote into an empty one.
    pub volume: u64,
    pub from: u64,
    pub to: u64,
    pub is_live: bool,
}

/// A master that has acknowledged a write, and what it returned after all masters had been written to.
#[derive(Debug, Clone)]
pub struct Served {
    pub master: Host,
    pub acknowledged: u64,
    pub writes: Vec<u64>,
}

/// A period in which an app's container ran, and wrote to its volume. Times are those of [`Hosts::now`].
#[derive(Debug, Clone)]
pub struct AppRun {
    pub app: usize,
    /// The pod's UID.
    pub pod: String,
    pub host: Host,
    /// What the container found in its volume, or wrote into an empty one.
    pub token: u64,
    pub from: u64,
    pub to: u64,
    pub is_live: bool,
}

/// A pod in the API.
#[derive(Debug, Clone)]
pub struct AppPod {
    pub app: usize,
    pub uid: String,
    pub is_deleting: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Connection {
    /// Another app, or else the machine of a node other than the pod's own.
    pub from: Option<usize>,
    pub to: usize,
}

#[derive(Debug, Clone, Default)]
pub struct AppObservation {
    /// Since the previous observation.
    pub runs: Vec<AppRun>,
    /// Those that succeeded since the previous observation.
    pub connections: BTreeSet<Connection>,
    /// `None` if no master serves.
    pub pods: Option<Vec<AppPod>>,
}

impl AppObservation {
    pub fn live_pods(&self, app: usize) -> usize {
        let live = self.runs.iter().filter(|run| run.is_live && run.app == app);
        live.map(|run| &run.pod).collect::<BTreeSet<_>>().len()
    }
}

#[derive(Debug, Clone, Default)]
pub struct Observation {
    pub served: Vec<Served>,
    pub ready_nodes: Vec<Host>,
    /// Since the previous observation.
    pub runs: Vec<Run>,
    pub apps: AppObservation,
}

impl Observation {
    pub fn is_live(&self, workload: Workload) -> bool {
        self.runs.iter().any(|run| run.is_live && run.workload == workload)
    }
}

/// An error means that the test could not go on, not that an invariant is violated.
pub trait Hosts {
    fn execute(&mut self, step: Step) -> Result<()>;

    fn observe(&mut self) -> Result<Observation>;

    /// A monotonic time in milliseconds.
    fn now(&mut self) -> Result<u64>;

    /// What `raftsman status` and the pods' Events tell a person.
    fn status(&mut self) -> Result<Vec<String>>;
}
