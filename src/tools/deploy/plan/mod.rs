//! Decides what a deployment does. Pure: observations in, steps or problems out.

mod addresses;
mod checks;
mod files;
mod host;
mod ports;
mod roles;
mod settings;
mod step;
#[cfg(test)]
mod tests;
mod timing;
mod upgrade;

pub use addresses::{ClaimedAddress, address_probes};
pub use checks::{Facts, check_hosts, cluster_id};
pub use step::{Cleanup, HostChange, ManifestChange, Removal, Step};
pub use upgrade::UpgradeCheck;

use crate::input::{Input, sha256};
use crate::inventory::{HostAccess, Inventory};
use crate::observe::{ClusterView, HostBinary, HostFacts, Service};
use crate::problem::Problem;
use raftsman_client::member::MemberRow;
use raftsman_config::{HostEntry, MasterAddress, Role};
use raftsman_util::version;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The machine of a recorded host that is no longer in the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeavingHost {
    Unreachable(Problem),
    /// It no longer has this host's configuration.
    Gone,
    /// With the path of a binary that can reset it, if there is one.
    Configured(Option<String>),
}

#[derive(Debug, Clone, Default)]
pub struct Observed {
    /// The hosts' cluster ID, or the one for a new cluster.
    pub cluster_id: String,
    /// Of every reachable host in the file, which have passed [`check_hosts`].
    pub facts: Facts,
    pub binaries: BTreeMap<String, HostBinary>,
    /// `None` without a quorum.
    pub view: Option<ClusterView>,
    pub leaving: BTreeMap<String, LeavingHost>,
    /// `network.detected` for new hosts.
    pub network: Option<raftsman_config::DetectedNetwork>,
    /// Measured only for a new cluster.
    pub has_distant_masters: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The ID of the cluster that the steps create, with the local CA.
    pub new_cluster: Option<String>,
    pub steps: Vec<Step>,
    pub warnings: Vec<String>,
    /// The remaining work is known only after these steps, so the hosts must be observed again.
    pub is_partial: bool,
    /// The expected steps of the next plan, whose settings must be checked before this one resets a host.
    pub upcoming: Vec<Step>,
    /// The host that the steps reset to change its roles. They remove no other.
    pub reinstalled_host: Option<String>,
    /// Set if a host moves to a later release.
    pub upgrade_check: Option<UpgradeCheck>,
}

pub fn plan(input: &Input, observed: &Observed) -> Result<Plan, Vec<Problem>> {
    let mut planner = Planner { input, observed, plan: Plan::default(), problems: Vec::new() };
    match &observed.view {
        Some(view) if !planner.hosts_to_reinstall().is_empty() => planner.reinstall(view),
        Some(view) => planner.running_cluster(view),
        None if observed.facts.values().all(|facts| facts.config.is_none()) => planner.new_cluster(),
        None => planner.stopped_cluster(),
    }
    planner.check_timing_change();
    planner.plan.upgrade_check = upgrade::needed_check(observed);
    planner.plan.warnings.extend(trial_warning(observed));
    planner.plan.warnings.extend(addresses::routed_pool_warning(&input.file, &observed.facts));

    if planner.problems.is_empty() { Ok(planner.plan) } else { Err(planner.problems) }
}

fn trial_warning(observed: &Observed) -> Option<String> {
    let trial = observed.binaries.values().find(|binary| version::is_trial(&binary.version))?;

    Some(format!("{} is a trial build. {}", trial.version, version::TRIAL_ADVICE))
}

/// The members, as a configuration lists them.
pub fn master_addresses(members: &[MemberRow]) -> Vec<MasterAddress> {
    let address = |member: &MemberRow| {
        let address = member.address.parse::<SocketAddr>().ok()?.ip();
        Some(MasterAddress { name: member.name.clone(), id: member.id, address })
    };
    members.iter().filter_map(address).collect()
}

struct Planner<'a> {
    input: &'a Input,
    observed: &'a Observed,
    plan: Plan,
    problems: Vec<Problem>,
}

impl<'a> Planner<'a> {
    fn new_cluster(&mut self) {
        let mut nodes = self.changes(Some(&self.input.file.masters()));
        let masters = take(&mut nodes, is_master);
        self.plan.warnings.extend(self.input.file.advice());
        self.plan.new_cluster = Some(self.observed.cluster_id.clone());
        self.copy_manifests();
        self.start(masters);
        self.record(&Inventory::new());
        self.start(nodes);
    }

