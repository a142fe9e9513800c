//! The steps of a plan, and how they are shown.

use crate::input::CarriedFile;
use crate::inventory::Inventory;
use crate::observe::ClusterView;
use crate::taints::TaintChange;
use raftsman_config::HostConfig;
use std::path::PathBuf;

/// The changes to write on one host. Fields that are `None` or `false` need no change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostChange {
    /// The configuration afterwards.
    pub config: HostConfig,
    /// The host has no configuration yet, and gets keys.
    pub is_new: bool,
    /// A master becomes a node as well, and gets a certificate for both roles.
    pub gains_node_role: bool,
    pub files: Vec<CarriedFile>,
    pub obsolete_files: Vec<PathBuf>,
    pub write_config: bool,
    pub settings_record: Option<String>,
    pub install_binary: bool,
    pub unit: Option<String>,
    pub enable: bool,
    pub restart: bool,
    /// Agents only add labels to their Node.
    pub removed_labels: Vec<String>,
    /// For the user.
    pub reasons: Vec<String>,
}

impl HostChange {
    pub fn name(&self) -> &str {
        &self.config.name
    }

    fn describe(&self, action: &str) -> String {
        format!("{}: {action} ({})", self.name(), self.reasons.join(", "))
    }
}

/// Paths below one master's directory for the cluster file's manifests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ManifestChange {
    pub master: String,
    pub write: Vec<String>,
    pub delete: Vec<String>,
}

impl ManifestChange {
    fn describe(&self) -> String {
        let write = self.write.iter().map(|path| format!("write {path}"));
        let actions: Vec<String> = write.chain(self.delete.iter().map(|path| format!("delete {path}"))).collect();
        format!("{}: update manifests ({})", self.master, actions.join(", "))
    }
}

/// The cleanup of a removed host's machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cleanup {
    /// `raftsman reset`, with the binary at this path.
    Reset(String),
    /// No binary that could reset it runs there.
    StopService,
    /// The machine is left alone, for this reason.
    Skip(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Removal {
    pub name: String,
    /// Its pods can be evicted, because the node is ready.
    pub drain: bool,
    pub is_node: bool,
    pub member: Option<u64>,
    pub cleanup: Cleanup,
    /// The claims whose volumes are only on this node.
    pub stranded_claims: Vec<String>,
    /// The carried files that only masters may have. A reset deletes them unless they differ from their source.
    pub master_files: Vec<CarriedFile>,
}

/// Steps run in order, and the first failure ends the run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    CopyManifests(Vec<ManifestChange>),
    /// Changes hosts in parallel. None of those that are restarted is serving.
    Apply(Vec<HostChange>),
    /// Waits until the API serves linearizable reads.
    AwaitQuorum,
    /// Waits until these hosts are ready in all their roles.
    AwaitReady(Vec<String>),
    Record(Inventory),
    Taint(TaintChange),
    /// Changes and restarts masters one at a time, the leader last, each while all voters are healthy.
    RollMasters(Vec<HostChange>),
    /// Adds a member unless one has the name, installs it, and waits until it votes.
    AddMaster(Box<HostChange>),
    /// Changes and restarts a ready node, within disruption budgets.
    RollNode(Box<HostChange>),
    /// Revokes earlier certificates for their names, and installs them in parallel.
    AddNodes(Vec<HostChange>),
    Remove(Removal),
}

impl Step {
    pub fn changes(&self) -> &[HostChange] {
        match self {
            Self::Apply(all) | Self::RollMasters(all) | Self::AddNodes(all) => all,
            Self::AddMaster(one) | Self::RollNode(one) => std::slice::from_ref(one),
            _ => &[],
        }
    }

    /// One line for each action.
    pub fn describe(&self) -> Vec<String> {
        let each = |action: &str| self.changes().iter().map(|change| change.describe(action)).collect();

        match self {
            Self::CopyManifests(changes) => changes.iter().map(ManifestChange::describe).collect(),
            Self::Apply(changes) => {
                let action = |change: &HostChange| if change.restart { "start" } else { "update without a restart" };
                changes.iter().map(|change| change.describe(action(change))).collect()
            }
            Self::AwaitQuorum => vec!["wait for a quorum, then plan the rest".to_owned()],
            Self::AwaitReady(hosts) => vec![format!("{}: wait until ready", hosts.join(", "))],
            Self::Record(hosts) => {
                vec![format!("{}: record as managed", hosts.keys().cloned().collect::<Vec<_>>().join(", "))]
            }
            Self::RollMasters(_) | Self::RollNode(_) => each("restart"),
            Self::AddMaster(_) | Self::AddNodes(_) => each("add"),
            Self::Taint(change) => vec![change.describe()],
            Self::Remove(removal) => vec![removal.describe()],
        }
    }
}

impl Removal {
    pub fn new(name: &str, view: &ClusterView, cleanup: Cleanup) -> Self {
        Self {
            name: name.to_owned(),
            drain: view.is_node_ready(name),
            is_node: view.nodes.contains_key(name),
            member: view.member(name).map(|member| member.id),
            cleanup,
            stranded_claims: view.local_claims.get(name).cloned().unwrap_or_default(),
            master_files: Vec::new(),
        }
    }

    fn describe(&self) -> String {
        let mut actions = Vec::new();
        actions.extend(self.drain.then(|| "drain".to_owned()));
        actions.extend(self.member.map(|id| format!("remove member {id}")));
        actions.extend(self.is_node.then(|| "revoke and delete the Node".to_owned()));
        actions.extend(self.stranded_claims.iter().map(|claim| format!("strand the volume of {claim}")));
        actions.push(match &self.cleanup {
            Cleanup::Reset(_) => "reset the machine".to_owned(),
            Cleanup::StopService => "only stop its service, as no raftsman binary runs there".to_owned(),
            Cleanup::Skip(reason) => format!("leave the machine alone: {reason}"),
        });
        actions.extend(self.master_files.iter().map(|file| format!("delete {}", file.path.display())));

        format!("{}: remove ({})", self.name, actions.join(", "))
    }
}
