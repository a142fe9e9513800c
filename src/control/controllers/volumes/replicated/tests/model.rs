//! The planner against a model of the nodes and their group, with lost and late reports, late orders, failures of nodes and
//! disks, changes of the leader, and restores of the masters. The model checks only what the real group checks.

use crate::volumes::replicated::facts::{Facts, Silence, User};
use crate::volumes::replicated::placement::{NodeFacts, Nodes};
use crate::volumes::replicated::planner::plan;
use raftsman_api::replicated::*;
use raftsman_util::splitmix::SplitMix64;
use std::collections::BTreeMap;

const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
const VOLUME: &str = "v";
const SIZE: u64 = 1 << 30;
const SEEDS: u64 = 300;
const FAULTY_STEPS: usize = 600;
const CALM_ROUNDS: usize = 80;

#[derive(Default)]
struct Node {
    is_down: bool,
    state: CopyState,
    /// What its copy has applied.
    applied: Option<Group>,
    /// What it last received from the masters.
    record: Record,
    outcome: Option<Outcome>,
}

/// What a backup holds.
#[derive(Clone, Default)]
struct Stored {
    record: Record,
    reports: Reports,
    storage: BTreeMap<&'static str, NodeStorage>,
    user: Option<User>,
}

struct World {
    rng: SplitMix64,
    now: i64,
    cluster_epoch: u64,
    stored: Stored,
    backup: Stored,
    nodes: BTreeMap<&'static str, Node>,
    /// The true state, by lineage.
    groups: BTreeMap<u64, Group>,
    last_id: u64,
}

impl World {
    fn new(seed: u64) -> Self {
        let nodes = NODES[..COPIES].iter().map(|node| ((*node).to_owned(), Placement::default())).collect();
        let record = Record { is_new: true, nodes, ..Record::default() };
        let storage = NODES.map(|node| (node, NodeStorage { max_size: 8 * SIZE, ..NodeStorage::default() })).into();
        let stored = Stored { record, storage, ..Stored::default() };

        Self {
            rng: SplitMix64::new(seed),
            now: 0,
            cluster_epoch: 0,
            backup: stored.clone(),
            stored,
            nodes: NODES.map(|node| (node, Node::default())).into(),
            groups: BTreeMap::new(),
            last_id: 0,
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        (self.rng.next_u64() % bound as u64) as usize
    }

    fn node(&mut self, name: &str) -> &mut Node {
        self.nodes.get_mut(name).unwrap()
    }

    fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn has_copy(&self, lineage: u64, member: &Member) -> bool {
        self.nodes[member.node.as_str()].state == CopyState::Running(CopyId { lineage, member: member.id })
    }

    fn has_quorum(&self, lineage: u64) -> bool {
        let voters = || self.groups[&lineage].voters();
        let running =
            voters().filter(|voter| self.has_copy(lineage, voter) && !self.nodes[voter.node.as_str()].is_down);

        2 * running.count() > voters().count()
    }

    /// The lineage of the node's copy, if that is a voter with a quorum.
    fn working_lineage(&self, name: &str) -> Option<u64> {
        let CopyState::Running(id) = self.nodes[name].state else { return None };
        let is_voter = self.groups[&id.lineage].voters().any(|voter| voter.id == id.member);

        (is_voter && self.has_quorum(id.lineage)).then_some(id.lineage)
    }

    /// `has_probed`: a new leader does not know yet that a silent node is lost.
    fn run_planner(&mut self, has_probed: bool) {
        let Stored { record, reports, storage, user } = &self.stored;
        let node_facts = |name: &'static str| {
            let is_ready = !self.nodes[name].is_down;
            (
                name,
                NodeFacts {
                    is_ready,
                    is_settled: is_ready,
                    is_behind_nat: false,
                    zone: None,
                    storage: storage.get(name),
                },
            )
        };
        let is_valid = |(node, report): &(String, CopyReport)| {
            report.cluster_epoch == self.cluster_epoch && record.nodes.contains_key(node)
        };
        let is_holder_down = record.attachment.as_ref().is_some_and(|order| self.nodes[order.node.as_str()].is_down);

        let nodes = BTreeMap::from(NODES.map(node_facts));
        let has_orphan = |(_, storage): &(&&str, &NodeStorage)| storage.orphans.contains_key(VOLUME);

        let facts = Facts {
            name: VOLUME.to_owned(),
            cluster_epoch: self.cluster_epoch,
            now: self.now,
            size: SIZE,
            allocated: 0,
            nodes: &nodes,
            orphan_nodes: storage.iter().filter(has_orphan).map(|(node, _)| (*node).to_owned()).collect(),
            reports: reports.clone().into_iter().filter(is_valid).collect(),
            users: user.iter().cloned().collect(),
            holder_silence: if is_holder_down && has_probed { Silence::Lost } else { Silence::Brief },
            recovery: None,
        };
        let next = plan(record, &facts);

        if let (Some(old), Some(new)) = (&record.attachment, &next.attachment) {
            assert!(
                old.epoch != new.epoch || !old.pods.is_empty() || new.pods.is_empty(),
                "a closed order was reopened"
            );
        }
        self.stored.reports.retain(|node, _| next.nodes.contains_key(node));
        self.stored.record = next;
    }