    /// Starts the masters that are down. Running ones stay up: their API may only be out of this machine's reach.
    fn stopped_cluster(&mut self) {
        let facts = &self.observed.facts;
        let configs = || facts.values().filter_map(|facts| facts.config.as_ref());
        let Some(master) = configs().find(|config| config.has_role(Role::Master)) else {
            for config in configs() {
                let remedy = "List one of its masters, or restore a backup. An empty cluster would delete its pods.";
                self.fail(&config.name, "belongs to a cluster of which no master is in the file", remedy);
            }
            return;
        };

        // Founders wait for each other, so an interrupted first run must be completed with the same list.
        let is_forming = !master.joined && !facts.values().any(|facts| facts.has_formed);
        let mut start = Vec::new();
        for host in self.hosts(Role::Master) {
            let Some(facts) = facts.get(&host.name) else { continue };
            let is_founder = master.masters.iter().any(|it| it.name == host.name && it.address == host.address);
            // A master that fails at every start has a process for much of the time.
            let is_serving = matches!(facts.service, Service::Running(_))
                && facts.listening_ports.contains(&self.input.file.ports.peer);

            if facts.config.is_none() && is_forming && is_founder {
                start.extend(self.host_change(host, Some(&master.masters)));
            } else if facts.config.is_some() && !is_serving {
                start.extend(self.host_change(host, None).filter(|change| change.restart));
            }
        }

        self.push_all(Step::Apply, start);
        self.push(Step::AwaitQuorum);
        self.plan.is_partial = true;
    }

    /// Repairs what is down before it disturbs what is up, updates masters before nodes, and adds before it removes.
    fn running_cluster(&mut self, view: &ClusterView) {
        self.check_membership(view);
        self.check_level(view);

        let mut changes = self.changes(Some(&master_addresses(&view.members)));
        let mut new_nodes = take(&mut changes, |change| change.is_new);
        new_nodes.iter_mut().for_each(|change| change.config.joined = true);
        let mut new_masters = take(&mut new_nodes, is_master);
        // A member with an empty machine was reinstalled, or its addition was interrupted.
        let empty_members = take(&mut new_masters, |change| view.member(change.name()).is_some());
        let mut masters = take(&mut changes, |change| change.restart && is_master(change));
        let mut nodes = take(&mut changes, |change| change.restart);

        let is_ready = |change: &HostChange| {
            (!is_master(change) || view.is_master_ready(change.name()))
                && (!change.config.has_role(Role::Node) || view.is_node_ready(change.name()))
        };
        // These have all that the file asks for. If the last run stopped at one of them, so does this one.
        let (unready_masters, unready_nodes): (Vec<_>, Vec<_>) =
            changes.iter().filter(|change| !is_ready(change)).partition(|change| is_master(change));
        let unready_masters = names(unready_masters);
        let unready_nodes = names(unready_nodes);

        let voters = || view.members.iter().filter(|member| member.voter);
        let has_ready_majority = 2 * voters().filter(|member| member.ready == Some(true)).count() > voters().count();
        let down_masters = take(&mut masters, |change| {
            !view.is_master_ready(change.name()) && (has_ready_majority || !self.is_running(change))
        });
        self.check_upgrade(view, masters.iter().chain(&nodes));
        let down_nodes = take(&mut nodes, |change| !self.is_running(change) || !is_ready(change));
        self.postpone_masters(view, &mut masters);

        let mut removals = self.removals(view);
        // A dead voter would block the rolling restart, and its address may be needed for its replacement.
        let dead = take(&mut removals, |removal| !removal.drain && !view.is_master_ready(&removal.name));
        self.postpone_removals(view, &mut removals);

        if !masters.is_empty() && voters().count() < 3 {
            self.plan.warnings.push("with fewer than three masters, the API is down while one restarts".to_owned());
        }
        self.plan.is_partial =
            !new_masters.is_empty() || dead.iter().chain(&removals).any(|removal| removal.member.is_some());
        if self.plan.is_partial {
            self.plan.warnings.extend(self.input.file.advice());
        }

        // Before the inventory forgets the previous taints.
        self.plan.steps.extend(crate::taints::changes(&self.input.file, view).into_iter().map(Step::Taint));
        self.record(&view.inventory);
        changes.retain(|change| !change.reasons.is_empty());
        self.push_all(Step::Apply, changes);

        self.start(down_masters);
        self.plan.steps.extend(empty_members.into_iter().map(|change| Step::AddMaster(Box::new(change))));
        self.plan.steps.extend(dead.into_iter().map(Step::Remove));
        self.push_all(Step::AwaitReady, unready_masters);
        self.push_all(Step::RollMasters, masters);
        self.plan.steps.extend(new_masters.into_iter().map(|change| Step::AddMaster(Box::new(change))));

        self.copy_manifests();

        self.start(down_nodes);
        self.push_all(Step::AwaitReady, unready_nodes);
        self.plan.steps.extend(nodes.into_iter().map(|change| Step::RollNode(Box::new(change))));

        let added = names(&new_nodes);
        self.push_all(Step::AddNodes, new_nodes);
        self.push_all(Step::AwaitReady, added);

        self.plan.steps.extend(removals.into_iter().map(Step::Remove));
    }

