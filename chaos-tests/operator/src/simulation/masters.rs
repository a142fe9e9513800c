//! Masters: bootstrap, encounters with other histories, and elections.

use super::World;
use super::machine::{Set, Store};
use crate::hosts::Host;
use raftsman_api::lineage::history::{
    EmptyMaster, HistoryState, MasterEncounter, NO_LEADER_ADVICE, PeerCall, Reaction, explain_foreign_master,
    explain_yield, proves_rollback, react_to_master,
};
use raftsman_store::sim::bootstrap::{self, Decision, Peer};
use std::collections::BTreeSet;

fn member_ids(set: Set) -> BTreeSet<u64> {
    set.indexes().map(|index| index as u64).collect()
}

impl World {
    fn responds(&self, index: usize) -> bool {
        self.machines[index].is_reachable() && !self.machines[index].is_store_broken
    }

    /// The store of a master that runs Raft.
    pub(super) fn active_store(&self, index: usize) -> Option<&Store> {
        match &self.machines[index].disk.store {
            Some(store) if !store.has_yielded && self.responds(index) => Some(store),
            _ => None,
        }
    }

    pub(super) fn settle_masters(&mut self) {
        self.exchange_calls();
        self.elect();

        for index in self.masters.indexes() {
            match self.machines[index].disk.store.map(|store| store.has_yielded) {
                None if self.responds(index) => self.bootstrap(index),
                Some(true) => self.status.push(explain_yield("another")),
                Some(false) if self.machines[index].leader.is_none() => self.status.push(NO_LEADER_ADVICE.to_owned()),
                _ => {}
            }
        }
    }

    /// Every master calls the members that it knows.
    fn exchange_calls(&mut self) {
        for caller in self.masters.indexes() {
            let Some(&theirs) = self.active_store(caller) else { continue };

            for callee in theirs.members.without(caller).indexes() {
                let Some(&own) = self.active_store(callee) else { continue };

                if self.stops_for(&own, caller, &theirs) {
                    self.stop_serving(callee);
                } else if own.lineage != theirs.lineage && self.is_superseded(&theirs) {
                    self.stop_serving(caller);
                    break;
                } else if own.lineage != theirs.lineage {
                    self.status.push(explain_foreign_master("another"));
                }
            }
        }
    }

    /// Whether one of its members confirms a later epoch.
    pub(super) fn is_superseded(&self, own: &Store) -> bool {
        own.members
            .indexes()
            .any(|other| self.active_store(other).is_some_and(|theirs| self.stops_for(own, other, theirs)))
    }

    pub(super) fn stop_serving(&mut self, index: usize) {
        if let Some(store) = &mut self.machines[index].disk.store {
            store.has_yielded = true;
        }
    }

    /// A voter leads if a majority of its voters has its lineage, and none of its reachable members has a newer log.
    pub(super) fn elect(&mut self) {
        for index in self.masters.indexes() {
            self.machines[index].leader = None;
        }

        for candidate in self.masters.indexes() {
            if self.machines[candidate].leader.is_some() {
                continue;
            }
            let Some(followers) = self.campaign(candidate) else { continue };

            for follower in followers.indexes() {
                self.machines[follower].leader = Some(candidate);
            }
            self.commit(candidate, |store| store.voters.0 |= followers.0);
        }
    }

    fn campaign(&self, candidate: usize) -> Option<Set> {
        let own = self.active_store(candidate)?;
        let mut followers = Set::default();

        for member in own.members.indexes() {
            match self.active_store(member) {
                Some(other) if other.lineage != own.lineage => {}
                Some(other) if other.last_log > own.last_log => return None,
                Some(_) => followers = followers.with(member),
                None => {}
            }
        }

        let votes = Set(followers.0 & own.voters.0);
        (votes.has(candidate) && votes.size() * 2 > own.voters.size()).then_some(followers)
    }

    pub(super) fn commit(&mut self, leader: usize, change: impl FnOnce(&mut Store)) {
        let Some(mut store) = self.machines[leader].disk.store else { return };
        change(&mut store);
        store.last_log = self.new_id();

        for machine in &mut self.machines[..Host::N1 as usize] {
            if matches!(machine.leader, Some(followed) if followed == leader) {
                machine.disk.store = Some(store);
                machine.pki.peers = Some(store.members);
            }
        }
    }

