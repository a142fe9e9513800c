//! The table of named chaos scenarios.

/// A random sequence of faults. Several lanes run concurrently.
#[derive(Debug, Clone, Copy)]
pub struct Lane {
    /// The recipes to draw from, with their weights.
    pub recipes: &'static [(u32, Recipe)],
    /// Range of seconds between two faults.
    pub gap: (u64, u64),
    /// Range of seconds that a fault lasts.
    pub hold: (u64, u64),
}

/// A template that a lane expands into steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "variants are named after their faults")]
pub enum Recipe {
    KillLeader,
    KillMaster,
    TerminateMaster,
    PauseLeader,
    PauseMaster,
    LoseMaster,
    KillAgent,
    TerminateAgent,
    PauseAgent,
    KillSupervisor,
    TerminateSupervisor,
    PauseSupervisor,
    KillGuard,
    TerminateGuard,
    PauseGuard,
    KillContainer,
    TerminateContainer,
    PauseContainer,
    LoseNode,
    /// A node is away for longer than its fencing lease, and leaders, supervisors and guards are hit around its expiry.
    FenceNode,
    UnplugNode,
    /// The leader is partitioned from all other hosts.
    IsolateLeader,
    /// Splits the masters, with nodes on both sides.
    SplitHosts,
    OneWay,
    FlapMaster,
    NodesWithoutMasters,
    /// A node's connectivity flaps.
    FlapNode,
    /// A node's packets reach the masters, but their replies are dropped.
    OneWayNode,
    Loss,
    Duplicate,
    Delay,
    SlowLink,
    SlowDisk,
    FullDisk,
    ReadOnlyDisk,
    HungDisk,
    /// A master's disk hangs for one to five seconds.
    StallDisk,
    FailedDisk,
    /// One master loses power.
    PowerCutOne,
    /// All masters lose power at once.
    PowerCutAll,
    /// One node loses power.
    PowerCutNode,
    /// All masters and nodes lose power at once.
    PowerCutCluster,
    /// A follower that was isolated forms a majority with a master that lost power.
    PowerCutOutvoted,
    AllMastersKilled,
    StarveMaster,
    StarveAgent,
    /// Starves a node and everything on it of CPU.
    StarveHost,
    ClockJump,
    ExpiredMaster,
    ExpiredNode,
    RollingRestart,
    Transfer,
    AddMaster,
    ReplaceMaster,
    AddNode,
    /// Two masters, or all three, are down for longer than a node's fencing deadline.
    QuorumLoss,
    Restore,
    Recover,
    RollBackDisks,
}

/// A named mix of faults.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    pub name: &'static str,
    /// The description shown by `--list`.
    pub about: &'static str,
    /// Lanes that run concurrently.
    pub lanes: &'static [Lane],
}

use Recipe::*;

const MASTERS: &[(u32, Recipe)] =
    &[(4, KillLeader), (2, KillMaster), (1, TerminateMaster), (2, PauseLeader), (1, PauseMaster), (1, LoseMaster)];
const NODES: &[(u32, Recipe)] = &[
    (3, LoseNode),
    (2, KillAgent),
    (1, TerminateAgent),
    (1, PauseAgent),
    (2, KillSupervisor),
    (1, TerminateSupervisor),
    (1, PauseSupervisor),
    (1, KillGuard),
    (1, TerminateGuard),
    (1, PauseGuard),
    (3, KillContainer),
    (1, TerminateContainer),
    (1, PauseContainer),
    (1, UnplugNode),
];
const LINKS: &[(u32, Recipe)] = &[
    (3, IsolateLeader),
    (3, SplitHosts),
    (2, OneWay),
    (2, FlapMaster),
    (1, NodesWithoutMasters),
    (1, FlapNode),
    (1, OneWayNode),
    (2, Loss),
    (1, Duplicate),
    (2, Delay),
    (1, SlowLink),
];
const DISKS: &[(u32, Recipe)] =
    &[(3, SlowDisk), (2, FullDisk), (2, ReadOnlyDisk), (2, HungDisk), (2, FailedDisk), (3, PowerCutOne)];
