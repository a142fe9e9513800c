//! `batch/v1 CronJob`: makes a Job at each time of a schedule.
//!
//! A Job's name follows from the minute that it is for. Whoever leads makes it under that name or finds it made: no run is lost
//! and none is doubled when a leader is killed between a Job and the word of it in the status.

mod history;
mod make;
#[cfg(test)]
mod tests;
mod times;

use crate::job::finished_job;
use crate::objects::{self, CRON_JOBS, JOBS};
use crate::subject::Subject;
use crate::{Action, Controller, Now, Plan, WorkKey, ownership, patch};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, CronJobStatus, Job};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use raftsman_state::{Change, Object, View};
use std::sync::Arc;
use std::time::Duration;
use times::Due;

/// Annotation of a Job: the time that it is for. Those without it were made by hand.
const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
/// The longest wait for a time: the calendar may jump, and waits are measured on a clock that does not.
const LOOK_AGAIN: Duration = Duration::from_secs(60);

/// The controller of CronJobs.
pub struct CronJobs;

/// Everything one plan looks at and adds to.
struct Work<'a> {
    view: &'a View,
    now: &'a Now,
    subject: Subject,
    cron: &'a CronJob,
    spec: &'a CronJobSpec,
    /// The status as it is to become.
    status: CronJobStatus,
    plan: Plan,
}

/// A Job of the CronJob.
struct Run {
    object: Arc<Object>,
    job: Arc<Job>,
}

impl Run {
    fn is_finished(&self) -> bool {
        finished_job(&self.job).is_some()
    }

    fn reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some("batch/v1".to_owned()),
            kind: Some("Job".to_owned()),
            namespace: Some(self.object.key.namespace().to_owned()),
            name: Some(self.object.key.name().to_owned()),
            uid: Some(self.object.meta.uid.to_string()),
            resource_version: Some(self.object.revision.to_string()),
            ..ObjectReference::default()
        }
    }
}

fn scheduled_for(job: &Job) -> Option<Timestamp> {
    job.metadata.annotations.as_ref()?.get(SCHEDULED)?.parse().ok()
}

/// Its CronJob does not know of a Job yet: if the Job went now, it would be made again.
pub(crate) fn is_unrecorded(view: &View, object: &Object, job: &Job) -> bool {
    let owner = ownership::controller_of(view, object.key.namespace(), &object.meta);
    let cron = owner.filter(|owner| owner.key.resource == *CRON_JOBS && !owner.meta.deleting);
    let (Some(time), Some(cron)) = (scheduled_for(job), cron.and_then(|cron| objects::decode::<CronJob>(cron))) else {
        return false;
    };
    let last = cron.status.as_ref().and_then(|status| status.last_schedule_time.as_ref());
    last.is_none_or(|last| last.0 < time)
}

impl Controller for CronJobs {
    fn name(&self) -> &'static str {
        "cronjob-controller"
    }

    fn wants(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let resource = &change.key().resource;
        if *resource == *CRON_JOBS && !change.deleted {
            vec![change.key().clone()]
        } else if *resource == *JOBS {
            ownership::concerned(change, view, &CRON_JOBS, |_, _| false)
        } else {
            Vec::new()
        }
    }

    fn all(&self, view: &View) -> Vec<WorkKey> {
        objects::keys(view, &CRON_JOBS)
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let Some((object, cron)) = objects::get::<CronJob>(view, key) else {
            return Plan::none();
        };
        let subject = Subject { object, names: ("batch/v1", "CronJob") };
        let status = cron.status.clone().unwrap_or_default();
        let mut work = Work { view, now, subject, cron: &cron, spec: &cron.spec, status, plan: Plan::none() };
        plan(&mut work);
        work.plan
    }
}

