//! Tests for resending and acknowledging reports.

use crate::stream::Outbox;
use crate::stream::outbox::ReportResult;
use raftsman_proto::v1::node_message::Message;
use raftsman_proto::v1::{EventReport, PodGone, PodReport};
use std::time::Duration;
use tokio::time::Instant;

fn report(uid: &str, status: &'static str) -> PodReport {
    PodReport { uid: uid.to_owned(), status: status.into(), ..PodReport::default() }
}

/// Returns a summary and the sequence number of each due message.
fn due(outbox: &Outbox, now: Instant) -> Vec<(String, u64)> {
    let mut sent = Vec::new();
    outbox.flush(now, |message| {
        sent.push(match message.message.unwrap() {
            Message::Pod(pod) => (format!("{} {}", pod.uid, String::from_utf8_lossy(&pod.status)), pod.sequence),
            Message::Gone(gone) => (format!("{} gone", gone.uid), gone.sequence),
            Message::Event(event) => (event.reason, 0),
            Message::Node(_) => ("node".to_owned(), 0),
            other => panic!("{other:?}"),
        });
        true
    });

    sent
}

fn summaries(sent: Vec<(String, u64)>) -> Vec<String> {
    sent.into_iter().map(|(summary, _)| summary).collect()
}

#[test]
fn the_newest_report_of_a_pod_is_sent_once_until_it_is_due_again() {
    let outbox = Outbox::default();
    let now = Instant::now();
    outbox.report(report("a", "1"));
    outbox.report(report("b", "1"));
    outbox.report(report("a", "2"));
    assert_eq!(summaries(due(&outbox, now)), ["b 1", "a 2"]);
    assert!(due(&outbox, now + Duration::from_secs(9)).is_empty());
    assert_eq!(summaries(due(&outbox, now + Duration::from_secs(10))), ["b 1", "a 2"]);
    outbox.reconnected();
    assert_eq!(summaries(due(&outbox, now + Duration::from_secs(11))), ["b 1", "a 2"]);
}

#[test]
fn responses_settle_matching_reports() {
    let outbox = Outbox::default();
    let now = Instant::now();

    outbox.report(report("a", "1"));
    let (_, old) = due(&outbox, now)[0].clone();
    outbox.report(report("a", "2"));
    // Stale: the report was superseded.
    assert_eq!(outbox.acknowledge(old, "", false, now), None);

    let (_, new) = due(&outbox, now)[0].clone();
    let failed = ReportResult { uid: "a".to_owned(), gone: false, grant: None, error: Some("busy".to_owned()) };
    assert_eq!(outbox.acknowledge(new, "busy", false, now), Some(failed));
    assert!(due(&outbox, now).is_empty());
    assert_eq!(summaries(due(&outbox, now + Duration::from_secs(1))), ["a 2"]);

    outbox.gone(PodGone { uid: "a".to_owned(), ..PodGone::default() });
    assert_eq!(summaries(due(&outbox, now + Duration::from_secs(1))), ["a gone"]);
    let gone = ReportResult { uid: "a".to_owned(), gone: true, grant: None, error: None };
    assert_eq!(outbox.acknowledge(new, "", true, now), Some(gone));
    assert!(!outbox.is_pending("a"));
    assert!(due(&outbox, now + Duration::from_secs(60)).is_empty());
}

#[test]
fn a_full_stream_loses_nothing() {
    let outbox = Outbox::default();
    let now = Instant::now();
    outbox.node("{}".into());
    outbox.report(report("a", "1"));
    outbox.event(EventReport { reason: "E".to_owned(), ..EventReport::default() });

    for capacity in 0..3 {
        let mut left = capacity;
        outbox.reconnected();
        outbox.flush(now, |_| {
            let sent = left > 0;
            left -= i32::from(sent);
            sent
        });
    }

    outbox.reconnected();
    assert_eq!(summaries(due(&outbox, now)), ["node", "a 1", "E"]);

    outbox.node("{}".into());
    assert!(due(&outbox, now).is_empty());
    outbox.resend_node();
    assert_eq!(summaries(due(&outbox, now)), ["node"]);
}
