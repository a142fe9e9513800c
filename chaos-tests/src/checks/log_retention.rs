//! `raftsman logs` finds each line that a container printed exactly once, also after its pod was deleted and while its
//! node is lost. If the run has a sink, the line is in OpenSearch at least once.

use super::fault_windows::breaks_disk;
use super::{Check, NOT_EXERCISED};
use crate::record::{FaultSpan, LogSearch, PodLogLine, RunRecord};
use std::time::Duration;

/// A line is copied to another host within this time.
const COPY_DELAY: Duration = Duration::from_secs(2);
/// Logs are not synced. The kernel writes them back within this time.
const WRITEBACK_DELAY: Duration = Duration::from_secs(60);
/// Time after another fault in which a node catches up with copying.
const CATCH_UP_PERIOD: Duration = Duration::from_secs(10);

pub(super) struct LogRetention;

fn injected(record: &RunRecord) -> impl Iterator<Item = &FaultSpan> {
    record.faults.iter().filter(|span| span.skipped.is_none())
}

/// Whether a master may have lost its copy of the line.
fn may_lose_copy(record: &RunRecord, line: &PodLogLine) -> bool {
    injected(record).filter(|span| line.at <= span.recovered_at()).any(|span| {
        // A master that joined may have received copies before it was removed.
        ["replace-master", "add-master"].contains(&span.kind.as_str())
            || span.targets.iter().any(|host| host.starts_with('m') && breaks_disk(span, host))
    })
}

/// Whether a fault on the line's node may have destroyed it.
fn may_lose_line(record: &RunRecord, line: &PodLogLine) -> bool {
    let mut faults =
        injected(record).filter(|span| span.targets.contains(&line.node) && line.at <= span.recovered_at());
    faults.any(|span| {
        if breaks_disk(span, &line.node) {
            return span.started <= line.at + WRITEBACK_DELAY || may_lose_copy(record, line);
        }
        // A killed supervisor loses what is in its container's pipe.
        let kills_supervisor = ["host-loss", "kill-supervisor", "terminate-supervisor"].contains(&span.kind.as_str());
        let was_stalled =
            || injected(record).any(|other| stalls_supervisor(other, line) && span.started <= other.recovered_at());
        kills_supervisor && (span.started <= line.at + COPY_DELAY || was_stalled())
    })
}

/// Whether the fault kept the line in its container's pipe.
fn stalls_supervisor(span: &FaultSpan, line: &PodLogLine) -> bool {
    ["pause-supervisor", "starve-host"].contains(&span.kind.as_str())
        && span.targets.contains(&line.node)
        && span.started <= line.at + COPY_DELAY
        && line.at <= span.recovered_at()
}

/// Whether no other fault could delay the lost node's copies or disturb the search.
fn is_isolated(record: &RunRecord, loss: &FaultSpan, search: &LogSearch) -> bool {
    let overlaps = |other: &FaultSpan| {
        other.started <= search.ended && loss.started <= other.recovered_at().saturating_add(CATCH_UP_PERIOD)
    };
    loss.error.is_none() && injected(record).all(|other| std::ptr::eq(other, loss) || !overlaps(other))
}

/// Requires the lines in the search's output. Returns how many were checked.
fn require<'a>(search: &LogSearch, lines: impl Iterator<Item = &'a PodLogLine>) -> Result<usize, String> {
    let mut checked = 0;
    for line in lines {
        // The number is missing if the writer was killed in mid-line.
        let Ok(number) = line.message.trim().parse::<u64>() else { continue };
        if !search.found.contains_key(&(line.instance.clone(), number)) {
            return Err(format!(
                "line {number} of container {} on {}, printed at {:.1} s, is missing from the search at {:.1} s{}",
                line.instance,
                line.node,
                line.at.as_secs_f64(),
                search.at.as_secs_f64(),
                search.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default()
            ));
        }
        checked += 1;
    }
    Ok(checked)
}

