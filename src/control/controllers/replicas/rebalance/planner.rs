//! Plans the next step of rebalancing one workload.

use super::record::{Record, Surge};
use super::{Location, Owner, Spread, rollout};
use crate::NodeSummary;
use crate::fencing::PodStorage;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use raftsman_api::disruption::{EvictionDecision, check_eviction};
use raftsman_api::fencing::{Rules, StorageLookup as _, scratch_volume, storage_wait, workload_wait};
use raftsman_reconciler::objects::{self, BUDGETS, NODES, PODS};
use raftsman_reconciler::placement::PlacementCheck;
use raftsman_reconciler::{Action, Now, Plan, PodSummary, ownership, pods};
use raftsman_state::{Key, Object, View};
use serde_json::json;
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// A node gets replicas back after it has been ready for this long.
const STABLE_PERIOD: Duration = Duration::from_secs(30);
/// A move is abandoned after this long, plus `minReadySeconds`.
const MOVE_TIMEOUT: Duration = Duration::from_secs(600);
const BUDGET_RECHECK_INTERVAL: Duration = Duration::from_secs(2);
/// For what is not watched: free capacity, taints and rollouts.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Planner<'a> {
    view: &'a View,
    owner: &'a Owner,
    placement: &'a dyn PlacementCheck,
    now: &'a Now,
    /// The active pods, without the surge pod.
    replicas: Vec<&'a Object>,
    surge_pod: Option<&'a Object>,
    terminating: Vec<&'a Object>,
    pub record: Record,
    /// Executed in order, after the record is written.
    actions: Vec<Action>,
    recheck_in: Duration,
}

impl<'a> Planner<'a> {
    pub fn new(view: &'a View, owner: &'a Owner, placement: &'a dyn PlacementCheck, now: &'a Now) -> Self {
        let record = owner.rebalance.clone();
        let mut replicas = Vec::new();
        let mut surge_pod = None;
        let mut terminating = Vec::new();

        for pod in ownership::controlled(view, &owner.subject.object, &PODS).map(Arc::as_ref) {
            if PodSummary::of(pod).is_terminal() {
                continue;
            }

            if pod.meta.deleting || PodSummary::of(pod).is_replaced() {
                terminating.push(pod);
            } else if record.surge.as_ref().is_some_and(|surge| surge.pod == pod.key.name()) {
                surge_pod = Some(pod);
            } else {
                replicas.push(pod);
            }
        }

        let actions = Vec::new();
        Self {
            view,
            owner,
            placement,
            now,
            replicas,
            surge_pod,
            terminating,
            record,
            actions,
            recheck_in: RECHECK_INTERVAL,
        }
    }

    pub fn advance(&mut self) {
        self.record_failovers();

        if self.record.is_empty() || !rollout::allows_surge(self.view, self.owner) {
            self.record = Record::default();
        } else if let Some(surge) = self.record.surge.clone() {
            self.finish_move(&surge);
        } else if self.is_settled() {
            self.start_move();
        }
    }

    pub fn into_plan(self) -> Plan {
        let write = (self.record != self.owner.rebalance).then(|| self.record.write(self.owner));

        let mut plan = Plan::none();
        plan.chain(write.into_iter().chain(self.actions).collect());
        if !self.record.is_empty() {
            plan.requeue(self.recheck_in);
        }

        plan
    }

    fn record_failovers(&mut self) {
        let view = self.view;
        self.record.lost_nodes.retain(|name, _| node(view, name).is_some());

        for (name, evicted_at) in self.terminating.iter().filter_map(|pod| failover(view, pod)) {
            self.record.lost_nodes.entry(name).or_insert(evicted_at);
        }
    }

    /// Whether all replicas are available, and the pod of the previous move is gone.
    fn is_settled(&self) -> bool {
        self.replicas.len() == self.desired_replicas()
            && self.replicas.iter().all(|pod| self.is_available(pod))
            && self.terminating.iter().all(|pod| is_on_lost_node(self.view, pod))
            && !rollout::is_rolling_out(self.view, self.owner)
    }

