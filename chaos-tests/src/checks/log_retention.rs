//! `raftsman logs` finds each line that a container printed exactly once, also after its pod was deleted and while its
//! node is lost. If the run has a sink, the line is in OpenSearch at least once.

use super::fault_windows::breaks_disk;
use super::{Check, NOT_EXERCISED};
use crate::record::{FaultSpan, LogSearch, PodLogLine, Request, RunRecord, Stream};
use std::time::Duration;

/// A line is copied to another host within this time.
const COPY_DELAY: Duration = Duration::from_secs(2);
/// The same after another fault, or on an overloaded machine.
const SLOW_COPY_DELAY: Duration = Duration::from_secs(10);
/// The machine counts as overloaded while a read or write takes longer.
const OVERLOAD_LATENCY: Duration = Duration::from_millis(400);
/// In a long run, the hosts' size limit may remove older lines.
const RETENTION_PERIOD: Duration = Duration::from_secs(15 * 60);

pub(super) struct LogRetention;

fn injected(record: &RunRecord) -> impl Iterator<Item = &FaultSpan> {
    record.faults.iter().filter(|span| span.skipped.is_none())
}

/// Whether no fault hit the host in the [`SLOW_COPY_DELAY`] before `end`.
fn is_undisturbed(record: &RunRecord, host: &str, end: Duration) -> bool {
    let start = end.saturating_sub(SLOW_COPY_DELAY);
    !injected(record).any(|span| span.targets.contains(host) && span.started < end && start < span.recovered_at())
}

/// How many masters no fault hit in the [`SLOW_COPY_DELAY`] before `end`.
fn undisturbed_masters(record: &RunRecord, end: Duration) -> usize {
    (1..=record.masters).filter(|number| is_undisturbed(record, &format!("m{number}"), end)).count()
}

/// Whether the masters responded quickly in the [`COPY_DELAY`] before `end`.
fn is_responsive(record: &RunRecord, end: Duration) -> bool {
    let is_recent = |request: &&Request| {
        matches!(request.stream, Stream::Read | Stream::Write) && request.at < end && end <= request.end() + COPY_DELAY
    };
    let slowest = record.requests.iter().filter(is_recent).map(|request| request.duration).max();
    slowest.is_some_and(|duration| duration <= OVERLOAD_LATENCY)
}

/// Whether nothing but raftsman could delay the node's copies before `end`.
fn is_calm(record: &RunRecord, node: &str, end: Duration) -> bool {
    is_undisturbed(record, node, end)
        && undisturbed_masters(record, end) == record.masters
        && is_responsive(record, end)
}

/// At `time`, the node must have copied the lines that it printed before the returned time.
fn copied_until(record: &RunRecord, node: &str, time: Duration) -> Duration {
    if is_calm(record, node, time) {
        return time.saturating_sub(COPY_DELAY);
    }
    // A period without faults ends where a fault starts.
    let ends = injected(record).map(|span| span.started).filter(|end| *end <= time);
    let could_copy = |end: &Duration| is_undisturbed(record, node, *end) && undisturbed_masters(record, *end) > 0;
    ends.filter(could_copy).max().unwrap_or_default().saturating_sub(SLOW_COPY_DELAY)
}

/// Masters may have lost their copies of the lines that were printed until the returned time.
fn copies_lost_until(record: &RunRecord, time: Duration) -> Option<Duration> {
    let lost_until = |span: &FaultSpan| match span.kind.as_str() {
        // A master that joined may have received copies before it was removed.
        "replace-master" | "add-master" => Some(span.recovered_at()),
        _ if !span.targets.iter().any(|host| host.starts_with('m') && breaks_disk(span, host)) => None,
        // A master without power acknowledges no copy.
        "power-cut" => Some(span.injected),
        _ => Some(span.recovered_at()),
    };
    injected(record).filter(|span| span.started <= time).filter_map(lost_until).max()
}

/// A period in which the lines that a node printed may have been destroyed.
struct Loss<'a> {
    node: &'a str,
    from: Duration,
    until: Duration,
}

/// Where lines are looked for.
#[derive(Clone, Copy)]
enum Destination {
    /// In the cluster, where a node's broken disk loses only what no master holds.
    Retained,
    /// In a sink, which does not get the masters' copies.
    Shipped,
}

