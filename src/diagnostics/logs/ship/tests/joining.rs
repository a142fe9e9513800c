//! Long lines and stack traces.

use super::mock::Engine;
use super::{Host, NEW_YEAR, SECOND, info, record};
use crate::model::{Channel, Record};
use crate::ship::joiner::{Entry, Joiner, MAX_ENTRY_BYTES};
use proptest::prelude::*;
use regex::bytes::Regex;

/// Joins the records in passes that end at `stops`. Each pass resumes as the tracker does.
fn join(records: &[Record<'_>], pattern: Option<&str>, stops: &[usize]) -> Vec<(u64, bool, String)> {
    let regex = pattern.map(|pattern| Regex::new(pattern).unwrap());
    let mut entries = Vec::new();
    let mut emit = |entry: Entry<'_>| {
        entries.push((entry.offset, entry.partial, String::from_utf8_lossy(entry.text).into_owned()))
    };

    let mut next = 0;
    let mut emitted = [0; 2];
    for stop in stops.iter().copied().filter(|stop| *stop < records.len()).chain([records.len()]) {
        let mut joiner = Joiner::new(regex.as_ref(), emitted);
        for (offset, record) in records.iter().enumerate().take(stop).skip(next) {
            joiner.push(Record { offset: offset as u64, ..*record }, &mut emit);
        }
        if stop == records.len() {
            joiner.close_before(u64::MAX, &mut emit);
        }

        next = joiner.open_offset().map_or(stop, |offset| offset as usize);
        emitted = joiner.emitted();
    }

    entries
}

#[test]
fn parts_are_joined_across_lines_of_the_other_channel() {
    let records = [
        Record { partial: true, ..record(0, b"be") },
        Record { channel: Channel::Stderr, ..record(0, b"error") },
        record(0, b"gin"),
    ];
    assert_eq!(join(&records, None, &[2]), [(1, false, "error".to_owned()), (0, false, "begin".to_owned())]);
}

#[test]
fn a_late_line_is_not_a_continuation() {
    let records = [record(0, b"panic"), record(SECOND, b" at a"), record(3 * SECOND, b" late")];
    let expected = [(0, false, "panic\n at a".to_owned()), (2, false, " late".to_owned())];
    assert_eq!(join(&records, Some(r"^\s"), &[]), expected);
}

#[test]
fn a_line_of_megabytes_is_split_and_loses_nothing() {
    let part = vec![b'x'; 16 << 10];
    let mut records = vec![Record { partial: true, ..record(0, &part) }; 128];
    records.push(record(0, b""));
    let entries = join(&records, None, &[]);
    assert!(entries.iter().all(|entry| entry.2.len() <= MAX_ENTRY_BYTES));
    assert_eq!(entries.iter().map(|entry| entry.2.len()).sum::<usize>(), 2 << 20);
    assert_eq!(entries.iter().position(|entry| !entry.1), Some(entries.len() - 1));
}

proptest! {
    #[test]
    fn entries_do_not_depend_on_where_passes_end(
        shapes in prop::collection::vec(any::<(bool, bool, bool)>(), 0..40),
        mut stops in prop::collection::vec(0..40_usize, 0..8),
        pattern in prop::option::of(Just("^ ")),
    ) {
        let to_record = |(is_stderr, partial, is_indented): (bool, bool, bool)| {
            let channel = if is_stderr { Channel::Stderr } else { Channel::Stdout };
            Record { channel, partial, ..record(0, if is_indented { b" a" } else { b"bb" }) }
        };
        let records: Vec<Record<'_>> = shapes.into_iter().map(to_record).collect();
        stops.sort_unstable();
        prop_assert_eq!(join(&records, pattern, &stops), join(&records, pattern, &[]));
    }
}

#[tokio::test]
async fn the_last_stack_trace_is_shipped_without_a_following_line() {
    let (engine, mut sink) = Engine::start().await;
    let host = Host::new();
    let web = info("shop", "web");
    sink.multiline = Some(r"^(\s|Caused by:)".into());
    host.write(&web, &["start", "Exception", "\tat a", "Caused by: b"]);
    host.store.append(&web, [Record { partial: true, channel: Channel::Stderr, ..record(NEW_YEAR, b"cut") }]).unwrap();
    host.ship(&sink).until_shipped(3).await;
    let engine = engine.lock();
    assert_eq!(engine.messages(), ["start", "Exception\n\tat a\nCaused by: b", "cut"]);
    assert_eq!(engine.documents[1].2["lastOffset"], 3);
    assert_eq!(engine.documents[2].2["partial"], true);
}
