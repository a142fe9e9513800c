//! Streaming CLI commands (`get -w`, `logs -f`) print everything exactly once and in order, whatever happens to the
//! masters.

use super::fault_windows::breaks_disk;
use super::{Check, FaultWindows};
use crate::invariants::Observation;
use crate::record::{OutputLine, Request, RequestError, RunRecord, Stream, StreamingCommand};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(super) struct StreamingCommands;

type Changes<'a> = BTreeMap<u64, (&'a str, Option<u64>)>;

/// The first violation in a command's output. `torn` means that its host had a disk fault, so unsynced data may read as
/// zeroes.
fn find_violation(output: &[OutputLine], torn: bool, changes: &Changes<'_>, order: &BTreeSet<u64>) -> Option<String> {
    let mut last: Option<u64> = None;
    let mut instances: BTreeMap<&str, u64> = BTreeMap::new();
    for entry in output {
        match entry {
            OutputLine::Unexpected(line) if torn && line.contains('\0') => {}
            OutputLine::Unexpected(line) => return Some(format!("printed {line:?}")),
            OutputLine::Change { revision, key, value } => {
                if changes.get(revision) != Some(&(key.as_str(), Some(*value))) {
                    return Some(format!("reported {key} = {value} at {revision}, which no watcher saw"));
                }

                let next = last.and_then(|last| order.range(last + 1..).next());
                if last.is_some() && next != Some(revision) {
                    return Some(format!("reported revision {revision} after {last:?}, expected {next:?}"));
                }
                last = Some(*revision);
            }
            OutputLine::LogLine { instance, number } => {
                let before = instances.insert(instance, *number);
                if let Some(before) = before.filter(|before| before + 1 != *number) {
                    return Some(format!("line {number} came after {before}"));
                }
            }
        }
    }

    None
}

/// Whether a fault explains that the command exited at time `at`.
fn is_exit_excused(windows: &FaultWindows<'_>, command: &StreamingCommand, at: Duration) -> bool {
    if windows.quorum_loss(at.saturating_sub(Duration::from_secs(30)), at).is_some() {
        return true;
    }

    let on_host = |stream| {
        let error = Some(RequestError::default());
        let through = command.host.clone();
        let duration = Duration::ZERO;
        let request = Request { stream, through, keep_alive_client: None, at, duration, error };
        windows.excusing_fault(&request).is_some()
    };

    // A log stream ends with its container, and depends on the node's agent.
    !command.host.is_empty()
        && (on_host(Stream::Dns) || windows.pod_disruption_on(&command.host, at, |_| Duration::ZERO).is_some())
}

impl Check for StreamingCommands {
    fn name(&self) -> &'static str {
        "get -w and logs -f keep running, and print everything once and in order"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let windows = FaultWindows::new(record);
        let seen = record.events.iter().filter_map(|event| match &event.observation {
            Observation::Change { revision, key, value, .. } => Some((*revision, (key.as_str(), *value))),
            _ => None,
        });
        let changes: Changes<'_> = seen.collect();
        let order: BTreeSet<u64> = changes.keys().copied().collect();

        let mut lines = 0;
        let mut exits = 0;
        for command in &record.streaming_commands {
            let torn = record.faults.iter().any(|span| breaks_disk(span, &command.host));
            if let Some(reason) = find_violation(&command.output, torn, &changes, &order) {
                return Err(format!("{} {reason}", command.command));
            }
            lines += command.output.len();

            match &command.ended {
                Some((at, reason)) if !is_exit_excused(&windows, command, *at) => {
                    return Err(format!("{} ended at {:.1} s: {reason}", command.command, at.as_secs_f64()));
                }
                Some(_) => exits += 1,
                None => {
                    let last = command.output.iter().rev().find_map(|line| match line {
                        OutputLine::Change { revision, .. } => Some(*revision),
                        _ => None,
                    });
                    if let Some(last) = last.filter(|last| Some(last) != order.last()) {
                        return Err(format!(
                            "{} ended with {last}, and the last was {:?}",
                            command.command,
                            order.last()
                        ));
                    }
                }
            }
        }

        match record.streaming_commands.is_empty() {
            true => Err("no streaming command was recorded".to_owned()),
            false => Ok(format!("{lines} lines, {exits} exits explained by faults")),
        }
    }
}