    fn start_move(&mut self) {
        for name in self.record.lost_nodes.clone().into_keys() {
            let Some(ready_for) = ready_for(self.view, &name, self.now) else { continue };
            if ready_for < STABLE_PERIOD {
                self.recheck_in = self.recheck_in.min(STABLE_PERIOD - ready_for);
                continue;
            }

            let Some(crowded) = self.most_crowded(&name, &name) else {
                self.record.lost_nodes.remove(&name);
                continue;
            };

            if self.placement.fits_copy(self.view, crowded, &name) {
                return self.create_surge_pod(name);
            }
        }
    }

    fn create_surge_pod(&mut self, returned_node: String) {
        let subject = &self.owner.subject;
        let prefix = format!("{}-", subject.name());
        let Some(template) = &self.owner.template else { return };
        let Some(key) = pods::free_key(self.view, self.now, subject.namespace(), &prefix, 0) else { return };

        let pod = pods::from_template(template, subject, key.name(), prefix);
        self.record.surge = Some(Surge { pod: key.name().to_owned(), returned_node });
        self.actions = pods::create_actions(subject, key, &pod);
    }

    fn finish_move(&mut self, surge: &Surge) {
        let Some(new_pod) = self.surge_pod else {
            return self.abandon(surge, "the new pod was rejected, has failed or was deleted");
        };

        if self.replicas.len() != self.desired_replicas() || rollout::is_rolling_out(self.view, self.owner) {
            // The move is done, or yields to a change of the workload. The new pod is now a regular replica.
            self.record.surge = None;
            return;
        }

        let age = PodSummary::of(new_pod).created.map_or(Duration::MAX, |created| self.now.since(created));
        if age.min(self.now.mono) > MOVE_TIMEOUT + self.min_ready() {
            return self.abandon(surge, "a pod stayed unavailable, or a disruption budget allowed no eviction");
        }

        let Some(target) = pods::bound_node(new_pod) else { return };
        let Some(crowded) = self.most_crowded(&surge.returned_node, target) else {
            return self.abandon(surge, "the scheduler prefers a node that spreads them no better");
        };

        if self.is_available(new_pod) && self.is_settled() {
            self.recheck_in = BUDGET_RECHECK_INTERVAL;
            self.evict(crowded, target);
        }
    }

    /// Removes the surge pod before the record, so that the owner does not scale down another pod.
    fn abandon(&mut self, surge: &Surge, reason: &str) {
        if self.record.lost_nodes.contains_key(&surge.returned_node) {
            if ready_for(self.view, &surge.returned_node, self.now).is_some() {
                self.record.lost_nodes.remove(&surge.returned_node);
            }

            let message = format!("Stopped spreading replicas to node {}: {reason}", surge.returned_node);
            self.actions.push(self.owner.subject.warning_event("FailedRebalance", message));
        }

        match self.surge_pod {
            Some(pod) => self.actions.insert(0, Action::delete(pod)),
            None => self.record.surge = None,
        }
    }

    /// Charges the pod's disruption budget as the eviction API does, then deletes the pod.
    fn evict(&mut self, object: &Object, target: &str) {
        let Some(pod) = objects::decode::<Pod>(object) else { return };

        let stored = self.view.list(&BUDGETS, Some(object.key.namespace()));
        let budgets: Vec<_> =
            stored.filter_map(|budget| Some((budget, objects::decode::<PodDisruptionBudget>(budget)?))).collect();
        let typed: Vec<&PodDisruptionBudget> = budgets.iter().map(|(_, budget)| budget.as_ref()).collect();

        match check_eviction(&pod, &typed, self.now.time) {
            EvictionDecision::Denied(_) => return,
            EvictionDecision::Allowed | EvictionDecision::AllowedAtRevision => {}
            EvictionDecision::ConsumesBudget(index, status) => {
                let Some((budget, _)) = budgets.get(index) else { return };
                self.actions.push(Action::patch_status(budget, json!({ "status": status })));
            }
        }

        let message = format!("Replaced pod {} with one on node {target} after a failover", object.key.name());
        self.actions.extend([Action::delete(object), self.owner.subject.normal_event("Rebalanced", message)]);
    }

