//! A node's machine: its pods' containers and files, its packet filter, and the [`Agent`] that manages them.

use super::agent::{Agent, cache_dir};
use super::control_plane::ControlPlane;
use super::pod::{Container, LocalPod, Storage};
use super::reports::{NodeReport, report_node, report_running};
use super::{full_disk, objects};
use crate::app::{ATTACHING_DRIVER, App, Location, Volume, index_of};
use crate::hosts::{AppRun, Host, Shape};
use crate::sequence::name;
use anyhow::{Context, Error, Result};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use raftsman_api::fencing::{FencingPolicy, Rules, has_grant, is_tied_to_node, storage_wait};
use raftsman_api::lineage::boot::waits_for_master;
use raftsman_api::lineage::volume::waits_for_predecessor;
use raftsman_apimachinery::time::format_seconds;
use raftsman_apimachinery::value::set;
use raftsman_network::interface::Protocol;
use raftsman_network::{Connection, PolicySimulator};
use raftsman_node_objects::cache::{Name, ObjectCache};
use raftsman_node_objects::pod::is_terminal;
use raftsman_node_volumes::testing::hold_claims;
use raftsman_node_volumes::waiting_for;
use raftsman_reconciler::objects::PODS;
use raftsman_reconciler::pods::is_ready;
use raftsman_state::Key;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

/// From a container's SIGTERM until it has exited.
const STOP_MILLISECONDS: u64 = 3000;

/// What a node meets in one second.
pub struct Surroundings<'a> {
    pub api: &'a mut ControlPlane,
    pub reaches_leader: bool,
    /// There is no leader, and another agent would vouch for this one.
    pub reaches_witness: bool,
    pub apps: &'a [App],
    pub storage: &'a mut Storage,
    pub ended_runs: &'a mut Vec<AppRun>,
    pub now: u64,
}

pub struct Node {
    pub host: Host,
    pub name: String,
    pub is_powered: bool,
    dir: PathBuf,
    policy: FencingPolicy,
    agent: Option<Agent>,
    is_paused: bool,
    is_disk_full: bool,
    /// The agent has yet to look at its pods, although no object has changed.
    is_woken: bool,
    /// By UID.
    pods: BTreeMap<String, LocalPod>,
    /// Addresses are not reused.
    last_address: u8,
    filter: PolicySimulator,
    lease_ends_at: u64,
}

impl Node {
    pub fn boot(host: Host, shape: Shape, parent: &Path) -> Result<Self> {
        let name = name(&host);
        let mut node = Self {
            host,
            dir: parent.join(&name),
            name,
            is_powered: false,
            policy: objects::fencing_policy(shape),
            agent: None,
            is_paused: false,
            is_disk_full: false,
            is_woken: false,
            pods: BTreeMap::new(),
            last_address: 1,
            filter: PolicySimulator::new().map_err(Error::msg)?,
            lease_ends_at: 0,
        };

        node.start_agent()?;
        Ok(node)
    }

    pub fn is_active(&self) -> bool {
        self.agent.is_some() && !self.is_paused
    }

    /// Runs code of the agent, whose writes fail while the disk is full.
    fn on_disk<T>(&mut self, work: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if !self.is_disk_full {
            return work(self);
        }

        full_disk::during(|| {
            let result = work(self);
            self.agent.iter().for_each(Agent::flush);
            result
        })?
    }

    pub fn start_agent(&mut self) -> Result<()> {
        self.is_powered = true;
        self.is_woken = true;

        self.on_disk(|node| {
            node.agent = Some(Agent::start(&node.name, &node.dir)?);
            Ok(())
        })
    }

    pub fn stop_agent(&mut self) -> Result<()> {
        self.disconnect()?;
        self.agent.take().iter().for_each(Agent::flush);
        Ok(())
    }

    pub fn disconnect(&mut self) -> Result<()> {
        self.on_disk(|node| {
            node.agent.iter_mut().for_each(Agent::disconnect);
            Ok(())
        })
    }

