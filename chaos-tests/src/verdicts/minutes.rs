//! A CronJob misses no time. Only the latest of several is made up for, so one may be lost to masters that could not act for most
//! of its minute, or to a clock that jumped.

use super::{Excuses, Verdict};
use crate::record::{Minute, Record, Span};
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

/// See the module.
pub(super) struct Minutes;

/// By how much a fault has set a clock ahead: its words say `+SECONDS`.
fn ahead(span: &Span) -> Duration {
    Duration::from_secs(span.what.split(' ').find_map(|word| word.strip_prefix('+')?.parse().ok()).unwrap_or(0))
}

fn is_excused(minute: &Minute, record: &Record, excuses: &Excuses<'_>) -> bool {
    // A clock that ran ahead has made the Jobs of minutes that are still to come, or passed them over.
    let jumped = |span: &Span| {
        let during = span.begun <= minute.at + MINUTE && minute.at <= span.over().saturating_add(ahead(span));
        span.kind == "clock-jump" && span.skipped.is_none() && during
    };
    let mut moments = (1..6).map(|sixth| minute.at + MINUTE * sixth / 6);
    record.spans.iter().any(|span| jumped(span) && excuses.led(span))
        || moments.all(|at| excuses.without_majority(at, at).is_some())
}

impl Verdict for Minutes {
    fn name(&self) -> &'static str {
        "a cron job misses no time"
    }

    fn check(&self, record: &Record) -> Result<String, String> {
        let excuses = Excuses::of(record);
        let missed: Vec<&Minute> = record.minutes.iter().filter(|minute| !minute.has_job).collect();
        match missed.iter().find(|minute| !is_excused(minute, record, &excuses)) {
            Some(minute) => Err(format!("the minute that began at {:.1} s has no Job", minute.at.as_secs_f64())),
            None => Ok(format!("{} minutes, {} of them excused", record.minutes.len(), missed.len())),
        }
    }
}