    /// A client's write through the first master that serves.
    pub(super) fn request(&mut self, change: impl FnOnce(&mut Store)) {
        if let Some(leader) = self.masters.indexes().find_map(|index| self.machines[index].leader) {
            self.commit(leader, change);
        }
    }

    fn bootstrap(&mut self, me: usize) {
        let machine = &self.machines[me];
        let configured = machine.configured_masters;
        let master = EmptyMaster {
            has_peers_file: machine.pki.peers.is_some(),
            is_initial_member: me < self.shape.masters().len(),
        };

        // It learns of further members from those that it asks, and from those that call it.
        let mut known = Set(configured.0 | machine.pki.peers.unwrap_or_default().0);
        for other in self.masters.indexes() {
            if let Some(store) = self.active_store(other).filter(|store| known.has(other) || store.members.has(me)) {
                known.0 |= store.members.0;
            }
        }

        let peers = known.without(me).indexes().map(|other| (other as u64, self.response(other)));
        let decision = bootstrap::plan(me as u64, master, peers);

        match decision {
            Decision::Wait { reason } => self.status.push(reason),
            Decision::Found => self.found(me, configured),
            Decision::Join { lineage } => {
                let replicated = self
                    .masters
                    .indexes()
                    .filter_map(|index| self.active_store(self.machines[index].leader?))
                    .find(|store| store.lineage == lineage && store.members.has(me))
                    .copied();

                self.machines[me].disk.store = replicated;
                self.elect();
            }
        }
    }

    fn response(&self, index: usize) -> Peer {
        match self.active_store(index) {
            Some(store) => Peer::WithData {
                lineage: store.lineage,
                last_log: store.last_log,
                voters: member_ids(store.voters),
                members: member_ids(store.members),
            },
            None if self.responds(index) && self.machines[index].disk.store.is_none() => Peer::Empty,
            None => Peer::Unreachable,
        }
    }

    fn found(&mut self, founder: usize, members: Set) {
        let id = self.new_id();
        let founded_at = self.clock(founder);
        let store =
            Store { lineage: id, origin: id, last_log: id, founded_at, voters: members, members, ..Store::default() };

        for member in members.indexes() {
            // A master that remembers a cluster does not take part in founding another.
            if member == founder || self.machines[member].pki.peers.is_none() {
                self.machines[member].disk.store.get_or_insert(store);
            }
        }

        self.elect();
    }

    /// The end of a restore or recovery: this master is the only voter of a new lineage.
    pub(super) fn begin_epoch(&mut self, host: Host) {
        let lineage = self.new_id();
        let time = self.clock(host as usize).unsigned_abs();

        if let Some(store) = &mut self.machine(host).disk.store {
            *store = Store {
                lineage,
                epoch: time.max(store.epoch + 1),
                voters: Set::of(&[host]),
                has_yielded: false,
                ..*store
            };
        }
    }

    pub(super) fn add_master(&mut self, host: Host) {
        let index = host as usize;
        self.masters = self.masters.with(index);
        self.machines[index].configured_masters = self.masters;

        self.request(|store| store.members = store.members.with(index));
        self.start(host);
        self.settle_masters();
    }

    pub(super) fn remove_master(&mut self, host: Host) {
        let index = host as usize;
        self.request(|store| {
            store.members = store.members.without(index);
            store.voters = store.voters.without(index);
            store.removed = store.removed.with(index);
        });

        self.masters = self.masters.without(index);
        self.machines[index].power_off();
        self.machines[index].leader = None;
        self.elect();
    }

    fn stops_for(&self, own: &Store, other: usize, theirs: &Store) -> bool {
        let knows_caller = own.knows(other);
        if own.lineage == theirs.lineage {
            return proves_rollback(PeerCall {
                is_only_member: own.members.size() == 1,
                is_rejoining: false,
                knows_caller,
            });
        }

        // The operator stops all masters for a restore or recovery, so no quorum serves through one.
        let state = |store: &Store| HistoryState { epoch: store.epoch, ..HistoryState::default() };
        let lists_own_members = own.members.indexes().all(|member| theirs.members.has(member));
        let quorum_since = self.campaign(other).map(|_| theirs.epoch);

        let encounter = MasterEncounter {
            own: state(own),
            other: own.members.has(other).then(|| state(theirs)),
            grown: lists_own_members.then(|| HistoryState { quorum_since, ..state(theirs) }),
            has_data: true,
            is_caller_abandoned: false,
            is_only_member: own.members.size() == 1,
            knows_caller,
        };

        react_to_master(encounter) == Reaction::StopServing
    }
}