    pub fn power_off(&mut self, apps: &[App], now: u64, ended_runs: &mut Vec<AppRun>) -> Result<()> {
        self.stop_agent()?;
        self.is_powered = false;
        self.lease_ends_at = 0;
        self.filter = PolicySimulator::new().map_err(Error::msg)?;

        for (uid, pod) in &mut self.pods {
            ended_runs.extend(pod.freeze(uid, self.host, now));
            pod.container = None;
            pod.token.take_if(|_| apps[pod.app].volume == Volume::Memory);
        }
        Ok(())
    }

    /// Masters close the stream of an agent that hangs.
    pub fn set_paused(&mut self, is_paused: bool) -> Result<()> {
        self.is_paused = is_paused;
        self.disconnect()
    }

    pub fn set_disk_full(&mut self, is_full: bool) -> Result<()> {
        self.agent.iter().for_each(Agent::flush);
        self.is_disk_full = is_full;
        self.is_woken = true;
        Ok(())
    }

    pub fn damage(&self, paths: &[&str], damage: fn(&Path) -> io::Result<()>) -> Result<()> {
        Ok(paths.iter().try_for_each(|path| for_each_file(&cache_dir(&self.dir).join(path), damage))?)
    }

    /// Returns whether the pods or their rules may have changed.
    pub fn tick(&mut self, around: &mut Surroundings<'_>) -> Result<bool> {
        let is_connected = self.is_active() && around.reaches_leader;
        let is_vouched_for = self.is_active() && around.reaches_witness && around.now < self.lease_ends_at;
        if is_connected {
            around.api.record_heartbeat(&self.name);
        }
        if is_connected || is_vouched_for {
            self.lease_ends_at = around.now + self.policy.deadline.as_secs() * 1000;
        }

        if around.now >= self.lease_ends_at {
            for (uid, pod) in &mut self.pods {
                if pod.container.as_ref().is_some_and(|container| container.is_fenced) {
                    around.ended_runs.extend(pod.freeze(uid, self.host, around.now));
                }
            }
        }

        let Some(agent) = self.agent.as_ref().filter(|_| !self.is_paused) else { return Ok(false) };
        let must_receive = is_connected && agent.is_behind(around.api);
        self.is_woken |= self.pods.values().any(|pod| pod.ends_at.is_some_and(|at| at == around.now));
        if !must_receive && !self.is_woken {
            return Ok(false);
        }

        self.on_disk(|node| {
            let mut agent = node.agent.take().context("the agent is gone")?;
            let has_news = must_receive && agent.receive(&node.name, around.api)?;

            let must_sync = std::mem::take(&mut node.is_woken) || has_news;
            if must_sync {
                node.sync(&mut agent, around)?;
            }

            node.agent = Some(agent);
            Ok(must_sync)
        })
    }

    fn sync(&mut self, agent: &mut Agent, around: &mut Surroundings<'_>) -> Result<()> {
        let update = agent.policy_update();
        if !update.is_empty() {
            self.filter.update(&update).map_err(Error::msg)?;
        }

        let desired: BTreeMap<String, Arc<Pod>> = {
            let cache = agent.objects.read();
            cache.pods().filter_map(|(_, pod)| Some((pod.metadata.uid.clone()?, Arc::clone(pod)))).collect()
        };
        for (uid, pod) in &desired {
            self.accept(uid, pod)?;
        }
        *agent.volumes.directories.pods_with_worker.lock() = self.pods.keys().cloned().collect();

        // Terminations come first, because they free volumes.
        let uids: Vec<String> = self.pods.keys().cloned().collect();
        for uid in &uids {
            let is_removed = desired.get(uid).map_or(agent.has_synced, |pod| pod.metadata.deletion_timestamp.is_some());
            if is_removed {
                self.terminate(uid, agent, around)?;
            }
        }
        for (uid, pod) in desired.iter().filter(|(_, pod)| pod.metadata.deletion_timestamp.is_none()) {
            self.run_pod(uid, pod, agent, around)?;
        }

        if !agent.is_connected() {
            return Ok(());
        }

        let volumes_in_use = self.attached_volumes(around.apps);
        report_node(around.api, agent, NodeReport { name: &self.name, pods_dir: &self.pods_dir(), volumes_in_use })
    }