impl Check for LogRetention {
    fn name(&self) -> &'static str {
        "raftsman logs finds every line once, also of deleted pods and lost nodes"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        if record.log_searches.is_empty() {
            return Ok(format!("{NOT_EXERCISED}: no search was recorded"));
        }
        let (mut at_end, mut during_losses, mut losses) = (0, 0, 0);
        for search in &record.log_searches {
            if let Some(((instance, number), count)) = search.found.iter().find(|(_, count)| **count > 1) {
                let at = search.at.as_secs_f64();
                return Err(format!(
                    "the search at {at:.1} s found line {number} of container {instance} {count} times"
                ));
            }
            let lines = record.numbered_lines.iter().filter(|line| !may_lose_line(record, line));
            match search.fault.and_then(|index| record.faults.get(index)) {
                None => at_end += require(search, lines.filter(|line| line.at + COPY_DELAY <= search.at))?,
                Some(loss) if is_isolated(record, loss, search) => {
                    let is_copied = |line: &&PodLogLine| {
                        loss.targets.contains(&line.node)
                            && line.at + COPY_DELAY <= loss.started
                            && !may_lose_copy(record, line)
                    };
                    during_losses += require(search, lines.filter(is_copied))?;
                    losses += 1;
                }
                Some(_) => {}
            }
        }
        if at_end == 0 {
            return Ok(format!("{NOT_EXERCISED}: no line was printed outside the faults that may destroy lines"));
        }
        let mut evidence =
            format!("{at_end} lines at the end; {during_losses} lines of lost nodes during {losses} isolated losses");
        if let Some(shipped) = &record.shipped_lines {
            let lines = record.numbered_lines.iter().filter(|line| line.at + COPY_DELAY <= shipped.at);
            let count = require(shipped, lines.filter(|line| !may_lose_line(record, line)))
                .map_err(|error| format!("in OpenSearch, {error}"))?;
            evidence.push_str(&format!("; {count} lines in OpenSearch"));
        }
        Ok(evidence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::RangeInclusive;

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn fault(kind: &str, host: &str, started: u64, healed: u64) -> FaultSpan {
        let (kind, targets) = (kind.to_owned(), [host.to_owned()].into());
        FaultSpan { kind, targets, started: s(started), healed: Some(s(healed)), ..FaultSpan::default() }
    }

    fn search(at: u64, fault: Option<usize>, numbers: RangeInclusive<u64>) -> LogSearch {
        let found = numbers.map(|number| (("a".to_owned(), number), 1)).collect();
        LogSearch { at: s(at), ended: s(at + 1), fault, found, error: None }
    }

    /// A container on n1 prints line N at second N, until the node is lost at second 100.
    fn node_loss(during: RangeInclusive<u64>, at_end: RangeInclusive<u64>) -> RunRecord {
        let line = |number: u64| PodLogLine {
            at: s(number),
            node: "n1".to_owned(),
            instance: "a".to_owned(),
            message: number.to_string(),
        };
        RunRecord {
            numbered_lines: (1..=100).map(line).collect(),
            faults: vec![fault("host-loss", "n1", 100, 120)],
            log_searches: vec![search(101, Some(0), during), search(150, None, at_end)],
            ..RunRecord::default()
        }
    }

    fn fails_with(record: &RunRecord, expected: &str) -> bool {
        LogRetention.check(record).is_err_and(|error| error.contains(expected))
    }

    #[test]
    fn only_the_last_two_seconds_of_a_lost_node_may_be_missing() {
        let evidence = "97 lines at the end; 97 lines of lost nodes during 1 isolated losses";
        assert_eq!(LogRetention.check(&node_loss(1..=97, 1..=97)), Ok(evidence.to_owned()));
        assert!(fails_with(&node_loss(1..=96, 1..=100), "line 97 of container a on n1"));
        assert!(fails_with(&node_loss(1..=100, 2..=100), "search at 150.0 s"));
    }

    #[test]
    fn a_duplicate_is_never_excused() {
        let mut record = node_loss(1..=100, 1..=100);
        record.faults.push(fault("kill", "m1", 99, 110));
        record.log_searches[0].found.insert(("a".to_owned(), 100), 2);
        assert!(fails_with(&record, "line 100 of container a 2 times"));
    }

    #[test]
    fn opensearch_may_repeat_a_line_but_not_lack_one() {
        let mut shipped = search(150, None, 1..=97);
        shipped.found.insert(("a".to_owned(), 5), 2);
        let mut record = RunRecord { shipped_lines: Some(shipped), ..node_loss(1..=100, 1..=100) };
        assert!(LogRetention.check(&record).is_ok_and(|evidence| evidence.ends_with("97 lines in OpenSearch")));
        record.shipped_lines = Some(search(150, None, 1..=96));
        assert!(fails_with(&record, "in OpenSearch, line 97 "));
    }

    #[test]
    fn an_agent_kill_delays_copies_but_loses_no_line() {
        let with_agent_kill = |mut record: RunRecord| {
            record.faults.push(fault("kill", "n1", 90, 95));
            record
        };
        assert!(LogRetention.check(&with_agent_kill(node_loss(1..=89, 1..=100))).is_ok());
        assert!(fails_with(&with_agent_kill(node_loss(1..=89, 1..=89)), "line 90 "));
    }

    #[test]
    fn a_replaced_master_excuses_only_the_copies_that_it_may_have_held() {
        let with_replacement = |mut record: RunRecord| {
            record.faults.push(fault("replace-master", "m2", 40, 50));
            record
        };
        assert!(LogRetention.check(&with_replacement(node_loss(51..=100, 1..=100))).is_ok());
        assert!(fails_with(&with_replacement(node_loss(52..=100, 1..=100)), "line 51 "));
        assert!(fails_with(&with_replacement(node_loss(51..=100, 51..=100)), "line 1 "));
    }
}
