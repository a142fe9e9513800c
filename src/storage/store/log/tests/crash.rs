//! Crash tests of the log: a crash or I/O error at every disk operation, and corrupted files.
//!
//! After recovery the log must hold what was acknowledged, plus at most a prefix of what was being written.

use crate::encryption::Encryptor;
use crate::files::faulty::{Fault, FaultyFiles, Loss};
use crate::files::{File, Files, Lock, REPAIR_HINT};
use crate::log::{LogOptions, OpenLog};
use crate::raft::types::{Command, Entry, LogId, Vote};
use openraft::EntryPayload::Normal;
use openraft::entry::RaftEntry;
use openraft::vote::RaftLeaderId;
use raftsman_raft::log::Appender;
use raftsman_util::splitmix::SplitMix64;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The resource name as a transaction encodes it, which triggers encryption, followed by the secret text.
const SECRET: &[u8] = b"\x07secrets: nobody may read this";

fn id(term: u64, index: u64) -> LogId {
    LogId::new(term.into(), index)
}

/// The expected contents of a log.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Model {
    vote: Option<Vote>,
    purged: Option<LogId>,
    last: Option<LogId>,
    entries: Vec<Entry>,
}

#[derive(Debug, Clone)]
pub(crate) enum Step {
    Append(Vec<Entry>),
    Vote(Vote),
    Committed(LogId),
    Truncate(Option<LogId>),
    Purge(LogId),
    /// Switches to new files.
    Renew,
}

impl Model {
    fn next_index(&self) -> u64 {
        self.last.map_or(0, |last| last.index() + 1)
    }

    /// Returns the intermediate states of a step, ending with the final one.
    pub(crate) fn states_during(&self, step: &Step) -> Vec<Self> {
        let mut state = self.clone();
        let mut states = Vec::new();

        match step {
            Step::Append(entries) => {
                for entry in entries {
                    state.entries.push(entry.clone());
                    state.last = Some(entry.log_id());
                    states.push(state.clone());
                }
                return states;
            }
            Step::Vote(vote) => state.vote = Some(*vote),
            Step::Committed(_) | Step::Renew => {}
            Step::Truncate(after) => {
                state.entries.retain(|entry| after.is_some_and(|after| entry.index() <= after.index()));
                state.last = *after;
            }
            Step::Purge(upto) => {
                state.entries.retain(|entry| entry.index() > upto.index());
                state.purged = Some(*upto);
                state.last = state.last.filter(|last| last.index() > upto.index()).or(Some(*upto));
            }
        }

        states.push(state);
        states
    }
}

/// Generates batches of steps as Raft might issue them, covering every log operation.
pub(crate) fn workload(seed: u64, from: &Model, batches: usize) -> Vec<Vec<Step>> {
    let mut rng = SplitMix64::new(seed);
    let mut model = from.clone();
    let mut term = from.vote.map_or(1, |vote| vote.leader_id.term() + 100);

    (0..batches)
        .map(|_| {
            (0..1 + rng.below(4))
                .map(|_| {
                    let step = match rng.below(12) {
                        0 => {
                            term += 1;
                            Step::Vote(Vote::new(term, 1 + rng.below(3)))
                        }
                        1 => Step::Committed(model.last.unwrap_or(id(0, 0))),
                        2 if !model.entries.is_empty() => {
                            term += 1;
                            let keep = rng.below(model.entries.len() as u64) as usize;
                            Step::Truncate(model.entries[..keep].last().map(Entry::log_id).or(model.purged))
                        }
                        3 | 4 if !model.entries.is_empty() => {
                            Step::Purge(model.entries[rng.below(model.entries.len() as u64) as usize].log_id())
                        }
                        6 if rng.below(3) == 0 => Step::Renew,
                        // A snapshot was installed.
                        5 if rng.below(3) == 0 => Step::Purge(id(term, model.next_index() + rng.below(20))),
                        _ => {
                            let count = 1 + rng.below(4);
                            let size = [10, 700, 3000, 20_000][rng.below(4) as usize];
                            Step::Append(
                                (0..count)
                                    .map(|n| {
                                        let fill = rng.below(256) as u8;
                                        let mut bytes = vec![fill; rng.below(size) as usize];
                                        if rng.below(4) == 0 {
                                            bytes.extend_from_slice(SECRET);
                                        }
                                        Entry::new_normal(id(term, model.next_index() + n), Command(bytes.into()))
                                    })
                                    .collect(),
                            )
                        }
                    };

                    model = model.states_during(&step).pop().unwrap();
                    step
                })
                .collect()
        })
        .collect()
}

