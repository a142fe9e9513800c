//! Reads the members' health and Works, and decides each member's share of one template.

use super::assign::{self, Candidate, Condition, Current, Move, Request, Share};
use super::autoscaling::{self, Bounds};
use super::policy::{Policy, Strategy};
use super::readiness::{DEADLINE_EXCEEDED, UNSCHEDULABLE};
use super::rebalance;
use super::rollout::{self, Schedule, Turn};
use super::template::{self, MoveOrder};
use super::work::{MAX_COUNT, Work, work_key, work_name};
use crate::membership::registration::cluster_of_namespace;
use crate::membership::{Member, local_cluster, members, profile_key};
use raftsman_apimachinery::time;
use raftsman_apimachinery::value::At;
use raftsman_reconciler::Now;
use raftsman_reconciler::objects::NAMESPACES;
use raftsman_reconciler::templates::target_namespace;
use raftsman_state::{Key, View};
use serde_json::Value;
use std::cell::OnceCell;
use std::sync::Arc;
use std::time::Duration;

/// After a partition, members reconnect one after another. The first to return must not take the others' replicas.
const RECONNECT_GRACE: Duration = Duration::from_secs(5);
const DEFAULT_UNREADY_SECONDS: u64 = 60;

#[cfg(test)]
thread_local! {
    /// The calls of [`decide`].
    pub(super) static DECISIONS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// The members, and what their health as a whole permits.
pub(super) struct Fleet {
    pub members: Vec<Member>,
    hub: Option<String>,
    /// More than half of the members are silent, which more likely means that the hub is cut off.
    pub is_mostly_silent: bool,
    /// The rest of [`RECONNECT_GRACE`].
    reconnecting: Option<Duration>,
    revoked: OnceCell<Vec<String>>,
}

impl Fleet {
    pub fn read(view: &View, now: &Now) -> Self {
        let members = members(view);
        let known = || members.iter().filter(|member| member.since.is_some());
        let silent = known().filter(|member| !member.healthy).count();
        let is_mostly_silent = silent * 2 > known().count();
        let last_return = members.iter().filter(|member| member.healthy).filter_map(|member| member.since).max();
        let reconnecting = last_return
            .and_then(|since| RECONNECT_GRACE.checked_sub(now.since(since)))
            .filter(|remaining| silent > 0 && !remaining.is_zero());
        let hub = local_cluster(view).map(|hub| hub.name);
        Self { hub, members, is_mostly_silent, reconnecting, revoked: OnceCell::new() }
    }

    /// The clusters that have lost their ClusterProfile, but were not removed.
    fn revoked(&self, view: &View) -> &[String] {
        self.revoked.get_or_init(|| {
            let namespaces = view.list(&NAMESPACES, None).filter(|namespace| !namespace.meta.deleting);
            let clusters = namespaces.filter_map(|namespace| cluster_of_namespace(namespace.key.name()));
            clusters.filter(|cluster| view.get(&profile_key(cluster)).is_none()).map(str::to_owned).collect()
        })
    }
}

/// A policy's placement decision for one template.
pub(super) struct Decision {
    /// One per member, like the next three.
    pub shares: Vec<Share>,
    pub turns: Vec<Turn>,
    pub conditions: Vec<Condition>,
    pub handovers: Vec<Option<u32>>,
    /// The clusters together run the template's `spec.replicas`.
    pub has_fixed_total: bool,
    pub problems: Vec<String>,
    pub warnings: Vec<String>,
    pub recheck_after: Option<Duration>,
}

pub(super) fn decide(view: &View, fleet: &Fleet, policy: &Policy, key: &Key, template: &Value, now: &Now) -> Decision {
    #[cfg(test)]
    DECISIONS.set(DECISIONS.get() + 1);

    let name = work_name(key);
    let created = time::parse(template.text("metadata.creationTimestamp"));

    let total = template::replicas(template).filter(|_| policy.spec.strategy == Strategy::Divide);
    let pinned = template::is_pinned(view, key, template, &policy.overrides(key));
    let autoscaler =
        total.filter(|total| *total > 0).and_then(|_| autoscaling::placed_bounds(view, key, template.text("kind")));
    let is_movable = total.is_some() && !pinned;

    let schedule = rollout::schedule(view, &fleet.members, policy, key, template, now);
    let read = |member: &Member| Work::get(view, &member.name, &name).filter(|work| !work.spec.withdrawn);
    let reports = Reports { works: fleet.members.iter().map(read).collect(), policy, now };
    let mut candidates = read_candidates(view, fleet, key, &reports, &schedule, is_movable);

    let mut request = Request {
        total,
        autoscaler: autoscaler.filter(|_| !pinned),
        is_scaled_by_members: is_movable
            && total != Some(0)
            && candidates.iter().any(|candidate| candidate.max_replicas().is_some()),
        pinned,
        reserved: 0,
        frozen: fleet.is_mostly_silent || fleet.reconnecting.is_some(),
        ordered_move: None,
        failover_delay: Duration::from_secs(policy.spec.failover_seconds),
        return_delay: Duration::from_secs(policy.spec.return_seconds),
        age: created.map_or(Duration::MAX, |created| now.since(created)),
        salt: name,
    };

    let mut problems = Vec::new();
    if !candidates.iter().any(|candidate| candidate.selected) {
        problems.push("spec.clusters selects no cluster that can run it".to_owned());
    }

    let mut warnings = defer_new_clusters(&mut candidates, schedule.max_new_clusters);

    if let Some(order) = template::ordered_move(template) {
        problems.extend(accept_move(&order, fleet, &candidates, &mut request));
    }
    if request.pinned && request.total.is_some() {
        reserve_unconfirmed(view, fleet, key, &mut request, &mut problems);
    }

    let mut shares = assign::assign(&request, &candidates);
    if !pinned && total != Some(0) {
        warnings.extend(keep_unverified(&request, &candidates, &mut shares));
    }
    if pinned {
        problems.extend(pinned_problems(&request, autoscaler, &candidates, &shares));
    }

    let handovers = rebalance::handovers(&request, &candidates);
    let handing_over = candidates.iter().zip(&handovers).filter(|(_, handover)| handover.is_some());
    for (Candidate { name, .. }, _) in handing_over {
        warnings.push(format!("its autoscaled copy stays in {name} until its size is known and others replace it"));
    }

    let deadlines = [
        assign::next_deadline(&request, &candidates),
        reports.next_deadline(&fleet.members),
        schedule.recheck_after,
        fleet.reconnecting,
    ];

    Decision {
        shares,
        turns: schedule.turns,
        conditions: candidates.iter().map(|candidate| candidate.condition).collect(),
        handovers,
        has_fixed_total: total.is_some() && autoscaler.is_none() && !request.is_scaled_by_members,
        problems,
        warnings,
        recheck_after: deadlines.into_iter().flatten().min(),
    }
}

/// What the assignment needs to know about each member. Failures matter only if the template `is_movable`.
fn read_candidates(
    view: &View,
    fleet: &Fleet,
    key: &Key,
    reports: &Reports<'_>,
    schedule: &Schedule,
    is_movable: bool,
) -> Vec<Candidate> {
    let Reports { policy, now, .. } = *reports;

    // The hub already has a cluster-scoped template itself, and runs nothing in a template namespace.
    let target = target_namespace(view, &policy.metadata.namespace);
    let excludes_hub = key.namespace().is_empty() || target.is_none_or(|name| target_namespace(view, name).is_some());
    let is_workload = template::is_workload(view, &key.resource);

    let candidate = |(index, member): (usize, &Member)| {
        let matches = policy.spec.clusters.matches(member);
        let work = reports.works[index].as_deref();

        let is_unverified = schedule.unverified[index]
            || (matches
                && policy.spec.rollout.is_some()
                && work.is_some_and(|work| work.is_updating() && work.spec.replicas != Some(0)));
        let condition = match reports.condition(member, work) {
            _ if !is_movable => Condition::Working,
            Condition::Working if is_unverified => Condition::Updating,
            condition => condition,
        };

        Candidate {
            name: member.name.clone(),
            selected: matches && !(excludes_hub && fleet.hub.as_ref() == Some(&member.name)),
            weight: policy.weight(member),
            healthy: member.healthy,
            unchanged_for: member.since.map_or(Duration::MAX, |since| now.since(since)),
            is_draining: !matches && !is_workload && work.is_some() && has_workloads(view, policy, member),
            current: work.map(|work| reports.current(member, work, schedule.turns[index])),
            condition,
            is_unverified,
        }
    };

    fleet.members.iter().enumerate().map(candidate).collect()
}

/// What only an administrator can resolve for a pinned template, which never moves by itself.
fn pinned_problems(
    request: &Request,
    autoscaler: Option<Bounds>,
    candidates: &[Candidate],
    shares: &[Share],
) -> Vec<String> {
    let mut problems = Vec::new();

    for (candidate, share) in candidates.iter().zip(shares) {
        let name = &candidate.name;
        let is_running = !matches!(share, Share::Absent | Share::Replicas(0));

        let is_stranded = !candidate.selected || (!candidate.healthy && request.total.is_some());
        if is_running && is_stranded {
            problems.push(format!("stays in {name} until `raftsman federation move` moves it"));
        }

        let should_run = candidate.selected && candidate.weight > 0 && request.ordered_move.is_none();
        if autoscaler.is_some() && should_run && !is_running {
            problems.push(format!("its autoscaler is inactive in {name}, which has no replica; raise spec.replicas"));
        }
    }

    problems
}

/// Treats the clusters without a copy as not selected yet, except `limit` of them. Returns a warning for each.
fn defer_new_clusters(candidates: &mut [Candidate], limit: usize) -> Vec<String> {
    let mut new: Vec<&mut Candidate> =
        candidates.iter_mut().filter(|candidate| candidate.selected && candidate.current.is_none()).collect();
    new.sort_by_key(|candidate| (!candidate.healthy, candidate.weight == 0));

    let mut warnings = Vec::new();
    for candidate in new.into_iter().skip(limit) {
        candidate.selected = false;
        warnings.push(format!("{} receives it once the rollout has finished or is rolled back", candidate.name));
    }

    // A deferred cluster may be the replacement for a deselected one.
    for candidate in candidates {
        candidate.is_draining |= !warnings.is_empty();
    }

    warnings
}

/// Stopping an unverified copy would remove the only record of its failure, and the rollout would continue. Returns a
/// warning for each copy that stays for this reason.
fn keep_unverified(request: &Request, candidates: &[Candidate], shares: &mut [Share]) -> Vec<String> {
    let mut warnings = Vec::new();

    for (index, (candidate, share)) in candidates.iter().zip(shares).enumerate() {
        let is_moved = request.ordered_move.is_some_and(|order| order.from == index);

        if candidate.is_unverified && !is_moved && matches!(*share, Share::Absent | Share::Replicas(0)) {
            *share = if request.total.is_some() { Share::Replicas(candidate.replicas()) } else { Share::Whole };
            warnings.push(format!("stays in {} until its version is ready there or is replaced", candidate.name));
        }
    }

    warnings
}

/// Reserves the replicas of revoked clusters, and those of a deleted template that a member has not deleted yet.
fn reserve_unconfirmed(view: &View, fleet: &Fleet, key: &Key, request: &mut Request, problems: &mut Vec<String>) {
    let name = work_name(key);
    let moved = request.ordered_move.map(|order| order.from);
    let mut reserve = |cluster: &str, replicas: u32, command: &str| {
        if replicas > 0 {
            request.reserved = request.reserved.saturating_add(replicas);
            problems.push(format!(
                "{replicas} replicas may still run in {cluster}; if they do not, run `raftsman federation {command}`"
            ));
        }
    };

    for (index, member) in fleet.members.iter().enumerate() {
        if let Some(work) = Work::get(view, &member.name, &name)
            && work.spec.withdrawn
            && moved != Some(index)
        {
            reserve(&member.name, work.count("replicas"), "move");
        }
    }

    for cluster in fleet.revoked(view) {
        if let Some(work) = Work::get(view, cluster, &name) {
            reserve(cluster, work.spec.replicas.unwrap_or(0), "remove --force");
        }
    }
}

/// Judges the members' reports on one template.
struct Reports<'a> {
    /// One per member.
    works: Vec<Option<Arc<Work>>>,
    policy: &'a Policy,
    now: &'a Now,
}

