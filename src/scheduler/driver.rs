//! Decisions as plans: the scheduler among the leader's controllers.

use crate::config::{Configuration, Extender};
use crate::devices::{self, Step};
use crate::index::CSI_NODES;
use crate::opinions::{Answer, Ask, Opinions, Outside};
use crate::pending::{Pending, Terms};
use crate::preemption::Preemption;
use crate::row::Row;
use crate::rules::RuleSet;
use crate::supply::CAPACITIES;
use crate::{Decision, Demand, Index, Scheduler, VolumeDemand, actions};
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use raftsman_controllers::{Action, Controller, Key, Now, Plan, WorkKey, objects, panics};
use raftsman_state::{Change, Object, View};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

/// Pods decided in one plan at most, and told that they were.
const BATCH: usize = 256;
/// So many may wait to be told.
const UNTOLD: usize = 20_000;

/// Schedules pending pods. One key stands for all of them, so that no two decisions are made beside each other; within a
/// plan every decision counts what those before it have taken.
pub struct SchedulerDriver {
    schedulers: Schedulers,
    opinions: Arc<Opinions>,
    state: Mutex<State>,
}

/// A scheduler for each profile, and who else has a say.
struct Schedulers {
    profiles: HashMap<Arc<str>, Scheduler>,
    /// For pods whose profile is gone.
    usual: Scheduler,
    extenders: Vec<Extender>,
    terms: Terms,
}

/// What it knows.
struct State {
    index: Index,
    pending: Pending,
    /// Pods that got a node while others waited for theirs: they are told of it when there is time.
    untold: VecDeque<(Arc<Object>, Arc<str>)>,
}

/// One plan that is being made.
struct Planning<'a> {
    schedulers: &'a Schedulers,
    opinions: &'a Opinions,
    state: State,
    now: &'a Now,
    plan: Plan,
    /// More pods are ready than one plan decides.
    busy: bool,
    /// Extenders must be heard, or claims be written, before some pods are decided.
    asking: bool,
    row: Row,
    /// Pods that fitted nowhere, and what was said: others that ask for the same need not be judged again.
    refused: Vec<(Arc<Demand>, Decision)>,
}

impl Default for SchedulerDriver {
    fn default() -> Self {
        Self::new(&Configuration::default(), Arc::default())
    }
}

impl SchedulerDriver {
    /// By a configuration; what extenders say comes to `opinions`.
    pub fn new(config: &Configuration, opinions: Arc<Opinions>) -> Self {
        let profiles = config.profiles.iter().map(|profile| (profile.name.clone(), Scheduler::of(profile))).collect();
        let (usual, terms) = (Scheduler::default(), Terms::of(config));
        let schedulers = Schedulers { profiles, usual, extenders: config.extenders.clone(), terms };
        Self { state: Mutex::new(schedulers.begin()), schedulers, opinions }
    }
}

impl Schedulers {
    fn begin(&self) -> State {
        State { index: Index::default(), pending: Pending::new(self.terms.clone()), untold: VecDeque::new() }
    }

    /// The scheduler of a pod.
    fn of(&self, pod: &Demand) -> &Scheduler {
        let named = pod.choice.as_ref().and_then(|choice| self.profiles.get(&choice.scheduler));
        named.unwrap_or(&self.usual)
    }

    /// The extenders that want to hear of a pod and have a verb.
    fn asked(&self, pod: &Pod, verb: impl Fn(&Extender) -> bool) -> Vec<usize> {
        let interested = |(_, extender): &(usize, &Extender)| verb(extender) && extender.is_interested(pod);
        self.extenders.iter().enumerate().filter(interested).map(|(at, _)| at).collect()
    }
}

fn queue() -> WorkKey {
    Key::new(&objects::PODS, "", "")
}