pub(crate) fn options() -> LogOptions {
    let encryptor = Encryptor::for_test(&["secrets"]);
    LogOptions {
        segment_bytes: 48 << 10,
        max_spares: 2,
        group_bytes: 5000,
        background: Arc::new(|job| job()),
        cipher: Some(encryptor),
        observer: Arc::new(()),
        buffer_bytes: 8 << 20,
        repair_hint: REPAIR_HINT,
    }
}

fn open(files: &FaultyFiles) -> io::Result<OpenLog> {
    OpenLog::open(Arc::new(files.clone()), "test", 1, options())
}

pub(crate) fn stage(log: &mut Appender, step: &Step) -> io::Result<()> {
    match step {
        Step::Append(entries) => entries.iter().try_for_each(|entry| log.append(entry)),
        Step::Vote(vote) => {
            log.set_vote(*vote);
            Ok(())
        }
        Step::Committed(at) => {
            log.set_committed(Some(*at));
            Ok(())
        }
        Step::Truncate(after) => log.truncate(after.map(|after| after.index())),
        Step::Purge(upto) => log.purge(*upto),
        Step::Renew => log.renew(),
    }
}

/// Reads the log's contents from disk.
pub(crate) fn read_model(opened: &OpenLog) -> Model {
    let entries = opened.log.range(0, u64::MAX, usize::MAX).unwrap();
    Model { vote: opened.vote, purged: opened.purged, last: opened.last, entries }
}

/// Applies batches, starting from the state `from`. Returns the last acknowledged state and all states that recovery
/// may find.
fn run(files: &FaultyFiles, from: &Model, batches: &[Vec<Step>]) -> (Model, Vec<Model>) {
    let mut acknowledged = from.clone();
    let Ok(mut opened) = open(files) else {
        return (acknowledged.clone(), vec![acknowledged]);
    };

    for batch in batches {
        let mut candidates = vec![acknowledged.clone()];
        for step in batch {
            let now = candidates[candidates.len() - 1].clone();
            candidates.extend(now.states_during(step));
        }

        let appender = &mut opened.appender;
        let written = batch.iter().try_for_each(|step| stage(appender, step)).and_then(|()| appender.flush());
        if written.is_err() {
            return (acknowledged, candidates);
        }

        acknowledged = candidates.pop().unwrap();
    }

    let OpenLog { appender, .. } = opened;
    let _ = appender.close();
    (acknowledged.clone(), vec![acknowledged])
}

/// Checks the invariants that must hold after a crash.
fn check(files: &FaultyFiles, candidates: &[Model], rng: &mut SplitMix64, context: &str) {
    // Recovery itself may crash, repeatedly.
    let mut files = files.clone();
    for _ in 0..rng.below(3) {
        files.fail(1 + rng.below(8), Fault::Crash);
        drop(open(&files));
        let loss = [Loss::All, Loss::Nothing, Loss::Torn][rng.below(3) as usize];
        files = files.after_crash(loss, rng);
    }

    let opened = open(&files).unwrap_or_else(|error| panic!("{context}: {error}"));
    let recovered = read_model(&opened);
    assert!(candidates.contains(&recovered), "{context}: found {recovered:?}\nmay be {candidates:?}");
    drop(opened);

    // Recovered data must be durable, even if the next crash loses all unsynced data.
    let files = files.after_crash(Loss::All, rng);
    let again = open(&files).unwrap_or_else(|error| panic!("{context}: again: {error}"));
    assert_eq!(read_model(&again), recovered, "{context}: again");
    drop(again);

    // The log accepts further appends.
    let more: Vec<Vec<Step>> = vec![vec![Step::Append(
        (0..3)
            .map(|n| Entry::new_normal(id(1 << 20, recovered.next_index() + n), Command(vec![n as u8; 3000].into())))
            .collect(),
    )]];
    let (after, _) = run(&files, &recovered, &more);
    assert_eq!(after.entries.len(), recovered.entries.len() + 3, "{context}: appending");
    assert_eq!(read_model(&open(&files).unwrap()), after, "{context}: after appending");
}