    /// No node may become newer than a master, and the binary of a skipped master is unknown.
    fn check_upgrade<'c>(&mut self, view: &ClusterView, mut changes: impl Iterator<Item = &'c HostChange>) {
        let observed = self.observed;
        let runs_other_binary = |name: &str| {
            observed.facts.get(name).zip(observed.binaries.get(name)).is_some_and(
                |(facts, binary)| matches!(&facts.service, Service::Running(running) if *running != binary.sha256),
            )
        };
        if !changes.any(|change| change.install_binary || runs_other_binary(change.name())) {
            return;
        }

        for HostEntry { name, .. } in self.hosts(Role::Master) {
            if !observed.facts.contains_key(name) && view.member(name).is_some() {
                let remedy = "Restore SSH access to it, or remove it from the file.";
                self.fail(name, "is an unreachable master, so the cluster cannot be upgraded", remedy);
            }
        }
    }

    /// A rolling restart needs every voter. Nodes can go ahead.
    fn postpone_masters(&mut self, view: &ClusterView, masters: &mut Vec<HostChange>) {
        let is_lost = |host: &&HostEntry| {
            !self.observed.facts.contains_key(&host.name)
                && view.member(&host.name).is_some()
                && !view.is_master_ready(&host.name)
        };
        let Some(lost) = self.hosts(Role::Master).find(is_lost) else { return };

        for change in masters.drain(..) {
            self.plan.warnings.push(format!("{} is not changed while master {} is down", change.name(), lost.name));
        }
    }

    /// A working host stays while its replacement may be missing, and a master while the quorum may need it.
    fn postpone_removals(&mut self, view: &ClusterView, removals: &mut Vec<Removal>) {
        let observed = self.observed;
        let input = self.input;

        for skipped in input.file.hosts.iter().filter(|host| !observed.facts.contains_key(&host.name)) {
            let is_member = view.member(&skipped.name).is_some();
            let is_new = !is_member && !view.nodes.contains_key(&skipped.name);

            for removal in take(removals, |removal| is_new || (is_member && removal.member.is_some())) {
                self.plan
                    .warnings
                    .push(format!("{} is not removed while {} is unreachable", removal.name, skipped.name));
            }
        }
    }

    fn check_membership(&mut self, view: &ClusterView) {
        let file = &self.input.file;
        let facts = &self.observed.facts;
        let masters = master_addresses(&view.members);

        for host in &file.hosts {
            let name = &host.name;
            let is_master = host.roles.contains(&Role::Master);
            let member = masters.iter().find(|master| master.name == *name);
            let config = facts.get(name).and_then(|facts| facts.config.as_ref());
            let own_id = config.and_then(|config| config.own_master()).filter(|_| is_master).map(|own| own.id);
            let node = view.nodes.get(name).filter(|_| config.is_none());
            let known_address = member.map(|member| member.address).or(node.and_then(|node| node.address));

            let replace = "Remove the host from the file in one run and add it in the next, or choose another name.";
            if own_id.is_some_and(|id| masters.iter().all(|master| master.id != id || master.name != *name)) {
                let remedy = "Remove it from the file, or run `raftsman reset` there to add it as a new master.";
                self.fail(name, "is configured as a master, but is no longer a member", remedy);
            } else if let Some(address) = known_address.filter(|address| *address != host.address) {
                self.fail(name, format!("the cluster has a host of this name at {address}"), replace);
            } else if member.is_some() && !is_master {
                self.fail(name, "is a master, but lacks that role in the file", replace);
            } else if is_master && host.id.is_some() && host.id != member.map(|member| member.id) {
                self.fail(name, "`id` is not its member ID", "Omit `id`: a running cluster assigns member IDs.");
            }
        }

        let is_unmanaged =
            |name: &&String| !view.inventory.contains_key(*name) && file.hosts.iter().all(|host| host.name != **name);
        for name in masters.iter().map(|master| &master.name).filter(is_unmanaged) {
            let remedy = "Add it to the file, or remove it with `raftsman members remove`.";
            self.fail(name, "is a master of the cluster, but has never been in the file", remedy);
        }

        for name in view.nodes.keys().filter(is_unmanaged) {
            self.plan.warnings.push(format!("node {name} has never been in the cluster file, and is left alone"));
        }

        for name in view.unsigned.iter().filter(is_unmanaged) {
            let warning = format!("ignoring {name} in the ConfigMap kube-system/raftsman-deploy: invalid signature");
            self.plan.warnings.push(warning);
        }
    }

    fn removals(&mut self, view: &ClusterView) -> Vec<Removal> {
        let mut removals = Vec::new();
        for (name, leaving) in &self.observed.leaving {
            let cleanup = match leaving {
                // It would keep running without a cluster.
                LeavingHost::Unreachable(problem) if view.is_master_ready(name) || view.is_node_ready(name) => {
                    let cause = format!("is to be removed and still runs, but {}", problem.cause);
                    self.fail(name, cause, &problem.remedy);
                    continue;
                }
                LeavingHost::Unreachable(_) => {
                    Cleanup::Skip("it is unreachable; make sure that it is off, or its pods may run twice".to_owned())
                }
                LeavingHost::Gone => Cleanup::Skip("it no longer is this host".to_owned()),
                LeavingHost::Configured(binary) => binary.clone().map_or(Cleanup::StopService, Cleanup::Reset),
            };

            let mut removal = Removal::new(name, view, cleanup);
            if removal.member.is_some() && matches!(removal.cleanup, Cleanup::Reset(_)) {
                removal.master_files = files::only_for_masters(self.input);
            }
            removals.push(removal);
        }
        removals
    }

    fn copy_manifests(&mut self) {
        let wanted: BTreeMap<&String, String> =
            self.input.manifests.iter().map(|(path, content)| (path, sha256(content.as_bytes()))).collect();

        let mut changes = Vec::new();
        for HostEntry { name, .. } in self.hosts(Role::Master) {
            let Some(HostFacts { manifests: present, .. }) = self.observed.facts.get(name) else { continue };
            let outdated = wanted.iter().filter(|(path, sha256)| present.get(**path) != Some(*sha256));
            let write: Vec<String> = outdated.map(|(path, _)| (*path).clone()).collect();
            let delete: Vec<String> = present.keys().filter(|path| !wanted.contains_key(path)).cloned().collect();
            if !write.is_empty() || !delete.is_empty() {
                changes.push(ManifestChange { master: name.clone(), write, delete });
            }
        }

        self.push_all(Step::CopyManifests, changes);
    }

    fn record(&mut self, recorded: &Inventory) {
        let hosts = self.input.file.hosts.iter().map(|host| (host.name.clone(), HostAccess::from(host)));
        let outdated: Inventory = hosts.filter(|(name, access)| recorded.get(name) != Some(access)).collect();
        if !outdated.is_empty() {
            self.push(Step::Record(outdated));
        }
    }

    fn start(&mut self, changes: Vec<HostChange>) {
        let hosts = names(&changes);
        self.push_all(Step::Apply, changes);
        self.push_all(Step::AwaitReady, hosts);
    }

    fn changes(&mut self, masters: Option<&[MasterAddress]>) -> Vec<HostChange> {
        self.input.file.hosts.iter().filter_map(|host| self.host_change(host, masters)).collect()
    }

    fn hosts(&self, role: Role) -> impl Iterator<Item = &'a HostEntry> + use<'a> {
        self.input.file.hosts.iter().filter(move |host| host.roles.contains(&role))
    }

    fn is_running(&self, change: &HostChange) -> bool {
        self.observed.facts.get(change.name()).is_some_and(|facts| matches!(facts.service, Service::Running(_)))
    }

    fn push(&mut self, step: Step) {
        self.plan.steps.push(step);
    }

    fn push_all<T>(&mut self, step: fn(Vec<T>) -> Step, items: Vec<T>) {
        if !items.is_empty() {
            self.push(step(items));
        }
    }

    fn fail(&mut self, host: &str, cause: impl Into<String>, remedy: &str) {
        self.problems.push(Problem::new(host, cause, remedy));
    }
}

fn is_master(change: &HostChange) -> bool {
    change.config.has_role(Role::Master)
}

fn names<'a>(changes: impl IntoIterator<Item = &'a HostChange>) -> Vec<String> {
    changes.into_iter().map(|change| change.name().to_owned()).collect()
}

/// Moves the matching items out of `items`.
fn take<T>(items: &mut Vec<T>, matches: impl Fn(&T) -> bool) -> Vec<T> {
    items.extract_if(.., |item| matches(item)).collect()
}