const OTHER: &[(u32, Recipe)] =
    &[(3, StarveMaster), (2, StarveAgent), (2, StarveHost), (2, Transfer), (1, ExpiredMaster), (1, ExpiredNode)];

const POWER: &[(u32, Recipe)] =
    &[(1, PowerCutOne), (2, PowerCutAll), (3, PowerCutOutvoted), (1, PowerCutNode), (2, PowerCutCluster)];
const CLOCKS: &[(u32, Recipe)] = &[(1, ClockJump)];
const MEMBERS: &[(u32, Recipe)] =
    &[(2, AddMaster), (2, ReplaceMaster), (1, AddNode), (1, RollingRestart), (1, Transfer)];

const DISK_STALLS: &str = "disk-stalls";
/// The scenario name in `isolated-faults.yaml`.
const ISOLATED_FAULTS: &str = "isolated-faults";
/// The scenarios in which no disk hangs for more than five seconds.
pub const SHORT_STALL_SCENARIOS: [&str; 3] = [ENDURANCE.name, DISK_STALLS, ISOLATED_FAULTS];

/// The faults of an endurance run, before they are redirected from the spared hosts. None replaces or restarts all hosts.
pub(super) const ENDURANCE: Scenario = Scenario {
    name: "endurance",
    about: "masters, stalled disks, power, nodes and links",
    lanes: &[
        Lane {
            recipes: &[
                (6, StallDisk),
                (3, KillLeader),
                (1, KillMaster),
                (1, TerminateMaster),
                (1, PauseLeader),
                (1, LoseMaster),
                (1, PowerCutOne),
            ],
            gap: (18, 30),
            hold: (4, 9),
        },
        Lane { recipes: NODES, gap: (20, 40), hold: (10, 30) },
        Lane { recipes: LINKS, gap: (50, 90), hold: (5, 12) },
    ],
};