fn fail_at_each_operation(seed: u64, batches: usize, samples: u64, fault: Fault) {
    let work = workload(seed, &Model::default(), batches);
    let baseline = FaultyFiles::default();
    run(&baseline, &Model::default(), &work);
    let operations = baseline.operations();
    assert!(operations > batches as u64);

    for at in 1..=operations {
        let files = FaultyFiles::default();
        files.fail(at, fault);
        let (_, candidates) = run(&files, &Model::default(), &work);

        for sample in 0..samples {
            let mut rng = SplitMix64::new(seed ^ at << 20 ^ sample << 40);
            let loss = if sample == 0 {
                Loss::All
            } else if sample == 1 {
                Loss::Nothing
            } else {
                Loss::Torn
            };

            let crashed = files.after_crash(loss, &mut rng);
            check(&crashed, &candidates, &mut rng, &format!("seed {seed}, operation {at}, sample {sample}, {loss:?}"));
        }
    }

    println!("seed {seed}: {operations} operations, {} recoveries", operations * samples);
}

#[test]
fn a_crash_at_any_operation_loses_nothing_acknowledged() {
    for seed in 0..6 {
        fail_at_each_operation(seed, 40, 6, Fault::Crash);
    }
}

#[test]
fn an_error_at_any_operation_loses_nothing_acknowledged() {
    for seed in 10..14 {
        fail_at_each_operation(seed, 40, 4, Fault::Error);
    }
}

/// Returns a cleanly closed log with a mixed workload, and its contents.
fn closed_log(seed: u64) -> (FaultyFiles, Model) {
    let files = FaultyFiles::default();
    let (model, _) = run(&files, &Model::default(), &workload(seed, &Model::default(), 60));
    (files, model)
}

/// Asserts that a corrupted log is either rejected (`true`) or has its contents intact (`false`).
fn rejected_or_intact(files: &FaultyFiles, model: &Model, context: &str) -> bool {
    match open(files) {
        Ok(opened) => {
            assert_eq!(read_model(&opened), *model, "{context}");
            false
        }
        Err(error) => {
            let text = error.to_string();
            assert!(text.contains("is damaged at byte") && text.contains("To repair it"), "{context}: {text}");
            true
        }
    }
}

#[test]
fn encrypted_entries_appear_in_no_file() {
    let mut encrypted = 0;
    for seed in 0..6 {
        let (files, model) = closed_log(seed);
        let has_secret = |bytes: &[u8]| bytes.windows(SECRET.len()).any(|part| part == SECRET);
        let is_secret = |entry: &&Entry| matches!(&entry.payload, Normal(command) if has_secret(&command.0));
        encrypted += model.entries.iter().filter(is_secret).count();

        for name in files.list().unwrap() {
            let file = files.open(&name).unwrap();
            let mut bytes = vec![0; file.size().unwrap() as usize];
            file.read_at(&mut bytes, 0).unwrap();
            // Also search with the sector trailers removed.
            let parts: Vec<u8> = bytes.chunks(512).flat_map(|sector| &sector[..492]).copied().collect();
            assert!(!has_secret(&bytes) && !has_secret(&parts), "seed {seed}: {name}");
        }
    }

    assert!(encrypted > 0);
}