/// The log intervals that the faults may have destroyed.
fn losses(record: &RunRecord, destination: Destination) -> Vec<Loss<'_>> {
    let mut losses = Vec::new();
    for span in injected(record) {
        for node in span.targets.iter().filter(|host| host.starts_with('n')) {
            let mut add = |from, until| losses.push(Loss { node, from, until });
            let kills_supervisor =
                ["host-loss", "kill-supervisor", "terminate-supervisor"].contains(&span.kind.as_str());

            if breaks_disk(span, node) {
                let copied = match destination {
                    Destination::Retained => copied_until(record, node, span.started),
                    Destination::Shipped => Duration::ZERO,
                };
                add(copied, span.recovered_at());
                if let Some(until) = copies_lost_until(record, Duration::MAX) {
                    add(Duration::ZERO, until.min(span.recovered_at()));
                }
            } else if kills_supervisor {
                add(written_until(record, node, span.started), span.recovered_at());
            }
        }
    }

    losses
}

/// At `time`, the node's supervisors must have taken the lines before the returned time from their containers' pipes.
fn written_until(record: &RunRecord, node: &str, time: Duration) -> Duration {
    let stalls = injected(record).filter(|span| {
        ["pause-supervisor", "starve-host"].contains(&span.kind.as_str())
            && span.targets.contains(node)
            && span.started <= time
            && time <= span.recovered_at().saturating_add(SLOW_COPY_DELAY)
    });
    let delay = if is_calm(record, node, time) { COPY_DELAY } else { SLOW_COPY_DELAY };
    stalls.map(|span| span.started).min().unwrap_or(time).saturating_sub(delay)
}

