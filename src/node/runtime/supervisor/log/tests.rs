use super::*;
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::PathBuf;

/// A container's two output pipes and its log.
struct Fixture {
    directory: tempfile::TempDir,
    path: PathBuf,
    outputs: [Output; 2],
    writers: [File; 2],
    log: LogWriter,
    buffer: Vec<u8>,
}

impl Fixture {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        let log = LogWriter::create(directory.path(), &path).unwrap();
        let [(out, first), (err, second)] = Stream::ALL.map(|stream| Output::pipe(directory.path(), stream).unwrap());

        Self {
            path,
            outputs: [out, err],
            writers: [File::from(first), File::from(second)],
            log,
            buffer: vec![0; BUFFER_SIZE],
            directory,
        }
    }

    fn write(&mut self, stream: Stream, bytes: &[u8]) {
        self.writers[stream as usize].write_all(bytes).unwrap();
    }

    fn take(&mut self, stream: Stream) {
        self.log.ingest(&mut self.outputs[stream as usize], &mut self.buffer).unwrap();
    }

    fn put(&mut self, stream: Stream, bytes: &[u8]) {
        self.write(stream, bytes);
        self.take(stream);
    }

    /// Simulates a supervisor restart.
    fn resume(&mut self) {
        self.log = LogWriter::resume(self.directory.path(), &self.path).unwrap();
        self.log.catch_up(&mut self.buffer).unwrap();
    }

    fn raw(&self) -> String {
        fs::read_to_string(&self.path).unwrap()
    }

    /// The log without timestamps.
    fn text(&self) -> String {
        self.raw().lines().map(|line| format!("{}\n", &line[31..])).collect()
    }

    fn recorded(&self) -> JournalEntry {
        Journal::open(&self.directory.path().join(JOURNAL_FILE)).unwrap().1.unwrap()
    }
}

use Stream::{Stderr, Stdout};

#[test]
fn lines_of_both_streams_do_not_mix() {
    let mut fixture = Fixture::new();
    for (stream, bytes) in [(Stdout, "a"), (Stderr, "x\ny"), (Stdout, "b\n\nc")] {
        fixture.put(stream, bytes.as_bytes());
    }
    fixture.log.close(&mut fixture.buffer).unwrap();
    assert_eq!(fixture.text(), "stderr F x\nstdout F ab\nstdout F \nstdout P c\nstderr P y\n");
    assert_eq!(fixture.raw().find(' '), Some("2016-10-06T00:17:09.669794202Z".len()), "times have nine digits");
    remove_work_files(fixture.directory.path()).unwrap();
    assert_eq!(fs::read_dir(fixture.directory.path()).unwrap().count(), 3, "the log and two pipes");
}

#[test]
fn interrupted_write_is_completed_exactly_once() {
    let mut fixture = Fixture::new();
    fixture.put(Stdout, b"one\ntw");
    fixture.put(Stderr, b"bad\n");
    let before = fixture.raw().len();
    fixture.put(Stdout, b"o\nthree\nfo");
    let whole = fixture.raw();

    for kept in before..=whole.len() {
        // Simulate a crash after `kept` bytes.
        OpenOptions::new().write(true).open(&fixture.path).unwrap().set_len(kept as u64).unwrap();
        let step = JournalEntry { length: before as u64, ..fixture.recorded() };
        let step = match step.action {
            Action::Write { .. } => step,
            _ => JournalEntry {
                offsets: [4, 4],
                action: Action::Write { stream: 0, end: 16, last: false, time: time_of(&whole[before..]) },
                ..step
            },
        };

        fixture.log.journal.write(&step).unwrap();
        fixture.resume();
        assert_eq!(fixture.raw(), whole, "killed after {kept} bytes");
    }

    fixture.put(Stdout, b"ur\n");
    assert_eq!(fixture.text(), "stdout F one\nstderr F bad\nstdout F two\nstdout F three\nstdout F four\n");
}

fn time_of(line: &str) -> Timestamp {
    line.split(' ').next().unwrap().parse().unwrap()
}

