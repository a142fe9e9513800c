//! Reads the members' health and Works, and decides each member's share of one template.

use super::assign::{self, Candidate, Current, Request, Share};
use super::policy::{Policy, Strategy};
use super::template;
use super::work::{Work, work_key, work_name};
use crate::membership::{Member, local_cluster, members};
use raftsman_controller::Now;
use raftsman_controller::templates::target_namespace;
use raftsman_state::{Key, View};
use serde_json::Value;
use std::time::Duration;

/// After a partition, members reconnect one after another. The first to return must not take the others' replicas.
const RECONNECT_GRACE: Duration = Duration::from_secs(5);

/// The members, and what their health as a whole permits.
pub(super) struct Fleet {
    pub members: Vec<Member>,
    hub: Option<String>,
    /// More than half of the members are silent, which more likely means that the hub is cut off.
    pub is_mostly_silent: bool,
    /// The rest of [`RECONNECT_GRACE`].
    reconnecting: Option<Duration>,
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
        Self { hub: local_cluster(view).map(|hub| hub.name), members, is_mostly_silent, reconnecting }
    }
}

/// What a policy decides for one template.
pub(super) struct Decision {
    /// One per member.
    pub shares: Vec<Share>,
    pub problems: Vec<String>,
    pub recheck_after: Option<Duration>,
}

pub(super) fn decide(view: &View, fleet: &Fleet, policy: &Policy, key: &Key, template: &Value, now: &Now) -> Decision {
    let name = work_name(key);
    // The hub already has a cluster-scoped template itself, and runs nothing in a template namespace.
    let target = target_namespace(view, &policy.metadata.namespace);
    let excludes_hub = key.namespace().is_empty() || target.is_none_or(|name| target_namespace(view, name).is_some());
    let is_workload = template::is_workload(view, &key.resource);
    let candidate = |member: &Member| {
        let matches = policy.spec.clusters.matches(member);
        let work = Work::get(view, &member.name, &name).filter(|work| !work.spec.withdrawn);
        Candidate {
            name: member.name.clone(),
            selected: matches && !(excludes_hub && fleet.hub.as_ref() == Some(&member.name)),
            weight: policy.weight(member),
            healthy: member.healthy,
            unchanged_for: member.since.map_or(Duration::MAX, |since| now.since(since)),
            is_draining: !matches && !is_workload && work.is_some() && has_workloads(view, policy, member),
            current: work.map(|work| current(&work)),
        }
    };
    let candidates: Vec<Candidate> = fleet.members.iter().map(candidate).collect();
    let mut request = Request {
        total: template::replicas(template).filter(|_| policy.spec.strategy == Strategy::Divide),
        pinned: template::is_pinned(view, key, template, &policy.overrides(key)),
        frozen: fleet.is_mostly_silent || fleet.reconnecting.is_some(),
        ordered_move: None,
        failover_delay: Duration::from_secs(policy.spec.failover_seconds),
        return_delay: Duration::from_secs(policy.spec.return_seconds),
        salt: name,
    };
    let mut problems = Vec::new();
    if !candidates.iter().any(|candidate| candidate.selected) {
        problems.push("spec.clusters selects no cluster that can run it".to_owned());
    }
    if let Some((from, to)) = template::ordered_move(template) {
        match resolve_move(&candidates, from, to) {
            Ok(indexes) if request.pinned || fleet.is_mostly_silent => request.ordered_move = Some(indexes),
            Ok(_) => {
                problems.push(format!("its policy places it; remove the annotation {}", template::MOVE_ANNOTATION))
            }
            Err(reason) => problems.push(format!("cannot move from {from:?} to {to:?}: {reason}")),
        }
    }
    let shares = assign::assign(&request, &candidates);
    for (candidate, share) in candidates.iter().zip(&shares) {
        let is_running = !matches!(share, Share::Absent | Share::Replicas(0));
        let is_stranded = !candidate.selected || (!candidate.healthy && request.total.is_some());
        if request.pinned && is_running && is_stranded {
            problems.push(format!("stays in {} until `raftsman federation move` moves it", candidate.name));
        }
    }
    let recheck_after = assign::next_deadline(&request, &candidates).into_iter().chain(fleet.reconnecting).min();
    Decision { shares, problems, recheck_after }
}

fn current(work: &Work) -> Current {
    let replicas = work.spec.replicas.unwrap_or(0);
    let has_pods = work.count("replicas") > 0 || work.count("terminatingReplicas") > 0;
    Current {
        replicas,
        ready_replicas: work.count("readyReplicas"),
        is_ready: work.is_ready(),
        is_stopped: replicas == 0 && work.is_ready() && !has_pods,
    }
}

fn resolve_move(candidates: &[Candidate], from: &str, to: &str) -> Result<(usize, usize), &'static str> {
    let index = |name: &str| candidates.iter().position(|candidate| candidate.name == name);
    // A completed move stays in effect when its destination fails later.
    let is_pending = |from: usize| candidates[from].current.is_some_and(|old| !old.is_stopped);
    match (index(from), index(to)) {
        (Some(from), Some(to)) if from == to => Err("the clusters are the same"),
        (Some(_), Some(to)) if !candidates[to].selected => Err("spec.clusters does not select the destination"),
        (Some(from), Some(to)) if !candidates[to].healthy && is_pending(from) => Err("the destination is not healthy"),
        (Some(from), Some(to)) => Ok((from, to)),
        _ => Err("no such member; see `raftsman federation status`"),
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
