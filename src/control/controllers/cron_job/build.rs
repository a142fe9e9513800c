//! Builds the Job for a scheduled time.

use super::schedule::Due;
use super::{SCHEDULED_TIMESTAMP_ANNOTATION, SyncContext};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use raftsman_reconciler::objects::JOBS;
use raftsman_state::Key;
use serde_json::Value;

/// The Job's key, derived from the scheduled minute.
pub(super) fn key(ctx: &SyncContext<'_>, time: Timestamp) -> Key {
    let minute = time.as_second().div_euclid(60);
    Key::new(&JOBS, ctx.subject.namespace(), &format!("{}-{minute}", ctx.subject.name()))
}

pub(super) fn job(ctx: &SyncContext<'_>, due: &Due, key: &Key) -> Option<Value> {
    let template = &ctx.spec.job_template;
    let template_metadata = template.metadata.clone().unwrap_or_default();

    let mut annotations = template_metadata.annotations.unwrap_or_default();
    annotations.insert(SCHEDULED_TIMESTAMP_ANNOTATION.to_owned(), due.local_time());

    let mut job = Job { spec: template.spec.clone(), ..Job::default() };
    job.metadata.name = Some(key.name().to_owned());
    job.metadata.namespace = Some(key.namespace().to_owned());
    job.metadata.labels = template_metadata.labels;
    job.metadata.annotations = Some(annotations);
    job.metadata.owner_references = Some(vec![ctx.subject.reference()]);

    serde_json::to_value(&job).ok()
}
