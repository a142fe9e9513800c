//! The report's data model: a run aggregated by second.

use super::outages::Outage;
use super::recovery::{Recovery, recoveries};
use crate::measure::{CheckResult, FaultWindows, LeaderTerm, leader_terms};
use crate::record::{RunRecord, Stream};
use crate::schedule::Schedule;
use std::collections::BTreeMap;
use std::time::Duration;

/// The requests of one stream in a whole run.
#[derive(Debug, Clone, Copy)]
pub struct RequestCounts {
    pub all: usize,
    /// Failures excused by a fault.
    pub excused: usize,
    /// Unexcused failures.
    pub failed: usize,
}

/// Results of the requests that started in one second.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SecondStats {
    pub succeeded: usize,
    /// Failures excused by a fault.
    pub excused: usize,
    /// Unexcused failures.
    pub failed: usize,
    /// Latencies of the successful requests, sorted.
    pub latencies: Vec<Duration>,
}

impl SecondStats {
    pub fn total(&self) -> usize {
        self.succeeded + self.excused + self.failed
    }

    /// Nearest-rank latency percentile.
    pub fn percentile(&self, percent: usize) -> Option<Duration> {
        self.latencies.get(((self.latencies.len() * percent).div_ceil(100)).max(1) - 1).copied()
    }
}

/// Everything that a report shows.
pub struct ReportModel<'a> {
    pub record: &'a RunRecord,
    pub schedule: &'a Schedule,
    pub checks: &'a [CheckResult],
    /// Empty unless the run tested a user's application.
    pub outages: &'a [Outage],
    /// When each write was acknowledged that the application then lost.
    pub lost_writes: Vec<Duration>,
    /// The command that repeats the run.
    pub rerun_command: String,
    /// Duration of the run.
    pub end: Duration,
    pub seconds: BTreeMap<Stream, Vec<SecondStats>>,
    pub leader_terms: Vec<LeaderTerm>,
    pub recoveries: Vec<Recovery>,
    /// The longest time without a successful response, by stream and host.
    pub gaps: BTreeMap<(Stream, String), Duration>,
}

impl<'a> ReportModel<'a> {
    pub fn new(
        record: &'a RunRecord,
        schedule: &'a Schedule,
        checks: &'a [CheckResult],
        rerun_command: String,
    ) -> Self {
        let last_request = record.requests.iter().map(crate::record::Request::end).max().unwrap_or_default();
        let service = record.recovery_checks.iter().filter_map(|item| item.after).max().unwrap_or_default();
        let end = last_request.max(record.healed.unwrap_or_default() + service);

        Self {
            record,
            schedule,
            checks,
            outages: &[],
            lost_writes: Vec::new(),
            rerun_command,
            end,
            seconds: seconds(record, end),
            leader_terms: leader_terms(record, end),
            recoveries: recoveries(record),
            gaps: gaps(record),
        }
    }

    /// Whether all invariants hold.
    pub fn passed(&self) -> bool {
        self.checks.iter().all(|item| item.outcome.is_ok())
    }

    /// The streams that have any requests.
    pub fn streams(&self) -> impl Iterator<Item = Stream> + '_ {
        let any = |stream: &Stream| self.counts(*stream).all > 0;
        Stream::ALL.into_iter().chain([Stream::Probe]).filter(any)
    }

    pub fn counts(&self, stream: Stream) -> RequestCounts {
        let seconds = || self.seconds.get(&stream).into_iter().flatten();

        RequestCounts {
            all: seconds().map(SecondStats::total).sum(),
            excused: seconds().map(|second| second.excused).sum(),
            failed: seconds().map(|second| second.failed).sum(),
        }
    }
}

fn seconds(record: &RunRecord, end: Duration) -> BTreeMap<Stream, Vec<SecondStats>> {
    let windows = FaultWindows::new(record);
    let length = end.as_secs() as usize + 1;
    let mut all: BTreeMap<Stream, Vec<SecondStats>> = Stream::ALL
        .into_iter()
        .chain([Stream::Probe])
        .map(|item| (item, vec![SecondStats::default(); length]))
        .collect();

    for request in &record.requests {
        let second = all.get_mut(&request.stream).and_then(|list| list.get_mut(request.at.as_secs() as usize));
        let Some(second) = second else { continue };
        if request.error.is_none() {
            second.succeeded += 1;
            second.latencies.push(request.duration);
        } else if windows.excusing_fault(request).is_some() {
            second.excused += 1;
        } else {
            second.failed += 1;
        }
    }

    all.values_mut().flatten().for_each(|second| second.latencies.sort_unstable());
    all
}

fn gaps(record: &RunRecord) -> BTreeMap<(Stream, String), Duration> {
    let mut succeeded: BTreeMap<(Stream, String), Vec<(Duration, Duration)>> = BTreeMap::new();
    for request in record.requests.iter().filter(|request| request.error.is_none()) {
        succeeded.entry((request.stream, request.through.clone())).or_default().push((request.at, request.end()));
    }

    // An outage of an application may last until the end of the run.
    for ((_, probe), times) in succeeded.iter_mut().filter(|((stream, _), _)| *stream == Stream::Probe) {
        let requests = record.requests.iter().filter(|request| request.through == *probe);
        times.extend(requests.map(|request| (request.at, request.end())).max());
    }

    let gap = |mut all: Vec<(Duration, Duration)>| {
        all.sort_unstable();
        let mut last = all.first().map_or(Duration::ZERO, |first| first.0);
        let mut longest = Duration::ZERO;
        for (_, ended) in all {
            longest = longest.max(ended.saturating_sub(last));
            last = last.max(ended);
        }
        longest
    };
    succeeded.into_iter().map(|(key, all)| (key, gap(all))).collect()
}
