//! Bounds the gaps without any successful request. Single requests may be arbitrarily slow on a loaded machine, but
//! gaps may not.

use super::times::{Gap, unexcused_gap};
use super::{Check, FaultWindows, NOT_EXERCISED};
use crate::record::{Request, RequestError, RunRecord, Stream};
use std::collections::BTreeMap;
use std::time::Duration;

/// The longest gap through one host that needs no fault to explain it.
const MAX_GAP: Duration = Duration::from_secs(6);
/// The longest gap without a write while the leader is up but slow.
const MAX_SLOW_LEADER_GAP: Duration = Duration::from_secs(15);

/// Requests keep succeeding through every host.
pub(super) struct HostAvailability;
/// Writes keep succeeding under a slow leader.
pub(super) struct SlowLeader;

type Successes<'a> = BTreeMap<(Stream, &'a str), Vec<(Duration, Duration)>>;

fn successes(record: &RunRecord) -> Successes<'_> {
    let mut all = Successes::new();
    for request in record.requests.iter().filter(|r| r.error.is_none() && r.stream.is_continuous()) {
        all.entry((request.stream, &request.through)).or_default().push((request.at, request.end()));
    }
    all.values_mut().for_each(|list| list.sort_by_key(|(_, ended)| *ended));
    all
}

impl Check for HostAvailability {
    fn name(&self) -> &'static str {
        "no host is unresponsive unless a fault explains it"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let windows = FaultWindows::new(record);
        let Some(end) = record.healed else { return Err("the faults were never healed".to_owned()) };

        let mut worst = Duration::ZERO;
        for ((stream, through), succeeded) in successes(record) {
            let is_own_failure = |r: &&Request| r.stream == stream && r.through == through && r.error.is_some();
            let failed = record.requests.iter().filter(is_own_failure).filter(|r| windows.excusing_fault(r).is_some());
            // A client blocked in an excused request sends nothing else meanwhile.
            let waits: Vec<(Duration, Duration)> = failed.map(|r| (r.at, r.end())).collect();
            let excused = |windows: &FaultWindows<'_>, at| {
                if waits.iter().any(|(from, to)| (*from..=*to).contains(&at)) {
                    return true;
                }

                let through = through.to_owned();
                let duration = Duration::ZERO;
                let error = Some(RequestError::default());
                let request = Request { stream, through, keep_alive_client: None, at, duration, error };
                windows.excusing_fault(&request).is_some()
            };

            let Gap { start: from, length: gap } = unexcused_gap(&windows, &succeeded, excused, end);
            if gap > MAX_GAP + record.slack {
                let name = stream.name();
                let from = from.as_secs_f64();
                let gap = gap.as_secs_f64();
                return Err(format!("{name} through {through}: no success for {gap:.1} s from {from:.1} s on"));
            }

            worst = worst.max(gap);
        }

        Ok(format!("the longest gap {:.2} s", worst.as_secs_f64()))
    }
}

impl Check for SlowLeader {
    fn name(&self) -> &'static str {
        "a slow leader does not stop writes"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let windows = FaultWindows::new(record);
        let slow = record
            .faults
            .iter()
            .filter(|s| s.skipped.is_none() && s.impact.slow && s.impact.api && windows.hit_leader(s));

        let mut count = 0;
        let mut worst = Duration::ZERO;
        for span in slow {
            let within = |at: Duration| span.started <= at && at <= span.healed.unwrap_or(Duration::MAX);
            let writes = record.requests.iter().filter(|r| r.stream == Stream::Write && r.error.is_none());
            let mut succeeded: Vec<_> = writes.map(|r| (r.at, r.end())).filter(|(_, ended)| within(*ended)).collect();
            succeeded.push((span.started, span.started));
            succeeded.sort_by_key(|(_, ended)| *ended);

            let end = span.healed.or(record.healed).unwrap_or(span.injected);
            let excused = |windows: &FaultWindows<'_>, at| windows.quorum_loss(at, at).is_some();
            let Gap { start: from, length: gap } = unexcused_gap(&windows, &succeeded, excused, end);
            if gap > MAX_SLOW_LEADER_GAP {
                let from = from.as_secs_f64();
                let gap = gap.as_secs_f64();
                return Err(format!("{}: no write for {gap:.1} s from {from:.1} s on", span.description));
            }

            count += 1;
            worst = worst.max(gap);
        }

        if count == 0 {
            return Ok(NOT_EXERCISED.to_owned());
        }
        Ok(format!("{count} times, the longest time without a write {:.2} s", worst.as_secs_f64()))
    }
}
