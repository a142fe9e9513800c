//! Schedules the pods of one plan, and turns each decision into actions.

use super::{MAX_PODS_PER_PLAN, Schedulers, State};
use crate::batch::Batch;
use crate::config::Extender;
use crate::devices::{self, ClaimWrites};
use crate::extender::{ExtenderCall, ExtenderInput, ExtenderResponse, ExtenderResults};
use crate::metrics::{AttemptResult, SchedulerMetrics};
use crate::plugins::PluginMask;
use crate::preemption::Preemption;
use crate::{Decision, PodInfo, VolumeRequirements, actions};
use k8s_openapi::api::core::v1::Pod;
use raftsman_controller::{Action, Now, Plan, TypeMeta, objects};
use raftsman_state::{Key, Object};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Maximum backlog of deferred `Scheduled` Events.
const MAX_DEFERRED_EVENTS: usize = 20_000;

/// Builds one plan.
pub(super) struct Planner<'a> {
    pub schedulers: &'a Schedulers,
    pub extender_results: &'a ExtenderResults,
    pub metrics: &'a SchedulerMetrics,
    /// The result for the current pod; `None` while it waits for something.
    pub result: Option<AttemptResult>,
    pub state: State,
    pub now: &'a Now,
    pub plan: Plan,
    /// More pods are ready than fit in one plan.
    pub busy: bool,
    /// Some pods need an extender response or a claim write before they can be scheduled.
    pub needs_replan: bool,
    pub batch: Batch,
    /// Unschedulable pods and their decisions, reused for equivalent pods.
    pub rejected: Vec<(Arc<PodInfo>, Decision)>,
    /// The PVs that this plan pre-binds, and the PVCs that it selects a node for.
    pub reserved: HashSet<Key>,
}

