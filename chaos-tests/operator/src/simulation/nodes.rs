//! Nodes: which master they follow, which pods they run, and what a leader does when they are silent.

use super::machine::{BoundPod, Container, Store};
use super::pods::{self, CLONE_ADDRESS, HOST_ADDRESS, Lookup};
use super::{SPARE, World};
use crate::hosts::{Host, Run, SIMULATED_WORKLOADS, Workload};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::fencing::{Failover, FencingPolicy, Rules, fences_while_running, is_tied_to_node, storage_wait};
use raftsman_api::heartbeat;
use raftsman_api::lineage::boot::{ran_elsewhere, waits_for_master};
use raftsman_api::lineage::history::{Conflict, Lineage, NodeEncounter, Reaction, may_follow, react_to_node};
use raftsman_api::lineage::volume::{MountPlan, VolumeFacts, expects_files, plan_mount, waits_for_predecessor};
use raftsman_config::Timing;
use raftsman_controllers::watched_since;
use raftsman_reconciler::Now;
use std::time::Duration;

/// Of a pod that cannot fail over.
const TOLERATION: Duration = Duration::from_secs(300);

fn timestamp(seconds: i64) -> Timestamp {
    Timestamp::from_second(seconds).unwrap_or_default()
}

/// Where a workload's next pod goes, if `other` is the node to move to.
fn replacement(workload: Workload, pod: BoundPod, uid: u64, other: Option<Host>) -> BoundPod {
    let can_move = matches!(workload, Workload::Fenced | Workload::Unfenced | Workload::Nfs);
    BoundPod { uid, node: other.filter(|_| can_move).unwrap_or(pod.node), ..pod }
}

impl World {
    pub(super) fn settle_nodes(&mut self, seconds: u64) {
        let nodes = self.shape.nodes();
        for node in nodes {
            let leader = self.connect(*node as usize);
            self.machine(*node).synced_with = leader;
        }

        let mut is_watched = false;
        for index in self.masters.indexes() {
            if self.machines[index].leader == Some(index) {
                is_watched = true;
                self.update_readiness(index, seconds);
                self.reconcile(index, seconds);
            }
        }

        self.leadership_seconds = if is_watched { self.leadership_seconds + seconds } else { 0 };

        for node in nodes {
            let machine = &mut self.machines[*node as usize];
            let is_missed = is_watched && machine.synced_with.is_none();
            machine.silent_seconds = if is_missed { machine.silent_seconds + seconds } else { 0 };

            if is_missed {
                machine.tainted_at.get_or_insert(self.now);
            } else if is_watched {
                machine.tainted_at = None;
            }

            self.run_pods(*node as usize);
        }
        self.run_pods(SPARE);
    }

    /// Returns the leader of the first master that the node may follow.
    fn connect(&mut self, node: usize) -> Option<usize> {
        if !self.machines[node].is_reachable() {
            return None;
        }

        for master in self.masters.indexes() {
            let Some(leader) = self.machines[master].leader else { continue };
            let Some(&store) = self.active_store(master) else { continue };
            let origin = store.origin.to_string();

            let Err(conflict) = may_follow(self.machines[node].disk.followed.as_ref(), &origin, store.epoch) else {
                self.machines[node].disk.followed = Some(Lineage { origin, epoch: store.epoch });
                if !store.nodes.has(node) {
                    self.commit(leader, |store| store.nodes = store.nodes.with(node));
                }
                return Some(leader);
            };
            self.reject(master, &store, conflict);
        }
        None
    }

    fn reject(&mut self, master: usize, store: &Store, conflict: Conflict) {
        self.status.push(conflict.to_string());

        let reaction = react_to_node(NodeEncounter {
            conflict,
            own_epoch: store.epoch,
            cluster_age: u64::try_from(self.clock(master) - store.founded_at).ok().map(Duration::from_secs),
            is_only_master: store.members.size() == 1,
            has_nodes: store.nodes.size() > 0,
        });
        if reaction == Reaction::StopServing || (conflict == Conflict::Superseded && self.is_superseded(store)) {
            self.stop_serving(master);
            self.elect();
        }
    }

    fn ready_node(&self) -> Option<Host> {
        self.shape.nodes().iter().copied().find(|node| self.machines[*node as usize].synced_with.is_some())
    }

    /// Nodes count as created when their cluster was founded.
    fn update_readiness(&mut self, leader: usize, seconds: u64) {
        let Some(&store) = self.active_store(leader) else { return };
        let grace_period = heartbeat::grace_period(heartbeat::MIN_INTERVAL, None);
        let created = Some(timestamp(store.founded_at));
        let now = timestamp(self.clock(leader));

        for node in self.shape.nodes() {
            let machine = self.machine(*node);

            if machine.synced_with.is_some() {
                machine.is_ready = true;
            } else {
                let silence = Duration::from_secs(machine.silent_seconds + seconds);
                let is_lost = heartbeat::remaining_grace(grace_period, silence, created, now).is_zero();
                machine.is_ready &= store.nodes.has(*node as usize) && !is_lost;
            }
        }
    }

