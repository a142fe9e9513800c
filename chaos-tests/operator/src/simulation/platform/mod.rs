//! Runs apps on the product's own controllers, scheduler, node streams and node caches, second by second.
//!
//! The [`World`] says which master leads and which nodes reach it. From there on the code is the product's: the
//! [`control_plane`] plans on real objects, and each [`agent`] stores what the masters' feed sends in real files, and
//! turns it into nftables rules. A [`node`] asks the product's functions whether a pod may start.
//!
//! What remains a model: the API's write path, a pod worker's order of steps, containers, storage, and the fencing lease.

mod agent;
mod control_plane;
mod full_disk;
mod node;
mod objects;
mod pod;
mod reports;

use super::World;
use crate::app::{App, index_of, manifest};
use crate::hosts::{AppObservation, AppPod, AppRun, Connection, Host, Hosts, Observation, Step};
use crate::sequence::{Sequence, name};
use anyhow::{Context, Result};
use control_plane::ControlPlane;
use node::{Node, Surroundings};
use pod::Storage;
use raftsman_reconciler::objects::PODS;
use std::collections::BTreeSet;
use std::fs;
use tempfile::TempDir;

/// Durable writes cost nothing there.
const MEMORY_DIR: &str = "/dev/shm";

pub struct Platform {
    world: World,
    apps: Vec<App>,
    api: ControlPlane,
    /// The master that leads.
    leader: Option<usize>,
    nodes: Vec<Node>,
    storage: Storage,
    /// In milliseconds.
    now: u64,
    /// Since the last observation.
    ended_runs: Vec<AppRun>,
    connections: BTreeSet<Connection>,
    _dir: TempDir,
    _file_limit: full_disk::Exclusive,
}

impl Platform {
    pub fn new(sequence: &Sequence) -> Result<Self> {
        let file_limit = full_disk::Exclusive::acquire()?;
        let dir = tempfile::tempdir_in(MEMORY_DIR).or_else(|_| tempfile::tempdir())?;
        let shape = sequence.shape;

        let mut api = ControlPlane::default();
        objects::cluster(shape).into_iter().try_for_each(|object| api.apply(object))?;
        let nodes = shape.nodes().iter().map(|host| Node::boot(*host, shape, dir.path())).collect::<Result<_>>()?;

        Ok(Self {
            world: World::new(shape),
            apps: sequence.apps.clone(),
            api,
            leader: None,
            nodes,
            storage: Storage::default(),
            now: 0,
            ended_runs: Vec::new(),
            connections: BTreeSet::new(),
            _dir: dir,
            _file_limit: file_limit,
        })
    }

    fn change_node(&mut self, host: Host, change: impl FnOnce(&mut Node) -> Result<()>) -> Result<()> {
        self.nodes.iter_mut().find(|node| node.host == host).map_or(Ok(()), change)
    }

    /// A leadership and the streams end with their master, even if it is back before the next second.
    fn interrupt(&mut self, host: Host) -> Result<()> {
        if self.leader == Some(host as usize) {
            self.set_leader(None)?;
        }
        self.change_node(host, |node| node.disconnect())
    }

    fn set_leader(&mut self, leader: Option<usize>) -> Result<()> {
        if std::mem::replace(&mut self.leader, leader) == leader {
            return Ok(());
        }

        self.api.restart(leader.is_some());
        self.nodes.iter_mut().try_for_each(Node::disconnect)
    }

    fn wait(&mut self, seconds: u64) -> Result<()> {
        self.set_leader(self.world.masters.indexes().find_map(|index| self.world.machines[index].leader))?;

        (0..seconds).try_for_each(|_| self.tick())
    }

    fn tick(&mut self) -> Result<()> {
        self.now += 1000;
        self.api.advance();

        let is_heard = |node: &Node| node.is_active() && !self.world.machines[node.host as usize].is_cut;
        let heard_nodes = self.nodes.iter().filter(|node| is_heard(node)).count();
        let mut has_changed = false;

        for node in &mut self.nodes {
            let machine = &self.world.machines[node.host as usize];
            if node.is_powered && !machine.is_cut {
                self.api.record_machine(&node.name);
            }

            has_changed |= node.tick(&mut Surroundings {
                api: &mut self.api,
                reaches_leader: self.leader.is_some() && machine.synced_with.is_some(),
                reaches_witness: self.leader.is_none() && !machine.is_cut && heard_nodes > 1,
                apps: &self.apps,
                storage: &mut self.storage,
                ended_runs: &mut self.ended_runs,
                now: self.now,
            })?;
        }

        if has_changed {
            self.try_connections()?;
        }
        self.api.reconcile()
    }