    /// Of the replicas created since `lost_node` failed, the one whose move to `target` gains most.
    fn most_crowded(&self, lost_node: &str, target: &str) -> Option<&'a Object> {
        let failed_at = *self.record.lost_nodes.get(lost_node)?;
        let target = location(self.view, target)?;

        let location_of = |pod: &Object| location(self.view, pods::bound_node(pod)?);
        let spread = Spread::new(self.replicas.iter().copied().filter_map(location_of));

        let is_newer = |pod: &&Object| PodSummary::of(pod).created.is_some_and(|time| time.as_second() >= failed_at);
        let replacements = self.replicas.iter().copied().filter(is_newer);

        let mut moves: Vec<_> =
            replacements.filter_map(|pod| Some((spread.gain(location_of(pod)?, target)?, pod))).collect();
        moves.sort_by_key(|(gain, pod)| (Reverse(*gain), PodSummary::of(pod).deletion_cost));

        moves.into_iter().map(|(_, pod)| pod).find(|pod| can_surge_and_evict(self.view, pod))
    }

    fn desired_replicas(&self) -> usize {
        usize::try_from(self.owner.replicas).unwrap_or(0)
    }

    fn min_ready(&self) -> Duration {
        Duration::from_secs(u64::try_from(self.owner.min_ready_seconds).unwrap_or(0))
    }

    fn is_available(&self, pod: &Object) -> bool {
        PodSummary::of(pod).available(self.min_ready(), self.now.time) == Ok(true)
    }
}

/// Whether the failover rule would give the pod up, nothing is lost with it, and a copy can use its claims meanwhile.
fn can_surge_and_evict(view: &View, object: &Object) -> bool {
    let Some(pod) = objects::decode::<Pod>(object) else { return false };
    let storage = PodStorage { pod: &pod, view };

    // The pod's fencing annotation accepts a loss when its node fails, not for a better spread.
    let unannotated = Pod { spec: pod.spec.clone(), ..Pod::default() };
    let wait = storage_wait(&unannotated, Rules::Current, |claim| storage.bound_volume(claim))
        .or_else(|| workload_wait(&pod, Rules::Current));

    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let are_claims_shared = volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref()).all(|claim| {
        let volume = storage.bound_volume(&claim.claim_name);
        let modes = volume.as_ref().and_then(|volume| volume.spec.as_ref()?.access_modes.as_ref());
        modes.is_some_and(|modes| modes.iter().any(|mode| mode.ends_with("Many")))
    });

    wait.is_none() && scratch_volume(&pod).is_none() && are_claims_shared
}

/// The lost node that the pod was evicted from, and the Unix time of the eviction.
pub(super) fn failover(view: &View, pod: &Object) -> Option<(String, i64)> {
    let evicted_at = PodSummary::of(pod).disrupted_since.filter(|_| is_on_lost_node(view, pod))?;
    Some((pods::bound_node(pod)?.to_owned(), evicted_at.as_second()))
}

fn node<'a>(view: &'a View, name: &str) -> Option<&'a Arc<Object>> {
    view.get(&Key::new(&NODES, "", name))
}

fn location<'a>(view: &'a View, name: &str) -> Option<Location<'a>> {
    let node = node(view, name)?;
    Some(Location { node: node.key.name(), zone: node.meta.label(ZONE_LABEL).unwrap_or_default() })
}

fn is_on_lost_node(view: &View, pod: &Object) -> bool {
    pods::bound_node(pod).and_then(|name| node(view, name)).is_some_and(|node| !NodeSummary::of(node).is_ready)
}

/// `None` if the node is not ready.
fn ready_for(view: &View, name: &str, now: &Now) -> Option<Duration> {
    let node = objects::decode::<Node>(node(view, name)?)?;
    let conditions = node.status.as_ref()?.conditions.as_ref()?;
    let ready = conditions.iter().find(|condition| condition.type_ == "Ready" && condition.status == "True")?;

    Some(ready.last_transition_time.as_ref().map_or(now.mono, |since| now.since(since.0)))
}