impl Controller for SchedulerDriver {
    fn name(&self) -> &'static str {
        "default-scheduler"
    }

    fn is_urgent(&self) -> bool {
        true
    }

    fn wants(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        let resource = &change.key().resource;
        let concerning = [
            &objects::PODS,
            &objects::NODES,
            &objects::CLAIMS,
            &objects::VOLUMES,
            &objects::STORAGE_CLASSES,
            &objects::NAMESPACES,
            &CSI_NODES,
            &CAPACITIES,
            &objects::DEVICE_CLAIMS,
            &objects::DEVICE_CLASSES,
            &objects::DEVICE_SLICES,
        ];
        let concerns = concerning.iter().any(|known| *resource == ***known);
        if concerns { vec![queue()] } else { Vec::new() }
    }

    fn all(&self, _view: &View) -> Vec<WorkKey> {
        vec![queue()]
    }

    fn plan(&self, view: &View, _key: &WorkKey, now: &Now) -> Plan {
        let mut held = self.state.lock();
        // Taken out until the plan is made: should that panic, the index is built anew and not found half changed.
        let State { mut index, mut pending, untold } = std::mem::replace(&mut *held, self.schedulers.begin());
        let news = index.sync(view, &mut pending);
        if !news.is_empty() {
            pending.help(|refused, pod| self.schedulers.of(pod).helps(&news, refused, pod, &index));
        }
        let (ready, busy) = pending.ready(now.mono, BATCH);
        let state = State { index, pending, untold };
        let (plan, refused) = (Plan::none(), Vec::new());
        let (schedulers, opinions) = (&self.schedulers, &*self.opinions);
        let mut planning =
            Planning { schedulers, opinions, state, now, plan, busy, asking: false, row: Row::default(), refused };
        planning.tell();
        for key in ready {
            if panics::contain(self.name(), &key, || planning.decide(&key)).is_none() {
                // The others need not wait for it.
                planning.state.pending.tried(&key, now.mono, None);
            }
        }
        let Planning { mut state, mut plan, asking, .. } = planning;
        if busy || asking || !state.untold.is_empty() {
            plan.requeue(std::time::Duration::ZERO);
        } else if let Some(delay) = state.pending.next_due(now.mono) {
            plan.requeue(delay);
        }
        // An old snapshot would keep all that has changed since.
        state.index.view = View::default();
        *held = state;
        plan
    }
}

