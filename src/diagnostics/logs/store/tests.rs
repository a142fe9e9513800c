use super::*;
use crate::model::{Channel, ContainerSource, NamespaceRef};
use rand::Rng;
use std::time::Duration;

pub(crate) fn container(namespace: &str, pod: &str) -> ContainerSource {
    ContainerSource {
        namespace: NamespaceRef { name: namespace.to_owned(), uid: Some(format!("{namespace}-uid")) },
        pod: pod.to_owned(),
        pod_uid: format!("{pod}-uid"),
        container: "app".to_owned(),
        is_default: true,
        restart_count: 0,
        image: "app:1".to_owned(),
        labels: Default::default(),
        workload: None,
    }
}

pub(crate) fn info(namespace: &str, pod: &str) -> StreamInfo {
    let source = Source::Container(Box::new(container(namespace, pod)));
    StreamInfo { id: StreamId { host: "n1".into(), key: pod.into() }, source }
}

pub(crate) fn append(store: &Store, info: &StreamInfo, text: &[u8]) {
    store.append(info, [Record { offset: 0, time: 7, channel: Channel::Stdout, partial: false, text }]).unwrap();
}

/// The offset and text of every record.
pub(crate) fn records(store: &Store, id: &StreamId) -> Vec<(u64, String)> {
    let mut all = Vec::new();
    for block in store.blocks(id, 0) {
        let was_read = store.read_block(id, block.first_offset, &mut |record| {
            all.push((record.offset, String::from_utf8_lossy(record.text).into_owned()));
            ControlFlow::Continue(())
        });
        assert!(was_read.unwrap());
    }
    all
}

pub(crate) fn numbered(texts: &[&str]) -> Vec<(u64, String)> {
    (0..).zip(texts.iter().map(|text| (*text).to_owned())).collect()
}

pub(crate) fn open(directory: &Path) -> Arc<Store> {
    Store::open(directory, Limits::default()).unwrap()
}

#[test]
fn records_survive_reopening_and_small_appends_share_a_block() {
    let directory = tempfile::tempdir().unwrap();
    let info = info("a", "web");
    let store = open(directory.path());
    ["one", "", "three"].iter().for_each(|text| append(&store, &info, text.as_bytes()));

    let store = open(directory.path());
    assert_eq!(records(&store, &info.id), numbered(&["one", "", "three"]));
    assert_eq!(store.blocks(&info.id, 2), [BlockInfo { first_offset: 0, end_offset: 3, min_time: 7, max_time: 7 }]);
    assert!(store.blocks(&info.id, 3).is_empty());

    let mut visited = Vec::new();
    let was_read = store.read_block(&info.id, 2, &mut |record| {
        visited.push((record.offset, record.text.to_vec()));
        ControlFlow::Continue(())
    });
    assert_eq!((was_read.unwrap(), visited), (true, vec![(2, b"three".to_vec())]));

    store.close(&info.id).unwrap();
    let store = open(directory.path());
    assert!(store.stream(&info.id).unwrap().is_closed);
    assert_eq!(records(&store, &info.id).len(), 3);
}

#[test]
fn a_line_of_megabytes_is_split_into_partial_records() {
    let directory = tempfile::tempdir().unwrap();
    let info = info("a", "web");
    let store = open(directory.path());

    let line = vec![0xff; 3 << 20];
    append(&store, &info, &line);

    let mut joined = Vec::new();
    let mut partial = Vec::new();
    for block in store.blocks(&info.id, 0) {
        let was_read = store.read_block(&info.id, block.first_offset, &mut |record| {
            joined.extend_from_slice(record.text);
            partial.push(record.partial);
            ControlFlow::Continue(())
        });
        assert!(was_read.unwrap());
    }

    assert!(joined == line);
    assert_eq!((partial.len(), partial.iter().position(|partial| !partial)), (192, Some(191)));
}

#[test]
fn a_torn_write_is_cut_off() {
    let directory = tempfile::tempdir().unwrap();
    let info = info("a", "web");
    let store = open(directory.path());
    append(&store, &info, b"kept");
    append(&store, &info, b"torn");
    let file = File::options().write(true).open(segment::Segment::path_for(&directory.path().join("0"), 0)).unwrap();
    file.set_len(file.metadata().unwrap().len() - 1).unwrap();
    append(&open(directory.path()), &info, b"next");
    assert_eq!(records(&open(directory.path()), &info.id), numbered(&["kept", "next"]));
}