#[test]
fn spooled_output_is_written_after_restart() {
    let mut fixture = Fixture::new();
    fixture.put(Stdout, b"one\ntw");
    fixture.write(Stdout, b"o\nthree\n");
    fixture.log.spools[0].append_from(&mut fixture.outputs[0], CHUNK_SIZE).unwrap();
    fixture.resume();
    assert_eq!(fixture.text(), "stdout F one\nstdout F two\nstdout F three\n");
}

#[test]
fn interrupted_compaction_loses_nothing() {
    for (recorded, cut) in [(true, true), (true, false), (false, false)] {
        let mut fixture = Fixture::new();
        let line = format!("{}\n", "x".repeat(999));
        for _ in 0..COMPACT_THRESHOLD / 1000 {
            fixture.put(Stdout, line.as_bytes());
        }
        fixture.put(Stdout, format!("{line}the beg").as_bytes());

        let from = fixture.log.offsets[0];
        let length = fixture.log.spools[0].length;
        assert!(from > COMPACT_THRESHOLD && length == from + 7);

        let to = fixture.log.spools[0].copy_to_front(from).unwrap();
        if recorded {
            fixture.log.offsets[0] = 0;
            fixture.log.record(Action::Truncate { stream: 0, to }).unwrap();
        }
        if cut {
            fixture.log.spools[0].truncate(to).unwrap();
        }

        fixture.resume();
        fixture.put(Stdout, b"inning\n");
        assert!(fixture.text().ends_with("x\nstdout F the beginning\n"), "recorded {recorded}, cut {cut}");
        assert_eq!(fixture.text().lines().count() as u64, COMPACT_THRESHOLD / 1000 + 2);

        fixture.resume();
        assert_eq!(fixture.text().lines().count() as u64, COMPACT_THRESHOLD / 1000 + 2);
        assert!(fixture.log.spools[0].length < COMPACT_THRESHOLD + 100);
    }
}

#[test]
fn interrupted_rotation_loses_and_duplicates_nothing() {
    let mut fixture = Fixture::new();
    fixture.put(Stdout, b"old\n");
    // Killed between the renames and the first line of the new file.
    fs::rename(&fixture.path, rotated_path(&fixture.path, 1)).unwrap();
    fixture.resume();
    assert_eq!(fixture.raw(), "");
    fixture.put(Stdout, b"new\n");
    fixture.resume();
    assert_eq!(fixture.text(), "stdout F new\n");
    assert!(fs::read_to_string(rotated_path(&fixture.path, 1)).unwrap().ends_with(" old\n"));
}

#[test]
fn rotates_by_size() {
    let mut fixture = Fixture::new();
    let chunk = vec![b'\n'; 32 << 10];
    while !rotated_path(&fixture.path, 2).exists() {
        fixture.put(Stdout, &chunk);
    }
    let size = fs::metadata(rotated_path(&fixture.path, 1)).unwrap().len();
    assert!(size <= file::MAX_FILE_BYTES && size > file::MAX_FILE_BYTES - (2 << 20), "{size}");
    assert!(fixture.log.spools[0].length < COMPACT_THRESHOLD + (64 << 10), "the spool does not grow");
}

#[test]
fn full_disk_does_not_block_container() {
    let mut fixture = Fixture::new();
    fixture.put(Stdout, b"before\n");

    // Replace the log file with one on which every write fails.
    let full = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("/dev/full", full.path().join("0.log")).unwrap();
    let good = std::mem::replace(&mut fixture.log.file, LogFile::open(&full.path().join("0.log")).unwrap());

    fixture.write(Stdout, b"waits\n");
    let error = fixture.log.ingest(&mut fixture.outputs[0], &mut fixture.buffer).unwrap_err();
    assert!(is_out_of_space(&error) && !fixture.outputs[0].is_nearly_full());

    fixture.write(Stdout, &[b'\n'; 50_000]);
    assert!(fixture.outputs[0].is_nearly_full());
    fixture.log.ingest(&mut fixture.outputs[0], &mut fixture.buffer).unwrap_err();
    fixture.log.discard(&mut fixture.outputs[0], &mut fixture.buffer).unwrap();
    assert_eq!((fixture.log.lost, fixture.outputs[0].is_nearly_full()), (50_006, false));

    fixture.log.file = good;
    fixture.put(Stdout, b"after\n");
    assert_eq!(fixture.text(), "stdout F before\nstdout F after\n");
}
