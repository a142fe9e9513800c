//! Maps the names in runs saved by earlier versions to the current ones, so that both aggregate into the same rows.
//!
//! Each table lists a former name, or part of one, and its replacement.

use serde::{Deserialize, Deserializer};

const INVARIANTS: &[(&str, &str)] = &[
    ("a view is what the changes up to its revision make", "a view equals the changes up to its revision"),
    ("every node has one daemon, and never two", "every node has one DaemonSet pod, and never two"),
    (
        "a deployment never has too many pods, and loses none that it needs",
        "a Deployment stays within maxSurge and maxUnavailable",
    ),
    ("every failed request has a fault that excuses it", "every failed request is explained by a fault"),
    ("every fault was done and healed", "every fault was injected and healed"),
    (
        "get -w and logs -f of our CLI go on, and tell everything once and in order",
        "get -w and logs -f keep running, and print everything once and in order",
    ),
    ("no host is silent without a fault that excuses it", "no host is unresponsive unless a fault explains it"),
    ("no identity stays on a node that is away", "no StatefulSet pod stays stuck on an unreachable node"),
    ("a network policy lets in only whom it names", "a NetworkPolicy admits only the pods it selects"),
    ("jobs count every run once, lose none and double none", "Jobs count every run once, and lose or repeat none"),
    ("a volume keeps what its member has written", "a volume keeps what its pod has written"),
    ("a cron job misses no time", "a CronJob misses no schedule"),
    (
        "a pod that is asked for when a leader is hit is made once",
        "a pod requested during a leader failure is created once",
    ),
    (
        "a leader that is hit alone costs one request on each connection at most",
        "an isolated leader failure costs at most one request per connection",
    ),
    (
        "a leader that is hit alone stops writes for a second at most",
        "an isolated leader failure stops writes for at most 1 s",
    ),
    (
        "scheduler and controllers are at work again a second after a leader is hit alone",
        "scheduler and controllers resume within 1 s of an isolated leader failure",
    ),
    (
        "the virtual address answers 1 s after a leader that is gone, 4 s after one that is stopped or cut off",
        "the virtual IP fails over within 1 s of a dead leader, 4 s of a stopped or partitioned one",
    ),
    (
        "a node lost alone is replaced and out of every service within 10 s",
        "after an isolated node loss, its pods are replaced and out of every Service within 10 s",
    ),
    (
        "nothing is restarted or moved without a fault that excuses it",
        "no pod is restarted or moved unless a fault explains it",
    ),
    ("every watcher has heard of the last change", "every watcher has received the last change"),
];

const MEASUREMENTS: &[(&str, &str)] = &[
    ("leader hit alone (", "isolated leader failure ("),
    ("leader hit (", "leader failure ("),
    ("node lost alone to", "isolated node loss to"),
    ("node lost to", "node loss to"),
    ("the last request by virtual address that failed", "the last failed request via virtual IP"),
    ("power back to", "power restored to"),
    ("its master at work", "master ready"),
    ("its host at work", "host ready"),
    ("last fault healed to full service, each thing", "time to full recovery"),
];

const STREAMS: &[(&str, &str)] =
    &[("HTTP by ", "HTTP via "), ("our CLI", "raftsman CLI"), ("writes by virtual address", "writes via virtual IP")];

const EVIDENCE: &[(&str, &str)] = &[("nothing judged", crate::measure::NOT_EXERCISED)];

pub(super) fn invariant<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    String::deserialize(deserializer).map(|text| rename(text, INVARIANTS))
}

pub(super) fn measurement<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    String::deserialize(deserializer).map(|text| rename(text, MEASUREMENTS))
}

pub(super) fn stream<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    String::deserialize(deserializer).map(|text| rename(text, STREAMS))
}

pub(super) fn evidence<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    String::deserialize(deserializer).map(|text| rename(text, EVIDENCE))
}

fn rename(text: String, table: &[(&str, &str)]) -> String {
    table.iter().fold(text, |text, &(former, current)| text.replace(former, current))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Stream;
    use crate::report::SavedRun;
    use serde_json::json;

    #[test]
    fn earlier_run_is_read_with_current_names() {
        let run: SavedRun = serde_json::from_value(json!({
            "scenario": "short", "minutes": 1.0, "again": "", "faults": 1,
            "leaderKills": 1, "leaderHits": 1, "nodeLosses": 0,
            "verdicts": [{"name": "a cron job misses no time", "holds": true, "basis": "2 minutes"}],
            "recoveries": [
                {"what": "leader hit alone (kill) to the last request by virtual address that failed", "micros": [1]},
                {"what": "fault healed to its master at work", "micros": [2]},
            ],
            "requests": [{"stream": "HTTP by NodePort", "all": 1, "excused": 0, "failed": 0}],
        }))
        .unwrap();

        assert_eq!(run.verdicts[0].name, "a CronJob misses no schedule");
        assert_eq!(run.recoveries[0].what, "isolated leader failure (kill) to the last failed request via virtual IP");
        assert_eq!(run.recoveries[1].what, "fault healed to master ready");
        assert_eq!(run.requests[0].stream, Stream::NodePort.name());
    }

    #[test]
    fn current_names_are_unchanged() {
        for table in [INVARIANTS, MEASUREMENTS, STREAMS, EVIDENCE] {
            for &(_, current) in table {
                assert_eq!(rename(current.to_owned(), table), current);
            }
        }
    }
}
