//! Which history masters and nodes follow when two have the same keys and cluster ID.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// In `DATA_DIR/node`: the [`Lineage`] that the node follows.
pub const LINEAGE_FILE: &str = "lineage.json";

/// Masters do not trust nodes, so a node's word stops only a cluster that is younger than this.
pub const NEW_CLUSTER_AGE: Duration = Duration::from_secs(3600);

/// What `raftsman status` advises while there is no leader.
pub const NO_LEADER_ADVICE: &str =
    "Only if most masters are lost for good or were rolled back: stop all of them, and see `raftsman recover --help`.";

/// Identifies a history towards nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The UID of the namespace `kube-system`. Founding a cluster generates it; a restore or recovery keeps it.
    pub origin: String,
    /// 0 at the founding. Only an operator's restore or recovery raises it.
    pub epoch: u64,
}

/// Why a node does not follow a master.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    #[error(
        "the node belongs to another cluster that was founded with the same keys. To return to that cluster, stop \
         these masters, empty DATA_DIR/store on each, and let them rejoin or run `raftsman restore`. To move the node \
         to this cluster, run `rm DATA_DIR/node/lineage.json` on it and restart it"
    )]
    OtherOrigin,
    #[error(
        "the node has followed a later restore or recovery than this master. If that was a mistake, run \
         `rm DATA_DIR/node/lineage.json` on the node and restart it. Otherwise stop the master and empty its DATA_DIR/store"
    )]
    Superseded,
}

/// Whether a node that has `followed` one history may follow a master. Both sides check this.
///
/// # Errors
/// The master's history does not continue the node's, and no operator has ordered it to replace that.
pub fn may_follow(followed: Option<&Lineage>, origin: &str, epoch: u64) -> Result<(), Conflict> {
    let Some(followed) = followed else { return Ok(()) };

    if epoch > followed.epoch {
        Ok(())
    } else if origin != followed.origin {
        Err(Conflict::OtherOrigin)
    } else if epoch < followed.epoch {
        Err(Conflict::Superseded)
    } else {
        Ok(())
    }
}

/// What a master does about a host of another history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reaction {
    /// Reject the host, and warn in `raftsman status`.
    Reject,
    /// This master's cluster is the second one. It keeps its data, and serves no more.
    StopServing,
}

/// What a master knows, from its own state, when it rejects a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeEncounter {
    pub conflict: Conflict,
    pub own_epoch: u64,
    /// The time since the founding; `None` if the clock is behind that.
    pub cluster_age: Option<Duration>,
    pub is_only_master: bool,
    pub has_nodes: bool,
}

/// A node may lie, so its word stops only a lone founder that runs nothing yet.
pub fn react_to_node(encounter: NodeEncounter) -> Reaction {
    let is_new = encounter.own_epoch == 0 && encounter.cluster_age.is_some_and(|age| age < NEW_CLUSTER_AGE);
    let is_confirmed = encounter.has_nodes || !encounter.is_only_master;

    if encounter.conflict == Conflict::OtherOrigin && is_new && !is_confirmed {
        Reaction::StopServing
    } else {
        Reaction::Reject
    }
}

/// What the masters of one Raft history report about it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HistoryState {
    /// The Unix time of its restore or recovery in milliseconds, or 0.
    pub epoch: u64,
    /// While it has a quorum: when one of its running masters first had one, in Unix milliseconds.
    pub quorum_since: Option<u64>,
    /// It has several members but one voter, as after a recovery that no other master has joined.
    pub awaits_voters: bool,
}

impl HistoryState {
    /// A restore or recovery replaces masters that were stopped or lost. It is void against a quorum that has served
    /// through it, unless an operator has confirmed it by moving further masters to it.
    fn prevails_over(self, other: Self) -> bool {
        if self.epoch > other.epoch {
            return !other.prevails_over(self);
        }

        let has_served_through = self.quorum_since.is_some_and(|since| since < other.epoch);
        let is_confirmed = other.quorum_since.is_some() && !other.awaits_voters;

        self.epoch < other.epoch && has_served_through && !is_confirmed
    }
}

