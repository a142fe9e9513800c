//! `autoscaling/v2 HorizontalPodAutoscaler`: as many pods as their usage asks for.
//!
//! A plan is made of what pods use and what adapters of metrics say, which are passed in ([`Usages`], [`Readings`]), and of what was
//! recommended of late, which every leader remembers for itself.

mod adapted;
#[cfg(test)]
mod adapted_tests;
mod metrics;
mod pace;
mod query;
mod readings;
mod replicas;
mod target;
#[cfg(test)]
mod tests;
mod usage;

pub use readings::{MetricAnswers, MetricQuery, MetricsApi, Readings};
pub use usage::{ContainerUse, PodUse, UsageTable, Usages, autoscaled};

use crate::objects::{self, AUTOSCALERS, PODS};
use crate::ownership::PodObject;
use crate::subject::Subject;
use crate::{Action, Controller, Now, Plan, WorkKey, conditions, patch};
use k8s_openapi::api::autoscaling::v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition, HorizontalPodAutoscalerStatus, MetricStatus,
};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use metrics::{Known, Proposal, Silent};
use pace::{Memory, Told};
use parking_lot::Mutex;
use query::Scope;
use raftsman_api::quantity::Quantity;
use raftsman_state::{Change, Object, View};
use replicas::Tolerance;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use target::Target;

/// How often usage is looked at (upstream `--horizontal-pod-autoscaler-sync-period`).
const EVERY: Duration = Duration::from_secs(15);
/// How far it may be from the target (upstream `--horizontal-pod-autoscaler-tolerance`).
const TOLERANCE: f64 = 0.1;

/// The controller of HorizontalPodAutoscalers.
pub struct Autoscalers {
    usages: Arc<dyn Usages>,
    readings: Arc<Readings>,
    memories: Mutex<HashMap<WorkKey, Memory>>,
}

impl Autoscalers {
    /// One that goes by these.
    pub fn new(usages: Arc<dyn Usages>, readings: Arc<Readings>) -> Self {
        Self { usages, readings, memories: Mutex::default() }
    }
}

/// Everything one plan looks at and adds to.
struct Work<'a> {
    view: &'a View,
    now: &'a Now,
    usages: &'a dyn Usages,
    readings: &'a Readings,
    subject: Subject,
    autoscaler: &'a HorizontalPodAutoscaler,
    status: HorizontalPodAutoscalerStatus,
    plan: Plan,
    /// What adapters must be asked before anything is decided.
    open: Vec<MetricQuery>,
}

impl Work<'_> {
    fn tell(&mut self, kind: &str, (holds, reason, message): (bool, &str, &str)) {
        let condition = HorizontalPodAutoscalerCondition {
            type_: kind.to_owned(),
            status: if holds { "True" } else { "False" }.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message.to_owned()),
            last_transition_time: Some(Time(self.now.time)),
        };
        conditions::set(&mut self.status.conditions, condition);
    }

    fn warn(&mut self, reason: &'static str, message: String) {
        let told = self.subject.event(false, reason, message);
        self.plan.push(told);
    }
}

impl Controller for Autoscalers {
    fn name(&self) -> &'static str {
        "horizontal-pod-autoscaler"
    }

    fn wants(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        let spec = |object: &Object| {
            objects::decode::<HorizontalPodAutoscaler>(object).map(|autoscaler| autoscaler.spec.clone())
        };
        let is_new = || change.previous.as_ref().is_none_or(|was| spec(was) != spec(&change.object));
        // Its status is this controller's own word.
        let concerns = change.key().resource == *AUTOSCALERS && (change.deleted || is_new());
        if concerns { vec![change.key().clone()] } else { Vec::new() }
    }

    fn all(&self, view: &View) -> Vec<WorkKey> {
        objects::keys(view, &AUTOSCALERS)
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let found = objects::get::<HorizontalPodAutoscaler>(view, key).filter(|(object, _)| !object.meta.deleting);
        let Some((object, autoscaler)) = found else {
            self.memories.lock().remove(key);
            self.readings.forget(key);
            return Plan::none();
        };
        if let Some(delay) = self.readings.awaited(key, now.mono) {
            return Plan { requeue_after: Some(delay), ..Plan::none() };
        }
        let subject = Subject { object, names: ("autoscaling/v2", "HorizontalPodAutoscaler") };
        let status = autoscaler.status.clone().unwrap_or_default();
        let plan = Plan { requeue_after: Some(EVERY), ..Plan::none() };
        let (usages, readings, open) = (&*self.usages, &*self.readings, Vec::new());
        let mut work = Work { view, now, usages, readings, subject, autoscaler: &autoscaler, status, plan, open };
        let mut memory = self.memories.lock().get(key).cloned().unwrap_or_default();
        let last = plan_with(&mut work, &mut memory);
        self.memories.lock().insert(key.clone(), memory);
        if !work.open.is_empty() {
            let ask = Action::Ask { about: key.clone(), question: serde_json::json!(work.open) };
            return Plan { chains: vec![vec![ask]], requeue_after: Some(readings::SOONEST), ..Plan::none() };
        }
        let patch = patch::status(&autoscaler.status, &work.status);
        let patch = patch.map(|patch| Action::merge_status(&work.subject.object, patch));
        work.plan.chain(last.into_iter().chain(patch).collect());
        work.plan
    }
}

