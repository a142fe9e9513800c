use super::tailer::{Next, Tailer};
use super::*;
use crate::host::HostLogs;
use crate::model::{Channel, LogReader, Source, StoredStream};
use crate::store::tests::{container, numbered, open, records};
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio_util::sync::CancellationToken;

/// A node with the pod `web`.
struct Node {
    directory: tempfile::TempDir,
    lines: u32,
    knows_namespace: Arc<AtomicBool>,
}

impl Node {
    fn new() -> Self {
        let node = Self { directory: tempfile::tempdir().unwrap(), lines: 0, knows_namespace: Arc::new(true.into()) };
        fs::create_dir_all(node.file("").parent().unwrap()).unwrap();
        node
    }

    fn root(&self) -> PathBuf {
        self.directory.path().join("pods")
    }

    fn file(&self, suffix: &str) -> PathBuf {
        self.root().join(format!("a_web_web-uid/app/0.log{suffix}"))
    }

    fn write_raw(&self, bytes: &[u8]) {
        OpenOptions::new().create(true).append(true).open(self.file("")).unwrap().write_all(bytes).unwrap();
    }

    fn write(&mut self, text: &str) {
        self.lines += 1;
        self.write_raw(format!("2026-01-01T00:00:00.{:09}Z stdout F {text}\n", self.lines).as_bytes());
    }

    fn rotate(&self) {
        for (from, to) in [(".3", ".4"), (".2", ".3"), (".1", ".2"), ("", ".1")] {
            let _ = fs::rename(self.file(from), self.file(to));
        }
    }

    fn logs(&self) -> HostLogs {
        HostLogs::new(open(&self.directory.path().join("store")), "n1", "cluster", Default::default())
    }

    fn describe(&self) -> Describe {
        let knows_namespace = Arc::clone(&self.knows_namespace);
        Box::new(move |instance: &ContainerInstance| {
            let mut source = container("a", "web");
            source.namespace.uid.take_if(|_| !knows_namespace.load(Ordering::Relaxed));
            (instance.pod_uid == source.pod_uid).then_some(source)
        })
    }

    /// A new agent, which knows only what is on disk, collects what there is.
    fn start(&self) -> (Tailer, HostLogs) {
        let logs = self.logs();
        let mut tailer = Tailer::new(logs.clone(), self.root(), self.describe(), None);
        while tailer.pass() == Next::Continue {}
        (tailer, logs)
    }
}

fn only_stream(logs: &HostLogs) -> StoredStream {
    let mut streams = logs.store.streams();
    assert_eq!(streams.len(), 1);
    streams.remove(0)
}

fn collected(logs: &HostLogs) -> Vec<(u64, String)> {
    records(&logs.store, &only_stream(logs).info.id)
}

#[test]
fn each_line_is_collected_once_across_restarts_and_rotations() {
    let mut node = Node::new();
    node.write("one");
    node.start();
    for text in ["two", "three", "four"] {
        node.write(text);
        node.rotate();
    }
    node.start();
    node.write("five");
    node.start();
    assert_eq!(collected(&node.start().1), numbered(&["one", "two", "three", "four", "five"]));
}

#[test]
fn lines_that_rotation_has_overtaken_leave_a_gap() {
    let mut node = Node::new();
    node.write("first");
    node.start();

    for text in ["lost", "a", "b", "c", "d"] {
        node.write(text);
        node.rotate();
    }

    let (_, logs) = node.start();
    let expected =
        [(0, "first"), (2, "a"), (3, "b"), (4, "c"), (5, "d")].map(|(offset, text)| (offset, text.to_owned()));
    assert_eq!(collected(&logs), expected);
    assert!(logs.store.metrics().contains("raftsman_logs_gaps_total 1\n"));
}

#[test]
fn keeps_channels_parts_and_any_bytes_and_waits_for_the_end_of_a_line() {
    let node = Node::new();
    node.write_raw(
        b"1970-01-01T00:00:01.000000000Z stderr P \xff\nnot CRI\n1970-01-01T00:00:02.000000000Z stdout F un",
    );
    assert_eq!(collected(&node.start().1).len(), 2);

    node.write_raw(b"finished\n");
    let (_, logs) = node.start();

    let mut seen = Vec::new();
    let has_block = logs.store.read_block(&only_stream(&logs).info.id, 0, &mut |record| {
        seen.push((record.time / 1_000_000_000, record.channel, record.partial, record.text.to_vec()));
        ControlFlow::Continue(())
    });
    assert!(has_block.unwrap());

    let expected = [
        (1, Channel::Stderr, true, b"\xff".to_vec()),
        (1, Channel::Stdout, false, b"not CRI".to_vec()),
        (2, Channel::Stdout, false, b"unfinished".to_vec()),
    ];
    assert_eq!(seen, expected);
}