impl Planner<'_> {
    /// Emits `Scheduled` Events for pods that earlier plans bound successfully. Pending pods take priority.
    pub fn emit_deferred_events(&mut self) {
        let State { index, deferred_events, .. } = &mut self.state;
        let count = if self.busy {
            deferred_events.len().saturating_sub(MAX_DEFERRED_EVENTS)
        } else {
            deferred_events.len().min(MAX_PODS_PER_PLAN)
        };

        for (key, uid, node) in deferred_events.drain(..count) {
            let stored = index.view.get(&key).filter(|stored| stored.meta.uid == uid);
            if let Some(stored) = stored.filter(|stored| stored.meta.field("spec.nodeName") == Some(&*node)) {
                self.plan.push(actions::scheduled_event(stored, &node));
            }
        }
    }

    /// `attempt` is the result of [`SchedulingQueue::begin_attempt`].
    pub fn report_attempt(&mut self, key: &Key, duration: Duration, attempt: Option<(u32, Duration)>) {
        let placement = self.state.queue.get(key).and_then(|queued| queued.info.placement.as_ref());
        let (Some(result), Some(placement)) = (self.result.take(), placement) else { return };
        self.metrics.record_attempt(placement.scheduler.clone(), result, duration);
        if let (AttemptResult::Scheduled, Some((number, waited))) = (result, attempt) {
            self.metrics.record_scheduled_pod(number, waited + duration);
        }
    }

    pub fn schedule_one(&mut self, key: &Key) {
        let before = self.state.index.release(key);
        if before.is_some() {
            self.batch.reset();
        }
        self.try_schedule(key);
        if let Some(before) = before {
            self.state.index.finish_release(before);
        }
    }

    fn try_schedule(&mut self, key: &Key) {
        let index = &mut self.state.index;
        let queue = &mut self.state.queue;
        let now = self.now;

        let Some(queued) = queue.get(key) else {
            return;
        };
        let object = queued.object.clone();
        let mut info = queued.info.clone();
        let gated = queued.gated;

        // Most pods are bound without being decoded.
        let decode = || objects::decode::<Pod>(&object);
        if gated {
            let reason = ("SchedulingGated", "Scheduling is blocked due to non-empty scheduling gates");
            let update = decode().and_then(|pod| actions::mark_unschedulable(&object, &pod, reason, None, now));
            self.plan.chain(update.into_iter().collect());
            return queue.gate(key);
        }

        let schedulers = self.schedulers;
        let extender_results = self.extender_results;
        let scheduler = schedulers.for_pod(&info);

        let has_devices = !info.device_claims().is_empty() && scheduler.has_filter(devices::PLUGIN_NAME);
        if has_devices && index.devices.has_pending_write(&info) {
            // The pod stays ready.
            self.needs_replan = true;
            return;
        }
        if has_devices && index.devices.is_over_budget() {
            return queue.record_attempt(key, now.mono, None);
        }
        if has_devices && devices::awaits_generated_claims(&index.view, &info) && !queue.has_waited(key) {
            return queue.wait_for(key, now.mono, scheduler.plugin_mask(devices::PLUGIN_NAME));
        }

        if !info.claims.is_empty() {
            let Some(pod) = decode() else { return queue.gate(key) };
            let mut volumes = VolumeRequirements::from_pod(&index.view, &object, &pod);
            volumes.waiting |= volumes.unselected.iter().any(|claim| self.reserved.contains(&claim.key));
            for supply in &mut volumes.supplies {
                supply.free.retain(|(volume, _)| !self.reserved.contains(&volume.key));
            }

            if volumes.waiting && volumes.error.is_none() {
                // The PVCs already have a selected node and wait for their volumes.
                self.batch.reset();
                if let Some(node) = &volumes.selected_node {
                    index.assume(&info, node, true);
                }
                return queue.wait_for(key, now.mono, scheduler.plugin_mask("VolumeBinding"));
            }

            info = Arc::new(with_volumes(&info, volumes));
        }

        let pod = if schedulers.extenders.is_empty() { None } else { decode() };
        if pod.is_none() && !schedulers.extenders.is_empty() {
            return queue.gate(key);
        }

        let extenders_with = |verb: fn(&Extender) -> bool| {
            pod.as_ref().map(|pod| schedulers.interested_extenders(pod, verb)).unwrap_or_default()
        };
        let node_extenders = extenders_with(Extender::checks_nodes);
        let preempting = extenders_with(|extender| !extender.preempt_verb.is_empty());

        let response = extender_results.take(key, &object.meta.uid);
        if let Some(ExtenderResponse::Failed(reason)) = response {
            let plugins = PluginMask::ALL;
            let preemption = Preemption::NotEligible(String::new());
            return self.mark_unschedulable(&object, &info, (reason, plugins, preemption));
        }

        let extender_input = ExtenderInput {
            checks_nodes: !node_extenders.is_empty(),
            checks_victims: !preempting.is_empty(),
            response: response.as_ref(),
        };

        // Capacity reserved for a nominated pod is unavailable to others, so their rejections do not apply to it.
        let reusable = !extender_input.checks_nodes && index.nomination(key).is_none();
        let cached = self.rejected.iter().find(|(other, _)| reusable && is_equivalent(other, &info));
        let decision = cached.map(|(_, decision)| decision.clone());
        let start = Instant::now();
        let decision = decision.unwrap_or_else(|| self.batch.schedule(scheduler, index, &info, extender_input));
        self.metrics.record_algorithm(start.elapsed());

        match decision {
            // The pod stays ready: the next plan runs after this one is executed and finds the response.
            Decision::CallExtenders(ask) => {
                let extenders = if matches!(ask, ExtenderCall::Victims(_)) { preempting } else { node_extenders };
                self.plan.push(actions::request(&object, extenders, ask));
                self.needs_replan = true;
            }
            Decision::Bind(node) => {
                let step = has_devices.then(|| devices::reserve(index, &info, &node)).transpose();
                let mut chain = match step {
                    Ok(None) => Vec::new(),
                    Ok(Some(ClaimWrites::Reserve(writes))) => writes,
                    Ok(Some(ClaimWrites::AddFinalizers(writes))) => {
                        self.plan.chain(writes);
                        if queue.has_waited(key) {
                            let reason =
                                "failed to add the finalizer to the pod's ResourceClaims: see the leader's log";
                            let plugins = scheduler.plugin_mask(devices::PLUGIN_NAME);
                            let preemption = Preemption::NotEligible(String::new());
                            return self.mark_unschedulable(&object, &info, (reason.to_owned(), plugins, preemption));
                        }

                        index.assume(&info, &node, true);
                        return queue.wait_for(key, now.mono, scheduler.plugin_mask(devices::PLUGIN_NAME));
                    }
                    Err(error) => {
                        let reason = error.to_string();
                        let plugins = scheduler.plugin_mask(devices::PLUGIN_NAME);
                        let preemption = Preemption::NotEligible(String::new());
                        return self.mark_unschedulable(&object, &info, (reason, plugins, preemption));
                    }
                };

                let unselected =
                    info.placement.as_ref().map(|placement| &placement.volumes.unselected[..]).unwrap_or_default();
                if !unselected.is_empty()
                    && let (Some(placement), Some(selected)) = (&info.placement, index.nodes.find(&node))
                {
                    self.plan.chain(actions::reserve_volumes(&placement.volumes, selected, &mut self.reserved));
                }
                index.assume(&info, &node, !unselected.is_empty());

                if unselected.is_empty() {
                    let binder = extenders_with(|extender| !extender.bind_verb.is_empty());
                    chain.push(match &binder[..] {
                        [] => actions::bind(&object, &node),
                        _ => actions::request(&object, binder, ExtenderCall::Bind(node.clone())),
                    });

                    if self.busy {
                        self.state.deferred_events.push_back((key.clone(), object.meta.uid.clone(), node));
                    } else {
                        chain.push(actions::scheduled_event(&object, &node));
                    }

                    self.plan.chain(chain);
                    self.result = Some(AttemptResult::Scheduled);
                    queue.record_attempt(key, now.mono, None);
                } else {
                    self.plan.chain(chain);
                    queue.wait_for(key, now.mono, scheduler.plugin_mask("VolumeBinding"));
                }
            }
            Decision::Unschedulable { message, plugins, preemption } => {
                if has_devices && matches!(preemption, Preemption::NotHelpful(_)) {
                    self.plan.chain(devices::deallocate_stale(index, &info).into_iter().collect());
                }
                self.mark_unschedulable(&object, &info, (message, plugins, preemption));
            }
        }
    }

    /// Records that the pod is unschedulable, and starts preemption if there are victims.
    fn mark_unschedulable(&mut self, object: &Object, info: &Arc<PodInfo>, failure: (String, PluginMask, Preemption)) {
        let (message, plugins, preemption) = failure;
        let key = &object.key;
        let Some(pod) = objects::decode::<Pod>(object) else { return self.state.queue.gate(key) };

        self.result = Some(AttemptResult::Unschedulable);
        let nominated = match &preemption {
            Preemption::Victims { node, victims } => {
                self.preempt(object, info, node, victims);
                Some(node.clone())
            }
            Preemption::NotEligible(_) => self.state.index.nomination(key).cloned(),
            Preemption::NotHelpful(_) => {
                self.state.index.withdraw_nomination(key);
                None
            }
        };

        let status_update =
            actions::mark_unschedulable(object, &pod, ("Unschedulable", &message), nominated.as_deref(), self.now);
        let mut chain: Vec<Action> = status_update.into_iter().collect();
        chain.push(objects::warning_event(object, TypeMeta::POD, "FailedScheduling", message.clone()));
        self.plan.chain(chain);

        if nominated.is_some() {
            self.state.queue.wait_for(key, self.now.mono, plugins);
        } else {
            self.state.queue.record_attempt(key, self.now.mono, Some(plugins));
            self.rejected.push((info.clone(), Decision::Unschedulable { message, plugins, preemption }));
        }
    }

    /// Evicts the victims and nominates the pod for their node.
    fn preempt(&mut self, object: &Object, info: &Arc<PodInfo>, node: &str, victims: &[Arc<PodInfo>]) {
        self.metrics.record_preemption(victims.len());

        let State { index, queue, .. } = &mut self.state;
        for victim in victims {
            let typed =
                index.view.get(&victim.key).and_then(|stored| Some((stored.clone(), objects::decode::<Pod>(stored)?)));
            if let Some((stored, pod)) = typed {
                self.plan.chain(actions::preempt(&stored, &pod, object, node, self.now));
            }
            index.mark_preempted(&victim.key);
        }

        // Lower-priority pods lose their nomination for this node and are requeued.
        let lower = index.nominees(node).iter().filter(|other| other.priority < info.priority);
        for other in lower.cloned().collect::<Vec<_>>() {
            index.withdraw_nomination(&other.key);
            if let Some(queued) = queue.get(&other.key) {
                self.plan.push(actions::clear_nomination(&queued.object));
            }
            queue.requeue(&other.key);
        }

        index.nominate(info, node);
    }
}