    fn attached_volumes(&self, apps: &[App]) -> Vec<String> {
        let users =
            self.pods.values().filter(|pod| pod.container.is_some() && apps[pod.app].volume == Volume::CsiClaim);
        users.map(|pod| format!("kubernetes.io/csi/{ATTACHING_DRIVER}^{}", pod.name.0)).collect()
    }

    fn accept(&mut self, uid: &str, pod: &Pod) -> Result<()> {
        if self.pods.contains_key(uid) {
            return Ok(());
        }

        let name = pod.metadata.namespace.clone().zip(pod.metadata.name.clone()).context("a pod has no name")?;
        let app = index_of(&name.0).context("a pod belongs to no app")?;
        self.last_address = self.last_address.checked_add(1).context("the node has no addresses left")?;
        let address = Ipv4Addr::new(10, 244, self.host as u8, self.last_address).into();

        self.pods.insert(uid.to_owned(), LocalPod { name, app, address, token: None, container: None, ends_at: None });
        Ok(())
    }

    fn pods_dir(&self) -> PathBuf {
        self.dir.join("pods")
    }

    fn pod_dir(&self, uid: &str) -> PathBuf {
        self.pods_dir().join(uid)
    }

    fn terminate(&mut self, uid: &str, agent: &Agent, around: &mut Surroundings<'_>) -> Result<()> {
        let Some(pod) = self.pods.get_mut(uid) else { return Ok(()) };
        let is_running = pod.run(uid, self.host, around.now).is_some();
        if is_running && *pod.ends_at.get_or_insert(around.now + STOP_MILLISECONDS) > around.now {
            return Ok(());
        }

        around.ended_runs.extend(pod.freeze(uid, self.host, around.now));
        if pod.container.is_some() {
            self.filter.detach(uid).map_err(Error::msg)?;
        }

        let key = pod_key(&pod.name);
        self.pods.remove(uid);
        agent.volumes.directories.pods_with_worker.lock().remove(uid);
        if self.pod_dir(uid).exists() {
            fs::remove_dir_all(self.pod_dir(uid))?;
        }

        if agent.is_connected() && around.api.view().get(&key).is_some_and(|stored| &*stored.meta.uid == uid) {
            let mut stored = around.api.cluster.json(&key);
            set(&mut stored, "status.phase", "Failed");
            around.api.cluster.delete(stored, Some(0), None);
        }
        Ok(())
    }

    fn run_pod(&mut self, uid: &str, pod: &Pod, agent: &Agent, around: &mut Surroundings<'_>) -> Result<()> {
        let Some(local) = self.pods.get(uid).filter(|_| !pod.status.as_ref().is_some_and(is_terminal)) else {
            return Ok(());
        };
        let key = pod_key(&local.name);

        // A leader grants a fenced pod each start and each thaw, which it does only for a pod that it has.
        let can_report =
            agent.is_connected() && around.api.view().get(&key).is_some_and(|stored| &*stored.meta.uid == uid);
        let is_fenced = self.fences(pod, &agent.objects.read());

        if local.container.is_none() {
            if (is_fenced && !can_report) || !self.may_start(uid, pod, is_fenced, agent) {
                return Ok(());
            }
            self.start_container(uid, is_fenced, around)?;
        }

        let local = self.pods.get_mut(uid).context("the pod is gone")?;
        let Some(container) = local.container.as_mut().filter(|_| can_report) else { return Ok(()) };
        container.running_since.get_or_insert(around.now);

        let reported_address = pod.status.as_ref().and_then(|status| status.pod_ip.as_deref());
        if !is_ready(pod) || reported_address != Some(&local.address.to_string()) {
            let time = format_seconds(around.api.cluster.time);
            around.api.cluster.edit(&key, |stored| report_running(stored, local.address, container.is_fenced, &time));
        }
        Ok(())
    }

