//! `batch/v1 Job`: runs pods to their end and counts each run once.
//!
//! A pod carries a finalizer until its run is in the job's status. The order is always: the pod's uid goes into
//! `uncountedTerminatedPods` (or its index into `completedIndexes`), then its finalizer goes, then the uid becomes a number.
//! Each of these is a plan of its own on what the one before has left in the View, so a controller may stop anywhere.

mod backoff;
mod conditions;
mod count;
mod failure;
mod make;
mod manage;
mod members;
#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod policy_tests;
mod success;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod world;

use crate::objects::{self, JOBS, POD_ORPHAN, PODS};
use crate::subject::Subject;
use crate::{Action, Controller, Now, Plan, WorkKey, ownership, patch, selector};
use k8s_openapi::api::batch::v1::{Job, JobCondition, JobSpec, JobStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use members::Member;
use raftsman_api::indexes::Indexes;
use raftsman_api::selector::Selector;
use raftsman_state::{Change, Object, View};
use std::sync::Arc;
use std::time::Duration;

/// Finalizer of pods whose run is not yet in their job's status.
pub(crate) const TRACKING: &str = "batch.kubernetes.io/job-tracking";
/// What `spec.managedBy` says of jobs that are this controller's.
const OURS: &str = "kubernetes.io/job-controller";

/// The controller of Jobs.
pub struct Jobs;

/// Everything one plan looks at and adds to.
struct Work<'a> {
    view: &'a View,
    now: &'a Now,
    subject: Subject,
    job: Arc<Job>,
    spec: &'a JobSpec,
    /// The status as it is to become.
    status: JobStatus,
    plan: Plan,
}

impl Work<'_> {
    fn is_indexed(&self) -> bool {
        self.spec.completion_mode.as_deref() == Some("Indexed")
    }

    fn completions(&self) -> Option<u32> {
        self.spec.completions.map(|count| u32::try_from(count).unwrap_or(0))
    }

    fn is_suspended(&self) -> bool {
        self.spec.suspend == Some(true)
    }

    /// A pod is replaced when it has ended, not when its end has begun.
    fn replaces_only_failed(&self) -> bool {
        self.spec.pod_replacement_policy.as_deref() == Some("Failed") || self.spec.pod_failure_policy.is_some()
    }
}

/// What the pods of a job come to.
struct Tally {
    members: Vec<Member>,
    /// Runs that went well, counted or about to be.
    succeeded: usize,
    /// Runs that went wrong and count.
    failed: usize,
    /// Indexes that are done.
    done: Indexes,
    /// Indexes that are given up, where that is decided index by index.
    given_up: Option<Indexes>,
}

impl Controller for Jobs {
    fn name(&self) -> &'static str {
        "job-controller"
    }

    fn wants(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let resource = &change.key().resource;
        if *resource == *JOBS {
            if !change.deleted {
                return vec![change.key().clone()];
            }
            // Nobody is left to count what its pods did: they are let go, also those that it was about to adopt.
            let pods = view.by_owner(&change.object.meta.uid).filter(|object| object.key.resource == *PODS);
            let selector = objects::decode::<Job>(&change.object).and_then(|job| selector(&job));
            let orphans = view.by_index(POD_ORPHAN, change.key().namespace());
            let orphans =
                orphans.filter(|pod| selector.as_ref().is_some_and(|selector| selector::matches(selector, pod)));
            return pods.chain(orphans).map(|pod| pod.key.clone()).collect();
        }
        if *resource != *PODS {
            return Vec::new();
        }
        let mut keys = ownership::concerned(change, view, &JOBS, selects);
        if !change.deleted && ownership::controller_of(view, change.key().namespace(), &change.object.meta).is_none() {
            // Nobody may be left to count it.
            keys.push(change.key().clone());
        }
        keys
    }

    fn all(&self, view: &View) -> Vec<WorkKey> {
        let lost = |pod: &&Arc<Object>| ownership::controller_of(view, pod.key.namespace(), &pod.meta).is_none();
        let orphans = view.list(&PODS, None).filter(lost).map(|pod| pod.key.clone());
        objects::keys(view, &JOBS).into_iter().chain(orphans).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        if key.resource == *PODS {
            return members::let_go(view, key);
        }
        let Some((object, job)) = objects::get::<Job>(view, key) else {
            return Plan::none();
        };
        let held = job.clone();
        let (Some(spec), Some(selector)) = (&held.spec, selector(&held)) else {
            return Plan::none();
        };
        let status = job.status.clone().unwrap_or_default();
        let subject = Subject { object, names: ("batch/v1", "Job") };
        let mut work = Work { view, now, subject, job, spec, status, plan: Plan::none() };
        plan(&mut work, &selector);
        work.plan
    }
}