/// Decides on the size. Gives what is to be done before the status is written.
fn plan_with(work: &mut Work<'_>, memory: &mut Memory) -> Vec<Action> {
    let spec = &work.autoscaler.spec;
    let target = match target::find(work.view, work.subject.namespace(), &spec.scale_target_ref) {
        Ok(target) => target,
        Err(why) => {
            let told = format!("the HPA controller was unable to get the target's current scale: {why}");
            work.tell("AbleToScale", (false, "FailedGetScale", &told));
            work.warn("FailedGetScale", why);
            return Vec::new();
        }
    };
    let able = (true, "SucceededGetScale", "the HPA controller was able to get the target's current scale");
    work.tell("AbleToScale", able);
    let (current, least) = (target.replicas, spec.min_replicas.unwrap_or(1));
    memory.see(current, work.now.mono);
    work.status.current_replicas = Some(current);
    let (wanted, why) = if current == 0 {
        let told = (false, "ScalingDisabled", "scaling is disabled since the replica count of the target is zero");
        work.tell("ScalingActive", told);
        (0, String::new())
    } else if current > spec.max_replicas {
        (spec.max_replicas, "Current number of replicas above Spec.MaxReplicas".to_owned())
    } else if current < least {
        (least, "Current number of replicas below Spec.MinReplicas".to_owned())
    } else {
        let Some((proposed, metric)) = measure(work, &target) else {
            return Vec::new();
        };
        let why =
            if proposed > current { format!("{metric} above target") } else { "All metrics below target".to_owned() };
        let paced = memory.pace(spec, current, proposed, work.now.mono);
        let told: [(&str, Told); 2] = [("AbleToScale", paced.able), ("ScalingLimited", paced.limited)];
        told.into_iter().for_each(|(kind, told)| work.tell(kind, told));
        (paced.replicas, why)
    };
    work.status.desired_replicas = wanted;
    if wanted == current { Vec::new() } else { rescale(work, memory, &target, wanted, &why) }
}

fn rescale(work: &mut Work<'_>, memory: &mut Memory, target: &Target, wanted: i32, why: &str) -> Vec<Action> {
    if let Some(failure) = work.now.failure.clone().filter(|failure| failure.verb == "patch") {
        let told = format!("the HPA controller was unable to update the target scale: {}", failure.message);
        work.tell("AbleToScale", (false, "FailedUpdateScale", &told));
        work.warn("FailedRescale", format!("New size: {wanted}; reason: {why}; error: {}", failure.message));
        // What is refused is tried again, and the status says so in the meantime.
        let patch = patch::status(&work.autoscaler.status, &work.status);
        work.plan.chain(patch.map(|patch| Action::merge_status(&work.subject.object, patch)).into_iter().collect());
    }
    memory.begin(target.replicas, wanted);
    let told = format!("the HPA controller was able to update the target scale to {wanted}");
    work.tell("AbleToScale", (true, "SucceededRescale", &told));
    work.status.last_scale_time = Some(Time(work.now.time));
    vec![
        target.resize(wanted),
        work.subject.event(true, "SuccessfulRescale", format!("New size: {wanted}; reason: {why}")),
    ]
}

