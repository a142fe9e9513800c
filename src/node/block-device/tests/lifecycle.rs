//! A volume's operations, and what they refuse.

use crate::kit::{LoopAttachment, PROGRAM, Process, SIZE, TestVolume, assert_consistent, keeper_command, run};
use crate::writer::CheckedWriter;
use nix::sys::statvfs::statvfs;
use raftsman_node_block_device::{Error, KeeperCommand, check_host};
use std::fs::{self, File};
use std::io::{ErrorKind, Seek as _, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::process::Command;

const CAP_SYS_RESOURCE: u32 = 24;

fn has_sys_resource() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:\t")).unwrap();
    u64::from_str_radix(effective, 16).unwrap() >> CAP_SYS_RESOURCE & 1 == 1
}

#[test]
fn data_outlives_the_volume_and_nothing_else_does() {
    let (test, mut engine) = TestVolume::mounted();
    let device = LoopAttachment::under(&test.volume.mount_point());
    assert!(device.uses_direct_io().unwrap());
    fs::write(test.file("greeting"), "hello").unwrap();

    for _ in 0..2 {
        test.volume.mount().unwrap();
    }
    for _ in 0..2 {
        test.volume.unmount().unwrap();
    }
    device.wait_until_detached();
    assert_consistent(&test.image());

    test.remove();
    assert_eq!(engine.next_line(), "Disconnected");

    let _engine = test.create();
    test.volume.mount().unwrap();
    assert_eq!(fs::read_to_string(test.file("greeting")).unwrap(), "hello");
}

#[test]
fn only_an_order_formats_and_only_a_blank_volume() {
    let test = TestVolume::blank();
    let _engine = test.create();

    test.volume.mount().unwrap_err();
    assert_eq!(fs::metadata(test.image()).unwrap().blocks(), 0);

    test.volume.format().unwrap();
    assert!(matches!(test.volume.format(), Err(Error::NotBlank(_))));

    // The magic number of the superblock.
    File::options().write(true).open(test.image()).unwrap().write_all_at(&[0, 0], 1080).unwrap();
    assert!(matches!(test.volume.format(), Err(Error::NotBlank(_))));
}

#[test]
fn volume_that_is_still_in_use_gets_no_second_file_system() {
    let (test, _engine) = TestVolume::mounted();
    let user = File::create(test.file("open")).unwrap();

    assert!(matches!(test.volume.unmount(), Err(Error::InUse(_))));
    assert!(matches!(test.volume.mount(), Err(Error::InUse(_))));
    assert!(matches!(test.volume.create(&keeper_command()), Err(Error::Exists(_))));

    drop(user);
    test.volume.mount().unwrap();
}

#[test]
fn frozen_image_is_consistent_and_complete() {
    let (test, _engine) = TestVolume::mounted();
    fs::write(test.file("unsynced"), "data").unwrap();

    for _ in 0..2 {
        test.volume.freeze().unwrap();
    }
    assert_consistent(&test.image());
    assert_eq!(run(Command::new("debugfs").args(["-R", "cat /unsynced"]).arg(test.image())), "data");

    for _ in 0..2 {
        test.volume.thaw().unwrap();
    }
    fs::write(test.file("later"), "data").unwrap();

    test.volume.freeze().unwrap();
    test.volume.unmount().unwrap();
}

#[test]
fn remounted_volume_is_clean_without_an_unmount() {
    let (test, _engine) = TestVolume::mounted();
    let superblock = || run(Command::new("dumpe2fs").arg("-h").arg(test.image()));
    fs::write(test.file("unsynced"), "data").unwrap();
    assert!(superblock().contains("needs_recovery"));

    test.volume.remount_read_only().unwrap();
    test.remove();

    assert!(!superblock().contains("needs_recovery"));
    assert_consistent(&test.image());
    assert_eq!(run(Command::new("debugfs").args(["-R", "cat /unsynced"]).arg(test.image())), "data");
}