/// Which pods are a job's; `None` if the job is another controller's (`spec.managedBy`).
fn selector(job: &Job) -> Option<Selector> {
    let spec = job.spec.as_ref().filter(|spec| spec.managed_by.as_deref().is_none_or(|by| by == OURS))?;
    spec.selector.as_ref().and_then(selector::of)
}

/// A job would adopt a pod.
fn selects(job: &Arc<Object>, pod: &Object) -> bool {
    let typed = objects::decode::<Job>(job).filter(|typed| !job.meta.deleting && finished_job(typed).is_none());
    typed.and_then(|job| selector(&job)).is_some_and(|selector| selector::matches(&selector, pod))
}

fn plan(work: &mut Work<'_>, selector: &Selector) {
    work.plan.chain(work.subject.failure(work.now).into_iter().collect());
    let (members, claims) = members::claim(work, selector);
    if !claims.is_empty() {
        // What these change is counted by the plan that follows them.
        return claims.into_iter().for_each(|claim| work.plan.push(claim));
    }
    if conditions::finished(&work.status) {
        return members.iter().filter(|member| member.tracked).for_each(|member| work.plan.push(member.untrack()));
    }
    let tally = count::tally(work, members);
    if work.status.start_time.is_none() && !work.is_suspended() {
        work.status.start_time = Some(Time(work.now.time));
    }
    let target = conditions::target(&work.status).cloned();
    let decided = target.clone().or_else(|| conditions::decide(work, &tally));
    let mut active = tally.members.iter().filter(|member| member.is_active()).count();
    if let Some(decided) = &decided {
        if target.is_some() {
            manage::end_all(work, &tally, decided);
        }
    } else if !work.subject.is_deleting() {
        active = manage::manage(work, &tally, active);
        if conditions::is_complete(work, &tally, active) {
            let reached = conditions::completions_reached(work.now);
            conditions::add(&mut work.status, reached);
        } else {
            conditions::suspension(work);
        }
    }
    if let (Some(decided), None) = (&decided, &target) {
        conditions::add(&mut work.status, decided.clone());
    }
    count::account(work, &tally, decided.as_ref());
    work.status.active = nonzero(active);
    work.status.ready =
        Some(number(tally.members.iter().filter(|member| member.is_active() && member.is_ready()).count()));
    let terminating = tally.members.iter().filter(|member| member.is_terminating()).count();
    work.status.terminating = Some(number(terminating));
    // What was decided is written down first; only then do the last finalizers go and the job end.
    if let Some(target) = &target
        && active == 0
        && terminating == 0
        && tally.members.iter().all(|member| !member.tracked)
        && count::is_settled(&work.status)
    {
        finish(work, target);
    }
    write(work);
}

fn finish(work: &mut Work<'_>, target: &JobCondition) {
    let last = conditions::last(target, work.now);
    // One whose last run is counted while it is suspended has none, and no job is over that never started.
    let began = work.status.start_time.get_or_insert(Time(work.now.time)).0;
    let told = if last.type_ == "Complete" {
        // A leader's clock may have been ahead when it began, and no job ends before that.
        work.status.completion_time = Some(Time(work.now.time.max(began)));
        let succeeded = work.status.succeeded.unwrap_or(0);
        if work.spec.completions.is_some_and(|wanted| succeeded > wanted) {
            let message = "Too many succeeded pods running after completion count reached".to_owned();
            let told = work.subject.event(false, "TooManySucceededPods", message);
            work.plan.push(told);
        }
        work.subject.event(true, "Completed", "Job completed".to_owned())
    } else {
        let reason = conditions::known_reason(last.reason.as_deref());
        work.subject.event(false, reason, last.message.clone().unwrap_or_default())
    };
    work.plan.push(told);
    conditions::add(&mut work.status, last);
}

fn write(work: &mut Work<'_>) {
    if let Some(patch) = patch::status(&work.job.status, &work.status) {
        // It says what was counted: it must not be written over what another plan has counted since.
        work.plan.push(Action::patch_status(&work.subject.object, patch));
    }
}

fn number(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

fn nonzero(count: usize) -> Option<i32> {
    (count > 0).then(|| number(count))
}

fn seconds(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

/// The condition that says that a job is over.
pub(crate) fn finished_job(job: &Job) -> Option<&JobCondition> {
    conditions::over(job.status.as_ref()?)
}

/// When that was.
pub(crate) fn finished_at(condition: &JobCondition) -> Option<jiff::Timestamp> {
    condition.last_transition_time.as_ref().map(|time| time.0)
}
