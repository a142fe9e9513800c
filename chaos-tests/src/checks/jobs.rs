//! Job pods are counted exactly, and no completion is lost.

use super::{Check, FaultWindows};
use crate::record::{JobResult, PodLogLine, RunRecord};
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) struct JobAccounting;

/// One line per pod instance that ran to completion, in order of time.
fn instances(lines: &[PodLogLine]) -> Vec<&PodLogLine> {
    let instances: BTreeMap<&str, &PodLogLine> = lines.iter().map(|line| (line.instance.as_str(), line)).collect();
    let mut instances: Vec<&PodLogLine> = instances.into_values().collect();
    instances.sort_by_key(|line| line.at);
    instances
}

/// The completions that were counted but never ran to the end.
fn missing(job: &JobResult) -> Vec<u32> {
    if job.indexed {
        return (0..job.completions).filter(|index| !job.ran.contains_key(index)).collect();
    }
    let ended: usize = job.ran.values().map(|lines| instances(lines).len()).sum();
    (u32::try_from(ended).unwrap_or(u32::MAX)..job.completions).collect()
}

fn status_violation(job: &JobResult) -> Option<String> {
    let all = if job.indexed { format!("0-{}", job.completions.saturating_sub(1)) } else { String::new() };
    let missing = missing(job);
    if !job.complete {
        Some(format!("is not complete: {} of {} succeeded", job.succeeded, job.completions))
    } else if job.succeeded != job.completions || job.indexes != all {
        Some(format!("reports {} of {} succeeded, indexes {:?}", job.succeeded, job.completions, job.indexes))
    } else if !missing.is_empty() {
        Some(format!("is complete, and the runs {missing:?} never ended"))
    } else {
        job.uncounted.then(|| "is complete, with runs that are not counted".to_owned())
    }
}

/// A lost pod may have finished this long before the loss was noticed.
const DETECTION_DELAY: Duration = Duration::from_secs(20);

/// Whether a fault may have disrupted pods on `node` between `from` and `to`.
fn is_excused(windows: &FaultWindows<'_>, node: &str, from: Duration, to: Duration) -> bool {
    let mut at = from.saturating_sub(DETECTION_DELAY);
    while at <= to {
        if windows.pod_disruption_on(node, at, |_| Duration::ZERO).is_some() {
            return true;
        }
        at += Duration::from_secs(1);
    }
    false
}

/// Describes a completion that ran more than once without a fault on the node of the earlier run.
fn duplicate_run(job: &JobResult, windows: &FaultWindows<'_>) -> Option<String> {
    let describe_all = |lines: &[&PodLogLine]| {
        let describe = |line: &&PodLogLine| format!("{} at {:.1} s", line.node, line.at.as_secs_f64());
        lines.iter().map(describe).collect::<Vec<_>>().join(", ")
    };

    job.ran.iter().find_map(|(index, lines)| {
        let instances = instances(lines);
        if !job.indexed {
            // Without indexes the surplus run is unknown, so a fault on any of the nodes excuses it.
            let first = instances.first()?.at;
            let last = instances.last()?.at;
            let excused = instances.iter().any(|line| is_excused(windows, &line.node, first, last));
            let has_surplus = instances.len() > job.completions as usize && !excused;
            return has_surplus.then(|| {
                format!("ran {} times, not {}: {}", instances.len(), job.completions, describe_all(&instances))
            });
        }

        let is_unexplained = |pair: &&[&PodLogLine]| match pair {
            [first, second] => !is_excused(windows, &first.node, first.at, second.at),
            _ => false,
        };
        let pair = instances.windows(2).find(is_unexplained)?;
        Some(format!("ran index {index} more than once: {}", describe_all(pair)))
    })
}

impl Check for JobAccounting {
    fn name(&self) -> &'static str {
        "Jobs count every run once, and lose or repeat none"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let windows = FaultWindows::new(record);
        let violation = |job| status_violation(job).or_else(|| duplicate_run(job, &windows));

        match record.jobs.iter().find_map(|job| Some((job, violation(job)?))) {
            Some((job, violation)) => Err(format!("{} {violation}", job.name)),
            None => {
                let runs: u32 = record.jobs.iter().map(|job| job.completions).sum();
                let all: usize =
                    record.jobs.iter().flat_map(|job| job.ran.values()).map(|lines| instances(lines).len()).sum();
                let repeated = all.saturating_sub(runs as usize);
                Ok(format!("{} jobs, {runs} runs, {repeated} of them repeated after a fault", record.jobs.len()))
            }
        }
    }
}