    /// Issues grants to the pods of connected nodes, and replaces those of silent ones.
    fn reconcile(&mut self, leader: usize, seconds: u64) {
        let Some(&store) = self.active_store(leader) else { return };
        let policy = FencingPolicy::from_timing(&Timing::default(), store.members.size() as usize);
        let other = self.ready_node();
        let lookup = Lookup { policy, has_ready_node: other.is_some() };

        let uid = self.new_id();
        let mut bound = store.pods;
        let mono = Duration::from_secs(self.leadership_seconds + seconds);
        let now = Now { time: timestamp(self.now), mono, seed: 0, failure: None, since_last_write: None };

        for workload in SIMULATED_WORKLOADS {
            let Some(pod) = &mut bound[workload as usize] else { continue };
            let object = pods::object(workload, pod.has_grant);
            let node = &mut self.machines[pod.node as usize];

            if node.synced_with == Some(leader) {
                let container = node.containers[workload as usize].filter(|container| container.pod_uid == pod.uid);
                pod.has_grant = pod.has_grant || (policy.fences(object) && requests_grant(object, container));
                continue;
            }

            let holds_lease =
                pod.has_grant && Duration::from_secs(node.silent_seconds + seconds) < policy.release_delay();
            // An evicted StatefulSet pod stays until it is released, so only a Deployment's is replaced.
            let has_expired = workload == Workload::Pinned
                && node.tainted_at.is_some_and(|added| watched_since(timestamp(added), &now) >= TOLERATION);

            if has_expired || (!holds_lease && Failover::for_pod(object, Rules::Current, &lookup) == Failover::Evict) {
                // Freezing does not stop the writes that are queued for NFS.
                if pod.has_grant && workload != Workload::Nfs {
                    node.containers[workload as usize] = None;
                }
                *pod = replacement(workload, *pod, uid, other);
            }
        }

        self.commit(leader, |store| store.pods = bound);
    }

    /// Replaces the pods of one node, or all.
    pub(super) fn recreate_pods(&mut self, node: Option<Host>) {
        let uid = self.new_id();
        let other = self.ready_node();

        self.request(|store| {
            for (workload, slot) in SIMULATED_WORKLOADS.into_iter().zip(&mut store.pods) {
                if let Some(pod) = slot.filter(|pod| node.is_none_or(|node| node == pod.node)) {
                    *slot = Some(replacement(workload, pod, uid, other));
                }
            }
        });
    }

    fn run_pods(&mut self, index: usize) {
        self.freeze_without_agent(index);
        if !self.machines[index].is_running {
            return;
        }

        let desired = self.machines[index].synced_with.and_then(|leader| Some(self.active_store(leader)?.pods));
        if let Some(desired) = desired {
            self.machines[index].disk.cache = desired.map(|pod| pod.filter(|pod| pod.node as usize == index));
        }

        for workload in SIMULATED_WORKLOADS {
            let machine = &self.machines[index];
            let container = match (machine.disk.cache[workload as usize], machine.containers[workload as usize]) {
                (Some(pod), Some(container)) if container.pod_uid == pod.uid => continue,
                (Some(pod), _) if desired.is_some() || starts_from_cache(index, workload, pod) => {
                    self.start_pod(index, workload, pod)
                }
                _ => None,
            };
            self.machines[index].containers[workload as usize] = container;
        }
    }

    /// Only the agent renews the fencing lease, through a leader or through witnesses.
    fn freeze_without_agent(&mut self, index: usize) {
        let machine = &mut self.machines[index];

        for container in machine.containers.iter_mut().flatten() {
            let is_fenced = machine.disk.cache[container.run.workload as usize].is_some_and(|pod| pod.has_grant);
            container.run.is_live = machine.is_running || !is_fenced;
        }
    }

    fn start_pod(&mut self, index: usize, workload: Workload, pod: BoundPod) -> Option<Container> {
        let id = self.new_id();
        let volume = if workload == Workload::Local { self.mount_volume(index, id)? } else { 0 };

        // A pod that was replaced without being deleted only now begins to terminate.
        if let Some(predecessor) = self.machines[index].containers[workload as usize]
            && !waits_for_predecessor(pods::object(workload, pod.has_grant))
        {
            self.overlapped_runs.push(Run { is_live: false, ..predecessor.run });
        }

        let run = Run { workload, host: pod.node, id, volume, from: 0, to: u64::MAX, is_live: true };
        Some(Container { pod_uid: pod.uid, run })
    }

    /// Returns what the pod finds in the volume, or writes into it.
    fn mount_volume(&mut self, index: usize, new_content: u64) -> Option<u64> {
        let disk = &mut self.machines[index].disk;
        let facts = VolumeFacts {
            directory: disk.volume_dir(),
            was_created: true,
            was_populated: disk.was_populated,
            is_in_use: false,
        };

        if matches!(plan_mount(facts), MountPlan::RefuseMissing | MountPlan::RefuseEmptied) {
            self.status.push("FailedMount: kubectl annotate pv".to_owned());
            return None;
        }

        disk.has_volume_dir = true;
        disk.volume_content.get_or_insert(new_content);
        disk.was_populated = expects_files(VolumeFacts { directory: disk.volume_dir(), is_in_use: true, ..facts });
        disk.volume_content
    }
}

/// For a pod that the node's policy covers.
fn requests_grant(pod: &Pod, running: Option<Container>) -> bool {
    match running {
        Some(_) => fences_while_running(pod, Rules::Current, pods::bound_volume),
        None => storage_wait(pod, Rules::Current, pods::bound_volume).is_none(),
    }
}

/// A fenced pod needs a new grant after a boot.
fn starts_from_cache(index: usize, workload: Workload, pod: BoundPod) -> bool {
    let object = pods::object(workload, pod.has_grant);
    let address = if index == SPARE { CLONE_ADDRESS } else { HOST_ADDRESS };
    let is_pinned = is_tied_to_node(object, pods::bound_volume) && !ran_elsewhere(object, &[Some(address)]);

    !pod.has_grant && !waits_for_master(object, is_pinned)
}