#[test]
fn a_removed_pod_is_closed_and_its_successor_gets_a_new_stream() {
    let mut node = Node::new();
    let (mut tailer, logs) = node.start();
    (0..100).for_each(|_| node.write(&"x".repeat(10_000)));
    while tailer.pass() == Next::Continue {}
    fs::remove_dir_all(node.root().join("a_web_web-uid")).unwrap();
    tailer.pass();
    assert_eq!((collected(&logs).len(), only_stream(&logs).is_closed), (100, true));
    fs::create_dir_all(node.file("").parent().unwrap()).unwrap();
    node.write("again");
    tailer.pass();
    assert_eq!(logs.store.streams().len(), 2);
}

#[tokio::test]
async fn a_pod_that_was_deleted_before_it_was_seen_is_drained() {
    let mut node = Node::new();
    let logs = node.logs();
    let collector = ContainerCollector::new(logs.clone(), node.root(), Box::new(|_| None));
    (0..100).for_each(|_| node.write(&"x".repeat(10_000)));
    collector.drain("web-uid", node.describe()).await;
    assert_eq!(collected(&logs).len(), 100);
}

#[test]
fn a_removed_instance_is_closed_and_the_next_one_keeps_its_namespace() {
    let mut node = Node::new();
    node.write("one");
    let (mut tailer, logs) = node.start();

    node.rotate();
    tailer.pass();
    let first = only_stream(&logs);
    assert!(!first.is_closed);

    node.knows_namespace.store(false, Ordering::Relaxed);
    fs::rename(node.file(".1"), node.file("").with_file_name("1.log")).unwrap();
    tailer.pass();
    let streams = logs.store.streams();
    assert_eq!(streams.len(), 2);
    for stream in streams {
        assert_eq!((stream.is_closed, &stream.info.source), (stream.info.id == first.info.id, &first.info.source));
    }
}

#[test]
fn a_noisy_container_does_not_delay_another() {
    let mut node = Node::new();
    (0..200).for_each(|_| node.write(&"x".repeat(16_000)));
    let quiet = node.root().join("a_web_web-uid/sidecar");
    fs::create_dir(&quiet).unwrap();
    fs::write(quiet.join("0.log"), "2026-01-01T00:00:00.000000000Z stdout F quiet\n").unwrap();
    let logs = node.logs();
    assert_eq!(Tailer::new(logs.clone(), node.root(), node.describe(), None).pass(), Next::Continue);
    assert_eq!(logs.store.streams().len(), 2);
}

#[test]
fn foreign_pods_are_ignored_and_a_late_namespace_uid_is_recorded() {
    let mut node = Node::new();
    node.knows_namespace.store(false, Ordering::Relaxed);
    node.write("one");
    fs::create_dir_all(node.root().join("a_other_other-uid/app")).unwrap();
    fs::copy(node.file(""), node.root().join("a_other_other-uid/app/0.log")).unwrap();
    let (mut tailer, logs) = node.start();
    let complete = Source::Container(Box::new(container("a", "web")));
    assert_ne!(only_stream(&logs).info.source, complete);
    node.knows_namespace.store(true, Ordering::Relaxed);
    tailer.complete_sources();
    assert_eq!(only_stream(&node.logs()).info.source, complete);
}

#[tokio::test]
async fn a_running_collector_is_woken_by_writes() {
    let mut node = Node::new();
    let logs = node.logs();
    let mut changes = logs.store.subscribe();
    tokio::spawn(ContainerCollector::new(logs.clone(), node.root(), node.describe()).run());
    for text in ["one", "two", "three"] {
        node.rotate();
        node.write(text);
        tokio::time::timeout(Duration::from_secs(60), changes.recv()).await.unwrap().unwrap();
    }
    assert_eq!(collected(&logs), numbered(&["one", "two", "three"]));
}

#[tokio::test]
async fn the_process_log_keeps_lines_from_before_the_store_was_open_and_until_the_stop() {
    let (mut writer, process_log) = ProcessLog::channel();
    let node = Node::new();
    writer.write_all(b"starting\n").unwrap();
    let logs = node.logs();
    let stop = CancellationToken::new();
    stop.cancel();
    process_log.run(logs.clone(), stop).await;
    assert_eq!(collected(&logs), numbered(&["starting"]));
}