impl Planning<'_> {
    /// Tells pods of earlier plans that they have their node, if they do. Those that have none yet go first.
    fn tell(&mut self) {
        let State { index, untold, .. } = &mut self.state;
        let count = if self.busy { untold.len().saturating_sub(UNTOLD) } else { untold.len().min(BATCH) };
        for (object, node) in untold.drain(..count) {
            let held = index.view.get(&object.key).filter(|held| held.meta.uid == object.meta.uid);
            if held.is_some_and(|held| held.meta.field("spec.nodeName") == Some(&*node)) {
                self.plan.push(actions::bound(&object, &node));
            }
        }
    }

    fn decide(&mut self, key: &Key) {
        let before = self.state.index.release(key);
        if before.is_some() {
            self.row.end();
        }
        self.place(key);
        if let Some(before) = before {
            self.state.index.released(before);
        }
    }

    fn place(&mut self, key: &Key) {
        let (index, pending, now) = (&mut self.state.index, &mut self.state.pending, self.now);
        let Some(waiting) = pending.get(key) else {
            return;
        };
        let (object, mut demand, gated) = (waiting.object.clone(), waiting.demand.clone(), waiting.gated);
        let Some(pod) = objects::decode::<Pod>(&object) else {
            return pending.hold(key);
        };
        if gated {
            let why = ("SchedulingGated", "Scheduling is blocked due to non-empty scheduling gates");
            self.plan.chain(actions::waits(&object, &pod, why, None, now).into_iter().collect());
            return pending.hold(key);
        }
        let (schedulers, opinions) = (self.schedulers, self.opinions);
        let scheduler = schedulers.of(&demand);
        let has_devices = !demand.device_claims().is_empty() && scheduler.filters(devices::RULE);
        if has_devices && index.devices.is_writing(&demand) {
            // It stays ready.
            self.asking = true;
            return;
        }
        if has_devices && index.devices.is_spent() {
            return pending.tried(key, now.mono, None);
        }
        if has_devices && devices::is_being_made(&index.view, &demand) && !pending.has_waited(key) {
            return pending.waits(key, now.mono, scheduler.rule(devices::RULE));
        }
        if !demand.claims.is_empty() {
            let volumes = VolumeDemand::of(&index.view, &object, &pod);
            if volumes.waiting && volumes.refused.is_none() {
                // Its claims know the node; their volumes are about to be there.
                self.row.end();
                if let Some(node) = &volumes.told {
                    index.assume(&demand, node, true);
                }
                return pending.waits(key, now.mono, scheduler.rule("VolumeBinding"));
            }
            demand = Arc::new(with_volumes(&demand, volumes));
        }
        let others = |verb: fn(&Extender) -> bool| {
            if schedulers.extenders.is_empty() { Vec::new() } else { schedulers.asked(&pod, verb) }
        };
        let (judges, preempting) = (others(Extender::judges), others(|extender| !extender.preempt_verb.is_empty()));
        let said = opinions.take(key, &object.meta.uid);
        if let Some(Answer::Silence(why)) = said {
            let (by, preemption) = (RuleSet::ALL, Preemption::NotNow(String::new()));
            return self.refuse(&object, &pod, &demand, (why, by, preemption));
        }
        let outside = Outside { nodes: !judges.is_empty(), victims: !preempting.is_empty(), said: said.as_ref() };
        // The room that is reserved for a nominated pod is closed to others: their refusal says nothing about it.
        let reusable = !outside.nodes && index.nomination(key).is_none();
        let known = self.refused.iter().find(|(other, _)| reusable && asks_the_same(other, &demand));
        let decision = known.map(|(_, decision)| decision.clone());
        match decision.unwrap_or_else(|| self.row.schedule(scheduler, index, &demand, outside)) {
            // It stays ready: the next plan is made when this one is carried out, and finds the answer.
            Decision::Ask(ask) => {
                let extenders = if matches!(ask, Ask::Victims(_)) { preempting } else { judges };
                self.plan.push(actions::ask(&object, extenders, ask));
                self.asking = true;
            }
            Decision::Bind(node) => {
                let step = has_devices.then(|| devices::reserve(index, &demand, &node)).transpose();
                let mut chain = match step {
                    Ok(None) => Vec::new(),
                    Ok(Some(Step::Reserve(writes))) => writes,
                    Ok(Some(Step::Protect(writes))) => {
                        self.plan.chain(writes);
                        if pending.has_waited(key) {
                            let why = "the pod's ResourceClaims could not be given their finalizer: the leading master's log says why";
                            let (by, preemption) = (scheduler.rule(devices::RULE), Preemption::NotNow(String::new()));
                            return self.refuse(&object, &pod, &demand, (why.to_owned(), by, preemption));
                        }
                        index.assume(&demand, &node, true);
                        return pending.waits(key, now.mono, scheduler.rule(devices::RULE));
                    }
                    Err(why) => {
                        let (by, preemption) = (scheduler.rule(devices::RULE), Preemption::NotNow(String::new()));
                        return self.refuse(&object, &pod, &demand, (why, by, preemption));
                    }
                };
                let untold = demand.choice.as_ref().map(|choice| &choice.volumes.untold[..]).unwrap_or_default();
                untold.iter().for_each(|claim| self.plan.push(actions::tell(claim, &node)));
                index.assume(&demand, &node, !untold.is_empty());
                if untold.is_empty() {
                    let binder = others(|extender| !extender.bind_verb.is_empty());
                    chain.push(match &binder[..] {
                        [] => actions::bind(&object, &node),
                        _ => actions::ask(&object, binder, Ask::Bind(node.clone())),
                    });
                    if self.busy {
                        self.state.untold.push_back((object, node));
                    } else {
                        chain.push(actions::bound(&object, &node));
                    }
                    self.plan.chain(chain);
                    pending.tried(key, now.mono, None);
                } else {
                    self.plan.chain(chain);
                    pending.waits(key, now.mono, scheduler.rule("VolumeBinding"));
                }
            }
            Decision::Unschedulable { message, by, preemption } => {
                if has_devices && matches!(preemption, Preemption::Hopeless(_)) {
                    self.plan.chain(devices::give_up(index, &demand).into_iter().collect());
                }
                self.refuse(&object, &pod, &demand, (message, by, preemption));
            }
        }
    }

    /// The pod waits. Others may have to make room for it.
    fn refuse(&mut self, object: &Object, pod: &Pod, demand: &Arc<Demand>, why: (String, RuleSet, Preemption)) {
        let (message, by, preemption) = why;
        let key = &object.key;
        let nominated = match &preemption {
            Preemption::Victims { node, victims } => {
                self.clear(object, demand, node, victims);
                Some(node.clone())
            }
            Preemption::NotNow(_) => self.state.index.nomination(key).cloned(),
            Preemption::Hopeless(_) => {
                self.state.index.withdraw(key);
                None
            }
        };
        let says = actions::waits(object, pod, ("Unschedulable", &message), nominated.as_deref(), self.now);
        let mut chain: Vec<Action> = says.into_iter().collect();
        chain.push(objects::event(object, ("v1", "Pod"), false, "FailedScheduling", message.clone()));
        self.plan.chain(chain);
        if nominated.is_some() {
            self.state.pending.waits(key, self.now.mono, by);
        } else {
            self.state.pending.tried(key, self.now.mono, Some(by));
            self.refused.push((demand.clone(), Decision::Unschedulable { message, by, preemption }));
        }
    }

    /// Has the victims end, and keeps their room for the pod.
    fn clear(&mut self, object: &Object, demand: &Arc<Demand>, node: &str, victims: &[Arc<Demand>]) {
        let State { index, pending, .. } = &mut self.state;
        for victim in victims {
            let typed =
                index.view.get(&victim.key).and_then(|held| Some((held.clone(), objects::decode::<Pod>(held)?)));
            if let Some((held, pod)) = typed {
                self.plan.chain(actions::evict(&held, &pod, object, node, self.now));
            }
            index.doom(&victim.key);
        }
        // Less important ones that wait for the same node look for another.
        let lower = index.nominees(node).iter().filter(|other| other.priority < demand.priority);
        for other in lower.cloned().collect::<Vec<_>>() {
            index.withdraw(&other.key);
            if let Some(waiting) = pending.get(&other.key) {
                self.plan.push(actions::forget_node(&waiting.object));
            }
            pending.wake(&other.key);
        }
        index.nominate(demand, node);
    }
}

