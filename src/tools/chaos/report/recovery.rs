//! Recovery times, grouped by fault kind.

use crate::measure::times;
use crate::record::{FaultSpan, HOSTS_READY, RunRecord, Stream};
use std::collections::BTreeMap;
use std::time::Duration;

/// Marks measurements of faults that no other fault overlapped.
const ISOLATED_PREFIX: &str = "isolated ";

/// Requests have recovered if none failed for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(1);

/// The samples of one recovery measurement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovery {
    /// Names the start and end of the measured interval.
    pub name: String,
    /// Sorted ascending.
    pub times: Vec<Duration>,
}

impl Recovery {
    /// Nearest-rank percentile.
    pub fn percentile(&self, percent: usize) -> Duration {
        let rank = (self.times.len() * percent).div_ceil(100).max(1) - 1;
        self.times.get(rank).copied().unwrap_or_default()
    }
}

/// Time from `moment` until the first write started after it was acknowledged.
fn next_write(record: &RunRecord, moment: Duration) -> Option<Duration> {
    let good = record.requests.iter().filter(|r| r.stream == Stream::Write && r.error.is_none() && r.at >= moment);
    good.map(|request| request.end() - moment).min()
}

/// Sorts samples, and lists isolated faults first because the guarantees apply to them.
pub(super) fn sort_series(series: BTreeMap<String, Vec<Duration>>) -> Vec<Recovery> {
    let sorted = |(name, mut times): (String, Vec<Duration>)| {
        times.sort_unstable();
        Recovery { name, times }
    };
    let mut all: Vec<Recovery> = series.into_iter().map(sorted).collect();
    all.sort_by_key(|recovery| !recovery.name.starts_with(ISOLATED_PREFIX));
    all
}

/// Computes every measurement that has samples.
pub fn recoveries(record: &RunRecord) -> Vec<Recovery> {
    let mut series: BTreeMap<String, Vec<Duration>> = BTreeMap::new();
    let mut add = |name: String, time: Option<Duration>| {
        if let Some(time) = time {
            series.entry(name).or_default().push(time);
        }
    };

    let was_healed = |span: &&FaultSpan| span.healed.is_some() && span.skipped.is_none();
    for (number, span) in record.faults.iter().enumerate().filter(|(_, span)| was_healed(span)) {
        let node = span.impact.hosts.iter().find(|host| host.starts_with('n'));

        if span.hit_leader {
            let prefix = if times::is_isolated_leader_loss(record, span) { ISOLATED_PREFIX } else { "" };
            let failure = format!("{prefix}leader failure ({})", span.name());
            add(format!("{failure} to the next acknowledged write"), times::write_outage(record, span).time());
            add(
                format!("{failure} to a new pod created and bound"),
                times::time_to_schedule(record, number, span).time(),
            );

            if !prefix.is_empty() {
                let failed = times::vip_failover(record, span).time();
                add(format!("{failure} to the last failed request via virtual IP"), failed);
            }
        } else if span.impact.api && span.kind == "power-cut" {
            let healed = span.healed.and_then(|until| next_write(record, until));
            add("power restored to the next acknowledged write".to_owned(), healed);
        }

        if let (Some(node), "host-loss" | "unplug") = (node, span.kind.as_str()) {
            let prefix = if times::isolated_node_loss(record, span).is_some() { ISOLATED_PREFIX } else { "" };
            // Once the node is back, later changes of pods and later failures are no longer the recovery from its loss.
            let lost_for = span.healed.unwrap_or_default().saturating_sub(span.started);
            let replaced = times::pods_replaced(record, "web", node, span).time().filter(|time| *time <= lost_for);
            add(format!("{prefix}node loss to its web pods replaced and ready"), replaced);

            // If requests failed until the end, the time would only repeat how long the fault lasted.
            let failed = times::last_failure(record, span).time().filter(|time| *time + QUIET_PERIOD <= lost_for);
            add(format!("{prefix}node loss to the last failed request through another node"), failed);
        }

        let time_to_ready = span.healed.and_then(|until| Some(span.ready?.saturating_sub(until)));
        if !span.impact.hosts.is_empty() {
            let role = if span.impact.hosts.iter().all(|host| host.starts_with('m')) { "master" } else { "host" };
            add(format!("fault healed to {role} ready"), time_to_ready);
        }
    }

    for check in &record.recovery_checks {
        let name =
            if check.name == HOSTS_READY { "last fault healed to all hosts ready" } else { "time to full recovery" };
        add(name.to_owned(), check.after);
    }

    sort_series(series)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{FaultImpact, Request, RequestError};

    /// For a node that is lost from 10 s to 30 s, and a probe that fails in these seconds.
    fn time_to_last_failure(failing: std::ops::Range<u64>) -> Option<Duration> {
        let request = |second: u64| Request {
            stream: Stream::Probe,
            through: "web".to_owned(),
            keep_alive_client: None,
            at: Duration::from_secs(second),
            duration: Duration::ZERO,
            error: failing.contains(&second).then(|| RequestError::from_message("refused")),
        };
        let loss = FaultSpan {
            kind: "host-loss".to_owned(),
            started: Duration::from_secs(10),
            healed: Some(Duration::from_millis(30_500)),
            impact: FaultImpact::from_hosts(&["n1"]),
            ..FaultSpan::default()
        };
        let record = RunRecord { requests: (0..60).map(request).collect(), faults: vec![loss], ..RunRecord::default() };

        let recovery = recoveries(&record).into_iter().find(|recovery| recovery.name.contains("last failed request"));
        recovery.map(|recovery| recovery.percentile(100))
    }

    #[test]
    fn a_node_loss_has_no_recovery_time_if_requests_fail_until_it_ends() {
        assert_eq!(time_to_last_failure(10..17), Some(Duration::from_secs(6)));
        assert_eq!(time_to_last_failure(10..40), None);
    }
}
