//! Engines and keepers that die under a mounted file system.

use crate::kit::{Process, TestVolume, assert_consistent, has_exited, wait_until};
use crate::writer::CheckedWriter;
use nix::sys::signal::{Signal, kill};
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

const KILLS: u64 = 200;
const WRITERS: u64 = 6;

#[test]
fn killed_engines_lose_no_write_and_fail_none() {
    let (test, mut engine) = TestVolume::mounted();
    let is_done = Arc::new(AtomicBool::new(false));
    let steps = Arc::new(AtomicU64::new(0));

    let writers = Vec::from_iter((0..WRITERS).map(|seed| {
        let mut writer = CheckedWriter::create(&test.file(&seed.to_string()), seed);
        let is_done = is_done.clone();
        let steps = steps.clone();

        std::thread::spawn(move || {
            while !is_done.load(Ordering::Relaxed) {
                writer.step().unwrap();
                steps.fetch_add(1, Ordering::Relaxed);
            }
            writer.finish()
        })
    }));

    // Half of the engines die with a write that they have read and not made, and the others wherever the signal finds them.
    for round in 0..KILLS {
        let before = steps.load(Ordering::Relaxed);
        wait_until("a write completes", || steps.load(Ordering::Relaxed) > before);

        if round % 2 == 0 {
            test.set_store("dying");
            assert_eq!(engine.next_line(), "");
        }
        drop(engine);
        engine = test.start_engine();
    }

    is_done.store(true, Ordering::Relaxed);
    wait_until("every write is answered", || writers.iter().all(|writer| writer.is_finished()));
    let checks = Vec::from_iter(writers.into_iter().map(|writer| writer.join().unwrap()));

    test.volume.unmount().unwrap();
    assert_consistent(&test.image());
    test.volume.mount().unwrap();
    checks.iter().for_each(|check| check());
}

#[test]
fn request_to_a_stopped_store_is_answered_by_the_next_engine() {
    let (test, mut engine) = TestVolume::mounted();
    let mut writer = CheckedWriter::create(&test.file("data"), 1);

    let stopped = test.set_store("stopped");
    let write = std::thread::spawn(move || writer.step());
    assert_eq!(engine.next_line(), "StoreStopped");
    assert!(!write.is_finished());

    drop(engine);
    fs::remove_file(stopped).unwrap();
    let _engine = test.start_engine();
    write.join().unwrap().unwrap();
}

#[test]
fn engine_replaces_a_killed_keeper() {
    let (test, mut engine) = TestVolume::mounted();
    let mut writer = CheckedWriter::create(&test.file("data"), 1);

    for _ in 0..3 {
        let keeper = test.keeper().unwrap();
        kill(keeper, Signal::SIGKILL).unwrap();
        wait_until("another keeper listens", || has_exited(keeper) && test.keeper().is_some_and(|new| new != keeper));

        drop(engine);
        engine = test.start_engine();
        writer.step().unwrap();
    }
}

#[test]
fn second_engine_is_refused() {
    let (test, _engine) = TestVolume::mounted();

    let report = Process::spawn(&mut test.engine_command()).next_line();

    assert!(report.starts_with("another engine is serving"), "{report}");
}

#[test]
fn io_fails_once_engine_and_keeper_are_both_dead() {
    let (test, engine) = TestVolume::mounted();
    let mut writer = CheckedWriter::create(&test.file("data"), 1);
    let keeper = test.keeper().unwrap();

    drop(engine);
    kill(keeper, Signal::SIGKILL).unwrap();
    writer.step().unwrap_err();
    wait_until("the keeper exits", || has_exited(keeper));

    let report = Process::spawn(&mut test.engine_command()).next_line();
    assert!(report.contains("has no keeper"), "{report}");
}