/// What a master knows when it meets a master of another Raft history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MasterEncounter {
    pub own: HistoryState,
    /// False while this master has received no data.
    pub has_data: bool,
    pub is_only_member: bool,
    /// The caller is or was a member in this master's history.
    pub knows_caller: bool,
    /// Other hosts have joined this master as nodes, and the caller reports that it has no quorum.
    pub is_caller_abandoned: bool,
    /// The caller's history, if current members have reported it at their recorded addresses. A restored copy of the
    /// cluster on other machines therefore stops nothing.
    pub other: Option<HistoryState>,
    /// The caller's history by its own report, if it lists all of this master's members at their recorded addresses.
    pub grown: Option<HistoryState>,
}

/// A lone founder yields to a history that includes it and a master that it has never heard of. Several masters do not:
/// all of them were installed anew, so the caller is a leftover of an abandoned cluster.
///
/// Masters that were rolled back to before the cluster grew cannot ask the members that they have forgotten. They yield
/// to such a caller only if it serves a later epoch.
pub fn react_to_master(encounter: MasterEncounter) -> Reaction {
    let is_lone_founder = encounter.own.epoch == 0 && encounter.is_only_member;
    let is_second_founding = is_lone_founder && !encounter.knows_caller && !encounter.is_caller_abandoned;
    let is_superseded = encounter.other.is_some_and(|other| other.prevails_over(encounter.own));

    let later = encounter.grown.filter(|grown| grown.quorum_since.is_some() && grown.epoch > encounter.own.epoch);
    let is_outgrown = !encounter.knows_caller && later.is_some_and(|later| later.prevails_over(encounter.own));

    let is_second_history = is_second_founding || is_superseded || is_outgrown;
    if encounter.has_data && is_second_history { Reaction::StopServing } else { Reaction::Reject }
}

/// What a master knows when a master of its own Raft history addresses it as a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerCall {
    /// This master's log names no other member.
    pub is_only_member: bool,
    /// This master is replaying the log after losing its disk.
    pub is_rejoining: bool,
    pub knows_caller: bool,
}

/// Whether this master was rolled back to before the cluster grew, and would form a quorum alone. An only member cannot
/// merely lag: it writes the entry that adds the next one itself.
pub fn proves_rollback(call: PeerCall) -> bool {
    call.is_only_member && !call.is_rejoining && !call.knows_caller
}

/// Whether a master with an empty store may found the cluster, once all masters that it knows of have responded
/// without data. It also knows of those that have called it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Founding {
    Allowed,
    FoundedBefore,
    JoinedLater,
}

/// What a master with an empty store finds on its host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EmptyMaster {
    pub has_peers_file: bool,
    pub is_initial_member: bool,
}

pub fn may_found(master: EmptyMaster) -> Founding {
    match master {
        EmptyMaster { has_peers_file: true, .. } => Founding::FoundedBefore,
        EmptyMaster { is_initial_member: true, .. } => Founding::Allowed,
        _ => Founding::JoinedLater,
    }
}

/// Why a master has stopped serving, for `raftsman status`.
pub fn explain_yield(host: &str) -> String {
    format!(
        "this master holds a second history and does not serve it: host {host} shows that it founded the cluster again, \
         was rolled back, missed a restore or recovery, or had one while the others kept serving. Its data is intact, and \
         may hold writes that no other master has. To keep it, stop all masters and run `raftsman recover` here. To \
         discard it, stop this master and empty DATA_DIR/store; then start it to rejoin the other masters, or run \
         `raftsman restore` if there are none"
    )
}

/// The warning about a rejected master.
pub fn explain_foreign_master(name: &str) -> String {
    format!(
        "master {name} holds another history of this cluster, as after a restore or recovery; on the masters with the \
         unwanted data, run `systemctl stop raftsman`, empty DATA_DIR/store, and start them again"
    )
}