#[test]
fn renewed_log_deletes_old_files_once_purged() {
    let files = FaultyFiles::default();
    let mut opened = open(&files).unwrap();
    let log = &mut opened.appender;
    let mut next = 0;

    let mut append = |log: &mut Appender, count: u64| {
        for _ in 0..count {
            log.append(&Entry::new_normal(id(1, next), Command(vec![3; 9000].into()))).unwrap();
            log.flush().unwrap();
            next += 1;
        }
    };

    append(log, 20);
    let before = files.list().unwrap();

    log.renew().unwrap();
    let old_files = opened.log.old_files();
    assert!(old_files >= 4, "{old_files} of {before:?}");

    append(log, 5);
    log.purge(id(1, 18)).unwrap();
    log.flush().unwrap();
    log.remove_old_files().unwrap();
    assert!((1..=2).contains(&opened.log.old_files()), "expected the file of entry 19, and at most one prepared file");

    log.purge(id(1, 19)).unwrap();
    log.flush().unwrap();
    log.remove_old_files().unwrap();
    let now = files.list().unwrap();
    assert_eq!(opened.log.old_files(), 0, "{before:?}, then {now:?}");
    assert!(before.iter().all(|name| name == "manifest" || !now.contains(name)), "{before:?}, then {now:?}");

    append(log, 20);
    assert_eq!(opened.log.range(0, u64::MAX, usize::MAX).unwrap().len(), 25);
}

#[test]
fn detects_bit_flips_in_live_data() {
    let mut rejected = 0;
    for seed in 0..4 {
        let (files, model) = closed_log(seed);
        let mut rng = SplitMix64::new(seed);
        for name in files.list().unwrap() {
            let size = files.open(&name).unwrap().size().unwrap();
            for _ in 0..300 {
                let copy = files.after_crash(Loss::Nothing, &mut rng);
                let at = rng.below(size) as usize;
                let bit = rng.below(8);
                copy.corrupt(&name, |bytes| bytes[at] ^= 1u8 << bit);
                rejected +=
                    u32::from(rejected_or_intact(&copy, &model, &format!("seed {seed}: {name} byte {at} bit {bit}")));
            }
        }
    }

    println!("{rejected} rejections");
    assert!(rejected > 100, "{rejected}");
}

#[test]
fn detects_truncated_zeroed_and_missing_files() {
    for seed in 0..8 {
        let (files, model) = closed_log(seed);
        let mut rng = SplitMix64::new(seed);
        let mut rejected = 0;
        for name in files.list().unwrap() {
            let size = files.open(&name).unwrap().size().unwrap();

            for _ in 0..10 {
                let copy = files.after_crash(Loss::Nothing, &mut rng);
                let keep = rng.below(size) as usize;
                copy.corrupt(&name, |bytes| bytes.truncate(keep));
                rejected += u32::from(rejected_or_intact(&copy, &model, &format!("{name} of {keep} bytes")));
            }

            for block in 0..size / 4096 {
                let copy = files.after_crash(Loss::Nothing, &mut rng);
                let at = block as usize * 4096;
                copy.corrupt(&name, |bytes| bytes[at..at + 4096].fill(0));
                rejected +=
                    u32::from(rejected_or_intact(&copy, &model, &format!("seed {seed}: {name} zeroed at {at}")));
            }

            let copy = files.after_crash(Loss::Nothing, &mut rng);
            copy.remove(&name).unwrap();
            let missing = rejected_or_intact(&copy, &model, &format!("seed {seed}: no {name}"));
            assert!(missing || name != "manifest", "{name}");
            rejected += u32::from(missing);
        }

        assert!(rejected > 10, "{rejected}");
    }
}

