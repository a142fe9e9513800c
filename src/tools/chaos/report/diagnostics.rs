//! Tab-separated logs for diagnosing a run afterwards. Times are seconds since the start of the run.

use crate::measure::FaultWindows;
use crate::record::{PodState, Request, RunRecord};
use std::collections::BTreeMap;

/// Applies separately to excused and unexplained failures, so that the former cannot displace the latter.
const MAX_REQUESTS: usize = 100_000;
const MAX_ERROR_CHARS: usize = 500;

fn single_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(MAX_ERROR_CHARS).collect()
}

/// One line per failed request, in order of time, with the fault that excuses it.
pub fn failed_requests_log(record: &RunRecord) -> String {
    list_failed_requests(record, MAX_REQUESTS)
}

fn list_failed_requests(record: &RunRecord, limit: usize) -> String {
    let windows = FaultWindows::new(record);
    let mut failed: Vec<&Request> = record.requests.iter().filter(|request| request.error.is_some()).collect();
    failed.sort_by_key(|request| request.at);

    let mut lines = vec!["time\tduration\tstream\tthrough\texcused by\terror".to_owned()];
    let mut excused = 0_usize;
    let mut unexplained = 0_usize;
    let mut omitted = 0_usize;
    for request in failed {
        let fault = windows.excusing_fault(request);
        let count = if fault.is_some() { &mut excused } else { &mut unexplained };
        *count += 1;
        if *count > limit {
            omitted += 1;
            continue;
        }

        let excuse = match fault {
            Some(span) => format!("{} at {:.1}", span.description, span.started.as_secs_f64()),
            None => "UNEXPLAINED".to_owned(),
        };
        lines.push(format!(
            "{:.3}\t{:.3}\t{}\t{}\t{excuse}\t{}",
            request.at.as_secs_f64(),
            request.duration.as_secs_f64(),
            request.stream.name(),
            request.through,
            single_line(request.error.as_ref().map_or("", |error| error.message.as_str()))
        ));
    }

    if omitted > 0 {
        lines.push(format!("# {omitted} more omitted"));
    }

    lines.join("\n") + "\n"
}

/// One line whenever a pod's node, readiness, restart count or status changes.
pub fn pod_states_log(record: &RunRecord) -> String {
    let mut lines = vec!["time\tpod\tuid\tnode\tready\trestarts\tstatus".to_owned()];
    let mut last: BTreeMap<&str, String> = BTreeMap::new();
    for PodState { namespace, change, status } in &record.pod_states {
        let deletion = match (change.deleted, change.deleting) {
            (true, _) => " (deleted)",
            (false, true) => " (terminating)",
            (false, false) => "",
        };
        let state = format!(
            "{namespace}/{}\t{}\t{}\t{}\t{}\t{}{deletion}",
            change.name,
            change.uid,
            change.node,
            change.ready,
            change.restarts,
            single_line(status)
        );

        if last.get(change.uid.as_str()) != Some(&state) {
            lines.push(format!("{:.3}\t{state}", change.at.as_secs_f64()));
            last.insert(change.uid.as_str(), state);
        }
    }

    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{FaultImpact, FaultSpan, PodChange, RequestError, Stream};
    use std::time::Duration;

    #[test]
    fn excused_failures_do_not_displace_unexplained_ones() {
        let request = |at, error: Option<&str>| Request {
            stream: Stream::Write,
            through: "m1".to_owned(),
            keep_alive_client: None,
            at: Duration::from_secs(at),
            duration: Duration::from_millis(20),
            error: error.map(RequestError::from_message),
        };

        let fault = FaultSpan {
            description: "m1 lost".to_owned(),
            healed: Some(Duration::from_secs(10)),
            impact: FaultImpact::from_hosts(&["m1"]),
            ..FaultSpan::default()
        };
        let requests =
            vec![request(50, Some("503:\n  why")), request(1, Some("no")), request(2, Some("no")), request(60, None)];
        let record = RunRecord { requests, faults: vec![fault], masters: 3, ..RunRecord::default() };

        let expected = [
            "1.000\t0.020\twrites\tm1\tm1 lost at 0.0\tno",
            "50.000\t0.020\twrites\tm1\tUNEXPLAINED\t503: why",
            "# 1 more omitted",
        ];
        assert_eq!(list_failed_requests(&record, 1).lines().skip(1).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn unchanged_pod_state_is_logged_once() {
        let state = |at, ready| {
            let name = "web".to_owned();
            let uid = "u".to_owned();
            let node = "n1".to_owned();
            let change = PodChange { at: Duration::from_secs(at), name, uid, node, ready, ..PodChange::default() };
            PodState { namespace: "shop".to_owned(), change, status: "Running".to_owned() }
        };
        let pod_states = vec![state(1, true), state(2, true), state(3, false)];
        let log = pod_states_log(&RunRecord { pod_states, ..RunRecord::default() });
        let expected = ["1.000\tshop/web\tu\tn1\ttrue\t0\tRunning", "3.000\tshop/web\tu\tn1\tfalse\t0\tRunning"];
        assert_eq!(log.lines().skip(1).collect::<Vec<_>>(), expected);
    }
}