    fn receive(&mut self, name: &str) {
        let record = self.stored.record.clone();
        let node = self.node(name);
        if node.record.task != record.task {
            node.outcome = None;
        }
        node.record = record;
    }

    fn catch_up(&mut self, name: &str) {
        if let Some(lineage) = self.working_lineage(name) {
            self.node(name).applied = Some(self.groups[&lineage].clone());
        }
    }

    /// Reports arrive in order, and a node reports only once it has synced with the present masters.
    fn report(&mut self, name: &'static str) {
        let node = &self.nodes[name];
        if node.record.cluster_epoch != self.cluster_epoch {
            return;
        }

        let is_placed = node.record.nodes.contains_key(name);
        let storage = self.stored.storage.get_mut(name).unwrap();
        storage.cluster_epoch = self.cluster_epoch;
        storage.orphans.clear();
        if !is_placed && node.state != CopyState::Absent {
            storage.orphans.insert(VOLUME.to_owned(), Orphan::default());
        }

        if is_placed && self.stored.record.nodes.contains_key(name) {
            let report = CopyReport {
                cluster_epoch: self.cluster_epoch,
                state: node.state.clone(),
                group: node.applied.clone(),
                is_current: self.working_lineage(name).is_some(),
                outcome: node.outcome.clone(),
                ..CopyReport::default()
            };
            self.stored.reports.insert(name.to_owned(), report);
        }
    }

    fn act(&mut self, name: &'static str) {
        let record = self.nodes[name].record.clone();

        if let Some(task) = record.task.filter(|task| task.node == name && record.cluster_epoch == self.cluster_epoch) {
            let result = self.execute(name, &task.operation).map(|()| String::new()).ok_or("refused".to_owned());
            self.node(name).outcome = Some(Outcome { operation: task.operation, result });
        }

        if let Some(order) = record.attachment.filter(|order| order.node == name)
            && let Some(lineage) = self.working_lineage(name).filter(|lineage| Some(*lineage) == record.lineage)
        {
            let group = self.groups.get_mut(&lineage).unwrap();
            if group.holder.is_none() && order.epoch == group.epoch + 1 {
                group.epoch = order.epoch;
                group.holder = Some(Holder { node: name.to_owned(), is_revoked: false });
            }
            if order.pods.is_empty() && order.epoch == group.epoch {
                group.holder.take_if(|holder| holder.node == name);
            }
        }
        self.catch_up(name);
    }

    fn execute(&mut self, name: &'static str, operation: &Operation) -> Option<()> {
        let state = self.nodes[name].state.clone();

        match *operation {
            Operation::Create { .. } | Operation::Join { .. } if state != CopyState::Absent => {}
            Operation::Create { size } => {
                assert!(self.groups.values().all(|group| group.epoch == 0), "a volume with data was created again");
                let id = CopyId { lineage: self.new_id(), member: self.new_id() };
                let members = vec![Member { id: id.member, node: name.to_owned(), is_voter: true, is_leaving: false }];

                self.groups.insert(id.lineage, Group { size, members, ..Group::default() });
                self.node(name).state = CopyState::Running(id);
            }
            Operation::Join { lineage, .. } => {
                self.node(name).state = CopyState::Running(CopyId { lineage, member: self.new_id() });
            }
            Operation::Discard { copy } => {
                if let CopyState::Running(id) = state {
                    copy.filter(|copy| *copy == id)?;
                    let group = &self.groups[&id.lineage];
                    let others =
                        group.voters().filter(|voter| voter.id != id.member && self.has_copy(id.lineage, voter));
                    assert!(2 * others.count() > group.voters().count(), "a deletion cost the group its quorum");
                }

                self.node(name).state = CopyState::Absent;
                self.node(name).applied = None;
            }
            _ => return self.execute_in_group(name, operation),
        }
        Some(())
    }