    /// From each running pod, and from each other node's machine, to each running pod.
    fn try_connections(&mut self) -> Result<()> {
        let is_linked = |node: &Node| node.is_powered && !self.world.machines[node.host as usize].is_cut;

        for (server, client) in self.nodes.iter().flat_map(|one| self.nodes.iter().map(move |other| (one, other))) {
            let is_remote = server.host != client.host;
            if is_remote && !(is_linked(server) && is_linked(client)) {
                continue;
            }

            let pods = client.endpoints().map(|(app, address)| (Some(app), address));
            for (from, source) in pods.chain(is_remote.then(|| (None, client.address()))) {
                for (to, target) in server.endpoints().filter(|(to, _)| Some(*to) != from) {
                    if client.forwards(source, target)? && server.forwards(source, target)? {
                        self.connections.insert(Connection { from, to });
                    }
                }
            }
        }
        Ok(())
    }

    fn api_pods(&self) -> Vec<AppPod> {
        let view = self.api.view();
        let pods = view.list(&PODS, None).filter_map(|pod| {
            let app = index_of(pod.key.namespace())?;
            Some(AppPod { app, uid: pod.meta.uid.to_string(), is_deleting: pod.meta.deleting })
        });

        pods.collect()
    }
}

impl Hosts for Platform {
    fn execute(&mut self, step: Step) -> Result<()> {
        self.world.execute(step)?;

        match step {
            Step::Wait(seconds) => self.wait(seconds)?,
            Step::PowerOff(host) => {
                self.interrupt(host)?;
                let node = self.nodes.iter_mut().find(|node| node.host == host);
                node.map_or(Ok(()), |node| node.power_off(&self.apps, self.now, &mut self.ended_runs))?;
            }
            Step::StopProcess(host) => {
                self.interrupt(host)?;
                self.change_node(host, Node::stop_agent)?;
            }
            Step::PowerOn(host) | Step::StartProcess(host) => self.change_node(host, Node::start_agent)?,
            Step::Cut(host) => self.interrupt(host)?,
            Step::Pause(host) => self.change_node(host, |node| node.set_paused(true))?,
            Step::Resume(host) => self.change_node(host, |node| node.set_paused(false))?,
            Step::FillDisk(host) => self.change_node(host, |node| node.set_disk_full(true))?,
            Step::FreeDisk(host) => self.change_node(host, |node| node.set_disk_full(false))?,
            Step::Tear(host, paths) => self.change_node(host, |node| node.damage(paths, |file| fs::write(file, "")))?,
            Step::Lose(host, paths) => {
                self.change_node(host, |node| node.damage(paths, |file| fs::remove_file(file)))?
            }
            Step::Deploy(index) => {
                let objects = manifest(&self.apps[index], index, &name(&self.world.shape.nodes()[0]));
                objects.into_iter().try_for_each(|object| self.api.apply(object))?;
            }
            Step::BackUp => self.api.back_up(),
            Step::Restore(_) => self.api.restore().context("no backup was taken")?,
            Step::Recover(_) => self.api.begin_epoch(),
            Step::RecreatePods => self.api.delete_pods(),
            Step::Cordon(host) => self.api.set_unschedulable(&name(&host), true),
            Step::Uncordon(host) => self.api.set_unschedulable(&name(&host), false),
            Step::RemoveOrphans => self.api.remove_orphans(),
            _ => {}
        }

        Ok(())
    }

    fn observe(&mut self) -> Result<Observation> {
        let served = self.world.observe()?.served;
        let has_api = !served.is_empty();
        let ready = self.nodes.iter().filter(|node| has_api && self.api.is_ready(&node.name));
        let ready_nodes = ready.map(|node| node.host).collect();

        self.try_connections()?;
        let mut runs = std::mem::take(&mut self.ended_runs);
        runs.extend(self.nodes.iter().flat_map(|node| node.live_runs(self.now)));

        let connections = std::mem::take(&mut self.connections);
        let apps = AppObservation { runs, connections, pods: has_api.then(|| self.api_pods()) };
        Ok(Observation { served, ready_nodes, runs: Vec::new(), apps })
    }

    fn now(&mut self) -> Result<u64> {
        Ok(self.now)
    }

    fn status(&mut self) -> Result<Vec<String>> {
        self.world.status()
    }
}