fn with_volumes(demand: &Demand, volumes: VolumeDemand) -> Demand {
    let mut demand = demand.clone();
    if let Some(choice) = &mut demand.choice {
        choice.volumes = volumes;
    }
    demand
}

/// Whether what was refused to one pod is refused to another, as long as room is only taken.
fn asks_the_same(refused: &Demand, pod: &Demand) -> bool {
    // The pods that have come since may help those that look for others.
    let alone = |pod: &Demand| {
        pod.terms.is_empty()
            && pod.claims.is_empty()
            && pod.device_claims().is_empty()
            && pod.choice.as_ref().is_some_and(|choice| choice.spread.is_empty())
    };
    let (Some(theirs), Some(own)) = (&refused.choice, &pod.choice) else { return false };
    alone(refused)
        && alone(pod)
        && refused.key.namespace() == pod.key.namespace()
        && refused.meta.labels == pod.meta.labels
        && refused.priority == pod.priority
        && refused.requests == pod.requests
        && refused.ports == pod.ports
        && refused.disks == pod.disks
        && theirs.scheduler == own.scheduler
        && theirs.node_selector == own.node_selector
        && theirs.affinity == own.affinity
        && theirs.tolerations == own.tolerations
        && theirs.never_preempts == own.never_preempts
}

#[cfg(test)]
#[path = "driver_tests.rs"]
mod tests;
