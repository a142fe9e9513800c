//! Determines which scheduled time is due.
//!
//! A CronJob runs only for the most recent of the scheduled times that have passed since its last run; it does not
//! catch up on the others. Even that time is skipped if it is older than `startingDeadlineSeconds`, or older than the
//! schedule itself. Two annotations tell when the schedule was changed.
//!
//! Mirrors Kubernetes' `pkg/controller/cronjob/utils.go`.

use super::{MAX_REQUEUE_DELAY, SyncContext};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use raftsman_api::cron::{self, Schedule};
use raftsman_apimachinery::time::format_seconds;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::Action;
use serde_json::{Value, json};
use std::time::Duration;

/// The time zone and schedule that the controller last saw, from the first run on.
const SCHEDULED_BY_ANNOTATION: &str = "raftsman.io/scheduled-by";
/// When the controller last saw them change.
const SCHEDULE_SINCE_ANNOTATION: &str = "raftsman.io/schedule-since";
/// More missed start times than this cause a warning Event.
const MISSED_TIMES_WARNING_THRESHOLD: usize = 100;

/// A scheduled time that has not had its run.
pub(super) struct Due {
    pub time: Timestamp,
    zone: TimeZone,
}

impl Due {
    /// The time as RFC 3339 in the schedule's time zone, for the Job's annotation.
    pub fn local_time(&self) -> String {
        let local = self.time.to_zoned(self.zone.clone());
        let format = if local.offset().is_zero() { "%Y-%m-%dT%H:%M:%SZ" } else { "%Y-%m-%dT%H:%M:%S%:z" };

        local.strftime(format).to_string()
    }
}

/// The time to start a Job for, if there is one. Also requeues the CronJob for its next time.
pub(super) fn due(ctx: &mut SyncContext<'_>) -> Option<Due> {
    let schedule = parse_or_warn(ctx)?;
    let now = ctx.now.time;
    let last_run = last_run_or_creation(ctx);

    // Only times after the cutoff may start a Job.
    let mut cutoff = last_run.max(schedule_changed_at(ctx).unwrap_or(Timestamp::MIN));
    if has_new_schedule(ctx) {
        record_new_schedule(ctx);
        cutoff = now;
    }
    if let Some(deadline) = starting_deadline(ctx) {
        cutoff = cutoff.max(deadline);
    }

    let due_time = schedule.last(last_run, now).filter(|time| *time > cutoff);
    if due_time.is_some() && has_missed_too_many(&schedule, last_run, cutoff, now) {
        let message = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
        ctx.warn("TooManyMissedTimes", message.to_owned());
    }

    requeue_for_next_time(ctx, &schedule, due_time.unwrap_or(last_run));

    due_time.map(|time| Due { time, zone: schedule.zone().clone() })
}

/// The schedule in its time zone. If either is invalid, records a warning and returns `None`.
fn parse_or_warn(ctx: &mut SyncContext<'_>) -> Option<Schedule> {
    let spec = ctx.spec;

    let mut zone = TimeZone::UTC;
    if let Some(name) = &spec.time_zone {
        let Some(named_zone) = cron::zone(name) else {
            ctx.warn("UnknownTimeZone", format!("invalid timeZone: {name:?}: unknown time zone {name}"));
            return None;
        };
        zone = named_zone;
    }

    match Schedule::parse(&spec.schedule, zone) {
        Ok(schedule) => Some(schedule),
        Err(error) => {
            ctx.warn("UnparseableSchedule", format!("unparseable schedule: {:?} : {error}", spec.schedule));
            None
        }
    }
}

/// The scheduled time of the last run, or the CronJob's creation before the first. `@every` intervals count from it.
fn last_run_or_creation(ctx: &SyncContext<'_>) -> Timestamp {
    let last_run = ctx.status.last_schedule_time.as_ref();
    let creation = ctx.cron_job.metadata.creation_timestamp.as_ref();

    last_run.or(creation).map_or(ctx.now.time, |time| time.0)
}

/// The time up to which `startingDeadlineSeconds` has expired.
fn starting_deadline(ctx: &SyncContext<'_>) -> Option<Timestamp> {
    let grace = SignedDuration::from_secs(ctx.spec.starting_deadline_seconds?);

    Some(ctx.now.time.checked_sub(grace).unwrap_or(Timestamp::MIN))
}

/// Whether the scheduled times in `(cutoff, now]` exceed the threshold. Counts no further, since there may be millions.
fn has_missed_too_many(schedule: &Schedule, last_run: Timestamp, cutoff: Timestamp, now: Timestamp) -> bool {
    let first = schedule.next(last_run, cutoff);
    let times = std::iter::successors(first, |previous| schedule.next(last_run, *previous));

    times.take_while(|time| *time <= now).nth(MISSED_TIMES_WARNING_THRESHOLD).is_some()
}

/// Requeues for the next scheduled time, or warns that there is none. `latest_run` includes a run that is due now.
fn requeue_for_next_time(ctx: &mut SyncContext<'_>, schedule: &Schedule, latest_run: Timestamp) {
    let now = ctx.now.time;
    let Some(next) = schedule.next(latest_run, now) else {
        let message = format!("invalid schedule: {} : it never occurs; check the day and the month", ctx.spec.schedule);
        return ctx.warn("InvalidSchedule", message);
    };

    let delay = Duration::try_from(next.duration_since(now)).unwrap_or_default();
    ctx.plan.requeue(delay.min(MAX_REQUEUE_DELAY));
}

fn annotation<'a>(ctx: &SyncContext<'a>, name: &str) -> Option<&'a str> {
    ctx.cron_job.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

/// The time zone and schedule, as stored in the annotation.
fn schedule_with_zone(ctx: &SyncContext<'_>) -> String {
    format!("{} {}", ctx.spec.time_zone.as_deref().unwrap_or("UTC"), ctx.spec.schedule)
}

/// When an earlier plan recorded a new schedule.
fn schedule_changed_at(ctx: &SyncContext<'_>) -> Option<Timestamp> {
    annotation(ctx, SCHEDULE_SINCE_ANNOTATION)?.parse().ok()
}

/// Whether the schedule or its time zone differs from the recorded one.
fn has_new_schedule(ctx: &SyncContext<'_>) -> bool {
    annotation(ctx, SCHEDULED_BY_ANNOTATION).is_some_and(|recorded| recorded != schedule_with_zone(ctx))
}

/// Records that the schedule applies from now on.
fn record_new_schedule(ctx: &mut SyncContext<'_>) {
    let annotations = json!({
        SCHEDULED_BY_ANNOTATION: schedule_with_zone(ctx),
        SCHEDULE_SINCE_ANNOTATION: format_seconds(ctx.now.time),
    });

    ctx.plan.push(Action::patch(&ctx.subject.object, json!({ "metadata": { "annotations": annotations } })));
}

/// Adds the schedule annotation to a status patch that sets `lastScheduleTime`, if it is missing.
pub(super) fn with_schedule_annotation(ctx: &SyncContext<'_>, mut patch: Value) -> Value {
    if patch.has("status.lastScheduleTime") && annotation(ctx, SCHEDULED_BY_ANNOTATION).is_none() {
        set(&mut patch, "metadata.annotations", json!({ SCHEDULED_BY_ANNOTATION: schedule_with_zone(ctx) }));
    }

    patch
}