impl Reports<'_> {
    fn current(&self, member: &Member, work: &Work, turn: Turn) -> Current {
        let replicas = work.spec.replicas.unwrap_or(0);
        let is_fresh = member.healthy && work.state().is_some() && self.until_trusted(member, work).is_zero();
        // An update may stop the ready replicas.
        let is_confirmed = is_fresh && !member.nodes_down && turn != Turn::Due;

        Current {
            replicas,
            ready_replicas: if member.nodes_down { 0 } else { work.count("readyReplicas") },
            desired_replicas: work.desired_replicas(),
            max_replicas: work.status.counts.get(MAX_COUNT).copied(),
            nodes_down: member.nodes_down,
            is_confirmed,
            may_progress: !is_fresh || !work.status.message.starts_with(DEADLINE_EXCEEDED),
            is_ready: is_confirmed && work.is_ready(),
            handover: work.spec.handover,
            takes_over: work.spec.takes_over,
            is_stopped: replicas == 0 && work.is_ready() && !work.has_pods(),
        }
    }

    /// After a silence, the report on an earlier spec may describe pods that are gone.
    fn until_trusted(&self, member: &Member, work: &Work) -> Duration {
        let delay = Duration::from_secs(self.policy.spec.return_seconds).max(RECONNECT_GRACE);
        let returned = member.since.filter(|since| *since >= work.issued_at());

        returned.map_or(Duration::ZERO, |since| delay.saturating_sub(self.now.since(since)))
    }

    /// `None` if no replica is missing.
    fn until_stalled(&self, work: &Work) -> Option<Duration> {
        let delay = Duration::from_secs(self.policy.spec.unready_seconds.unwrap_or(DEFAULT_UNREADY_SECONDS));

        Some(delay.saturating_sub(self.now.since(work.unready_since()?)))
    }

    fn condition(&self, member: &Member, work: Option<&Work>) -> Condition {
        if member.nodes_down {
            return Condition::Stalled;
        }

        let Some(work) = work else { return Condition::Working };
        if work.is_updating() {
            return Condition::Updating;
        }
        if self.until_stalled(work) != Some(Duration::ZERO) {
            return Condition::Working;
        }

        let proves_revision =
            |other: &Arc<Work>| other.spec.generation == work.spec.generation && other.has_run_revision();
        let is_local_fault =
            self.works.iter().flatten().any(proves_revision) || work.status.message.contains(UNSCHEDULABLE);

        if is_local_fault { Condition::Stalled } else { Condition::Updating }
    }

    fn next_deadline(&self, members: &[Member]) -> Option<Duration> {
        let placed = members.iter().zip(&self.works).filter_map(|(member, work)| Some((member, work.as_deref()?)));
        let delays =
            placed.flat_map(|(member, work)| [Some(self.until_trusted(member, work)), self.until_stalled(work)]);

        delays.flatten().filter(|delay| !delay.is_zero()).min()
    }
}