/// The size that the metrics ask for, and the one that asks for most. `None`: they do not say.
fn measure(work: &mut Work<'_>, target: &Target) -> Option<(i32, String)> {
    let all = work.view.list(&PODS, Some(work.subject.namespace())).filter(|pod| target.selects(pod));
    let pods: Vec<PodObject> =
        all.filter_map(|object| Some((object.clone(), objects::decode::<Pod>(object)?))).collect();
    if let Err((reason, why)) = is_alone(work, target, &pods) {
        work.tell("ScalingActive", (false, reason, &why));
        work.warn(reason, why.clone());
        work.warn("FailedComputeMetricsReplicas", why);
        return None;
    }
    let key = work.subject.object.key.clone();
    let specs = work.autoscaler.spec.metrics.as_deref().unwrap_or_default();
    let scope = Scope { view: work.view, namespace: key.namespace(), pods: target.selector() };
    let queries: Vec<MetricQuery> = specs.iter().filter_map(|spec| scope.query(spec)?.ok()).collect();
    let answers =
        if queries.is_empty() { Some(Arc::default()) } else { work.readings.read(&key, &queries, work.now.mono) };
    let Some(answers) = answers else {
        work.open = queries;
        return None;
    };
    let (usages, current, counted) = (work.usages, target.replicas, target.counted);
    let (tolerance, now) = (tolerance(work.autoscaler), work.now.time);
    let known = Known { pods: &pods, usages, scope: &scope, answers: &answers, current, counted, tolerance, now };
    let (mut statuses, mut best, mut silent) = (Vec::new(), None::<(i32, String)>, Vec::<Silent>::new());
    for spec in specs {
        match metrics::propose(&known, spec) {
            Ok(Proposal { replicas, metric, status }) => {
                statuses.push(status);
                if best.as_ref().is_none_or(|(most, _)| replicas > *most) {
                    best = Some((replicas, metric));
                }
            }
            Err(none) => {
                statuses.push(MetricStatus::default());
                silent.push(none);
            }
        }
    }
    work.status.current_metrics = (!statuses.is_empty()).then_some(statuses);
    // A metric that is silent might have asked for more: without it, the size does not go down.
    let best = best.filter(|(most, _)| silent.is_empty() || *most >= current);
    let (count, of) = (silent.len(), specs.len());
    let first = silent.first().map(|first| (first.reason, first.why.clone(), first.first.clone()));
    for none in silent {
        work.warn(none.reason, none.why);
    }
    match (best, first) {
        (Some((replicas, metric)), _) => {
            let told = format!("the HPA was able to successfully calculate a replica count from {metric}");
            work.tell("ScalingActive", (true, "ValidMetricFound", &told));
            Some((replicas, metric))
        }
        (None, Some((reason, why, first))) => {
            let told = format!("the HPA was unable to compute the replica count: {why}");
            work.tell("ScalingActive", (false, reason, &told));
            let told = format!("invalid metrics ({count} invalid out of {of}), first error is: {first}");
            work.warn("FailedComputeMetricsReplicas", told);
            None
        }
        (None, None) => None,
    }
}

/// Nobody else scales these pods.
fn is_alone(work: &Work<'_>, target: &Target, pods: &[PodObject]) -> Result<(), (&'static str, String)> {
    if target.selector().is_empty() {
        return Err(("InvalidSelector", "the HPA target's scale is missing a selector".to_owned()));
    }
    let namespace = work.subject.namespace();
    let mut rivals = Vec::new();
    for other in work.view.list(&AUTOSCALERS, Some(namespace)) {
        let typed = objects::decode::<HorizontalPodAutoscaler>(other);
        let scaled = typed.and_then(|other| target::find(work.view, namespace, &other.spec.scale_target_ref).ok());
        if scaled.is_some_and(|scaled| pods.iter().any(|(pod, _)| scaled.selects(pod))) {
            rivals.push(format!("{namespace}/{}", other.key.name()));
        }
    }
    if rivals.len() < 2 {
        return Ok(());
    }
    let (selector, rivals) = (target.selector(), rivals.join(" "));
    Err(("AmbiguousSelector", format!("pods by selector {selector} are controlled by multiple HPAs: [{rivals}]")))
}

fn tolerance(autoscaler: &HorizontalPodAutoscaler) -> Tolerance {
    let behavior = autoscaler.spec.behavior.as_ref();
    let of = |rules: Option<&k8s_openapi::api::autoscaling::v2::HPAScalingRules>| {
        let tolerance = rules.and_then(|rules| rules.tolerance.as_ref());
        tolerance.and_then(|tolerance| tolerance.0.parse().ok()).map_or(TOLERANCE, Quantity::approximate)
    };
    Tolerance {
        up: of(behavior.and_then(|behavior| behavior.scale_up.as_ref())),
        down: of(behavior.and_then(|behavior| behavior.scale_down.as_ref())),
    }
}