/// Requires the lines that `is_due` selects and no loss excuses. Returns how many were checked.
fn require(
    record: &RunRecord,
    search: &LogSearch,
    losses: &[Loss<'_>],
    is_due: impl Fn(&PodLogLine) -> bool,
) -> Result<usize, String> {
    let at = search.at.as_secs_f64();
    if let Some(error) = &search.error {
        return Err(format!("the search at {at:.1} s failed: {error}"));
    }

    let is_excused = |line: &PodLogLine| {
        line.at + RETENTION_PERIOD < search.at
            || losses.iter().any(|loss| loss.node == line.node && (loss.from..=loss.until).contains(&line.at))
    };

    let mut checked = 0;
    for line in record.numbered_lines.iter().filter(|line| is_due(line) && !is_excused(line)) {
        // The number is missing if the writer was killed in mid-line.
        let Ok(number) = line.message.trim().parse::<u64>() else { continue };
        if search.found.get(&line.instance).is_none_or(|numbers| numbers.binary_search(&number).is_err()) {
            return Err(format!(
                "line {number} of container {} on {}, printed at {:.1} s, is missing from the search at {at:.1} s",
                line.instance,
                line.node,
                line.at.as_secs_f64(),
            ));
        }
        checked += 1;
    }

    Ok(checked)
}

/// Requires all lines in a search at the end of the run.
pub(crate) fn require_retained(record: &RunRecord, search: &LogSearch) -> Result<usize, String> {
    require(record, search, &losses(record, Destination::Retained), |_| true)
}

/// Requires all lines in OpenSearch. Masters ship their copies only while the node is lost, so copies do not count.
pub(crate) fn require_shipped(record: &RunRecord, shipped: &LogSearch) -> Result<usize, String> {
    require(record, shipped, &losses(record, Destination::Shipped), |_| true)
        .map_err(|error| format!("in OpenSearch, {error}"))
}

/// Requires the lines that a lost node had time to copy.
fn require_copied(record: &RunRecord, search: &LogSearch, node: &str, lost_at: Duration) -> Result<usize, String> {
    let until = copied_until(record, node, lost_at);
    // A fault may also start while the search runs.
    let lost_until = copies_lost_until(record, search.ended);
    let is_copied = |line: &PodLogLine| line.node == node && line.at < until && Some(line.at) > lost_until;
    require(record, search, &losses(record, Destination::Retained), is_copied)
        .map_err(|error| format!("while {node} was lost, {error}"))
}

impl Check for LogRetention {
    fn name(&self) -> &'static str {
        "raftsman logs finds every line once, also of deleted pods and lost nodes"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        if record.log_searches.is_empty() {
            return Ok(format!("{NOT_EXERCISED}: no search was recorded"));
        }

        let mut at_end = 0;
        let mut during_losses = 0;
        let mut node_losses = 0;
        let mut calm_losses = 0;
        for search in &record.log_searches {
            if let Some((instance, number)) = search.duplicate() {
                let at = search.at.as_secs_f64();
                return Err(format!("the search at {at:.1} s found line {number} of container {instance} twice"));
            }

            let Some(loss) = search.fault.and_then(|index| record.faults.get(index)) else {
                at_end = require_retained(record, search)?;
                continue;
            };

            // A master that did not respond may hold the copies.
            for node in loss.targets.iter().filter(|_| search.error.is_none()) {
                during_losses += require_copied(record, search, node, loss.started)?;
                node_losses += 1;
                calm_losses += usize::from(is_calm(record, node, loss.started));
            }
        }

        if at_end == 0 {
            return Ok(format!("{NOT_EXERCISED}: no line was printed outside the faults that may destroy lines"));
        }

        let mut evidence = format!(
            "{at_end} lines at the end; {during_losses} lines during {node_losses} node losses, {calm_losses} of them \
             with the bound of {} s",
            COPY_DELAY.as_secs()
        );
        if during_losses == 0 {
            evidence = format!("{evidence}; lost nodes {NOT_EXERCISED}");
        }
        for error in record.log_searches.iter().filter_map(|search| search.error.as_ref()) {
            evidence = format!("{evidence}; a node loss was not checked, because its search failed: {error}");
        }

        if let Some(shipped) = &record.shipped_lines {
            let count = require_shipped(record, shipped)?;
            evidence = format!("{evidence}; {count} lines in OpenSearch");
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
        let kind = kind.to_owned();
        let targets = [host.to_owned()].into();
        let started = s(started);
        FaultSpan { kind, targets, started, injected: started, healed: Some(s(healed)), ..FaultSpan::default() }
    }

    fn search(at: u64, fault: Option<usize>, numbers: RangeInclusive<u64>) -> LogSearch {
        LogSearch {
            at: s(at),
            ended: s(at + 1),
            fault,
            found: [("a".to_owned(), numbers.collect())].into(),
            error: None,
        }
    }

    /// A container on n1 prints line N at second N, until the node is lost at second 100.
    fn node_loss(during: RangeInclusive<u64>, at_end: RangeInclusive<u64>) -> RunRecord {
        let line = |number: u64| PodLogLine {
            at: s(number),
            node: "n1".to_owned(),
            instance: "a".to_owned(),
            message: number.to_string(),
        };
        let write = Request {
            stream: Stream::Write,
            through: "m1".to_owned(),
            keep_alive_client: None,
            at: s(99),
            duration: Duration::from_millis(10),
            error: None,
        };

        RunRecord {
            masters: 3,
            requests: vec![write],
            numbered_lines: (1..=100).map(line).collect(),
            faults: vec![fault("host-loss", "n1", 100, 120)],
            log_searches: vec![search(101, Some(0), during), search(150, None, at_end)],
            ..RunRecord::default()
        }
    }

    fn with(fault: &FaultSpan, mut record: RunRecord) -> RunRecord {
        record.faults.push(fault.clone());
        record
    }

    fn holds(record: &RunRecord) -> bool {
        LogRetention.check(record).is_ok()
    }

    fn fails_with(record: &RunRecord, expected: &str) -> bool {
        LogRetention.check(record).is_err_and(|error| error.contains(expected))
    }

    #[test]
    fn only_the_last_two_seconds_of_a_lost_node_may_be_missing() {
        let evidence = "97 lines at the end; 97 lines during 1 node losses, 1 of them with the bound of 2 s";
        assert_eq!(LogRetention.check(&node_loss(1..=97, 1..=97)), Ok(evidence.to_owned()));
        assert!(fails_with(&node_loss(1..=96, 1..=100), "while n1 was lost, line 97 of container a"));
        assert!(fails_with(&node_loss(1..=100, 2..=100), "search at 150.0 s"));
        let other_node = fault("kill", "n2", 95, 105);
        assert!(fails_with(&with(&other_node, node_loss(1..=96, 1..=100)), "line 97 "));
    }

    #[test]
    fn an_overloaded_machine_or_a_dead_master_extends_the_bound() {
        let overloaded = |mut record: RunRecord| {
            record.requests[0].duration = s(1);
            record
        };
        assert!(holds(&overloaded(node_loss(1..=89, 1..=89))));
        assert!(fails_with(&overloaded(node_loss(1..=88, 1..=100)), "line 89 "));
        let master = fault("kill", "m1", 50, 99);
        assert!(holds(&with(&master, node_loss(1..=89, 1..=100))));
        assert!(fails_with(&with(&master, node_loss(1..=88, 1..=100)), "line 89 "));
    }

    #[test]
    fn only_a_search_during_a_loss_may_fail() {
        let mut record = node_loss(1..=1, 1..=100);
        record.log_searches[0].error = Some("m1 did not respond".to_owned());
        assert!(holds(&record));
        record.log_searches[1].error = Some("m1 did not respond".to_owned());
        assert!(fails_with(&record, "the search at 150.0 s failed"));
    }

    #[test]
    fn a_duplicate_is_never_excused() {
        let mut record = node_loss(1..=100, 1..=100);
        record.log_searches[0].error = Some("m1 did not respond".to_owned());
        record.log_searches[0].found.insert("b".to_owned(), vec![1, 2, 2]);
        assert!(fails_with(&record, "line 2 of container b twice"));
    }

    #[test]
    fn opensearch_may_repeat_a_line_but_not_lack_one() {
        let mut shipped = search(150, None, 1..=97);
        shipped.found.insert("b".to_owned(), vec![1, 1]);
        let mut record = RunRecord { shipped_lines: Some(shipped), ..node_loss(1..=100, 1..=100) };
        assert!(LogRetention.check(&record).is_ok_and(|evidence| evidence.ends_with("97 lines in OpenSearch")));

        record.shipped_lines = Some(search(150, None, 1..=96));
        assert!(fails_with(&record, "in OpenSearch, line 97 "));
    }

    #[test]
    fn an_agent_kill_delays_copies_but_loses_no_line() {
        let just_before = fault("kill", "n1", 90, 95);
        assert!(holds(&with(&just_before, node_loss(1..=79, 1..=100))));
        assert!(fails_with(&with(&just_before, node_loss(1..=78, 1..=100)), "line 79 "));
        assert!(fails_with(&with(&just_before, node_loss(1..=79, 1..=88)), "line 89 "));
        let earlier = fault("kill", "n1", 30, 60);
        assert!(fails_with(&with(&earlier, node_loss(1..=40, 1..=100)), "line 41 "));
    }

    #[test]
    fn a_paused_supervisor_keeps_lines_in_the_pipe() {
        let pause = fault("pause-supervisor", "n1", 60, 101);
        assert!(holds(&with(&pause, node_loss(1..=49, 1..=49))));
        assert!(fails_with(&with(&pause, node_loss(1..=49, 1..=48)), "line 49 "));
    }

    #[test]
    fn a_master_excuses_only_the_copies_that_it_may_have_lost() {
        for master in [fault("replace-master", "m2", 40, 50), fault("power-cut", "m2", 50, 70)] {
            assert!(holds(&with(&master, node_loss(51..=100, 1..=100))));
            assert!(fails_with(&with(&master, node_loss(52..=100, 1..=100)), "line 51 "));
            assert!(fails_with(&with(&master, node_loss(51..=100, 51..=100)), "line 1 "));
        }
        assert!(fails_with(&with(&fault("power-cut", "m2", 110, 115), node_loss(2..=100, 1..=100)), "line 1 "));
    }

    #[test]
    fn a_nodes_power_cut_loses_only_what_was_not_copied() {
        let power_cut = |at_end| RunRecord {
            faults: vec![fault("power-cut", "n1", 100, 120)],
            log_searches: vec![search(150, None, at_end)],
            ..node_loss(1..=1, 1..=1)
        };
        assert!(holds(&power_cut(1..=97)));
        assert!(fails_with(&power_cut(1..=96), "line 97 "));
        assert!(holds(&with(&fault("full-disk", "m1", 40, 50), power_cut(51..=97))));
    }
}