#[test]
fn plain_directory_is_not_taken_for_the_file_system() {
    let test = TestVolume::blank();
    fs::create_dir_all(test.volume.mount_point()).unwrap();

    // Growing shares its check with freezing, and is harmless if that check fails.
    assert!(matches!(test.volume.grow(), Err(Error::NotMounted(_))));
    assert!(matches!(test.volume.format(), Err(Error::NoKeeper(_))));
}

#[test]
fn volume_grows_with_its_store() {
    let (test, _engine) = TestVolume::mounted();
    File::options().write(true).open(test.image()).unwrap().set_len(4 * SIZE).unwrap();

    let result = test.volume.grow();

    let minor = nix::sys::stat::minor(fs::metadata(test.volume.mount_point()).unwrap().dev());
    assert_eq!(File::open(format!("/dev/loop{minor}")).unwrap().seek(SeekFrom::End(0)).unwrap(), 4 * SIZE);
    if has_sys_resource() {
        result.unwrap();
        test.volume.grow().unwrap();
        let space = statvfs(&test.volume.mount_point()).unwrap();
        assert!(space.blocks_available() * space.fragment_size() > 3 * SIZE);
    } else {
        assert!(matches!(result, Err(Error::Io { source, .. }) if source.kind() == ErrorKind::PermissionDenied));
    }

    test.volume.unmount().unwrap();
    assert_consistent(&test.image());
}

#[test]
fn trimming_reaches_the_store() {
    let (test, _engine) = TestVolume::mounted();
    let allocated = || fs::metadata(test.image()).unwrap().blocks() * 512;
    let sync = || raftsman_sys::sync_file_system(&File::open(test.volume.mount_point()).unwrap()).unwrap();

    fs::write(test.file("large"), vec![1; SIZE as usize / 2]).unwrap();
    sync();
    assert!(allocated() >= SIZE / 2);

    fs::remove_file(test.file("large")).unwrap();
    sync();
    run(Command::new("fstrim").arg(test.volume.mount_point()));
    assert!(allocated() < SIZE / 4);
}

#[test]
fn fenced_store_fails_writes_and_the_unmount() {
    let (test, _engine) = TestVolume::mounted();
    let device = LoopAttachment::under(&test.volume.mount_point());
    let mut writer = CheckedWriter::create(&test.file("data"), 0);

    test.set_store("fenced");
    writer.step().unwrap_err();
    drop(writer);

    test.volume.unmount().unwrap_err();
    test.remove();
    device.wait_until_detached();
}

#[test]
fn failed_creation_can_be_removed() {
    let test = TestVolume::blank();

    let error = test.volume.create(&KeeperCommand { program: "true".into(), args: Vec::new() }).unwrap_err();

    assert!(error.to_string().contains("start the keeper"), "{error}");
    test.remove();
}

#[test]
fn engine_reports_a_refused_protection_and_serves_all_the_same() {
    let test = TestVolume::blank();
    test.volume.create(&keeper_command()).unwrap();
    let command = test.engine_command();

    let mut engine = Process::spawn(
        Command::new("setpriv").args(["--bounding-set=-sys_resource", PROGRAM]).args(command.get_args()),
    );
    let report = engine.next_line();
    assert!(report.starts_with("serving without [IoFlusher"), "{report}");
    test.volume.format().unwrap();

    drop(engine);
    let report = Process::spawn(&mut test.engine_command()).next_line();
    assert_eq!(report == "serving without []", has_sys_resource(), "{report}");
}

#[test]
fn host_check_names_everything_that_is_missing() {
    assert!(check_host().is_empty());

    let script =
        r#"for path in /dev /usr/sbin /sbin; do mount -t tmpfs none $path; done; touch /dev/null; exec "$0" check"#;
    let report = run(Command::new("unshare").args(["--mount", "sh", "-ec", script, PROGRAM]));

    for advice in ["load the fuse module", "load the loop module", "install e2fsprogs"] {
        assert!(report.contains(advice), "{report}");
    }
}
