//! A CronJob misses no schedule. Only the latest missed schedule is caught up, so one may be lost if the masters had no
//! quorum for most of its minute, or if a clock jumped.

use super::{Check, FaultWindows, NOT_EXERCISED};
use crate::record::{CronTick, FaultSpan, RunRecord};
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

pub(super) struct CronSchedule;

/// How far a fault moved a clock forward, parsed from `+SECONDS` in its description.
fn clock_offset(span: &FaultSpan) -> Duration {
    Duration::from_secs(span.description.split(' ').find_map(|word| word.strip_prefix('+')?.parse().ok()).unwrap_or(0))
}

fn is_excused(minute: &CronTick, record: &RunRecord, windows: &FaultWindows<'_>) -> bool {
    // A clock that ran ahead has already created, or skipped, the Jobs of future minutes.
    let jumped = |span: &FaultSpan| {
        let during =
            span.started <= minute.at + MINUTE && minute.at <= span.recovered_at().saturating_add(clock_offset(span));
        span.kind == "clock-jump" && span.skipped.is_none() && during
    };
    let mut samples = (1..6).map(|sixth| minute.at + MINUTE * sixth / 6);
    record.faults.iter().any(|span| jumped(span) && windows.hit_leader(span))
        || samples.all(|at| windows.quorum_loss(at, at).is_some())
}

impl Check for CronSchedule {
    fn name(&self) -> &'static str {
        "a CronJob misses no schedule"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let windows = FaultWindows::new(record);
        let missed: Vec<&CronTick> = record.cron_ticks.iter().filter(|minute| !minute.has_job).collect();
        match missed.iter().find(|minute| !is_excused(minute, record, &windows)) {
            Some(minute) => Err(format!("the minute that began at {:.1} s has no Job", minute.at.as_secs_f64())),
            None if missed.len() == record.cron_ticks.len() => {
                Ok(format!("{NOT_EXERCISED}: {} minutes, all of them excused", missed.len()))
            }
            None => Ok(format!("{} minutes, {} of them excused", record.cron_ticks.len(), missed.len())),
        }
    }
}