/// Adds a move by command to the request, or returns the problem that prevents it.
fn accept_move(
    order: &MoveOrder<'_>,
    fleet: &Fleet,
    candidates: &[Candidate],
    request: &mut Request,
) -> Option<String> {
    let MoveOrder { from, to } = order;

    match resolve_move(candidates, from, to) {
        Ok(indexes) if request.pinned || fleet.is_mostly_silent => {
            request.ordered_move = Some(indexes);
            None
        }
        Ok(_) => Some(format!("its policy places it; remove the annotation {}", template::MOVE_ANNOTATION)),
        Err(error) => Some(format!("cannot move from {from:?} to {to:?}: {error}")),
    }
}

/// Why a move by command is not carried out.
#[derive(Debug, thiserror::Error)]
enum MoveError {
    #[error("no such member; see `raftsman federation status`, or remove the annotation")]
    UnknownMember,
    #[error("the clusters are the same")]
    SameCluster,
    #[error("spec.clusters does not select the destination")]
    NotSelected,
    #[error("the destination is not healthy")]
    Unhealthy,
}

fn resolve_move(candidates: &[Candidate], from: &str, to: &str) -> Result<Move, MoveError> {
    let index_of = |name: &str| candidates.iter().position(|candidate| candidate.name == name);
    let from = index_of(from).ok_or(MoveError::UnknownMember)?;
    let to = index_of(to).ok_or(MoveError::UnknownMember)?;

    // A completed move stays in effect when its destination fails later.
    let is_pending = candidates[from].current.is_some_and(|old| !old.is_stopped);

    if from == to {
        Err(MoveError::SameCluster)
    } else if !candidates[to].selected {
        Err(MoveError::NotSelected)
    } else if !candidates[to].healthy && is_pending {
        Err(MoveError::Unhealthy)
    } else {
        Ok(Move { from, to })
    }
}

/// Whether a member has one of the policy's workloads, even one that is being deleted.
fn has_workloads(view: &View, policy: &Policy, member: &Member) -> bool {
    let mut resources = policy.resources().into_iter().filter(|resource| template::is_workload(view, resource));
    resources.any(|resource| {
        let mut workloads = policy.selected_of(view, &resource);
        workloads.any(|workload| view.get(&work_key(&member.name, &work_name(&workload.key))).is_some())
    })
}
