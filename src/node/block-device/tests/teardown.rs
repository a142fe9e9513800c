//! Whatever has died or is stuck, a removal leaves nothing, and synced data survives.

use crate::kit::{LoopAttachment, PROGRAM, Process, TestVolume, assert_consistent, has_exited, run, wait_until};
use crate::writer::CheckedWriter;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// Removes a volume with unsynced data after `fault`, and then mounts its image again.
fn remove_after<T>(fault: impl FnOnce(&TestVolume, Process) -> T) {
    let (test, engine) = TestVolume::mounted();
    let device = LoopAttachment::under(&test.volume.mount_point());

    let mut writer = CheckedWriter::create(&test.file("synced"), 0);
    (0..5).for_each(|_| writer.step().unwrap());
    let check = writer.finish();
    fs::write(test.file("unsynced"), vec![1; 1 << 20]).unwrap();

    let remains = fault(&test, engine);
    test.remove();
    device.wait_until_detached();
    drop(remains);
    test.remove();

    let _engine = test.create();
    test.volume.mount().unwrap();
    check();
    test.volume.unmount().unwrap();
    assert_consistent(&test.image());
}

#[test]
fn running_engine() {
    remove_after(|_, engine| engine);
}

#[test]
fn killed_engine() {
    remove_after(|_, engine| drop(engine));
}

#[test]
fn stuck_engine_and_keeper() {
    remove_after(|test, engine| {
        engine.signal(Signal::SIGSTOP);
        kill(test.keeper().unwrap(), Signal::SIGSTOP).unwrap();
        engine
    });
}

#[test]
fn stuck_engine_without_a_keeper() {
    remove_after(|test, engine| {
        engine.signal(Signal::SIGSTOP);
        kill_keeper(test);
        engine
    });
}

#[test]
fn killed_engine_and_keeper() {
    remove_after(|test, engine| {
        drop(engine);
        kill_keeper(test);
    });
}

#[test]
fn frozen_file_system_without_an_engine() {
    remove_after(|test, engine| {
        test.volume.freeze().unwrap();
        drop(engine);
    });
}

fn kill_keeper(test: &TestVolume) {
    let keeper = test.keeper().unwrap();
    kill(keeper, Signal::SIGKILL).unwrap();
    wait_until("the keeper exits", || has_exited(keeper));
}

#[test]
fn removal_fails_an_unmount_that_waits_for_the_engine() {
    let (test, mut engine) = TestVolume::mounted();
    let device = LoopAttachment::under(&test.volume.mount_point());
    fs::write(test.file("unsynced"), "data").unwrap();

    test.set_store("stopped");
    let volume = test.volume.clone();
    let unmount = std::thread::spawn(move || volume.unmount());
    assert_eq!(engine.next_line(), "StoreStopped");

    test.remove();
    unmount.join().unwrap().unwrap_err();
    device.wait_until_detached();
}

/// A host of a local cluster: a mount namespace that lasts as long as one process.
struct Host {
    init: Process,
    engine: Process,
    keeper: Pid,
    device: LoopAttachment,
}

impl Host {
    fn with_unsynced_data(test: &TestVolume) -> Self {
        // Like any copy of the namespace, it drops the other tests' volumes when their mount points are removed.
        let mut init = Process::spawn(Command::new("unshare").args(["--mount", "sh", "-c", "echo ready; exec cat"]));
        assert_eq!(init.next_line(), "ready");

        let inside = |arguments: &[&str]| {
            let mut command = Command::new("nsenter");
            command.arg(format!("--mount=/proc/{}/ns/mnt", init.pid())).arg(PROGRAM);
            command.args(arguments).arg(test.volume.directory());
            command
        };
        run(&mut inside(&["owner", "create"]));
        let first_engine = Process::engine(inside(&["engine"]).arg(test.image()));
        run(&mut inside(&["owner", "format"]));
        run(&mut inside(&["owner", "mount"]));

        // This one starts with the volume in its namespace.
        drop(first_engine);
        let engine = Process::engine(inside(&["engine"]).arg(test.image()));

        let root = PathBuf::from(format!("/proc/{}/root{}", init.pid(), test.volume.mount_point().display()));
        fs::write(root.join("unsynced"), "data").unwrap();

        Self { device: LoopAttachment::under(&root), keeper: test.keeper().unwrap(), init, engine }
    }
}

#[test]
fn volume_ends_with_its_mount_namespace() {
    let test = TestVolume::blank();
    let mut host = Host::with_unsynced_data(&test);

    drop(host.init);

    host.device.wait_until_detached();
    assert_eq!(host.engine.next_line(), "Disconnected");
    wait_until("the keeper exits", || has_exited(host.keeper));
    assert_consistent(&test.image());
    test.remove();
}

#[test]
fn killing_every_process_of_a_host_leaves_none() {
    let test = TestVolume::blank();
    let host = Host::with_unsynced_data(&test);

    host.engine.signal(Signal::SIGSTOP);
    let processes = [host.init.pid(), host.keeper, host.engine.pid()];
    processes.iter().for_each(|pid| kill(*pid, Signal::SIGKILL).unwrap());

    wait_until("all processes exit", || processes.into_iter().all(has_exited));
    host.device.wait_until_detached();
    test.remove();
}
