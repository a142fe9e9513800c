//! Determines which scheduled time is due.

use super::{MAX_REQUEUE_DELAY, SCHEDULED_TIMESTAMP_ANNOTATION, SyncContext};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use raftsman_api::cron::{self, Schedule};
use raftsman_apimachinery::value::{At, set};
use serde_json::{Value, json};
use std::time::Duration;

/// The schedule that the last run used. The next annotation records when the schedule was last changed.
const SCHEDULED_BY_ANNOTATION: &str = "raftsman.io/scheduled-by";
const SCHEDULE_SINCE_ANNOTATION: &str = "raftsman.io/schedule-since";
/// More missed start times than this cause a warning Event.
const MISSED_TIMES_WARNING_THRESHOLD: usize = 100;

pub(super) struct Due {
    pub schedule: Schedule,
    /// The most recent scheduled time that has not had a run.
    pub time: Option<Timestamp>,
}

/// The time zone and schedule, as stored in the annotation.
fn schedule_with_zone(ctx: &SyncContext<'_>) -> String {
    format!("{} {}", ctx.spec.time_zone.as_deref().unwrap_or("UTC"), ctx.spec.schedule)
}

fn annotation<'a>(ctx: &SyncContext<'a>, name: &str) -> Option<&'a str> {
    ctx.cron_job.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

/// Evaluates the schedule and requeues for its next time. `None` if the schedule or time zone is invalid.
pub(super) fn due(ctx: &mut SyncContext<'_>) -> Option<Due> {
    let zone = match ctx.spec.time_zone.as_deref() {
        None => Some(TimeZone::UTC),
        Some(name) => cron::zone(name),
    };
    let Some(zone) = zone else {
        let name = ctx.spec.time_zone.as_deref().unwrap_or("");
        let event = format!("invalid timeZone: {name:?}: unknown time zone {name}");
        let event = ctx.subject.warning_event("UnknownTimeZone", event);
        ctx.plan.push(event);
        return None;
    };

    let schedule = match Schedule::parse(&ctx.spec.schedule, zone) {
        Ok(schedule) => schedule,
        Err(error) => {
            let event = format!("unparseable schedule: {:?} : {error}", ctx.spec.schedule);
            let event = ctx.subject.warning_event("UnparseableSchedule", event);
            ctx.plan.push(event);
            return None;
        }
    };

    let now = ctx.now.time;
    let created = ctx.cron_job.metadata.creation_timestamp.as_ref().map_or(now, |created| created.0);
    let since = ctx.status.last_schedule_time.as_ref().map_or(created, |last| last.0);
    let mut earliest =
        since.max(annotation(ctx, SCHEDULE_SINCE_ANNOTATION).and_then(|since| since.parse().ok()).unwrap_or(since));
    if annotation(ctx, SCHEDULED_BY_ANNOTATION).is_some_and(|recorded| recorded != schedule_with_zone(ctx)) {
        // A changed schedule does not apply to times before the change.
        let patch = json!({ "metadata": { "annotations": { SCHEDULED_BY_ANNOTATION: schedule_with_zone(ctx), SCHEDULE_SINCE_ANNOTATION: raftsman_apimachinery::time::format_seconds(now) } } });
        ctx.plan.push(raftsman_controller::Action::patch(&ctx.subject.object, patch));
        earliest = now;
    }

    if let Some(seconds) = ctx.spec.starting_deadline_seconds {
        let cutoff = now.checked_sub(SignedDuration::from_secs(seconds)).unwrap_or(Timestamp::MIN);
        earliest = earliest.max(cutoff);
    }

    let time = schedule.last(since, now).filter(|time| *time > earliest);
    if time.is_some() {
        let times = std::iter::successors(schedule.next(since, earliest), |last| schedule.next(since, *last));
        if times.take_while(|time| *time <= now).take(MISSED_TIMES_WARNING_THRESHOLD + 1).count()
            > MISSED_TIMES_WARNING_THRESHOLD
        {
            let event =
                "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
            let event = ctx.subject.warning_event("TooManyMissedTimes", event.to_owned());
            ctx.plan.push(event);
        }
    }

    if let Some(next) = schedule.next(time.unwrap_or(since), now) {
        let wait = Duration::try_from(next.duration_since(now)).unwrap_or_default();
        ctx.plan.requeue(wait.min(MAX_REQUEUE_DELAY));
    } else {
        let message = format!("invalid schedule: {} : it never occurs; check the day and the month", ctx.spec.schedule);
        let event = ctx.subject.warning_event("InvalidSchedule", message);
        ctx.plan.push(event);
    }

    Some(Due { schedule, time })
}

/// Adds the schedule annotation to a status patch that sets `lastScheduleTime`, if it is missing.
pub(super) fn with_schedule_annotation(ctx: &SyncContext<'_>, mut patch: Value) -> Value {
    if patch.has("status.lastScheduleTime") && annotation(ctx, SCHEDULED_BY_ANNOTATION).is_none() {
        set(&mut patch, "metadata.annotations", json!({ SCHEDULED_BY_ANNOTATION: schedule_with_zone(ctx) }));
    }
    patch
}

/// The Job's scheduled-timestamp annotation, in the schedule's time zone.
pub(super) fn scheduled_annotation(due: &Due, time: Timestamp) -> (String, String) {
    let local = time.to_zoned(due.schedule.zone().clone());
    let offset = local.offset();
    let text = local.strftime("%Y-%m-%dT%H:%M:%S").to_string();
    let zone = if offset.is_zero() { "Z".to_owned() } else { local.strftime("%:z").to_string() };
    (SCHEDULED_TIMESTAMP_ANNOTATION.to_owned(), format!("{text}{zone}"))
}