fn plan(work: &mut Work<'_>) {
    work.plan.chain(work.subject.failure(work.now).into_iter().collect());
    let jobs = ownership::controlled(work.view, &work.subject.object, &JOBS);
    let jobs = jobs.filter_map(|object| Some(Run { object: object.clone(), job: objects::decode(object)? }));
    let runs: Vec<Run> = jobs.collect();
    if !work.subject.is_deleting() {
        history::clean_up(work, &runs);
    }
    account(work, &runs);
    let due = if work.subject.is_deleting() || work.spec.suspend == Some(true) { None } else { times::due(work) };
    let last = due.as_ref().and_then(|due| begin(work, &runs, due));
    // What begins is in the status that follows it; what else is new can be said at once.
    let Some(patch) = patch::status(&work.cron.status, &work.status) else {
        return work.plan.chain(last.unwrap_or_default());
    };
    let patch = Action::merge_status(&work.subject.object, times::noted(work, patch));
    work.plan.chain(last.into_iter().flatten().chain([patch]).collect());
}

/// Brings the status up to date with the Jobs that there are.
fn account(work: &mut Work<'_>, runs: &[Run]) {
    let mut active = Vec::new();
    for held in work.status.active.take().unwrap_or_default() {
        let run = runs.iter().find(|run| held.uid.as_deref() == Some(&*run.object.meta.uid));
        let name = held.name.clone().unwrap_or_default();
        let told = match run.map(|run| (run, finished_job(&run.job))) {
            None => work.subject.event(true, "MissingJob", format!("Active job went missing: {name}")),
            Some((_, None)) => {
                active.push(held);
                continue;
            }
            Some((_, Some(over))) => {
                let told = format!("Saw completed job: {name}, condition: {}", over.type_);
                work.subject.event(true, "SawCompletedJob", told)
            }
        };
        work.plan.push(told);
    }
    for run in runs {
        let is_new = !active.iter().any(|held| held.uid.as_deref() == Some(&*run.object.meta.uid));
        if is_new && !run.is_finished() && scheduled_for(&run.job).is_some() {
            active.push(run.reference());
        }
        let done = run.job.status.as_ref().and_then(|status| status.completion_time.clone());
        if done.as_ref().map(|done| done.0) > work.status.last_successful_time.as_ref().map(|last| last.0) {
            work.status.last_successful_time = done;
        }
    }
    work.status.active = (!active.is_empty()).then_some(active);
}

/// Begins the run that is due, as the concurrency policy has it. Gives what is to be done before the status is written.
fn begin(work: &mut Work<'_>, runs: &[Run], due: &Due) -> Option<Vec<Action>> {
    let time = due.time?;
    let key = make::key(work, time);
    if let Some(object) = work.view.get(&key) {
        // A leader before this one has made it; a stranger's Job of the name is a run that cannot be.
        if !runs.iter().any(|run| run.object.key == key) {
            let told = format!("Error creating job: jobs.batch {:?} already exists", object.key.name());
            let told = work.subject.event(false, "FailedCreate", told);
            work.plan.push(told);
        }
        work.status.last_schedule_time = Some(Time(time));
        return None;
    }
    let mut chain = Vec::new();
    let active = runs.iter().filter(|run| !run.is_finished() && scheduled_for(&run.job).is_some());
    match work.spec.concurrency_policy.as_deref() {
        Some("Forbid") if work.status.active.is_some() => {
            let told = "Not starting job because prior execution is running and concurrency policy is Forbid";
            let told = work.subject.event(true, "JobAlreadyActive", told.to_owned());
            work.plan.push(told);
            return None;
        }
        Some("Replace") => {
            active.for_each(|run| chain.extend(history::deletion(&work.subject, run)));
            work.status.active = None;
        }
        _ => {}
    }
    let told = work.subject.event(true, "SuccessfulCreate", format!("Created job {}", key.name()));
    chain.push(Action::Create { object: make::job(work, due, time, &key)?, key });
    chain.push(told);
    // It is among the active ones when it is there, with the plan that its creation asks for.
    work.status.last_schedule_time = Some(Time(time));
    Some(chain)
}