#[test]
fn a_checkpoint_is_completed_from_the_segment_or_dropped_with_its_end() {
    let directory = tempfile::tempdir().unwrap();
    let info = info("a", "web");
    let mut line = [0; MAX_TEXT_BYTES];
    let path = segment::Segment::path_for(&directory.path().join("0"), 0);
    let mut fill = |store: &Store, length: usize| {
        for _ in 0..8 {
            rand::rng().fill_bytes(&mut line);
            append(store, &info, &line[..length]);
        }
    };
    let store = open(directory.path());
    append(&store, &info, b"first");
    let first_frame = fs::metadata(&path).unwrap().len();
    fill(&store, 10_000);
    store.checkpoint();
    assert!(path.with_extension("idx").exists());
    append(&store, &info, b"after");
    assert_eq!(records(&open(directory.path()), &info.id).last(), Some(&(9, "after".to_owned())));

    File::options().write(true).open(&path).unwrap().set_len(first_frame).unwrap();
    fill(&open(directory.path()), 16_000);
    assert_eq!(records(&open(directory.path()), &info.id).len(), 9);
}

#[test]
fn a_noisy_namespace_stays_within_the_budget_and_displaces_no_other() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path(), Limits { max_bytes: 1 << 20, ..Limits::default() }).unwrap();
    let quiet = info("a", "quiet");
    let noisy = info("b", "noisy");

    let mut line = [0; MAX_TEXT_BYTES];
    append(&store, &quiet, b"old");
    for _ in 0..200 {
        rand::rng().fill_bytes(&mut line);
        append(&store, &noisy, &line);
        assert!(store.used.load(Ordering::Relaxed) <= 1 << 20);
    }

    assert_eq!(records(&store, &quiet.id), numbered(&["old"]));
    let extent = store.stream(&noisy.id).unwrap().extent;
    assert!(extent.first_offset > 100 && extent.end_offset == 200, "{extent:?}");
    assert!(!store.read_block(&noisy.id, 0, &mut |_| ControlFlow::Continue(())).unwrap());
    assert_eq!(open(directory.path()).used.load(Ordering::Relaxed), store.used.load(Ordering::Relaxed));
}

#[test]
fn expiry_removes_a_closed_stream_and_keeps_the_position_of_an_open_one() {
    let directory = tempfile::tempdir().unwrap();
    let running = info("a", "running");
    let ended = info("a", "ended");
    let store = open(directory.path());

    append(&store, &running, b"old");
    append(&store, &ended, b"old");
    store.close(&ended.id).unwrap();

    store.enforce_limits(SystemTime::now());
    assert_eq!(store.streams().len(), 2);

    store.enforce_limits(SystemTime::now() + Limits::default().max_age + Duration::from_secs(60));
    let store = open(directory.path());
    append(&store, &running, b"new");
    assert_eq!((records(&store, &running.id), store.stream(&ended.id)), (vec![(1, "new".to_owned())], None));
}

#[test]
fn a_copy_ignores_repeated_frames_and_rejects_damaged_ones() {
    let directory = tempfile::tempdir().unwrap();
    let info = info("a", "web");
    let origin = open(&directory.path().join("origin"));
    let copy = open(&directory.path().join("copy"));
    let frames = |offset| origin.read_frames(&info.id, offset).unwrap().unwrap().0;

    for text in ["one", "two"] {
        append(&origin, &info, text.as_bytes());
        copy.append_copy(&info, &frames(0)).unwrap();
    }

    append(&origin, &info, b"three");
    let mut damaged = frames(2);
    *damaged.last_mut().unwrap() ^= 1;
    assert_eq!(copy.append_copy(&info, &damaged).unwrap_err().kind(), io::ErrorKind::InvalidData);
    assert_eq!(records(&copy, &info.id), numbered(&["one", "two"]));

    assert_eq!(origin.append_copy(&info, &frames(0)).unwrap_err().kind(), io::ErrorKind::InvalidInput);
}