    fn execute_in_group(&mut self, name: &str, operation: &Operation) -> Option<()> {
        let lineage = self.working_lineage(name)?;
        let mut group = self.groups[&lineage].clone();
        let may_reconfigure = group.holder.as_ref().is_none_or(|holder| holder.node == name);

        match operation {
            Operation::Add { copy, node, replaces } => {
                let member = Member { id: copy.member, node: node.clone(), is_voter: false, is_leaving: false };
                let is_reachable = self.has_copy(lineage, &member) && !self.nodes[node.as_str()].is_down;
                (may_reconfigure && is_reachable).then_some(())?;

                // One attempt adds the learner, and the next promotes it.
                let Some(position) = group.members.iter().position(|known| known.id == member.id) else {
                    let is_taken = group.members.iter().any(|known| known.node == *node && Some(known.id) != *replaces);
                    (!is_taken && replaces.is_none_or(|old| group.voters().any(|voter| voter.id == old)))
                        .then_some(())?;

                    group.members.push(member);
                    group.membership += 1;
                    self.groups.insert(lineage, group);
                    return None;
                };
                if !std::mem::replace(&mut group.members[position].is_voter, true) {
                    group.members.retain(|known| Some(known.id) != *replaces);
                    group.membership += 1;
                }
            }
            Operation::Remove { copy } => {
                let is_needed = group.voters().any(|voter| voter.id == copy.member) && group.voters().count() <= COPIES;
                (may_reconfigure && !is_needed).then_some(())?;

                if group.members.iter().any(|known| known.id == copy.member) {
                    group.members.retain(|known| known.id != copy.member);
                    group.membership += 1;
                }
            }
            Operation::Revoke { epoch, .. }
                if *epoch == group.epoch || (group.holder.is_none() && *epoch == group.epoch + 1) =>
            {
                group.epoch = *epoch;
                group.holder = None;
            }
            _ => {}
        }

        self.groups.insert(lineage, group);
        Some(())
    }

    fn move_pod(&mut self, node: &str) {
        let uid = self.new_id().to_string();
        self.stored.user = Some(User { uid, node: node.to_owned(), is_terminating: false, is_releasable: false });
    }

    /// A disk fails only while the volume can afford it.
    fn break_copy(&mut self, name: &str, state: CopyState) {
        let is_whole = |(lineage, group): (&u64, &Group)| {
            group.voters().count() == COPIES
                && group.members.iter().all(|member| member.is_voter && self.has_copy(*lineage, member))
        };

        if self.groups.len() == 1 && self.groups.iter().all(is_whole) && self.nodes[name].state != CopyState::Absent {
            self.node(name).state = state;
            self.node(name).applied = None;
        }
    }

    fn faulty_step(&mut self) {
        let name = NODES[self.below(NODES.len())];
        let is_up = !self.nodes[name].is_down;

        match self.below(200) {
            0..40 => {
                let has_probed = self.below(4) > 0;
                self.run_planner(has_probed);
            }
            40..85 if is_up => self.receive(name),
            85..130 if is_up => self.act(name),
            130..180 if is_up => self.report(name),
            // A node forgets its orders with its stream.
            180..183 => {
                *self.node(name) =
                    Node { is_down: true, record: Record::default(), outcome: None, ..std::mem::take(self.node(name)) }
            }
            183..190 => self.node(name).is_down = false,
            190..192 => self.move_pod(name),
            192..194 => self.now += 400,
            194 => self.break_copy(name, CopyState::Absent),
            195 => self.break_copy(name, CopyState::Damaged(String::new())),
            196..198 => self.backup = self.stored.clone(),
            198 => {
                self.stored = self.backup.clone();
                self.cluster_epoch += 1;
            }
            _ => {}
        }
    }

    fn calm_round(&mut self) {
        self.now += 10;
        self.run_planner(true);

        for name in NODES {
            self.node(name).is_down = false;
            self.receive(name);
            self.act(name);
            self.report(name);
        }
    }

    fn check_converged(&self) {
        let record = &self.stored.record;
        assert_eq!((record.health.state, &record.task), (HealthState::Healthy, &None), "{record:#?}");

        let lineage = record.lineage.unwrap();
        let copies =
            self.nodes.values().filter(|node| matches!(node.state, CopyState::Running(id) if id.lineage == lineage));
        assert_eq!(copies.count(), COPIES, "{record:#?}");
        assert!(
            self.groups.iter().all(|(other, group)| *other == lineage || group.epoch == 0),
            "the data was left behind"
        );

        // A group that was given up before it had data keeps its node.
        let user = self.stored.user.as_ref().unwrap();
        if self.groups.len() == 1 {
            assert_eq!(
                self.groups[&lineage].holder.as_ref().map(|holder| &holder.node),
                Some(&user.node),
                "{record:#?}"
            );
        }
    }
}

#[test]
fn a_volume_keeps_its_data_and_heals_whatever_the_masters_miss_or_forget() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut world = World::new(seed);

        // Half of the runs begin with a volume in use, and with a backup from before it had any copy.
        if seed % 2 == 0 {
            world.move_pod("n1");
            (0..CALM_ROUNDS / 4).for_each(|_| world.calm_round());
        }
        (0..FAULTY_STEPS).for_each(|_| world.faulty_step());

        let node = NODES[world.below(NODES.len())];
        world.move_pod(node);
        (0..CALM_ROUNDS).for_each(|_| world.calm_round());
        world.check_converged();
    }
}

impl Nodes for BTreeMap<&str, NodeFacts<'_>> {
    fn node(&self, name: &str) -> Option<NodeFacts<'_>> {
        self.get(name).copied()
    }

    fn all(&self) -> Box<dyn Iterator<Item = (&str, NodeFacts<'_>)> + '_> {
        Box::new(self.iter().map(|(name, facts)| (*name, *facts)))
    }
}