    fn fences(&self, pod: &Pod, cache: &ObjectCache) -> bool {
        let may_move = || storage_wait(pod, Rules::Current, |claim| bound_volume(cache, pod, claim)).is_none();

        has_grant(pod) || (self.policy.fences(pod) && may_move())
    }

    /// The checks of a pod worker, in its order.
    fn may_start(&self, uid: &str, pod: &Pod, is_fenced: bool, agent: &Agent) -> bool {
        let cache = agent.objects.read();
        let is_pinned = || is_tied_to_node(pod, |claim| bound_volume(&cache, pod, claim));
        let waits_for_sync = !agent.has_synced && !is_fenced && waits_for_master(pod, is_pinned());
        let lacks_objects = !cache.knows_restrictions(pod) || cache.unreadable_reference(pod).is_some();
        if self.is_disk_full || waits_for_sync || lacks_objects || waiting_for(pod, &cache).is_some() {
            return false;
        }
        drop(cache);

        let has_its_name = |other: &LocalPod| self.pods.get(uid).is_some_and(|own| own.name == other.name);
        let has_predecessor = self.pods.values().any(|other| other.container.is_some() && has_its_name(other));
        if has_predecessor && waits_for_predecessor(pod) {
            return false;
        }

        hold_claims(pod, &self.pod_dir(uid), &agent.volumes, &agent.objects).is_ok()
    }

    fn start_container(&mut self, uid: &str, is_fenced: bool, around: &mut Surroundings<'_>) -> Result<()> {
        // The runtime's files of a sandbox.
        let dir = self.pod_dir(uid);
        fs::create_dir_all(&dir)?;
        ["pod.json", "resolv.conf"].into_iter().try_for_each(|file| fs::write(dir.join(file), ""))?;

        let pod = self.pods.get_mut(uid).context("the pod is gone")?;
        self.filter.attach(uid, &[pod.address]).map_err(Error::msg)?;

        pod.container = Some(Container { is_fenced, running_since: Some(around.now) });
        pod.token = Some(match around.apps[pod.app].volume.location() {
            Location::Nowhere => 0,
            Location::Pod => pod.token.unwrap_or_else(|| around.storage.new_token()),
            Location::EachNode | Location::OneNode => around.storage.read_or_write(pod.app, Some(self.host)),
            Location::Network => around.storage.read_or_write(pod.app, None),
        });
        Ok(())
    }

    pub fn live_runs(&self, now: u64) -> impl Iterator<Item = AppRun> {
        self.pods.iter().filter_map(move |(uid, pod)| pod.run(uid, self.host, now))
    }

    /// The app and the address of each running pod.
    pub fn endpoints(&self) -> impl Iterator<Item = (usize, IpAddr)> {
        let is_running = |pod: &&LocalPod| pod.container.as_ref().is_some_and(|each| each.running_since.is_some());
        self.pods.values().filter(is_running).map(|pod| (pod.app, pod.address))
    }

    pub fn address(&self) -> IpAddr {
        Ipv4Addr::new(192, 0, 2, self.host as u8 + 1).into()
    }

    pub fn forwards(&self, from: IpAddr, to: IpAddr) -> Result<bool> {
        self.filter.forwards(&Connection { from, to, protocol: Protocol::Tcp, port: 8080 }).map_err(Error::msg)
    }
}

fn pod_key((namespace, name): &Name) -> Key {
    Key::new(&PODS, namespace, name)
}

fn bound_volume(cache: &ObjectCache, pod: &Pod, claim: &str) -> Option<Arc<PersistentVolume>> {
    let claim = cache.claim(pod.metadata.namespace.as_deref()?, claim)?;
    cache.volume(claim.spec.as_ref()?.volume_name.as_deref()?).cloned()
}

fn for_each_file(path: &Path, action: fn(&Path) -> io::Result<()>) -> io::Result<()> {
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| for_each_file(&entry?.path(), action));
    }
    if path.is_file() { action(path) } else { Ok(()) }
}