pub fn scenarios() -> &'static [Scenario] {
    &[
        Scenario {
            name: "leader-kills",
            about: "repeated kill -9 of the leader",
            // Recovery times are checked only if a leader is hit in isolation: the previous one is back, and 5 s have
            // passed.
            lanes: &[Lane { recipes: &[(1, KillLeader)], gap: (8, 11), hold: (3, 5) }],
        },
        Scenario {
            name: "masters",
            about: "masters killed, terminated, paused and lost",
            lanes: &[Lane { recipes: MASTERS, gap: (5, 9), hold: (4, 10) }],
        },
        Scenario {
            name: "node-losses",
            about: "whole nodes lost and restarted",
            lanes: &[Lane { recipes: &[(3, LoseNode), (1, UnplugNode)], gap: (14, 20), hold: (26, 38) }],
        },
        Scenario {
            name: "nodes",
            about: "agents, supervisors, containers and whole nodes",
            lanes: &[Lane { recipes: NODES, gap: (6, 12), hold: (8, 34) }],
        },
        Scenario {
            name: "fencing",
            about: "nodes away for longer than their fencing lease, so that their pod identities are reassigned",
            lanes: &[Lane { recipes: &[(1, FenceNode)], gap: (22, 28), hold: (50, 75) }],
        },
        Scenario {
            name: "network",
            about: "partitions (also one-way and flapping), packet loss, duplication, delay, slow links",
            lanes: &[Lane { recipes: LINKS, gap: (6, 10), hold: (6, 16) }],
        },
        Scenario {
            name: "disks",
            about: "slow, full, read-only, hanging and failing disks of masters, some of nodes",
            lanes: &[Lane { recipes: DISKS, gap: (7, 12), hold: (5, 12) }],
        },
        Scenario {
            name: DISK_STALLS,
            about: "one master's disk stalls for one to five seconds: at most one election",
            lanes: &[Lane { recipes: &[(1, StallDisk)], gap: (12, 15), hold: (1, 5) }],
        },
        Scenario {
            name: "power",
            about: "power cuts that lose unsynced writes: one host, all masters, a worst-case subset, all six hosts at once",
            lanes: &[Lane { recipes: POWER, gap: (9, 14), hold: (3, 7) }],
        },
        Scenario {
            name: "clocks",
            about: "wall clocks that jump, while leaders are killed",
            lanes: &[
                Lane { recipes: CLOCKS, gap: (4, 8), hold: (8, 16) },
                Lane { recipes: &[(1, KillLeader)], gap: (15, 25), hold: (3, 6) },
            ],
        },
        Scenario {
            name: "starved",
            about: "CPU starvation, expired certificates, leadership transfers",
            lanes: &[Lane { recipes: OTHER, gap: (5, 9), hold: (6, 14) }],
        },
        Scenario {
            name: "members",
            about: "masters and nodes join, leave, are replaced and restarted, while leaders are killed",
            lanes: &[
                Lane { recipes: MEMBERS, gap: (6, 10), hold: (8, 16) },
                Lane { recipes: &[(2, KillLeader), (1, PauseLeader)], gap: (24, 40), hold: (1, 3) },
            ],
        },
        Scenario {
            name: "no-masters",
            about: "all masters killed at once: running pods are unaffected",
            lanes: &[Lane { recipes: &[(1, AllMastersKilled)], gap: (18, 26), hold: (6, 14) }],
        },
        Scenario {
            name: "quorum",
            about: "quorum lost for longer than the fencing deadline: no pod stops",
            lanes: &[Lane { recipes: &[(1, QuorumLoss)], gap: (12, 20), hold: (40, 60) }],
        },
        Scenario {
            name: "disasters",
            about: "restore, recover and rolled-back disks, while nodes are away: no volume is lost",
            lanes: &[
                Lane { recipes: &[(2, Restore), (1, Recover), (1, RollBackDisks)], gap: (25, 35), hold: (10, 20) },
                Lane { recipes: &[(1, LoseNode), (2, KillAgent), (1, UnplugNode)], gap: (20, 40), hold: (5, 25) },
            ],
        },
        Scenario {
            name: "mixed",
            about: "masters, quorum, nodes, links, disks, power, clocks and membership, all at the same time",
            lanes: &[
                Lane { recipes: MASTERS, gap: (10, 22), hold: (4, 9) },
                Lane { recipes: NODES, gap: (12, 26), hold: (10, 30) },
                Lane { recipes: LINKS, gap: (16, 30), hold: (5, 12) },
                Lane { recipes: DISKS, gap: (20, 40), hold: (5, 9) },
                Lane { recipes: OTHER, gap: (25, 50), hold: (5, 12) },
                Lane { recipes: POWER, gap: (50, 90), hold: (3, 7) },
                Lane { recipes: CLOCKS, gap: (40, 70), hold: (8, 16) },
                Lane { recipes: MEMBERS, gap: (40, 80), hold: (8, 16) },
                Lane { recipes: &[(1, QuorumLoss)], gap: (240, 420), hold: (40, 60) },
            ],
        },
        Scenario {
            name: "short",
            about: "a mix of faults that fits in a short test",
            lanes: &[
                Lane {
                    recipes: &[(3, KillLeader), (1, PauseLeader), (2, IsolateLeader), (1, PowerCutOutvoted)],
                    gap: (8, 12),
                    hold: (4, 7),
                },
                Lane { recipes: &[(1, LoseNode), (2, KillContainer), (1, KillAgent)], gap: (10, 14), hold: (20, 26) },
            ],
        },
    ]
}

pub fn find(name: &str) -> Option<&'static Scenario> {
    scenarios().iter().find(|scenario| scenario.name == name)
}