pub(super) fn with_volumes(info: &PodInfo, volumes: VolumeRequirements) -> PodInfo {
    let mut info = info.clone();
    if let Some(placement) = &mut info.placement {
        Arc::make_mut(placement).volumes = volumes;
    }
    info
}

/// Whether one pod's rejection also applies to another, provided that no capacity was freed in between.
fn is_equivalent(rejected: &PodInfo, pod: &PodInfo) -> bool {
    // Pods placed in between may help a pod that depends on other pods.
    let is_independent = |pod: &PodInfo| {
        pod.terms.is_empty()
            && pod.claims.is_empty()
            && pod.device_claims().is_empty()
            && pod.placement.as_ref().is_some_and(|placement| placement.spread.is_empty())
    };

    let (Some(other_placement), Some(placement)) = (&rejected.placement, &pod.placement) else { return false };
    is_independent(rejected)
        && is_independent(pod)
        && rejected.key.namespace() == pod.key.namespace()
        && rejected.meta.labels == pod.meta.labels
        && rejected.priority == pod.priority
        && rejected.requests == pod.requests
        && rejected.ports == pod.ports
        && rejected.disks == pod.disks
        && other_placement.scheduler == placement.scheduler
        && other_placement.node_selector == placement.node_selector
        && other_placement.affinity == placement.affinity
        && other_placement.tolerations == placement.tolerations
        && other_placement.never_preempts == placement.never_preempts
}