#[test]
fn recovery_makes_unsynced_tail_durable() {
    // A sync fails, the process exits, and the page cache shows the next process data that is not on disk.
    let files = FaultyFiles::default();
    let work = workload(3, &Model::default(), 5);
    let (model, _) = run(&files, &Model::default(), &work);

    let mut opened = open(&files).unwrap();
    let entry = Entry::new_normal(id(99, model.next_index()), Command(vec![1; 5000].into()));
    // Operation 1 is the write, operation 2 the sync.
    files.fail(2, Fault::Error);
    opened.appender.append(&entry).unwrap();
    assert!(opened.appender.flush().is_err());
    drop(opened);

    let mut rng = SplitMix64::new(1);
    let crashed = files.after_crash(Loss::Nothing, &mut rng);
    let opened = open(&crashed).unwrap();
    let seen = read_model(&opened);
    assert_eq!(seen.entries.last(), Some(&entry), "the page cache holds it");
    drop(opened);

    let crashed = crashed.after_crash(Loss::All, &mut rng);
    assert_eq!(read_model(&open(&crashed).unwrap()), seen);
}

#[test]
fn two_torn_groups_are_never_read_as_one() {
    // Two torn groups with the same offset and length may together cover all sectors.
    let entry = |fill: u8| Entry::new_normal(id(1, 0), Command(vec![fill; 1200].into()));
    for seed in 0..400 {
        let mut rng = SplitMix64::new(seed);
        let mut files = FaultyFiles::default();
        let (_, _) = run(&files, &Model::default(), &[]);

        let mut written = Vec::new();
        for fill in 1..=3 {
            let mut opened = open(&files).unwrap();
            if let Some(recovered) = read_model(&opened).entries.first() {
                assert!(written.contains(recovered), "seed {seed}: {:?}", recovered.payload);
                break;
            }

            written.push(entry(fill));
            opened.appender.append(&entry(fill)).unwrap();

            // The write is done, the sync is not.
            files.fail(2, Fault::Crash);
            assert!(opened.appender.flush().is_err());
            drop(opened);
            files = files.after_crash(Loss::Torn, &mut rng);
        }

        let opened = open(&files).unwrap();
        assert!(read_model(&opened).entries.iter().all(|recovered| written.contains(recovered)), "seed {seed}");
    }
}

/// A directory in which no file can be created while `full` is set.
#[derive(Default)]
struct FullDisk {
    files: FaultyFiles,
    full: AtomicBool,
    rejected: AtomicUsize,
}

impl Files for FullDisk {
    fn display_path(&self) -> String {
        self.files.display_path()
    }

    fn lock(&self) -> io::Result<Lock> {
        Files::lock(&self.files)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Files::list(&self.files)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Files::open(&self.files, name)
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        if self.full.load(Ordering::Relaxed) {
            self.rejected.fetch_add(1, Ordering::Relaxed);
            return Err(io::ErrorKind::StorageFull.into());
        }
        Files::create(&self.files, name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        Files::rename(&self.files, from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        Files::remove(&self.files, name)
    }

    fn sync_dir(&self) -> io::Result<()> {
        Files::sync_dir(&self.files)
    }
}

#[test]
fn full_disk_fails_the_log_only_if_still_full_when_a_segment_is_needed() {
    for freed in [true, false] {
        let disk = Arc::new(FullDisk::default());
        let mut opened = OpenLog::open(disk.clone(), "test", 1, options()).unwrap();
        let entries: Vec<Entry> =
            (0..40).map(|index| Entry::new_normal(id(1, index), Command(vec![7; 3000].into()))).collect();

        let written = entries.iter().try_for_each(|entry| {
            opened.appender.append(entry)?;
            opened.appender.flush()?;
            // The disk is full from the first entry until preparing the next segment has failed.
            disk.full.store(!freed || disk.rejected.load(Ordering::Relaxed) == 0, Ordering::Relaxed);
            io::Result::Ok(())
        });
        assert!(disk.rejected.load(Ordering::Relaxed) > 0);

        if freed {
            written.unwrap();
            drop(opened);
            let files = disk.files.after_crash(Loss::All, &mut SplitMix64::new(1));
            assert_eq!(read_model(&open(&files).unwrap()).entries, entries);
        } else {
            assert_eq!(written.unwrap_err().kind(), io::ErrorKind::StorageFull);
        }
    }
}
